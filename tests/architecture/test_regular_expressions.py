r"""Our regular expressions match the same texts on every supported version of Python.

In the first releases of Python 3.11, such as Debian 12's, a possessive repetition of a group keeps what its last, failed attempt
has consumed. So `(?:\d+[hm])++` matches all of "1h3". With an atomic group, as in `(?>\d+[hm])++`, every version is right.
"""

from __future__ import annotations

import re
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
POSSESSIVE_GROUP_END = re.compile(r"\)([*+?]|\{[\d,]+\})\+")
ESCAPE_OR_CLASS = re.compile(r"\\.|\[(\\.|[^\]\\])*\]")


def has_unsafe_repetition(line: str) -> bool:
    """Returns whether a line of code repeats a group possessively that is not atomic, or that begins on another line."""
    line = line.partition("re.compile(")[2] or line  # a bracket before the call belongs to Python, and begins no class
    line = ESCAPE_OR_CLASS.sub("x", line)
    open_groups = []
    for position, character in enumerate(line):
        if character == "(":
            open_groups.append(position)
        elif character == ")":
            is_atomic = bool(open_groups) and line.startswith("(?>", open_groups.pop())
            if POSSESSIVE_GROUP_END.match(line, position) and not is_atomic:
                return True
    return False


def test_a_group_that_is_repeated_possessively_is_atomic():
    assert has_unsafe_repetition(r"(?:\d+[hm])++")
    assert has_unsafe_repetition(r'patterns = [re.compile(r"(?:\d+h)++")]')
    for path in [*ROOT.glob("apiserver/**/*.py"), *ROOT.glob("kvcluster/**/*.py")]:
        for line in filter(POSSESSIVE_GROUP_END.search, path.read_text().splitlines()):
            assert not has_unsafe_repetition(line), f"{path.relative_to(ROOT)}: write (?>…) instead of (?:…) in {line}"
