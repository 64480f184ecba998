"""Phrases that many messages share: a number with its noun, and a list that is cut off.

Messages that reproduce those of etcd or Kubernetes do not use them, because their wording must not change with ours.
"""

from __future__ import annotations

from collections.abc import Sequence


def pluralize(count: int, noun: str) -> str:
    """Returns a number with its noun, such as "1 stream" or "1,000 streams". The plural of the noun must end in "s"."""
    return f"1 {noun}" if count == 1 else f"{count:,} {noun}s"


def and_more(count: int, noun: str = "") -> str:
    """Returns a phrase such as "and 3 more", or with a noun "and 3 more leases"."""
    return f"and {pluralize(count, f'more {noun}')}" if noun else f"and {count:,} more"


def join_first(names: Sequence[str], limit: int, *, total: int | None = None, separator: str = ", ") -> str:
    """Joins at most `limit` names, and counts the others, as in "a, b and 3 more".

    Args:
        total: The number of all items, if `names` has only the first of them.
        separator: Unless it is a comma, it also precedes the count, because the items may then be whole sentences.
    """
    shown = names[:limit]
    omitted = (len(names) if total is None else total) - len(shown)
    if omitted <= 0:
        return separator.join(shown)
    last_separator = " " if separator == ", " else separator
    return separator.join(shown) + last_separator + and_more(omitted)


def first_lines(lines: Sequence[str], limit: int, *, noun: str = "") -> list[str]:
    """Returns at most `limit` lines, and then a line such as "… and 3 more" if there are others."""
    if len(lines) <= limit:
        return list(lines)
    return [*lines[:limit], f"… {and_more(len(lines) - limit, noun)}"]
