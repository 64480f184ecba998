"""Lays out the lines of a report."""

from __future__ import annotations

import textwrap
from collections.abc import Iterable, Sequence

TEXT_WIDTH = 110
"""With two levels of indentation, a wrapped line still fits a terminal of 120 columns."""


def limit(lines: Sequence[str], count: int) -> list[str]:
    """Returns the first lines, and says how many follow."""
    return list(lines) if len(lines) <= count + 1 else [*lines[:count], f"… and {len(lines) - count} more"]


def indent(lines: Iterable[str]) -> list[str]:
    return [f"    {line}".rstrip() for line in lines]


def wrap(text: str) -> list[str]:
    """Breaks a text into lines at spaces only, so that names and ids stay whole."""
    return textwrap.wrap(text, TEXT_WIDTH, break_long_words=False, break_on_hyphens=False)


def section(heading: str, lines: Sequence[str]) -> list[str]:
    """Returns an empty line, the heading and the indented lines; nothing if there are no lines."""
    return ["", heading, *indent(lines)] if lines else []


def pluralize(count: int, noun: str) -> str:
    """Returns a number with its noun, such as "1 run" or "2 runs"."""
    return f"1 {noun}" if count == 1 else f"{count} {noun}s"
