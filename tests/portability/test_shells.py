"""The commands that we print or document can be pasted into sh, bash and zsh, also in a directory with a space."""

from __future__ import annotations

import itertools
import os
import re
import string
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from kvcluster.support.shell import format_command, format_export
from tests.helpers.guides import list_pages
from tests.helpers.shells import SHELLS, paste
from tests.helpers.waiting import WAIT_S

ROOT = Path(__file__).resolve().parents[2]
PATH = os.pathsep.join([str(Path(sys.executable).parent), os.environ["PATH"]])
COMMAND = re.compile(r" *(\.|apiserver|curl|env|etcdctl|export|helm|kubectl|kvcluster|make|pip|pytest|python3?) ")


@pytest.mark.parametrize("shell", SHELLS)
def test_a_shell_reads_the_words_that_were_formatted(shell: str, tmp_path: Path):
    characters = itertools.product(["", "a", "a:"], [*string.punctuation, " ", ""], ["", "sh"])
    words = ["".join(each) for each in characters]
    lines = [f"{format_export('WORD', word)}; printf '%s|%s\\n' \"$WORD\" {format_command(word)}" for word in words]
    printed = paste(shell, "\n".join(lines), tmp_path, {"PATH": PATH})
    assert printed.splitlines() == [f"{word}|{word}" for word in words]


def list_commands(page: Path) -> Iterator[str]:
    """Yields the lines of the blocks for a shell, and the commands in indented blocks."""
    language = None
    for line in page.read_text().splitlines():
        if line.startswith("```"):
            language = line.removeprefix("```") if language is None else None
        elif language == "sh" or (language is None and line.startswith("    ") and COMMAND.match(line)):
            yield line
        elif language == "console" and line.startswith("$ "):
            yield line.removeprefix("$ ")


def test_documented_commands_have_no_comments_and_quote_variables_and_brackets():
    pages = [*ROOT.glob("*.md"), *ROOT.glob("*/README.md"), *list_pages(), *ROOT.glob("examples/*/*.md")]
    commands = [(page.name, command) for page in pages for command in list_commands(page)]
    assert ("README.md", "kvcluster down") in commands
    mistakes = []
    for page, command in commands:
        unquoted = re.sub(r"""'[^']*'|"[^"]*\"""", "quoted", command)
        # zsh rejects a word with ? or [ that matches no file.
        if re.search(r"(^|\s)#|\$[A-Za-z{]|\S[?\[]", unquoted):
            mistakes.append(f"{page}: {command}")
    assert mistakes == []


@pytest.mark.integration
@pytest.mark.parametrize(
    ("up", "expected"),
    [
        (f"kvcluster up --members 1 --base-port 0 --timeout {WAIT_S}", "stopped 1 member"),
        ("apiserver up --detach --nodes 1 --port 0", "/registry/namespaces/default"),
    ],
    ids=["kvcluster", "apiserver"],
)
def test_the_commands_that_up_prints_work(up: str, expected: str, tmp_path_factory: pytest.TempPathFactory):
    directory = tmp_path_factory.mktemp("Pat's files")
    environment = {"PATH": PATH, "HOME": str(directory), "ETCDCTL_COMMAND_TIMEOUT": f"{WAIT_S}s"}
    environment["ETCDCTL_ENDPOINTS"] = "http://127.0.0.1:9"  # from an earlier cluster
    try:
        printed = paste("zsh", f'{up} --state-dir "$PWD/state"', directory, environment)
        commands = [line for line in printed.splitlines() if COMMAND.match(line)]
        assert " down " in commands[-1]
        rejection = paste("sh", f'{up} --state-dir "$PWD/state" 2>&1 || true', directory, environment)
        assert f"stop it with: {commands[-1].strip()}" in rejection
        assert expected in paste("zsh", "\n".join(commands), directory, environment)
    finally:
        paste("sh", f"{up.split()[0]} down --state-dir state || true", directory, environment)
