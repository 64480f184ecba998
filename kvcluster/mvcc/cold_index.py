"""The index of cold keys, whose records are in slabs. It has no Python object for a key.

A cold key is live and has exactly one version. The index stores only the *location* of that record: the number of its slab, and
its position. The key itself is read from the slab.

    bounds    [ b"",  b"k17",  b"k42" ]        the lowest key that each leaf may contain
    leaves    [ leaf, leaf,    leaf   ]        each has up to `leaf_keys` locations, and one byte of each key's hash

A lookup finds the leaf by binary search, and compares only the keys whose hash byte matches. So a leaf need not be sorted, and
adding a key is an append. A leaf is sorted when a range reads it or when it is split. This is the leaf of the FPTree (Oukid et
al., 2016).

Decoded records are cached, so a key that is read often is decoded and encoded once.

A snapshot contains the slabs and the leaves (cold_snapshot.py), so loading it takes no work for each key.
"""

from __future__ import annotations

from array import array
from bisect import bisect_left, bisect_right, insort
from collections import deque
from collections.abc import Sequence
from operator import attrgetter
from typing import Final, NamedTuple
from zlib import crc32

from kvcluster.mvcc.records import KeyValue
from kvcluster.mvcc.slabs import Slab

CACHE_BYTES: Final = 16 << 20
"""Limit on the memory of the decoded records. A full cache is cleared.

It holds about 25,000 records of 256 bytes. A read that misses it costs about 5 µs more (decision 0039).
"""

MAX_UNCACHED_RECORDS: Final = 100_000
"""Ranges do not clear a full cache until they have read this many records, about four times its capacity.

Otherwise a list that is a little larger than the cache would evict every record just before its next use.
"""

_DECODED_OVERHEAD_BYTES: Final = 384
"""An estimate of a decoded record's objects and its entry in the cache, besides its key and value."""
_POSITION_BITS: Final = 32
_POSITION_MASK: Final = 0xFFFF_FFFF

_fingerprints_of = attrgetter("fingerprints")


class Leaf:
    """The locations of some neighboring keys, and the last byte of each key's CRC-32."""

    __slots__ = ("locations", "fingerprints", "is_sorted")

    def __init__(self, locations: array[int], fingerprints: bytearray, is_sorted: bool) -> None:
        self.locations = locations
        self.fingerprints = fingerprints
        self.is_sorted = is_sorted


class ColdContent(NamedTuple):
    """The content of a cold index at one moment.

    Attributes:
        leaf_keys: The maximum number of keys in a leaf.
        live_bytes: The size of the cold keys and their values.
        slabs: The slabs, by number.
        promoted: The promoted positions of each slab at that moment, in the same order.
        bounds: The lowest key that each leaf may contain.
        leaves: The leaves, in order.
    """

    leaf_keys: int
    live_bytes: int
    slabs: dict[int, Slab]
    promoted: list[array[int]]
    bounds: list[bytes]
    leaves: list[Leaf]


class ColdIndex:
    """The cold keys. Ranges are [key, end), where an `end` of None means no upper bound.

    Attributes:
        count: The number of keys. Read only.
        live_bytes: The size of these keys and their values. Read only.
        slab_records: The number of records in all slabs, which includes promoted ones. Read only.
        slab_bytes: The size of their keys and values. Read only.
    """

    __slots__ = ("count", "live_bytes", "slab_records", "slab_bytes", "_leaf_keys", "_bounds", "_leaves", "_slabs",
                 "_slab_number", "_sparse", "_is_shared", "_cache", "_cache_by_key",
                 "_cache_bytes", "_uncached_records")  # fmt: skip

    def __init__(self, leaf_keys: int) -> None:
        self.count = self.live_bytes = self.slab_records = self.slab_bytes = 0
        self._leaf_keys = leaf_keys
        self._bounds = [b""]
        self._leaves = [_build_leaf([], [])]
        self._slabs: dict[int, Slab] = {}
        self._slab_number = 0  # numbers are never reused, so a location always means the same record
        self._sparse: deque[int] = deque()  # the slabs in which at most half of the records are still cold
        self._is_shared = False
        self._cache: dict[int, KeyValue] = {}  # by location
        self._cache_by_key: dict[bytes, KeyValue] = {}  # those of its records that `find` has returned
        self._cache_bytes = 0
        self._uncached_records = 0  # read by ranges since the cache is full

    # -- snapshots --------------------------------------------------------------------------------------------------

    def share(self) -> ColdContent:
        """Returns the current content. Until `end_sharing`, `pop` copies a leaf before it changes it; do not call `add`."""
        self._is_shared = True
        promoted = [slab.promoted[:] for slab in self._slabs.values()]
        return ColdContent(
            self._leaf_keys, self.live_bytes, dict(self._slabs), promoted, list(self._bounds), list(self._leaves)
        )

    def slabs(self) -> list[Slab]:
        return list(self._slabs.values())

    def end_sharing(self) -> None:
        self._is_shared = False

    def load(self, content: ColdContent) -> None:
        """Fills an empty index, which takes ownership of the content."""
        self._leaf_keys, self.live_bytes = content.leaf_keys, content.live_bytes
        self._bounds, self._leaves = content.bounds, content.leaves
        for (number, slab), promoted in zip(content.slabs.items(), content.promoted, strict=True):
            slab.promoted = promoted
            self._add_slab(number, slab)
            if 2 * len(promoted) >= slab.count:
                self._sparse.append(number)

    # -- changes ----------------------------------------------------------------------------------------------------

    def add(self, slab: Slab, keys: list[bytes]) -> None:
        """Adds all records of a slab. `keys` are their keys in the same order, and must not be in the index."""
        assert not self._is_shared
        self._add_slab(self._slab_number + 1, slab)
        self.live_bytes += slab.size_bytes
        base = self._slab_number << _POSITION_BITS
        keys, locations = _sort_by_key(keys, list(range(base, base + slab.count)))
        # If keys are created in ascending order, most of them follow the last leaf that they concern. They get new leaves.
        last = bisect_right(self._bounds, keys[-1]) - 1
        present = self._sorted_leaf(last).locations
        start = bisect_right(keys, self._key_at(present[-1])) if present else 0
        if 2 * (len(keys) - start) >= self._leaf_keys:
            self._insert_leaves(last + 1, keys[start:], locations[start:])
            keys, locations = keys[:start], locations[:start]
        for key, location in zip(keys, locations, strict=True):
            number = bisect_right(self._bounds, key) - 1
            leaf = self._leaves[number]
            leaf.locations.append(location)
            leaf.fingerprints.append(crc32(key) & 0xFF)
            leaf.is_sorted = False
            if len(leaf.locations) > self._leaf_keys:
                self._sort_and_split(number)

    def _add_slab(self, number: int, slab: Slab) -> None:
        """Registers a slab, whose number must be the highest so far."""
        self._slab_number = number
        self._slabs[number] = slab
        self.count += slab.count - len(slab.promoted)
        self.slab_records += slab.count
        self.slab_bytes += slab.size_bytes

    def _insert_leaves(self, number: int, keys: list[bytes], locations: list[int]) -> None:
        """Inserts as few leaves of equal size as possible before leaf `number`. The keys are in order."""
        leaf_count = -(-len(keys) // self._leaf_keys)
        size = -(-len(keys) // leaf_count)
        self._leaves[number:number] = [
            _build_leaf(keys[start : start + size], locations[start : start + size])
            for start in range(0, len(keys), size)
        ]
        self._bounds[number:number] = keys[::size]

    def _sort_and_split(self, number: int) -> None:
        """Sorts a leaf that is not empty, and splits it if it is too large."""
        locations = self._leaves.pop(number).locations.tolist()
        bound = self._bounds.pop(number)
        keys, locations = _sort_by_key(self._keys_at(locations), locations)
        self._insert_leaves(number, keys, locations)
        self._bounds[number] = bound

    def pop(self, key: bytes) -> KeyValue | None:
        """Removes a key and returns its record, or None if the key is not cold."""
        number = bisect_right(self._bounds, key) - 1
        leaf = self._leaves[number]
        position = self._position_in(leaf, key)
        if position < 0:
            return None
        return self._pop_from_leaf(number, position, position + 1)[0]

    def pop_between(self, key: bytes, end: bytes) -> list[KeyValue]:
        """Removes the keys of a range that is not inverted. Returns their records, in any order."""
        first, start = self._rank(key)
        last, stop = self._rank(end)
        kvs: list[KeyValue] = []
        for number in range(last, first - 1, -1):  # backwards, because an empty leaf is removed
            kvs += self._pop_from_leaf(number, start if number == first else 0, stop if number == last else None)
        return kvs

    def _pop_from_leaf(self, number: int, start: int, stop: int | None) -> list[KeyValue]:
        """Removes the keys at some positions of a leaf, and returns their records."""
        leaf = self._leaves[number]
        if self._is_shared:
            leaf = self._leaves[number] = Leaf(leaf.locations[:], leaf.fingerprints[:], leaf.is_sorted)
        locations = leaf.locations[start:stop]
        del leaf.locations[start:stop]
        del leaf.fingerprints[start:stop]
        if number and not leaf.locations:
            del self._leaves[number]
            del self._bounds[number]
        self.count -= len(locations)
        kvs: list[KeyValue] = []
        for location in locations:
            slab = self._slabs[location >> _POSITION_BITS]
            insort(slab.promoted, location & _POSITION_MASK)
            if len(slab.promoted) == (slab.count + 1) // 2:
                self._sparse.append(location >> _POSITION_BITS)
            kv = self._cache.pop(location, None) or slab.record_at(location & _POSITION_MASK)
            self._cache_by_key.pop(kv.key, None)
            self.live_bytes -= len(kv.key) + kv.size_bytes
            kvs.append(kv)
        return kvs

    def sparse_slab(self) -> Slab | None:
        """Returns a slab in which at most half of the records are still cold."""
        return self._slabs[self._sparse[0]] if self._sparse else None

    def drop_sparse_slab(self) -> None:
        """Forgets the slab that `sparse_slab` returns. Its keys must have been removed."""
        slab = self._slabs.pop(self._sparse.popleft())
        self.slab_records -= slab.count
        self.slab_bytes -= slab.size_bytes

    def free(self, budget: int) -> int:
        """Frees about `budget` records of a discarded index. Returns the rest of the budget."""
        while self._leaves and budget > 0:
            self._bounds.pop()
            self._leaves.pop()
            budget -= 1
        while self._slabs and budget > 0:
            budget -= self._slabs.popitem()[1].count
        return budget

    # -- reads ------------------------------------------------------------------------------------------------------

    def find(self, key: bytes) -> KeyValue | None:
        """Returns the record of a key, or None if the key is not cold."""
        kv = self._cache_by_key.get(key)
        if kv is not None:
            return kv
        leaf = self._leaves[bisect_right(self._bounds, key) - 1]
        position = self._position_in(leaf, key)
        if position < 0:
            return None
        location = leaf.locations[position]
        kv = self._cache.get(location)
        if kv is None:
            if self._cache_bytes >= CACHE_BYTES:
                self._clear_cache()
            kv = self._decode(location)
        self._cache_by_key[kv.key] = kv
        return kv

    def count_between(self, key: bytes, end: bytes | None) -> int:
        """Returns the number of keys in a range."""
        if end is not None and key >= end:
            return 0
        first, start = self._rank(key)
        last, stop = self._rank(end)
        return sum(map(len, map(_fingerprints_of, self._leaves[first:last]))) - start + stop

    def keys_between(self, key: bytes, end: bytes | None, limit: int) -> list[bytes]:
        """Returns the first `limit` keys of a range, in order."""
        return self._keys_at(self._locations(key, end, limit))

    def select(self, key: bytes, end: bytes | None, limit: int = 0) -> list[KeyValue]:
        """Returns the first `limit` (<= 0: all) records of a range, in order."""
        cached = self._cache.get
        locations = self._locations(key, end, limit)
        if self._cache_bytes >= CACHE_BYTES:
            self._uncached_records += len(locations)
            if self._uncached_records > MAX_UNCACHED_RECORDS:
                self._clear_cache()
        return [cached(location) or self._decode(location) for location in locations]

    def _locations(self, key: bytes, end: bytes | None, limit: int) -> list[int]:
        if end is not None and key >= end:
            return []
        first, start = self._rank(key)
        last, stop = self._rank(end)
        collected: list[int] = []
        for number in range(first, last + 1):
            leaf = self._sorted_leaf(number)
            collected += leaf.locations[start if number == first else 0 : stop if number == last else None].tolist()
            if 0 < limit <= len(collected):
                return collected[:limit]
        return collected

    def _rank(self, key: bytes | None) -> tuple[int, int]:
        """Returns the number of the leaf that covers `key`, and the number of smaller keys in that leaf."""
        if key is None:
            return len(self._leaves) - 1, len(self._leaves[-1].locations)
        number = bisect_right(self._bounds, key) - 1
        return number, bisect_left(self._sorted_leaf(number).locations, key, key=self._key_at)

    def _sorted_leaf(self, number: int) -> Leaf:
        leaf = self._leaves[number]
        if not leaf.is_sorted and leaf.locations:
            self._sort_and_split(number)
        return self._leaves[number]

    def _position_in(self, leaf: Leaf, key: bytes) -> int:
        """Returns the position of a key in a leaf, or -1."""
        fingerprint = crc32(key) & 0xFF
        position = leaf.fingerprints.find(fingerprint)
        while position >= 0 and self._key_at(leaf.locations[position]) != key:
            position = leaf.fingerprints.find(fingerprint, position + 1)
        return position

    def _key_at(self, location: int) -> bytes:
        return self._slabs[location >> _POSITION_BITS].key_at(location & _POSITION_MASK)

    def _keys_at(self, locations: Sequence[int]) -> list[bytes]:
        slabs = self._slabs
        return [slabs[location >> _POSITION_BITS].key_at(location & _POSITION_MASK) for location in locations]

    def _clear_cache(self) -> None:
        self._cache.clear()
        self._cache_by_key.clear()
        self._cache_bytes = self._uncached_records = 0

    def _decode(self, location: int) -> KeyValue:
        """Decodes a record, and caches it if there is room."""
        kv = self._slabs[location >> _POSITION_BITS].record_at(location & _POSITION_MASK)
        if self._cache_bytes < CACHE_BYTES:
            self._cache[location] = kv
            self._cache_bytes += len(kv.key) + kv.size_bytes + _DECODED_OVERHEAD_BYTES
        return kv

    def check_invariants(self) -> None:
        """Raises AssertionError if an invariant is broken. For tests."""
        positions = {number: list(slab.promoted) for number, slab in self._slabs.items()}
        assert self._bounds[0] == b"" and len(self._bounds) == len(self._leaves)
        for number, leaf in enumerate(self._leaves):
            keys = self._keys_at(leaf.locations)
            assert (keys or not number) and len(dict.fromkeys(keys)) == len(keys) <= self._leaf_keys
            assert all(bisect_right(self._bounds, key) - 1 == number for key in keys)
            assert list(leaf.fingerprints) == [crc32(key) & 0xFF for key in keys]
            assert not leaf.is_sorted or keys == sorted(keys)
            for location in leaf.locations:
                positions[location >> _POSITION_BITS].append(location & _POSITION_MASK)
        records = self.select(b"", None)
        assert (self.count, self.live_bytes) == (len(records), sum(len(kv.key) + kv.size_bytes for kv in records))
        assert self.slab_records == sum(slab.count for slab in self._slabs.values())
        assert self.slab_bytes == sum(slab.size_bytes for slab in self._slabs.values())
        for number, slab in self._slabs.items():
            assert sorted(positions[number]) == list(range(slab.count))
            assert (number in self._sparse) == (2 * len(slab.promoted) >= slab.count)


def _build_leaf(keys: list[bytes], locations: list[int]) -> Leaf:
    """Returns a leaf for keys that are in order."""
    return Leaf(array("Q", locations), bytearray([crc32(key) & 0xFF for key in keys]), True)


def _sort_by_key(keys: list[bytes], locations: list[int]) -> tuple[list[bytes], list[int]]:
    """Sorts both lists by the keys."""
    if keys == sorted(keys):
        return keys, locations
    order = sorted(range(len(keys)), key=keys.__getitem__)
    return [keys[position] for position in order], [locations[position] for position in order]
