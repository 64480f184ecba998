"""Reads scripts/*.txt, which contain kubectl commands and their expected output.

    # a comment
    == title | old                       starts a scenario, which has its own namespace; "old": kubectl 1.20 runs it too
    $ create configmap c --from-literal=a=1
    configmap/c created
    $ get configmap c -o name
    configmap/c
    $ apply -f - <<                      the lines up to >> are the standard input
    kind: ConfigMap
    ...
    >>
    configmap/d created
    $ [1] get configmap nothing          must end with exit code 1; [*]: with any code except 0
    Error from server (NotFound): configmaps "nothing" not found
    $ ~ get pods                         is retried until it prints the expected output, for at most WAIT_S
    $ & get pods -w                      runs in the background until the scenario ends
    ? web-0                              waits until the background command prints a line with this text

The output is standard output followed by standard error. Before the comparison, each run of white space becomes one
blank. `...` matches any text, also several lines (doctest's ELLIPSIS). A command without expected output may print
anything; a line `-` alone means that it must print nothing. {ns} is the scenario's namespace, {dir} the directory
`manifests`.
"""

from __future__ import annotations

import re
import shlex
from doctest import ELLIPSIS, OutputChecker
from pathlib import Path
from typing import NamedTuple

SCRIPTS = Path(__file__).resolve().parent / "scripts"
MANIFESTS = Path(__file__).resolve().parent / "manifests"
_CHECKER = OutputChecker()
_CODE = re.compile(r"\[(\d+|\*)\] ")


class Step(NamedTuple):
    """`kind` is "$" (run once), "~" (retry), "&" (background) or "?" (wait for a line); `code` None means any except 0."""

    line: int
    kind: str
    arguments: tuple[str, ...]
    stdin: str | None = None
    code: int | None = 0
    expected: str = ""


class Scenario(NamedTuple):
    title: str
    steps: tuple[Step, ...]
    options: tuple[str, ...] = ()


def load_scenarios(directory: str = "") -> dict[str, Scenario]:
    """The scenarios of the scripts in a subdirectory of `scripts`, by "file: title"."""
    return {
        f"{path.stem}: {scenario.title}": scenario
        for path in sorted((SCRIPTS / directory).glob("*.txt"))
        for scenario in parse(path.read_text())
    }


def parse(text: str) -> list[Scenario]:
    """Raises ValueError for a line that is not part of the language."""
    scenarios: list[Scenario] = []
    lines = text.splitlines()
    at = 0
    while at < len(lines):
        line = lines[at]
        at += 1
        if line.startswith("=="):
            title, *options = (part.strip() for part in line.strip("= ").split("|"))
            scenarios.append(Scenario(title, (), tuple(options)))
        elif line.startswith(("$ ", "? ")):
            step, at = _parse_step(lines, at)
            scenarios[-1] = scenarios[-1]._replace(steps=(*scenarios[-1].steps, step))
        elif line.strip() and not line.startswith("#"):
            raise ValueError(f"line {at}: not a command: {line}")
    return scenarios


def _parse_step(lines: list[str], at: int) -> tuple[Step, int]:
    """The step that begins on line `at`, counted from 1, and the index of the line after it."""
    number, line = at, lines[at - 1]
    if line.startswith("? "):
        return Step(number, "?", (line[2:],)), at
    command, kind, code = line[2:], "$", 0
    if command[:2] in ("~ ", "& "):
        kind, command = command[0], command[2:]
    match = _CODE.match(command)
    if match:
        code, command = (None if match[1] == "*" else int(match[1])), command[match.end() :]  # type: ignore[assignment]
    stdin = None
    if command.endswith("<<"):
        command = command[:-2]
        end = lines.index(">>", at)
        stdin = "\n".join(lines[at:end]) + "\n"
        at = end + 1
    expected = []
    while at < len(lines) and not lines[at].startswith(("$ ", "? ", "==", "#")):
        expected.append(lines[at])
        at += 1
    return Step(number, kind, tuple(shlex.split(command)), stdin, code, "\n".join(expected).strip()), at


def matches(expected: str, printed: str) -> bool:
    """Whether a command printed what its script expects."""
    if not expected:
        return True
    if expected == "-":
        return not printed.strip()
    # "..." may match nothing, so the blanks beside it are optional.
    pattern = re.sub(r"\s*\.\.\.\s*", "...", " ".join(expected.split()))
    return _CHECKER.check_output(pattern, " ".join(printed.split()), ELLIPSIS)
