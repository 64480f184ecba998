"""Iterates incrementally over all versions of a store in revision order, to write etcd's bbolt format."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from kvcluster.mvcc.history import EventHistory
from kvcluster.mvcc.index import KeyIndex
from kvcluster.mvcc.keyindex import version_at
from kvcluster.mvcc.records import KeyValue

STRIDE: Final = 256
"""Number of revisions that are looked up at once. A longer stride saves calls, but decodes more cold records in one piece."""

FIRST_CHANGE: Final = 2


class HistoryWalk:
    """An incremental iteration over all versions of a store. Store.begin_history_walk creates it."""

    __slots__ = ("revision", "compacted_revision", "_index", "_history")

    def __init__(self, index: KeyIndex, history: EventHistory, revision: int, compacted_revision: int) -> None:
        self.revision = revision
        self.compacted_revision = compacted_revision
        self._index = index
        self._history = history

    def versions(self) -> Iterator[tuple[int, KeyValue] | None]:
        """Yields (sub-revision, version); a tombstone has version 0.

        During a long search it yields None, to end a step.

        The sub-revision of versions older than the compacted revision is no longer stored; they are renumbered in key
        order.
        """
        base: list[tuple[int, bytes, KeyValue]] = []
        if self.compacted_revision > 0:
            for versions in self._index.walk():
                kv = version_at(versions, self.compacted_revision)
                if kv is not None and kv.mod_revision < self.compacted_revision:
                    base.append((kv.mod_revision, kv.key, kv))
                yield None
            base.sort(key=lambda entry: entry[:2])
        previous, sub_revision = 0, 0
        for revision, _, kv in base:
            sub_revision = sub_revision + 1 if revision == previous else 0
            previous = revision
            yield sub_revision, kv
        first, end = max(self.compacted_revision, FIRST_CHANGE), self.revision + 1
        for start in range(first, end, STRIDE):
            for kvs in self._history.records(start, min(STRIDE, end - start)):
                yield from enumerate(kvs)
