"""The key distribution of a watch benchmark: the keys that are written and watched, and the expected event counts.

    watched       the keys of watcher i (from 0)
    prefix        all keys
    key           key i % keys
    overlapping   half of the keys, starting at key i % keys; the range stops at the last key

Keys are written round-robin: put n goes to key n % keys. So the expected events follow from the number of puts and from
the list of failed puts.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from itertools import accumulate

from kvcluster.client import prefix_end


class KeySelection:
    """The keys of a watch benchmark. `keys` is the key count, and `width` is the number of digits after the prefix."""

    def __init__(self, prefix: bytes, watched: str, keys: int, width: int = 8) -> None:
        self.prefix = prefix
        self.keys = keys
        self._watched = watched
        self._width = max(width, len(str(keys - 1)))

    def key(self, put: int) -> bytes:
        """Returns the key of put number `put`."""
        return self._key(put % self.keys)

    def _key(self, number: int) -> bytes:
        return b"%s%0*d" % (self.prefix, self._width, number)

    def watch(self, watcher: int) -> tuple[bytes, bytes]:
        """Returns the (key, range_end) of a watcher's request."""
        if self._watched == "prefix":
            return self.prefix, prefix_end(self.prefix)
        start, stop = self.span(watcher)
        return self._key(start), b"" if self._watched == "key" else self._key(stop - 1) + b"\0"

    def span(self, watcher: int) -> tuple[int, int]:
        """Returns the half-open range of key numbers that a watcher watches."""
        start = watcher % self.keys
        if self._watched == "prefix":
            return 0, self.keys
        if self._watched == "key":
            return start, start + 1
        return start, min(start + max(self.keys // 2, 1), self.keys)

    def selects(self, watcher: int) -> Callable[[bytes], bool]:
        """Returns a predicate that is true for the keys that `watcher` watches."""
        key, range_end = self.watch(watcher)
        if not range_end:
            return lambda candidate: candidate == key
        return lambda candidate: key <= candidate < range_end

    def expected(self, puts: int, failed: Sequence[int]) -> Callable[[int], int]:
        """Returns a function watcher → expected event count, after puts 0..puts-1 except those in `failed`."""
        whole, rest = divmod(puts, self.keys)
        written = [whole + (number < rest) for number in range(self.keys)]
        for put in failed:
            written[put % self.keys] -= 1
        sums = [0, *accumulate(written)]

        def expect(watcher: int) -> int:
            start, stop = self.span(watcher)
            return sums[stop] - sums[start]

        return expect
