"""A write transaction: all its changes get one revision, or none are made.

    store.begin() --> open --commit()--> committed      one revision with all events, or no revision without a change
                        \\--rollback()-> rolled back     the store is as it was

Changes are made in the store's index at once, so later reads of the same transaction see them; the events serve as undo log. The
store's revision and history change only with `commit`. Nothing else reads in between, because everything is synchronous; the
store rejects other writes while a transaction is open.

Events are in the order of the calls (etcd's "sub" revision). The caller validates the client's request before the first change
(duplicate keys, leases, ignore_value).

Upstream: server/storage/mvcc/kvstore_txn.go.
"""

from __future__ import annotations

from collections.abc import Callable

from kvcluster.errors import FutureRevisionError
from kvcluster.mvcc.index import KeyIndex
from kvcluster.mvcc.records import Event, KeyValue, RangeResult


class Txn:
    """A write transaction, created by `Store.begin()`. Every method raises RuntimeError after commit or rollback."""

    __slots__ = ("_index", "_check_not_compacted", "_begin_revision", "_events", "_end", "_open")

    def __init__(
        self,
        index: KeyIndex,
        begin_revision: int,
        check_not_compacted: Callable[[int], None],
        end: Callable[[list[Event]], None],
    ) -> None:
        self._index = index
        self._begin_revision = begin_revision
        self._check_not_compacted = check_not_compacted
        self._end = end
        self._events: list[Event] = []
        self._open = True

    @property
    def revision(self) -> int:
        """The revision that this transaction sees: that of the store, plus one once it has changed something."""
        return self._begin_revision + 1 if self._events else self._begin_revision

    @property
    def events(self) -> list[Event]:
        """The changes so far, in order. Do not modify the list."""
        return self._events

    def put(self, key: bytes, value: bytes, lease: int = 0) -> KeyValue:
        """Writes a new version and returns the stored pair."""
        self._check_open()
        event = self._index.put(key, value, lease, self._begin_revision + 1)
        self._events.append(event)
        return event.kv

    def delete_range(self, key: bytes, range_end: bytes = b"") -> list[KeyValue]:
        """Deletes every live key of the range. Returns the deleted pairs in key order."""
        self._check_open()
        keys = [key] if not range_end else self._index.live_keys(key, range_end)
        removed = []
        for live_key in keys:
            event = self._index.delete(live_key, self._begin_revision + 1)
            if event is not None:
                self._events.append(event)
                assert event.prev is not None
                removed.append(event.prev)
        return removed

    def get(self, key: bytes) -> KeyValue | None:
        """Returns the newest version, including changes of this transaction."""
        self._check_open()
        return self._index.find(key)

    def range(
        self, key: bytes, range_end: bytes = b"", *, revision: int = 0, limit: int = 0, count_only: bool = False
    ) -> RangeResult:
        """Reads like Store.range. Only a read of the newest state includes the changes of this transaction.

        An explicit `revision` must not be above the revision before the transaction. Raises CompactedError or
        FutureRevisionError. A negative revision means the newest state, as in Store.range, but raises CompactedError
        once the store has been compacted (as in etcd).
        """
        self._check_open()
        if revision > self._begin_revision:
            raise FutureRevisionError
        if revision:
            self._check_not_compacted(revision)
        if revision <= 0:
            kvs, count, more = self._index.select_newest(key, range_end, limit, count_only)
        else:
            kvs, count, more = self._index.select_at(key, range_end, revision, limit, count_only)
        return RangeResult(kvs, count, self.revision, more)

    def commit(self) -> list[Event]:
        """Commits the transaction. Returns its events, all with revision `self.revision`; empty if nothing changed."""
        self._check_open()
        self._open = False
        self._end(self._events)
        return self._events

    def rollback(self) -> None:
        """Aborts the transaction and reverts every change. Does nothing after a commit or rollback."""
        if not self._open:
            return
        self._open = False
        for event in reversed(self._events):
            self._index.undo(event)
        self._events = []
        self._end([])

    def _check_open(self) -> None:
        if not self._open:
            raise RuntimeError("the transaction has ended")
