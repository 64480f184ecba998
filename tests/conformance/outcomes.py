"""The outcomes of a suite's tests, read from the JUnit file that pytest and Node.js write."""

from __future__ import annotations

import xml.etree.ElementTree as ElementTree
from pathlib import Path
from typing import NamedTuple


class Outcome(NamedTuple):
    """word: "passed", "failed" or "skipped". text: the reason, if the test did not pass."""

    word: str
    text: str = ""


class Run(NamedTuple):
    """The run of one suite on one kind of server. retried: tests that passed only at the second attempt."""

    kind: str
    outcomes: dict[str, Outcome]
    retried: tuple[str, ...] = ()

    def count(self, word: str) -> int:
        return sum(outcome.word == word for outcome in self.outcomes.values())


def read(junit: Path) -> dict[str, Outcome]:
    """The outcome of each test by `class::test`; empty if there is no file, because the run failed early.

    A test whose fixture fails afterward has two entries in the file. Then the failure counts.
    """
    found: dict[str, Outcome] = {}
    if not junit.exists():
        return found
    for case in ElementTree.parse(junit).getroot().iter("testcase"):
        name = f"{case.get('classname', '')}::{case.get('name', '')}"
        outcome = _outcome(case)
        if name not in found or outcome.word == "failed":
            found[name] = outcome
    return found


def _outcome(case: ElementTree.Element) -> Outcome:
    for word, tags in (("failed", ("failure", "error")), ("skipped", ("skipped",))):
        for tag in tags:
            child = case.find(tag)
            if child is not None:
                lines = (child.get("message") or child.text or "").strip().splitlines()
                return Outcome(word, lines[0] if lines else "")
    return Outcome("passed")
