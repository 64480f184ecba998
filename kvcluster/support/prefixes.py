"""The common prefix of texts, character by character. `os.path.commonprefix` is deprecated, and has no successor for texts."""

from __future__ import annotations

from collections.abc import Sequence


def find_common_prefix(texts: Sequence[str]) -> str:
    """Returns the longest text with which all of `texts` begin, such as "pod" for "pods" and "podz". It needs at least one."""
    first, last = min(texts), max(texts)  # the others are sorted between them, so they share what these two share
    for position, character in enumerate(first):
        if character != last[position]:
            return first[:position]
    return first
