"""The formatter decides the layout of our code. Only a table of data may keep its rows."""

from __future__ import annotations

import re
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
MAX_EXCEPTIONS = 60
"""Leaves room for ten more tables than the packages had when the limit was set."""
OVERRULES_FORMATTER = re.compile(r"# fmt: (skip|off)")
ENDS_CONSTANT = re.compile(r"[)\]}]+  # fmt: skip")


def test_only_a_few_constants_overrule_the_formatter():
    exceptions = []
    for package in "kvcluster", "apiserver":
        for path in (ROOT / package).rglob("*.py"):
            for number, line in enumerate(path.read_text().splitlines(), start=1):
                if OVERRULES_FORMATTER.search(line):
                    exceptions.append((f"{path.relative_to(ROOT)}:{number}", line))
    assert [place for place, line in exceptions if not ENDS_CONSTANT.fullmatch(line)] == []
    assert len(exceptions) <= MAX_EXCEPTIONS
