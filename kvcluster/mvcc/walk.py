"""Iterates in steps over all versions of a store in revision order, to write etcd's bbolt format.

    capture    collects references to the immutable records; meanwhile the store frees nothing
    versions   reads them, any number of times, whatever has happened to the store since
    take_runs  gives up the references, so that the store can drop them in steps

The versions from before the compacted revision (the *base*) are not stored in revision order. `capture` sorts them in short
runs, and then merges the runs.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from heapq import heappop, heappush, heapreplace
from itertools import batched
from operator import attrgetter

from kvcluster.mvcc.index import KeyIndex
from kvcluster.mvcc.keyindex import version_at
from kvcluster.mvcc.records import KeyValue
from kvcluster.mvcc.view import ReadView


class HistoryWalk:
    """An incremental iteration over all versions of a store. Store.begin_history_walk creates it."""

    __slots__ = ("revision", "compacted_revision", "_sources", "_runs", "_versions")

    def __init__(self, index: KeyIndex, view: ReadView) -> None:
        self.revision = view.revision
        self.compacted_revision = view.compacted_revision
        self._sources: tuple[KeyIndex, ReadView] | None = (index, view)  # None once they are captured
        self._runs: list[list[KeyValue]] = []  # the base until it is merged; each run has its oldest version last
        self._versions: list[KeyValue] = []

    def capture(self) -> Iterator[int]:
        """Collects the versions, and yields the number of records that it has visited since the last time.

        Call `Store.end_history_walk` afterward.
        """
        assert self._sources is not None, "the versions are captured already"
        index, view = self._sources
        if self.compacted_revision > 0:
            yield from self._capture_base(index, view.step_records)
            yield from self._merge_base()
        for kvs in view.changes(self.compacted_revision, self.revision):
            self._versions += kvs
            yield len(kvs)
        self._sources = None

    def _capture_base(self, index: KeyIndex, step_records: int) -> Iterator[int]:
        order = attrgetter("mod_revision", "key")
        for stored in batched(index.walk(step_records), step_records, strict=False):
            kvs = [version_at(versions, self.compacted_revision) for versions in stored]
            run = [kv for kv in kvs if kv is not None and kv.mod_revision < self.compacted_revision]
            if run:
                self._runs.append(sorted(run, key=order, reverse=True))
            yield len(stored)

    def _merge_base(self) -> Iterator[int]:
        """Moves the records of the runs to the versions."""
        # Not `heapq.merge`, which would open all runs in one step.
        heap: list[tuple[int, bytes, list[KeyValue]]] = []
        for run in self._runs:
            heappush(heap, (run[-1].mod_revision, run[-1].key, run))
            yield 1
        while heap:
            run = heap[0][2]
            self._versions.append(run.pop())
            if run:
                heapreplace(heap, (run[-1].mod_revision, run[-1].key, run))
            else:
                heappop(heap)
            yield 1

    def versions(self) -> Sequence[KeyValue]:
        """Returns the versions after `capture`; a tombstone has version 0.

        Below the compacted revision, the order within a revision is no longer stored. Those versions are in key order.
        """
        assert self._sources is None, "the versions are not captured yet"
        return self._versions

    def take_runs(self) -> list[list[KeyValue]]:
        """Removes and returns the captured records. The walk must not be used afterward."""
        runs = [run for run in (*self._runs, self._versions) if run]
        self._runs = []
        self._versions = []
        return runs
