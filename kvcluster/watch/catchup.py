"""Selects the events for many unsynced watchers in one pass through the history.

A pure function of batches of events and of the watchers that wait for them. hub.py delivers the result and updates the watchers.

Watchers of one group that wait for the same revision share one `EventBatch`, and so the same bytes.

Upstream: syncWatchers in server/storage/mvcc/watchable_store.go.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from kvcluster.mvcc import DELETE, Batch, Event, WireCache
from kvcluster.watch.limits import CatchUpLimits
from kvcluster.watch.ranges import GroupTable
from kvcluster.watch.subscription import Subscription, WatcherGroup


class EventBatch:
    """The events for one group, from revision `start` up to but not including `end`: whole revisions only."""

    __slots__ = ("start", "end", "count", "is_closed", "_pieces", "_size_bytes", "_last", "_joined")

    def __init__(self, start: int, end: int) -> None:
        self.start = start
        self.end = end
        self.count = 0
        self.is_closed = False
        self._pieces: list[Any] = []
        self._size_bytes = 0
        self._last = 0
        self._joined: bytes | None = None

    def add(self, revision: int, piece: bytes | Event, max_bytes: int) -> int:
        """Adds an event and returns its size, which is 0 for an Event because that belongs to the store.

        If `max_bytes` is reached, closes the batch before the event's revision and returns 0.
        """
        if self._size_bytes >= max_bytes and revision != self._last:
            self.close(revision)
            return 0
        size_bytes = len(piece) if isinstance(piece, bytes) else 0
        self._pieces.append(piece)
        self._size_bytes += size_bytes
        self._last = revision
        self.count += 1
        return size_bytes

    def close(self, end: int) -> None:
        """Closes the batch before revision `end`. A batch that starts at or after `end` stays empty."""
        self.end = max(self.start, end)
        self.is_closed = True

    def events(self) -> Any:
        """Returns the events as records or as bytes, which are concatenated only once."""
        if not isinstance(self._pieces[0], bytes):
            return self._pieces
        if self._joined is None:
            self._joined = b"".join(self._pieces)
        return self._joined


def collect_batches(
    subscriptions: Sequence[Subscription],
    table: GroupTable,
    first: int,
    batches: Sequence[Batch],
    limits: CatchUpLimits,
    cache: WireCache,
) -> dict[tuple[WatcherGroup, int], EventBatch]:
    """Splits `batches`, the events of each revision from `first` on, into one EventBatch per (group, next revision).

    The next revision of every subscription must be within first .. first + len(batches) - 1.
    """
    portions: dict[tuple[WatcherGroup, int], EventBatch] = {}
    by_group: dict[WatcherGroup, list[EventBatch]] = {}
    for subscription in subscriptions:
        key = (subscription.group, subscription.next_revision)
        if key not in portions:
            portion = portions[key] = EventBatch(subscription.next_revision, first + len(batches))
            by_group.setdefault(subscription.group, []).append(portion)
    size_bytes = 0
    for revision, batch in enumerate(batches, first):
        for event in batch:
            size_bytes += _add(event, revision, table, by_group, limits.max_batch_bytes, cache)
        if size_bytes >= limits.max_round_bytes:
            for portion in portions.values():
                if not portion.is_closed:
                    portion.close(revision + 1)
            break
    return portions


def _add(
    event: Event,
    revision: int,
    table: GroupTable,
    by_group: dict[WatcherGroup, list[EventBatch]],
    max_bytes: int,
    cache: WireCache,
) -> int:
    """Adds an event to the EventBatches of all groups that match it. Returns the total size added."""
    size_bytes = 0
    is_delete = event.type == DELETE
    for group in table.find(event.kv.key):
        if group not in by_group or (group.no_delete if is_delete else group.no_put):
            continue
        piece: bytes | Event
        if group.as_records:
            piece = event
        else:
            piece = event.wire_with_prev(cache) if group.prev_kv else event.wire(cache)
        for portion in by_group[group]:
            if portion.start <= revision and not portion.is_closed:
                size_bytes += portion.add(revision, piece, max_bytes)
    return size_bytes
