"""Frees the old index and history step by step after a snapshot has replaced them.

Freeing an index with a million keys at once would block for a quarter of a second. The references of a finished
backup are dropped here too, because each of them costs a cache miss.
"""

from __future__ import annotations

from kvcluster.mvcc.compaction import drop_records
from kvcluster.mvcc.history import EventHistory
from kvcluster.mvcc.index import KeyIndex
from kvcluster.mvcc.records import KeyValue


class DeferredFree:
    """Old indexes, histories and runs of records that are still to be freed."""

    __slots__ = ("_indexes", "_histories", "_runs")

    def __init__(self) -> None:
        self._indexes: list[KeyIndex] = []
        self._histories: list[EventHistory] = []
        self._runs: list[list[KeyValue]] = []

    def add(self, index: KeyIndex, history: EventHistory) -> None:
        """Takes ownership of an index and a history. Only their records may still be referenced elsewhere."""
        self._indexes.append(index)
        self._histories.append(history)

    def add_runs(self, runs: list[list[KeyValue]]) -> None:
        """Takes ownership of lists of records."""
        self._runs += runs

    def free(self, budget: int) -> bool:
        """Frees up to `budget` (>= 1) records or keys. Returns whether there is more to do."""
        if self._runs:
            del self._runs[-1][-budget:]
            if not self._runs[-1]:
                self._runs.pop()
        elif self._indexes:
            if not _free_index(self._indexes[-1], budget):
                self._indexes.pop()
        elif self._histories:
            history = self._histories[-1]
            drop_records(history, history.last + 1, budget)
            if history.first > history.last:
                self._histories.pop()
        return bool(self._runs or self._histories or self._indexes)


def _free_index(index: KeyIndex, budget: int) -> bool:
    """Frees part of the index, and returns whether there is more to do.

    This frees the version lists, but few records, because the history still references most of them.
    """
    for versions in index.tables:
        while versions and budget > 0:
            key, kept = versions.popitem()
            budget -= 1
            if isinstance(kept, list) and len(kept) > budget + 1:
                del kept[-(budget + 1) :]
                versions[key] = kept
                return True
    for keys in (index.live, index.dead):
        count = min(len(keys), budget)
        keys.remove_run(b"", count)
        budget -= count
    return budget <= 0
