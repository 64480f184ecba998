"""Indexes of a watch cache, so that a read with an equality selector costs what it returns.

An *indexer* returns the values of an object: the value of one field, or all its labels as pairs. A *term* is the part of a
selector that requires one of some values. `spec.nodeName=n1,app in (a,b),!canary` has two terms:

    the indexer of spec.nodeName    "n1"
    the indexer of labels           ("app", "a"), ("app", "b")

For each value, an index has the keys of the objects with that value, for lists and watch-lists; and the recent changes of such
objects, for watches that resume. watches.py files the open watches under the same values. An index only narrows the
candidates: the whole selector is still tested on each of them.

An index is built in steps, by the reads that need it. Changes keep the part that is already built up to date, so a read
that is cancelled leaves no work behind. All labels share one index, so a client that selects by ever new label keys causes no
further builds (decision 0051).

An index can be much larger than what it indexes: a label of ten bytes may need a bucket of its own. So the indexes estimate
their memory, and the cache counts it toward the budget of its recent changes.

Upstream: apiserver/pkg/storage/cacher, which has a few fixed indexes, such as that of spec.nodeName.
"""

from __future__ import annotations

import heapq
from bisect import bisect_left, insort
from collections import deque
from collections.abc import Callable, Collection, Hashable, Iterable, Iterator, Mapping
from itertools import takewhile
from operator import attrgetter
from typing import NamedTuple

from sortedcontainers import SortedList

from apiserver.server.storage.changes import CacheEvent
from apiserver.server.storage.long_work import LongWork
from apiserver.server.storage.stored import Stored
from kvcluster.support.timing import unpatched

MAX_VALUES = 64
"""The maximum number of labels under which an object is indexed.

An object with more labels is a candidate for every label selector instead. This bounds what one write costs. The value is
several times the number of labels that charts and controllers put on a pod.
"""
STEP_BYTES = 4 * 1024 * 1024
"""The size of the objects that are indexed or filtered before yielding to the event loop.

An indexer or a selector may decode them. It bounds how long other requests wait; a smaller value makes a long list wait for
them more often.
"""
BUCKET_BYTES = 440
"""The memory of a bucket besides the characters of its value, in CPython 3.15.

It covers the bucket, its two lists with their first entries, its entry in a dict, and a pair of strings.
"""
KEY_BYTES = 8
"""The memory of a key in a bucket: one pointer, because the key itself belongs to the cache."""
CHANGE_BYTES = 16
"""The memory of a change in a bucket: a pointer from the bucket to the change, and one from `recorded` to the bucket."""
RECORD_BYTES = 56
"""The memory of an entry of `recorded` without its pointers."""
FREE_BYTES_PER_OBJECT = 2048
"""The memory that the indexes may use for each current object, outside the budget.

The number of objects has no limit either, and a large cluster needs its indexes most. The value is enough for the name of a
pod and three labels that no other pod has.
"""
UNKNOWN: Hashable = sentinel("UNKNOWN")
"""The value of an object that has too many values, or that the indexer cannot read. It satisfies every term."""


class Indexer(NamedTuple):
    """A way to index objects.

    Attributes:
        name: The identity of the indexer. Indexers with equal names must return equal values.
        read: Returns the values of an object.
    """

    name: Hashable
    read: Callable[[Stored], Collection[Hashable]]

    def values(self, stored: Stored | None) -> dict[Hashable, None]:
        """Returns the values of an object, as a set with a fixed order. It never raises."""
        if stored is None:
            return {}
        try:
            values = self.read(stored)
            if len(values) <= MAX_VALUES:
                return dict.fromkeys(values)
        except Exception:  # the selector fails on this object too, and reports the error to its client
            pass
        return {UNKNOWN: None}

    def peek_values(self, stored: Stored | None) -> dict[Hashable, None]:
        """Returns `values`, without leaving the object decoded: a build visits many objects that no client reads."""
        return {} if stored is None else stored.peek(self.values)


class Term(NamedTuple):
    """A condition that each selected object meets: it has exactly one of these values."""

    indexer: Indexer
    values: tuple[Hashable, ...]


def _read_name(stored: Stored) -> tuple[bytes]:
    return (stored.key.rpartition(b"/")[2],)


def _read_namespace(stored: Stored) -> tuple[bytes]:
    return (stored.key.rsplit(b"/", 2)[1],)


def _read_labels(stored: Stored) -> Collection[Hashable]:
    return stored.labels.items()


BY_NAME = Indexer("name", _read_name)
BY_NAMESPACE = Indexer("namespace", _read_namespace)
BY_LABELS = Indexer("labels", _read_labels)


class _Bucket:
    """The entries of an index for one value.

    Attributes:
        value: The value.
        keys: The sorted keys of the objects that have the value.
        changes: The recent changes in which the object had the value, before or afterward. The oldest is first.
        size_bytes: The memory of the bucket without its entries.
    """

    __slots__ = ("value", "keys", "changes", "size_bytes")

    def __init__(self, value: Hashable) -> None:
        self.value = value
        self.keys: list[bytes] = []
        self.changes: list[CacheEvent] = []
        self.size_bytes = BUCKET_BYTES
        for part in value if isinstance(value, tuple) else (value,):
            if isinstance(part, (str, bytes)):
                self.size_bytes += len(part)


class _Index:
    """The index of one indexer. It covers the objects before `next_key`, and the newest changes.

    Attributes:
        next_key: The key at which the build continues; None if all objects are covered.
        recorded: For each covered change, the buckets that have it. The entries correspond to the end of the ring.
        object_bytes: The memory that the objects need: their keys, and the buckets that have keys.
        change_bytes: The rest of the memory, which is freed when the changes are evicted.
    """

    __slots__ = ("indexer", "buckets", "next_key", "recorded", "object_bytes", "change_bytes")

    def __init__(self, indexer: Indexer) -> None:
        self.indexer = indexer
        self.buckets: dict[Hashable, _Bucket] = {}
        self.next_key: bytes | None = b""
        self.recorded: deque[tuple[_Bucket, ...]] = deque()
        self.object_bytes = 0
        self.change_bytes = 0

    def bucket(self, value: Hashable) -> _Bucket:
        """Returns the bucket of a value, which is created if necessary."""
        bucket = self.buckets.get(value)
        if bucket is None:
            bucket = self.buckets[value] = _Bucket(value)
            self.change_bytes += bucket.size_bytes
        return bucket

    def add_key(self, bucket: _Bucket, key: bytes) -> None:
        if not bucket.keys:
            self.change_bytes -= bucket.size_bytes
            self.object_bytes += bucket.size_bytes
        self.object_bytes += KEY_BYTES
        insort(bucket.keys, key)

    def remove_key(self, bucket: _Bucket, key: bytes) -> None:
        position = bisect_left(bucket.keys, key)
        # The key may be elsewhere, if a client in this process has modified an object that it shares with the cache.
        if position == len(bucket.keys) or bucket.keys[position] != key:
            return
        del bucket.keys[position]
        self.object_bytes -= KEY_BYTES
        if not bucket.keys:
            self.object_bytes -= bucket.size_bytes
            self.change_bytes += bucket.size_bytes

    def find_buckets(self, term: Term) -> list[_Bucket]:
        """Returns the buckets that have the candidates of a term."""
        return [self.buckets[value] for value in (*term.values, UNKNOWN) if value in self.buckets]

    def add_change(self, change: CacheEvent) -> None:
        """Records the newest change, and moves the key of its object to the buckets of its new values."""
        key = change.key
        old = self.indexer.values(change.before)
        new = self.indexer.values(change.now)
        buckets = tuple([self.bucket(value) for value in old | new])
        self.recorded.append(buckets)
        self.change_bytes += RECORD_BYTES + CHANGE_BYTES * len(buckets)
        moves_key = old != new and (self.next_key is None or key < self.next_key)
        for bucket in buckets:
            bucket.changes.append(change)
            if not moves_key:
                continue
            if bucket.value not in old:
                self.add_key(bucket, key)
            elif bucket.value not in new:
                self.remove_key(bucket, key)

    def add_older_change(self, change: CacheEvent) -> None:
        """Records the change that precedes the covered ones."""
        values = self.indexer.peek_values(change.before) | self.indexer.peek_values(change.now)
        buckets = tuple([self.bucket(value) for value in values])
        self.recorded.appendleft(buckets)
        self.change_bytes += RECORD_BYTES + CHANGE_BYTES * len(buckets)
        for bucket in buckets:
            bucket.changes.insert(0, change)

    def remove_oldest_change(self) -> None:
        buckets = self.recorded.popleft()
        self.change_bytes -= RECORD_BYTES + CHANGE_BYTES * len(buckets)
        for bucket in buckets:
            del bucket.changes[0]
            if not bucket.changes and not bucket.keys:
                del self.buckets[bucket.value]
                self.change_bytes -= bucket.size_bytes


class Indexes:
    """The indexes of one watch cache. The cache reports each change of the containers that it passes here.

    Args:
        objects: The objects, by key.
        keys: Their sorted keys.
        ring: The recent changes, the oldest first.
        limit: The maximum number of indexes. The terms of further indexers are ignored.
        long_work: Paces the building of an index.
    """

    __slots__ = ("_objects", "_keys", "_ring", "_limit", "_long_work", "by_name", "_oversized")

    def __init__(
        self,
        objects: Mapping[bytes, Stored],
        keys: SortedList[bytes],
        ring: deque[CacheEvent],
        limit: int,
        long_work: LongWork,
    ) -> None:
        self._long_work = long_work
        self._objects = objects
        self._keys = keys
        self._ring = ring
        self._limit = limit
        self.by_name: dict[Hashable, _Index] = {}
        self._oversized: dict[Hashable, int] = {}
        """For each index that was dropped for its size, the number of objects at that time."""

    def __len__(self) -> int:
        return len(self.by_name)

    # ---- memory ----

    def count_bytes(self) -> int:
        """Returns the memory of the indexes that counts toward the budget of the cache."""
        object_bytes = -FREE_BYTES_PER_OBJECT * len(self._objects)
        change_bytes = 0
        for index in self.by_name.values():
            object_bytes += index.object_bytes
            change_bytes += index.change_bytes
        return change_bytes + object_bytes if object_bytes > 0 else change_bytes

    def drop_oversized(self, max_bytes: int) -> None:
        """Drops the largest indexes until their entries for the objects count at most `max_bytes`.

        Reads then test all objects. A dropped index is built again only after half of the objects are gone.
        """
        max_bytes += FREE_BYTES_PER_OBJECT * len(self._objects)
        while sum(map(_object_bytes, self.by_name.values())) > max_bytes:
            name = max(self.by_name.values(), key=_object_bytes).indexer.name
            del self.by_name[name]
            self._oversized[name] = len(self._objects)

    # ---- changes of the cache ----

    def add_change(self, change: CacheEvent) -> None:
        """Updates the indexes for a change that is appended to the ring."""
        for index in self.by_name.values():
            index.add_change(change)

    def evict_oldest(self) -> None:
        """Updates the indexes after the oldest change was removed from the ring."""
        for index in self.by_name.values():
            if len(index.recorded) > len(self._ring):
                index.remove_oldest_change()

    def clear(self) -> None:
        self.by_name.clear()
        self._oversized.clear()

    # ---- building ----

    def _find_or_create(self, indexer: Indexer) -> _Index | None:
        index = self.by_name.get(indexer.name)
        if index is not None or len(self.by_name) >= self._limit:
            return index
        if indexer.name in self._oversized and len(self._objects) > self._oversized[indexer.name] // 2:
            return None
        index = self.by_name[indexer.name] = _Index(indexer)
        return index

    async def cover_objects(self, terms: Iterable[Term], on_growth: Callable[[], object]) -> None:
        """Extends the indexes of these terms to all objects. `on_growth` is called after each step, and may drop them."""
        for term in terms:
            # The index is looked up in each step, because the cache may have been cleared meanwhile.
            while (index := self._find_or_create(term.indexer)) is not None and index.next_key is not None:
                self._add_objects(index)
                on_growth()
                if index.next_key is not None:
                    self._long_work.count_step()
                    await self._long_work.give_way()

    def _add_objects(self, index: _Index) -> None:
        """Adds objects to an index, until they have STEP_BYTES or the index has grown by that much."""
        left_bytes = STEP_BYTES
        max_object_bytes = index.object_bytes + STEP_BYTES
        for key in self._keys.irange(index.next_key):
            if left_bytes <= 0 or index.object_bytes >= max_object_bytes:
                index.next_key = key
                return
            stored = self._objects[key]
            for value in index.indexer.peek_values(stored):
                index.add_key(index.bucket(value), key)
            left_bytes -= stored.size_bytes
        index.next_key = None

    async def cover_changes(self, terms: Iterable[Term], after: int, on_growth: Callable[[CacheEvent], object]) -> None:
        """Extends the indexes of these terms back to the first change after a revision.

        `on_growth` is called with each added change, and may evict changes.
        """
        for term in terms:
            left_bytes = STEP_BYTES
            while (index := self._find_or_create(term.indexer)) is not None:
                change = self._find_uncovered_change(index, after)
                if change is None:
                    break
                index.add_older_change(change)
                on_growth(change)
                left_bytes -= change.read_bytes
                if left_bytes <= 0:
                    left_bytes = STEP_BYTES
                    await unpatched.sleep(0)

    def _find_uncovered_change(self, index: _Index, after: int) -> CacheEvent | None:
        """Returns the newest change after a revision that an index does not cover."""
        position = len(self._ring) - len(index.recorded) - 1
        if position < 0 or self._ring[position].revision <= after:
            return None
        return self._ring[position]

    # ---- reading ----

    def covers_objects(self, indexer: Indexer) -> bool:
        """Returns whether the index exists, and has all objects."""
        index = self.by_name.get(indexer.name)
        return index is not None and index.next_key is None

    def find_keys(self, terms: Iterable[Term], start: bytes, end: bytes) -> Iterator[bytes]:
        """Returns the sorted keys in [start, end) whose objects may satisfy all terms.

        The next change of the cache invalidates the iterator.
        """
        best: list[tuple[list[bytes], range]] | None = None
        fewest = 0
        for term in terms:
            index = self.by_name.get(term.indexer.name)
            if index is None or index.next_key is not None:
                continue
            slices = []
            count = 0
            for bucket in index.find_buckets(term):
                positions = range(bisect_left(bucket.keys, start), bisect_left(bucket.keys, end))
                slices.append((bucket.keys, positions))
                count += len(positions)
            if best is None or count < fewest:
                best, fewest = slices, count
        if best is None:
            return self._keys.irange(start, end, (True, False))
        # An object has only one of the values of a term, so the buckets have no key in common.
        return heapq.merge(*[map(keys.__getitem__, positions) for keys, positions in best])

    def find_changes(self, terms: Iterable[Term], after: int) -> list[CacheEvent]:
        """Returns the changes after a revision whose object may satisfy all terms, before or afterward. The oldest is first."""
        best: list[tuple[list[CacheEvent], int]] | None = None
        fewest = 0
        for term in terms:
            index = self.by_name.get(term.indexer.name)
            if index is None or self._find_uncovered_change(index, after) is not None:
                continue
            tails = []
            count = 0
            for bucket in index.find_buckets(term):
                first = bisect_left(bucket.changes, after + 1, key=_revision)
                tails.append((bucket.changes, first))
                count += len(bucket.changes) - first
            if best is None or count < fewest:
                best, fewest = tails, count
        if best is None:
            newest = list(takewhile(lambda change: change.revision > after, reversed(self._ring)))
            newest.reverse()
            return newest
        # A change from one value of the term to another is in both buckets.
        unique: dict[CacheEvent, None] = {}
        for changes, first in best:
            unique |= dict.fromkeys(changes[first:])
        return sorted(unique, key=_revision)


_revision = attrgetter("revision")
_object_bytes = attrgetter("object_bytes")
