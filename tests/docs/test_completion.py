"""Completion works as docs/installation.md says, for every command, and never fails on an unfinished line."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import click
import pytest

from apiserver.cli.app import app as apiserver_app
from kvcluster.cli.app import app as kvcluster_app
from tests.helpers.waiting import WAIT_S

PAGE = Path(__file__).resolve().parents[2] / "docs/installation.md"
APPS = {"kvcluster": kvcluster_app, "apiserver": apiserver_app}

Complete = Callable[[str], list[str]]


@pytest.fixture
def complete(capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch) -> Complete:
    """Returns what bash is offered for the last word of a line."""

    def run(line: str) -> list[str]:
        program, *words = line.split()
        monkeypatch.setenv(f"_{program.upper()}_COMPLETE", "bash_complete")
        monkeypatch.setenv("COMP_WORDS", line)
        monkeypatch.setenv("COMP_CWORD", str(len(words)))
        with pytest.raises(SystemExit) as ended:
            APPS[program]([], prog_name=program)
        out, error = capsys.readouterr()
        assert (ended.value.code, error) == (0, ""), line
        return [offer.removeprefix("plain,") for offer in out.split()]

    return run


def list_commands(line: str, command: click.Command) -> Iterator[str]:
    yield line
    for name, subcommand in getattr(command, "commands", {}).items():
        yield from list_commands(f"{line} {name}", subcommand)


@pytest.mark.parametrize("program", APPS)
def test_every_command_completes_its_flags(complete: Complete, program: str):
    for line in list_commands(program, APPS[program]):
        if line != f"{program} serve":
            assert complete(f"{line} --hel") == ["--help"], line


@pytest.mark.parametrize(
    ("line", "offer"),
    [
        ("kvcluster up --data-d", "--data-dir"),
        ("kvcluster run --data-d", "--data-dir"),
        ("kvcluster up --members 1 --members 2 --data-d", "--data-dir"),
        ("kvcluster --version up --data-d", "--data-dir"),
        ("kvcluster bench put --cli", "--clients"),
        ("apiserver up --data-d", "--data-dir"),
    ],
)
def test_an_unfinished_line_is_completed(complete: Complete, line: str, offer: str):
    assert complete(line) == [offer]


@pytest.mark.integration
def test_the_lines_of_the_page_turn_completion_on():
    lines = re.findall(r"^    (eval .*_COMPLETE=.*)", PAGE.read_text(), re.MULTILINE)
    script = "\n".join([*lines, "complete -p kvcluster apiserver"])
    path = os.pathsep.join([str(Path(sys.executable).parent), os.environ["PATH"]])
    subprocess.run(["bash", "-ec", script], env={**os.environ, "PATH": path}, timeout=WAIT_S, check=True)
