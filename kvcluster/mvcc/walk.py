"""Iterates in steps over all versions of a store in revision order, to write etcd's bbolt format.

    capture    collects references to the immutable records and slabs; meanwhile the store frees and demotes nothing
    versions   reads them, any number of times, whatever has happened to the store since

The versions from before the compacted revision (the *base*) are not stored in revision order. `capture` sorts them in short
runs, and `versions` merges the runs. A cold record is decoded only while it is visited.
"""

from __future__ import annotations

from array import array
from bisect import bisect_left
from collections.abc import Iterator, Sequence
from heapq import heappop, heappush
from operator import attrgetter
from typing import Final, NamedTuple

from kvcluster.mvcc.history import EventHistory, records_of
from kvcluster.mvcc.index import KeyIndex
from kvcluster.mvcc.keyindex import version_at
from kvcluster.mvcc.records import KeyValue
from kvcluster.mvcc.slabs import Slab

FIRST_CHANGE: Final = 2


class _ColdRun(NamedTuple):
    """Some records of a slab."""

    slab: Slab
    positions: Sequence[int]


_Run = list[KeyValue] | _ColdRun


def _read_run(run: _Run) -> Iterator[KeyValue]:
    if isinstance(run, _ColdRun):
        return map(run.slab.record_at, run.positions)
    return iter(run)


class HistoryWalk:
    """An incremental iteration over all versions of a store. Store.begin_history_walk creates it."""

    __slots__ = ("revision", "compacted_revision", "_sources", "_base", "_changes", "_step_records")

    def __init__(
        self, index: KeyIndex, history: EventHistory, revision: int, compacted_revision: int, step_records: int
    ) -> None:
        self.revision = revision
        self.compacted_revision = compacted_revision
        self._sources: tuple[KeyIndex, EventHistory] | None = (index, history)  # None once they are captured
        self._step_records = step_records  # also the number of hot records that are sorted together
        self._base: list[_Run] = []
        self._changes: list[_Run] = []

    def capture(self) -> Iterator[None]:
        """Collects the versions, and yields once for each record. Call `Store.end_history_walk` afterward."""
        assert self._sources is not None, "the versions are captured already"
        index, history = self._sources
        if self.compacted_revision > 0:
            # The slabs come first: a key that is promoted meanwhile is then found twice, instead of never.
            for slab in index.cold.slabs():
                yield from self._capture_cold_base(slab)
            yield from self._capture_hot_base(index)
        yield from self._capture_changes(history)
        self._sources = None

    def _capture_cold_base(self, slab: Slab) -> Iterator[None]:
        promoted = dict.fromkeys(slab.promoted)
        records: list[tuple[int, bytes, int]] = []
        for position, revision in enumerate(slab.revisions):
            if revision < self.compacted_revision and position not in promoted:
                records.append((revision, slab.key_at(position), position))
            yield None
        records.sort()
        self._base.append(_ColdRun(slab, array("I", [position for _, _, position in records])))

    def _capture_hot_base(self, index: KeyIndex) -> Iterator[None]:
        order = attrgetter("mod_revision", "key")
        run: list[KeyValue] = []
        for versions in index.walk(only_hot=True):
            kv = version_at(versions, self.compacted_revision)
            if kv is not None and kv.mod_revision < self.compacted_revision:
                run.append(kv)
            if len(run) == self._step_records:
                self._base.append(sorted(run, key=order))
                run = []
            yield None
        self._base.append(sorted(run, key=order))

    def _capture_changes(self, history: EventHistory) -> Iterator[None]:
        run: list[KeyValue] = []
        revision = max(self.compacted_revision, FIRST_CHANGE)
        while revision <= self.revision:
            (slot,) = history.slots(revision, 1)
            if isinstance(slot, Slab):
                end = slot.next_gap(revision)
                positions = range(bisect_left(slot.revisions, revision), bisect_left(slot.revisions, end))
                self._changes += (run, _ColdRun(slot, positions))
                run = []
                revision = end
                for _ in positions:  # `next_gap` may have visited them all
                    yield None
            else:
                for kv in records_of(slot):
                    run.append(kv)
                    yield None
                revision += 1
        self._changes.append(run)

    def versions(self) -> Iterator[tuple[int, KeyValue] | None]:
        """Yields (sub-revision, version) after `capture`; a tombstone has version 0.

        During a long search it yields None, to end a step.

        The sub-revision of versions older than the compacted revision is no longer stored; they are renumbered in key
        order.
        """
        assert self._sources is None, "the versions are not captured yet"
        revision = sub_revision = 0
        for kv in self._read_in_order():
            if kv is None:
                yield None
                continue
            sub_revision = sub_revision + 1 if kv.mod_revision == revision else 0
            revision = kv.mod_revision
            yield sub_revision, kv

    def _read_in_order(self) -> Iterator[KeyValue | None]:
        # Not `heapq.merge`, which would open all runs in one step.
        heap: list[tuple[int, bytes, int, KeyValue, Iterator[KeyValue]]] = []

        def push_next(number: int, records: Iterator[KeyValue]) -> None:
            kv = next(records, None)
            if kv is not None:
                heappush(heap, (kv.mod_revision, kv.key, number, kv, records))

        for number, run in enumerate(self._base):
            push_next(number, _read_run(run))
            yield None
        previous_key: bytes | None = None
        while heap:
            _, key, number, kv, records = heappop(heap)
            push_next(number, records)
            if key != previous_key:  # otherwise it was captured both cold and hot
                yield kv
            previous_key = key
        for run in self._changes:
            yield from _read_run(run)
