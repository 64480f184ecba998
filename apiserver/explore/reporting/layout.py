"""Lays out the lines of a report."""

from __future__ import annotations

import textwrap
from collections.abc import Iterable, Sequence

from kvcluster.support.wording import first_lines

TEXT_WIDTH = 110
"""With two levels of indentation, a wrapped line still fits a terminal of 120 columns."""


def limit(lines: Sequence[str], count: int) -> list[str]:
    """Returns the first lines, and says how many follow."""
    return list(lines) if len(lines) <= count + 1 else first_lines(lines, count)


def indent(lines: Iterable[str]) -> list[str]:
    return [f"    {line}".rstrip() for line in lines]


def wrap(text: str) -> list[str]:
    """Breaks a text into lines at spaces only, so that names and ids stay whole."""
    return textwrap.wrap(text, TEXT_WIDTH, break_long_words=False, break_on_hyphens=False)


def section(heading: str, lines: Sequence[str]) -> list[str]:
    """Returns an empty line, the heading and the indented lines; nothing if there are no lines."""
    return ["", heading, *indent(lines)] if lines else []
