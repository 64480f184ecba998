"""A write transaction: all its changes get one revision, or none are made.

    store.begin() --> open --commit()--> committed      one revision with all events, or no revision without a change
                        \\--rollback()-> rolled back     the store is as it was

Changes are made in the store's index at once, so later reads of the same transaction see them; its records serve as undo log.
The store's revision and history change only with `commit`. Other readers skip the new versions, whose revision is above the
store's. So a transaction may stay open for many turns of the event loop, and is still atomic. The store rejects other writes
while a transaction is open.

Events are in the order of the calls (etcd's "sub" revision). The caller validates the client's request before the first change
(duplicate keys, leases, ignore_value).

Upstream: server/storage/mvcc/kvstore_txn.go.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterable

from kvcluster.mvcc.index import KeyIndex, end_of
from kvcluster.mvcc.records import DELETE, Event, KeyValue
from kvcluster.mvcc.view import ReadView


class Txn:
    """A write transaction, created by `Store.begin()`. Every method raises RuntimeError after commit or rollback.

    Attributes:
        view: Reads the store with the changes so far. Its revision is the one that these changes get.
        records: The versions and tombstones that were written so far, in order. Do not modify the list.
        revision: The revision that responses report: that of the store, plus one once something has changed.
        is_large: Whether there are too many changes to create and publish their events in one step.
    """

    __slots__ = ("view", "records", "revision", "is_large", "_index", "_max_events", "_events", "_end", "_open")

    def __init__(
        self, index: KeyIndex, view: ReadView, max_events: int, end: Callable[[list[KeyValue], list[Event]], None]
    ) -> None:
        self.view = view
        self.records: list[KeyValue] = []
        self.revision = view.revision - 1
        self.is_large = False
        self._index = index
        self._max_events = max_events
        self._end = end
        self._events: list[Event] = []
        self._open = True

    def put(self, key: bytes, value: bytes, lease: int = 0) -> KeyValue:
        """Writes a new version and returns the stored pair."""
        if not self._open:
            raise RuntimeError("the transaction ended")
        event = self._index.put(key, value, lease, self.view.revision)
        self._events.append(event)
        # `_add_records`, inlined: 4 % of a transaction of puts
        self.records.append(event.kv)
        self.revision = self.view.revision
        self.is_large = len(self.records) > self._max_events
        return event.kv

    def delete_range(self, key: bytes, range_end: bytes = b"", limit: int = sys.maxsize) -> list[KeyValue]:
        """Deletes the first `limit` live keys of the range. Returns the deleted pairs in key order."""
        if not self._open:
            raise RuntimeError("the transaction ended")
        if not range_end:
            event = self._index.delete(key, self.view.revision)
            if event is None:
                return []
            assert event.prev is not None
            self._add_records([event.kv])
            if not self.is_large:
                self._events.append(event)
            return [event.prev]
        return self._add_deletions(*self._index.delete_run(key, end_of(key, range_end), limit, self.view.revision))

    def delete_sorted(self, keys: Iterable[bytes]) -> list[KeyValue]:
        """Deletes those of the sorted, distinct keys that are live. Returns the deleted pairs in key order."""
        if not self._open:
            raise RuntimeError("the transaction ended")
        return self._add_deletions(*self._index.delete_sorted(keys, self.view.revision))

    def _add_deletions(self, tombstones: list[KeyValue], prevs: list[KeyValue]) -> list[KeyValue]:
        """Records the deletion of `prevs`, and returns them."""
        if tombstones:
            self._add_records(tombstones)
        if not self.is_large:
            self._events += [Event(DELETE, tombstone, prev) for tombstone, prev in zip(tombstones, prevs, strict=True)]
        return prevs

    def _add_records(self, kvs: list[KeyValue]) -> None:
        self.records += kvs
        self.revision = self.view.revision
        self.is_large = len(self.records) > self._max_events

    def get(self, key: bytes) -> KeyValue | None:
        """Returns the newest version, including changes of this transaction."""
        if not self._open:
            raise RuntimeError("the transaction ended")
        return self._index.find(key)

    def commit(self) -> list[Event]:
        """Commits the transaction, and returns its events, all with revision `self.revision`.

        A large transaction returns none. The watch hub reads those that watchers need from the history, in steps.
        """
        if not self._open:
            raise RuntimeError("the transaction ended")
        self._open = False
        events = [] if self.is_large else self._events
        self._end(self.records, events)
        return events

    def rollback(self) -> None:
        """Aborts the transaction and reverts every change. Does nothing after a commit or rollback."""
        if not self._open:
            return
        self._open = False
        for kv in reversed(self.records):
            self._index.undo(kv)
        self.records = []
        self.revision = self.view.revision - 1
        self._end([], [])
