"""Selects and encodes the events of one large revision, such as the deletion of a million keys, in steps.

The records of the revision are divided into *blocks* once. A watcher's delivery has one *chunk* of encoded events for each block
that has keys of its range. Watchers that select the same records of a block share that chunk, even if their ranges differ:

    blocks           [ a b c ]  [ d e f ]  [ g h i ]
    watch [b, z)         b c      d e f      g h i
    watch [a, h)       a b c      d e f      g            the chunk "d e f" exists once

So a delivery costs about as much as the events in it, however large the rest of the revision is.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import OrderedDict
from collections.abc import Iterable, Sequence
from typing import Any, Final

from kvcluster.mvcc import FROM_KEY, Event, KeyValue, ReadView, encode_change
from kvcluster.steps import RECORD_COST, STEP_BYTES, Steps
from kvcluster.watch.limits import ENVELOPE_BYTES
from kvcluster.watch.ranges import GroupTable
from kvcluster.watch.subscription import Subscription, WatcherGroup

BYTES_PER_COST: Final = 16
"""This many bytes of events count as one unit of cost, because they are only copied.

So a call of `WatchHub.catch_up` encodes up to 4 MiB, and keeps up with writes of large values.
"""

OBJECT_BYTES: Final = 100
"""About the memory of a Chunk or an Event, without the bytes that it refers to."""

ChunkKey = tuple[int, int, int, bool, bool, bool, bool]
"""What decides the content of a chunk: the number of the block, a slice of its sorted keys, and the options of the watcher."""


def is_heavy(events: Sequence[Event]) -> bool:
    """Returns whether a revision is large because of its bytes, such as the deletion of a hundred values of 100 kB.

    A single event is never heavy, because all watchers share its bytes anyway.
    """
    if len(events) < 2:
        return False
    size_bytes = 0
    for event in events:
        size_bytes += _count_bytes(event.kv, event.prev)
    return size_bytes > STEP_BYTES


def max_encoded_bytes(events: Sequence[Event]) -> int:
    """Returns an upper bound for the size of a response with these events, without encoding them."""
    size_bytes = ENVELOPE_BYTES
    for event in events:
        size_bytes += ENVELOPE_BYTES + _count_bytes(event.kv, event.prev)
    return size_bytes


def _count_bytes(kv: KeyValue, prev: KeyValue | None) -> int:
    """Returns the size of the keys and values in an event with prev_kv."""
    size_bytes = len(kv.key) + kv.size_bytes
    if prev is not None:
        size_bytes += len(prev.key) + prev.size_bytes
    return size_bytes


def find_groups(batches: Iterable[Sequence[KeyValue]], table: GroupTable) -> Steps[list[WatcherGroup]]:
    """Returns the groups that want at least one of the records. `batches` has the records of each step."""
    groups: dict[WatcherGroup, None] = {}
    last_parts: dict[int, tuple[bool, tuple[WatcherGroup, ...]]] = {}
    for kvs in batches:
        for kv in kvs:
            is_put = kv.version > 0
            for number, matches in enumerate(table.find_in_parts(kv.key)):
                # Neighbors usually match the same groups, so a thousand overlapping ranges are not visited for every key.
                if last_parts.get(number) == (is_put, matches):
                    if number:
                        yield RECORD_COST
                    continue
                last_parts[number] = is_put, matches
                for group in matches:
                    if not (group.no_put if is_put else group.no_delete):
                        groups[group] = None
                yield len(matches) * RECORD_COST // 8
        yield RECORD_COST * len(kvs)
    return list(groups)


class Block:
    """Consecutive records of a revision: as many as one step encodes. `sorted_keys` are their keys, for a binary search."""

    __slots__ = ("records", "sorted_keys")

    def __init__(self, records: list[KeyValue]) -> None:
        self.records = records
        self.sorted_keys = sorted([kv.key for kv in records])

    def find(self, key: bytes, range_end: bytes) -> tuple[int, int]:
        """Returns the start and the stop of a watcher's range in `sorted_keys`."""
        start = bisect_left(self.sorted_keys, key)
        if not range_end:
            return start, bisect_right(self.sorted_keys, key)
        if range_end == FROM_KEY:
            return start, len(self.sorted_keys)
        return start, bisect_left(self.sorted_keys, range_end)

    def select(self, start: int, stop: int, group: WatcherGroup) -> list[KeyValue]:
        """Returns the records of a non-empty slice of `sorted_keys` that pass the group's filters, in their original order."""
        kvs = self.records
        if stop - start < len(kvs):
            lowest, highest = self.sorted_keys[start], self.sorted_keys[stop - 1]
            kvs = [kv for kv in kvs if lowest <= kv.key <= highest]
        if group.no_put:
            kvs = [kv for kv in kvs if not kv.version]
        if group.no_delete:
            kvs = [kv for kv in kvs if kv.version]
        return kvs


class Chunk:
    """The `count` events that a watcher selects from a block: as `wire` bytes, or as `events` for `as_records`."""

    __slots__ = ("count", "wire", "events", "size_bytes")

    def __init__(self, count: int, wire: bytes, events: list[Event]) -> None:
        self.count = count
        self.wire = wire
        self.events = events
        self.size_bytes = len(wire) + OBJECT_BYTES * (1 + len(events))


class LargeRevision:
    """A large revision that watchers wait for.

    Watchers that share a stream get room one after the other. So the blocks are kept until the last watcher has its delivery,
    and so are the most recently used chunks, as far as `evict` allows.

    Attributes:
        waiting: The watchers whose next revision this is, whether they have room or not.
        used_tick: The hub's tick at which it last tried to serve them.
    """

    __slots__ = ("revision", "waiting", "used_tick", "_blocks", "_chunks", "_size_bytes")

    def __init__(self, revision: int) -> None:
        self.revision = revision
        self.waiting: dict[Subscription, None] = {}
        self.used_tick = 0
        self._blocks: list[Block] = []  # empty until the first delivery is built
        self._chunks: OrderedDict[ChunkKey, Chunk] = OrderedDict()  # least recently used first
        self._size_bytes = 0  # of `_chunks`

    def build_delivery(self, view: ReadView, group: WatcherGroup, max_kept_bytes: int) -> Steps[tuple[Any, int]]:
        """Returns the arguments `events` and `count` of `EventReceiver.deliver`. The view must be pinned.

        Afterward at most `max_kept_bytes` of chunks are kept, or else only those of this delivery, for the next watcher.
        """
        if not self._blocks:
            self._blocks = yield from _divide(view, self.revision)
        with_prev = (group.prev_kv or group.as_records) and self.revision > view.compacted_revision
        chunks: list[Chunk] = []
        for number, block in enumerate(self._blocks):
            start, stop = block.find(group.key, group.range_end)
            if start == stop:
                continue
            key = (number, start, stop, with_prev, group.no_put, group.no_delete, group.as_records)
            chunk = self._chunks.get(key)
            if chunk is None:
                chunk = _build_chunk(view, block.select(start, stop, group), with_prev, group.as_records)
                self._chunks[key] = chunk
                self._size_bytes += chunk.size_bytes
                yield len(block.records) + RECORD_COST * (stop - start) + len(chunk.wire) // BYTES_PER_COST
            self._chunks.move_to_end(key)
            chunks.append(chunk)
        self.evict(max(max_kept_bytes, sum([chunk.size_bytes for chunk in chunks])))
        yield RECORD_COST * len(self._blocks)

        count = sum([chunk.count for chunk in chunks])
        if not group.as_records:
            return tuple([chunk.wire for chunk in chunks if chunk.count]), count
        events: list[Event] = []
        for chunk in chunks:
            events += chunk.events
        return events, count

    def evict(self, max_bytes: int) -> None:
        """Drops the least recently used chunks until the others take at most `max_bytes`."""
        while self._size_bytes > max_bytes:
            _, chunk = self._chunks.popitem(last=False)
            self._size_bytes -= chunk.size_bytes


def _divide(view: ReadView, revision: int) -> Steps[list[Block]]:
    """Divides the records of a revision into blocks. A block ends with the event that reaches STEP_BYTES, or earlier."""
    blocks: list[Block] = []
    for kvs in view.changes(revision, revision):
        start = size_bytes = 0
        for stop, kv in enumerate(kvs, 1):
            size_bytes += _count_bytes(kv, view.find_previous(kv))
            if size_bytes >= STEP_BYTES or stop == len(kvs):
                blocks.append(Block(list(kvs[start:stop])))
                start, size_bytes = stop, 0
        yield RECORD_COST * len(kvs)
    return blocks


def _build_chunk(view: ReadView, kvs: list[KeyValue], with_prev: bool, as_records: bool) -> Chunk:
    if as_records:
        return Chunk(len(kvs), b"", [view.event_of(kv) for kv in kvs])
    wires = [encode_change(kv, view.find_previous(kv) if with_prev else None) for kv in kvs]
    return Chunk(len(kvs), b"".join(wires), [])
