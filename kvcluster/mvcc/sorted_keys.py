"""A sorted set of keys that can add and remove a run of neighbors at once.

    bounds    [ b"",   b"k17", b"k42" ]        the lowest key that each block may contain
    blocks    [ keys,  keys,   keys   ]        sorted lists of up to BLOCK_KEYS keys

This is the layout of sortedcontainers' SortedList. That class moves the keys of a slice one by one, which was nearly half of
the cost of a range delete.

Ranges are [key, end), where an `end` of None means no upper bound.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right, insort
from collections.abc import Iterator
from itertools import chain
from typing import Final

BLOCK_KEYS: Final = 2000
"""A larger block is split, as in SortedList. An insertion moves half of a block's pointers, and a count visits each block."""


class SortedKeys:
    """Distinct keys in order. Only the first block may be empty."""

    __slots__ = ("_bounds", "_blocks", "_count", "_block_keys")

    def __init__(self, block_keys: int = BLOCK_KEYS) -> None:
        assert block_keys >= 2, "a block is split into halves"
        self._bounds = [b""]
        self._blocks: list[list[bytes]] = [[]]
        self._count = 0
        self._block_keys = block_keys

    def __len__(self) -> int:
        return self._count

    def __iter__(self) -> Iterator[bytes]:
        return chain.from_iterable(self._blocks)

    def add(self, key: bytes) -> None:
        """Adds a key, which must not be in the set."""
        number = bisect_right(self._bounds, key) - 1
        block = self._blocks[number]
        if block and key < block[-1]:
            insort(block, key)
        else:  # keys are often created in ascending order
            block.append(key)
        self._count += 1
        if len(block) > self._block_keys:
            self._split(number)

    def add_sorted(self, keys: list[bytes]) -> None:
        """Adds keys that are in order, and not in the set."""
        self._count += len(keys)
        stop = len(keys)
        while stop:
            # keys[start:stop] belong into one block, between the positions `low` and `high`.
            number, high = self._rank(keys[stop - 1])
            start = bisect_left(keys, self._bounds[number], 0, stop)
            block = self._blocks[number]
            low = bisect_left(block, keys[start], 0, high)
            if high - low <= stop - start:
                block[low:high] = sorted(block[low:high] + keys[start:stop])
            else:  # the new keys are far apart, and a sort would compare all keys between them
                for key in keys[start:stop]:
                    insort(block, key)
            if len(block) > self._block_keys:
                self._split(number)
            stop = start

    def remove(self, key: bytes) -> None:
        """Removes a key, which must be in the set."""
        number = bisect_right(self._bounds, key) - 1
        block = self._blocks[number]
        removed = block.pop(bisect_left(block, key))
        assert removed == key
        self._count -= 1
        if number and not block:
            del self._bounds[number], self._blocks[number]

    def remove_run(self, key: bytes, count: int) -> None:
        """Removes the first `count` keys from `key` on. The set must have that many."""
        self._count -= count
        number, start = self._rank(key)
        while count:
            block = self._blocks[number]
            stop = min(len(block), start + count)
            del block[start:stop]
            count -= stop - start
            start = 0
            if number and not block:
                del self._bounds[number], self._blocks[number]
            else:
                number += 1

    def between(self, key: bytes, end: bytes | None, limit: int) -> list[bytes]:
        """Returns the first `limit` keys of a range."""
        number = bisect_right(self._bounds, key) - 1
        start = bisect_left(self._blocks[number], key)
        keys: list[bytes] = []
        while number < len(self._blocks) and len(keys) < limit:
            block = self._blocks[number]
            stop = len(block) if end is None else bisect_left(block, end, start)
            keys += block[start : min(stop, start + limit - len(keys))]
            if stop < len(block):
                break
            number += 1
            start = 0
        return keys

    def count_between(self, key: bytes, end: bytes | None) -> int:
        """Returns the number of keys in a range, without visiting them."""
        if end is not None and key >= end:
            return 0
        first = bisect_right(self._bounds, key) - 1
        start = bisect_left(self._blocks[first], key)
        last, stop = (len(self._blocks), 0) if end is None else self._rank(end)
        return sum(map(len, self._blocks[first:last])) - start + stop

    def _rank(self, key: bytes) -> tuple[int, int]:
        """Returns the number of the block that covers `key`, and the number of smaller keys in that block."""
        number = bisect_right(self._bounds, key) - 1
        return number, bisect_left(self._blocks[number], key)

    def _split(self, number: int) -> None:
        """Replaces a block by blocks that are about half full."""
        block = self._blocks[number]
        block_count = 2 * len(block) // self._block_keys
        size = -(-len(block) // block_count)
        self._blocks[number : number + 1] = [block[start : start + size] for start in range(0, len(block), size)]
        self._bounds[number + 1 : number + 1] = block[size::size]
