"""Sorted keys, each with a value. A run of neighbors can be read, added and removed at once.

    bounds    [ b"",   b"k17", b"k42" ]        the lowest key that each block may contain
    blocks    [ keys,  keys,   keys   ]        sorted lists of up to BLOCK_KEYS keys
    values    [ list,  list,   list   ]        the value of each key, at the same position

sortedcontainers' SortedDict has a similar layout. But it removes the keys of a slice one by one, which slows down a range
delete. And it looks up each value in a hash table, which was a third of the cost of a range with keys_only.

Ranges are [key, end), where an `end` of None means no upper bound.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterator
from itertools import chain
from typing import Final

BLOCK_KEYS: Final = 1000
"""A larger block is split. An insertion moves half of a block's pointers, and a count visits each block."""


class SortedKeys[Value]:
    """Distinct keys in order. Only the first block may be empty."""

    __slots__ = ("_bounds", "_blocks", "_values", "_count", "_block_keys")

    def __init__(self, block_keys: int = BLOCK_KEYS) -> None:
        assert block_keys >= 2, "a block is split into halves"
        self._bounds = [b""]
        self._blocks: list[list[bytes]] = [[]]
        self._values: list[list[Value]] = [[]]
        self._count = 0
        self._block_keys = block_keys

    def __len__(self) -> int:
        return self._count

    def __iter__(self) -> Iterator[bytes]:
        return chain.from_iterable(self._blocks)

    def add(self, key: bytes, value: Value) -> None:
        """Adds a key, which must not be in the set."""
        number = bisect_right(self._bounds, key) - 1
        block = self._blocks[number]
        position = len(block)
        if block and key < block[-1]:  # checked first, because keys are often created in ascending order
            position = bisect_left(block, key)
        # In CPython 3.15, `insert` moves the items one by one, which takes twice as long as assigning a slice.
        block[position:position] = (key,)
        self._values[number][position:position] = (value,)
        self._count += 1
        if len(block) > self._block_keys:
            self._split(number)

    def add_sorted(self, keys: list[bytes], values: list[Value]) -> None:
        """Adds keys that are in order, and not in the set."""
        self._count += len(keys)
        stop = len(keys)
        while stop:
            # keys[start:stop] belong into one block, at or before the position `high`.
            number, high = self._rank(keys[stop - 1])
            start = bisect_left(keys, self._bounds[number], 0, stop)
            block = self._blocks[number]
            block_values = self._values[number]
            if bisect_left(block, keys[start], 0, high) == high:  # no key lies between the new ones
                block[high:high] = keys[start:stop]
                block_values[high:high] = values[start:stop]
            else:
                for source in range(start, stop):
                    position = bisect_left(block, keys[source])
                    block.insert(position, keys[source])
                    block_values.insert(position, values[source])
            if len(block) > self._block_keys:
                self._split(number)
            stop = start

    def replace(self, key: bytes, value: Value) -> None:
        """Replaces the value of a key, which must be in the set."""
        number = bisect_right(self._bounds, key) - 1
        self._values[number][bisect_left(self._blocks[number], key)] = value

    def remove(self, key: bytes) -> None:
        """Removes a key, which must be in the set."""
        number = bisect_right(self._bounds, key) - 1
        block = self._blocks[number]
        position = bisect_left(block, key)
        assert block[position] == key
        del block[position], self._values[number][position]
        self._count -= 1
        if number and not block:
            del self._bounds[number], self._blocks[number], self._values[number]

    def remove_run(self, key: bytes, count: int) -> None:
        """Removes the first `count` keys from `key` on. The set must have that many."""
        self._count -= count
        number, start = self._rank(key)
        while count:
            block = self._blocks[number]
            stop = min(len(block), start + count)
            del block[start:stop], self._values[number][start:stop]
            count -= stop - start
            start = 0
            if number and not block:
                del self._bounds[number], self._blocks[number], self._values[number]
            else:
                number += 1

    def pop_sorted(self, keys: list[bytes]) -> list[Value]:
        """Removes keys that are in order, and in the set. Returns their values."""
        values: list[Value] = []
        while (done := len(values)) < len(keys):
            number, start = self._rank(keys[done])
            block = self._blocks[number]
            assert block[start] == keys[done]
            stop = min(len(block), start + len(keys) - done)
            if block[stop - 1] != keys[done + stop - start - 1]:  # other keys lie between them
                stop = start + 1
            values += self._values[number][start:stop]
            del block[start:stop], self._values[number][start:stop]
            if number and not block:
                del self._bounds[number], self._blocks[number], self._values[number]
        self._count -= len(keys)
        return values

    def between(self, key: bytes, end: bytes | None, limit: int) -> list[Value]:
        """Returns the values of the first `limit` keys of a range."""
        number = bisect_right(self._bounds, key) - 1
        start = bisect_left(self._blocks[number], key)
        values: list[Value] = []
        while number < len(self._blocks) and len(values) < limit:
            block = self._blocks[number]
            stop = len(block) if end is None else bisect_left(block, end, start)
            values += self._values[number][start : min(stop, start + limit - len(values))]
            if stop < len(block):
                break
            number += 1
            start = 0
        return values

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
        values = self._values[number]
        self._values[number : number + 1] = [values[start : start + size] for start in range(0, len(block), size)]
        self._bounds[number + 1 : number + 1] = block[size::size]
