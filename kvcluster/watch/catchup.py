"""Selects the events for many unsynced watchers in one pass through the history.

A pure function of batches of events and of the watchers that wait for them. hub.py delivers the result and updates the watchers.

Watchers of one group that wait for the same revision, and have the same room, share one `EventBatch`, and so the same bytes.

Upstream: syncWatchers in server/storage/mvcc/watchable_store.go.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, NamedTuple

from kvcluster.mvcc import DELETE, Batch, Event, WireCache
from kvcluster.watch.limits import ENVELOPE_BYTES, CatchUpLimits
from kvcluster.watch.ranges import GroupTable
from kvcluster.watch.subscription import Subscription, WatcherGroup


class Room(NamedTuple):
    """What still fits into a watcher's response. If the response `is_empty`, it takes one revision of any size."""

    revisions: int
    size_bytes: int
    is_empty: bool


def find_room(subscription: Subscription, limits: CatchUpLimits) -> Room:
    if subscription.queued_revisions:
        return Room(subscription.queued_revisions, limits.max_batch_bytes - ENVELOPE_BYTES, True)
    response = subscription.response
    if response is None:
        return Room(limits.max_batch_revisions, limits.max_round_bytes, True)
    revisions = limits.max_batch_revisions - response.revisions
    return Room(revisions, limits.max_round_bytes - response.size_bytes, not response.count)


class EventBatch:
    """The events for one group, from revision `start` up to but not including `end`: whole revisions only.

    Attributes:
        count: The number of events.
        revisions: The number of revisions with a key in the group's range. As in etcd, filters do not reduce it.
        last_revision: The revision of the last event.
        is_closed: Whether it takes no more events.
        is_out_of_room: Whether it was closed because the bytes of revision `end` do not fit into the response.
    """

    __slots__ = ("start", "end", "count", "revisions", "last_revision", "is_closed", "is_out_of_room", "_room", "_pieces",
                 "_size_bytes", "_current", "_count_before", "_revision_before", "_joined")  # fmt: skip

    def __init__(self, start: int, end: int, room: Room) -> None:
        self.start = start
        self.end = end
        self.count = 0
        self.revisions = 0
        self.last_revision = 0
        self.is_closed = False
        self.is_out_of_room = False
        self._room = room
        self._pieces: list[Any] = []
        self._size_bytes = 0
        self._current = 0  # the revision that is being added
        self._count_before = 0  # `count` before that revision
        self._revision_before = 0  # `last_revision` before that revision
        self._joined: bytes | None = None

    def add(self, revision: int, piece: bytes | Event | None, step_bytes: int) -> int:
        """Adds an event, or closes the batch before the event's revision. Returns the number of bytes added.

        `piece` is None for an event that a filter drops. An Event has no size, because it belongs to the store.
        """
        if revision != self._current:
            if self.revisions == self._room.revisions or self._size_bytes >= step_bytes:
                self.close(revision)
                return 0
            self._current = revision
            self._count_before = self.count
            self._revision_before = self.last_revision
            self.revisions += 1
        if piece is None:
            return 0

        size_bytes = len(piece) if isinstance(piece, bytes) else 0
        self._size_bytes += size_bytes
        if self._size_bytes > self._room.size_bytes and (self._count_before or not self._room.is_empty):
            self._take_back_revision()
            return 0
        self._pieces.append(piece)
        self.last_revision = revision
        self.count += 1
        return size_bytes

    def _take_back_revision(self) -> None:
        """Leaves the revision that is being added to the next response."""
        del self._pieces[self._count_before :]
        self.count = self._count_before
        self.last_revision = self._revision_before
        self.revisions -= 1
        self.is_out_of_room = True
        self.close(self._current)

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
) -> list[EventBatch]:
    """Splits `batches`, the events of each revision from `first` on. Returns the EventBatch of each subscription.

    The next revision of every subscription must be within first .. first + len(batches) - 1.
    """
    portions: dict[tuple[WatcherGroup, int, Room], EventBatch] = {}
    by_group: dict[WatcherGroup, list[EventBatch]] = {}
    by_subscription: list[EventBatch] = []
    for subscription in subscriptions:
        room = find_room(subscription, limits)
        key = (subscription.group, subscription.next_revision, room)
        if key not in portions:
            portion = portions[key] = EventBatch(subscription.next_revision, first + len(batches), room)
            by_group.setdefault(subscription.group, []).append(portion)
        by_subscription.append(portions[key])
    size_bytes = 0
    for revision, batch in enumerate(batches, first):
        for event in batch:
            size_bytes += _add(event, revision, table, by_group, limits.max_batch_bytes, cache)
        if size_bytes >= limits.max_round_bytes:
            for portion in portions.values():
                if not portion.is_closed:
                    portion.close(revision + 1)
            break
    return by_subscription


def _add(
    event: Event,
    revision: int,
    table: GroupTable,
    by_group: dict[WatcherGroup, list[EventBatch]],
    step_bytes: int,
    cache: WireCache,
) -> int:
    """Adds an event to the EventBatches of all groups that match it. Returns the total size added."""
    size_bytes = 0
    is_delete = event.type == DELETE
    wire = wire_with_prev = b""  # each is looked up once, for the first group that wants it
    for group in table.find(event.kv.key):
        if group not in by_group:
            continue
        piece: bytes | Event | None
        if group.no_delete if is_delete else group.no_put:
            piece = None
        elif group.as_records:
            piece = event
        elif group.prev_kv:
            piece = wire_with_prev = wire_with_prev or event.wire_with_prev(cache)
        else:
            piece = wire = wire or event.wire(cache)
        for portion in by_group[group]:
            if portion.start <= revision and not portion.is_closed:
                size_bytes += portion.add(revision, piece, step_bytes)
    return size_bytes
