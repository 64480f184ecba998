"""Iterates in steps over all versions of a store in revision order, to write etcd's bbolt format.

    capture    collects references to the immutable records; meanwhile the store frees nothing
    versions   reads them, any number of times, whatever has happened to the store since
    take_runs  gives up the references, so that the store can drop them in steps

The versions from before the compacted revision (the *base*) are not stored in revision order. `capture` sorts them in short
runs, and `versions` merges the runs.
"""

from __future__ import annotations

from collections.abc import Iterator
from heapq import heappop, heappush
from operator import attrgetter
from typing import Final

from kvcluster.mvcc.history import EventHistory, records_of
from kvcluster.mvcc.index import KeyIndex
from kvcluster.mvcc.keyindex import version_at
from kvcluster.mvcc.records import KeyValue

FIRST_CHANGE: Final = 2


class HistoryWalk:
    """An incremental iteration over all versions of a store. Store.begin_history_walk creates it."""

    __slots__ = ("revision", "compacted_revision", "_sources", "_base", "_changes", "_step_records")

    def __init__(
        self, index: KeyIndex, history: EventHistory, revision: int, compacted_revision: int, step_records: int
    ) -> None:
        self.revision = revision
        self.compacted_revision = compacted_revision
        self._sources: tuple[KeyIndex, EventHistory] | None = (index, history)  # None once they are captured
        self._step_records = step_records  # also the number of records that are sorted together
        self._base: list[list[KeyValue]] = []
        self._changes: list[KeyValue] = []

    def capture(self) -> Iterator[None]:
        """Collects the versions, and yields once for each record. Call `Store.end_history_walk` afterward."""
        assert self._sources is not None, "the versions are captured already"
        index, history = self._sources
        if self.compacted_revision > 0:
            yield from self._capture_base(index)
        yield from self._capture_changes(history)
        self._sources = None

    def _capture_base(self, index: KeyIndex) -> Iterator[None]:
        order = attrgetter("mod_revision", "key")
        run: list[KeyValue] = []
        for versions in index.walk(self._step_records):
            kv = version_at(versions, self.compacted_revision)
            if kv is not None and kv.mod_revision < self.compacted_revision:
                run.append(kv)
            if len(run) == self._step_records:
                self._base.append(sorted(run, key=order))
                run = []
            yield None
        self._base.append(sorted(run, key=order))

    def _capture_changes(self, history: EventHistory) -> Iterator[None]:
        for revision in range(max(self.compacted_revision, FIRST_CHANGE), self.revision + 1):
            (item,) = history.items(revision, 1)
            for kv in records_of(item):
                self._changes.append(kv)
                yield None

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

    def take_runs(self) -> list[list[KeyValue]]:
        """Removes and returns the captured records. The walk must not be used afterward."""
        runs = [*self._base, self._changes]
        self._base = []
        self._changes = []
        return runs

    def _read_in_order(self) -> Iterator[KeyValue | None]:
        # Not `heapq.merge`, which would open all runs in one step.
        heap: list[tuple[int, bytes, KeyValue, Iterator[KeyValue]]] = []

        def push_next(records: Iterator[KeyValue]) -> None:
            kv = next(records, None)
            if kv is not None:
                heappush(heap, (kv.mod_revision, kv.key, kv, records))

        for run in self._base:
            push_next(iter(run))
            yield None
        while heap:
            _, _, kv, records = heappop(heap)
            push_next(records)
            yield kv
        yield from self._changes
