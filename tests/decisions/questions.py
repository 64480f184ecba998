"""Parses questions/*.txt: small probes of a control plane, with the recorded responses of Kubernetes.

    # A comment.
    == A pod is resized beyond a quota        a question; it has a namespace of its own
    create resourcequotas q {spec: {hard: {requests.cpu: 1}}}
    wait 2
    patch pods/resize a                       lines that begin with a blank belong to the command before
      {spec: {containers: [{name: c, resources: {requests: {cpu: 2}}}]}}
    > Forbidden: exceeded quota: q            the response of Kubernetes: warnings, errors, or what `show` finds
    ! Since 1.36, … (pull request 1 of Kubernetes)    why this project differs, and
    < Forbidden: quota q is exceeded          how

A reason that begins with "Since" holds for the default version, and not for the recorded one.

`asker.py` has the commands. A question is called by its file and number, such as "jobs-0".
"""

from __future__ import annotations

from dataclasses import dataclass, field
from pathlib import Path
from typing import Final, NamedTuple

DIR = Path(__file__).parent / "questions"
RECORDED_VERSION: Final = "1.34"


class Difference(NamedTuple):
    """Why our response differs from the recorded one, and how."""

    reason: str
    ours: list[str]

    @property
    def is_newer(self) -> bool:
        """Whether Kubernetes has changed since the recorded version."""
        return self.reason.startswith("Since ")


@dataclass
class Step:
    """A command and its responses. `end` is the number of lines before the responses."""

    command: str
    end: int
    theirs: list[str] = field(default_factory=list)
    differences: list[Difference] = field(default_factory=list)

    def expected(self, version: str) -> list[str]:
        """Returns our response in the recorded or the default version. The last difference that applies decides."""
        found = [each.ours for each in self.differences if version != RECORDED_VERSION or not each.is_newer]
        return found[-1] if found else self.theirs


@dataclass
class Question:
    title: str
    steps: list[Step] = field(default_factory=list)


def parse(text: str) -> list[Question]:
    questions: list[Question] = []
    for number, line in enumerate(text.splitlines(), start=1):
        mark, _, rest = line.partition(" ")
        if not line or mark == "#":
            continue
        if mark == "==":
            questions.append(Question(rest))
            continue
        steps = questions[-1].steps
        if mark == ">":
            steps[-1].theirs.append(rest)
        elif mark == "!":
            steps[-1].differences.append(Difference(rest, []))
        elif mark == "<":
            steps[-1].differences[-1].ours.append(rest)
        elif mark:
            steps.append(Step(line, number))
        else:
            steps[-1].command += f" {line.strip()}"
            steps[-1].end = number
    return questions


def load() -> dict[str, Question]:
    """All questions by their names."""
    return {
        f"{path.stem}-{number}": question
        for path in sorted(DIR.glob("*.txt"))
        for number, question in enumerate(parse(path.read_text()))
    }


def save(name: str, responses: list[list[str]]) -> None:
    """Replaces the recorded responses of Kubernetes to this question."""
    stem, _, number = name.partition("-")
    path = DIR / f"{stem}.txt"
    lines = path.read_text().splitlines()
    steps = parse(path.read_text())[int(number)].steps
    for step, response in reversed(list(zip(steps, responses, strict=True))):
        lines[step.end : step.end + len(step.theirs)] = [f"> {line}" for line in response]
    path.write_text("\n".join(lines) + "\n")
