"""Runs test scripts: text files that contain commands, each followed by its expected output.

    # A comment.
    command argument key=value
    ----
    the output, up to the next empty line

`pytest tests/kvcluster/raft --rewrite` replaces the expected output with the present one. Commit such a change only if you can
explain it.
"""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

import pytest


class Command(NamedTuple):
    """One command of a script. `where` is its file and line, for error messages."""

    name: str
    arguments: list[str]
    options: dict[str, str]
    where: str


def _parse(line: str, where: str) -> Command:
    words = line.split()
    options = dict(word.split("=", 1) for word in words[1:] if "=" in word)
    return Command(words[0], [word for word in words[1:] if "=" not in word], options, where)


def _run(path: Path, execute: Callable[[Command], str]) -> str:
    """Returns the text of the script with the output of `execute` instead of the expected output."""
    lines = path.read_text().splitlines()
    written: list[str] = []
    at = 0
    while at < len(lines):
        line = lines[at]
        at += 1
        written.append(line)
        if not line.strip() or line.startswith("#"):
            continue
        if at < len(lines) and lines[at] == "----":
            while at < len(lines) and lines[at].strip():
                at += 1
        output = execute(_parse(line, f"{path.name}:{at}")).rstrip("\n")
        written.append("----")
        written.extend(output.splitlines() if output else ["ok"])
    return "\n".join(written) + "\n"


@pytest.fixture
def run_script(pytestconfig: pytest.Config) -> Callable[[Path, Callable[[Command], str]], None]:
    """A function that runs a script and compares its output with the expected one, or replaces that (--rewrite)."""

    def run(path: Path, execute: Callable[[Command], str]) -> None:
        written = _run(path, execute)
        if pytestconfig.getoption("--rewrite"):
            path.write_text(written)
        else:
            assert written == path.read_text(), f"{path.name}: the output differs from the expected one (see --rewrite)"

    return run
