"""The keys that several permissions cover, as merged intervals, so that one lookup checks a whole range.

The requested range must be covered entirely; several permissions may cover it together.

Upstream: server/auth/range_perm_cache.go.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable
from typing import Final

END_OF_KEYS: Final = b"\x00"
"""The range_end that selects every key from `key` on."""

_UNBOUNDED: Final = (1, b"")
"""The end of an unbounded interval. It sorts after all other ends, which are (0, key)."""


def _interval_end(key: bytes, range_end: bytes) -> tuple[int, bytes]:
    if not range_end:
        return 0, key + b"\x00"
    return _UNBOUNDED if range_end == END_OF_KEYS else (0, range_end)


class KeyRanges:
    """An immutable set of keys, kept as sorted, disjoint intervals."""

    __slots__ = ("_begins", "_ends")

    def __init__(self, ranges: Iterable[tuple[bytes, bytes]]) -> None:
        """Merges (key, range_end) pairs, as in etcd's permissions. An inverted range contains nothing."""
        self._begins: list[bytes] = []
        self._ends: list[tuple[int, bytes]] = []
        for key, end in sorted((key, _interval_end(key, range_end)) for key, range_end in ranges):
            if end <= (0, key):
                continue
            if self._ends and (0, key) <= self._ends[-1]:
                self._ends[-1] = max(self._ends[-1], end)
            else:
                self._begins.append(key)
                self._ends.append(end)

    def contains_range(self, key: bytes, range_end: bytes = b"") -> bool:
        """Whether every key of [key, range_end) is in the set; range_end as in a request."""
        at = bisect_right(self._begins, key) - 1
        return at >= 0 and (0, key) < self._ends[at] and _interval_end(key, range_end) <= self._ends[at]
