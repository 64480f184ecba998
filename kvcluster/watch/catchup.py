"""Selects the events for many unsynced watchers in one pass through the history.

A pure function of the history and of the watchers that wait for them. hub.py delivers the result and updates the watchers.

The pass builds no event outside the watchers' ranges, encodes an event only for a batch that takes it, and ends when all batches
are closed. So the next pass repeats no work.

Watchers of one group that wait for the same revision, and have the same room, share one `EventBatch`, and so the same bytes.

Upstream: syncWatchers in server/storage/mvcc/watchable_store.go.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import Any, NamedTuple

from kvcluster.mvcc import DELETE, Event, ReadView, WireCache, end_of
from kvcluster.watch.large_revision import is_heavy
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

    __slots__ = (
        "start",
        "end",
        "count",
        "revisions",
        "last_revision",
        "is_closed",
        "is_out_of_room",
        "_room",
        "_pieces",
        "_size_bytes",
        "_current",
        "_count_before",
        "_revision_before",
        "_joined",
    )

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

    def try_enter(self, revision: int, step_bytes: int) -> bool:
        """Returns whether the batch takes an event of this revision. A full batch is closed before the revision."""
        if self.is_closed or revision < self.start:
            return False
        if revision != self._current:
            if self.revisions == self._room.revisions or self._size_bytes >= step_bytes:
                self.close(revision)
                return False
            self._current = revision
            self._count_before = self.count
            self._revision_before = self.last_revision
            self.revisions += 1
        return True

    def add(self, piece: bytes | Event) -> int:
        """Adds an event after `try_enter`, or closes the batch before its revision. Returns the number of bytes added.

        An Event has no size, because it belongs to the store.
        """
        size_bytes = len(piece) if isinstance(piece, bytes) else 0
        self._size_bytes += size_bytes
        if self._size_bytes > self._room.size_bytes and (self._count_before or not self._room.is_empty):
            self._take_back_revision()
            return 0
        self._pieces.append(piece)
        self.last_revision = self._current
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
    view: ReadView,
    revisions: range,
    limits: CatchUpLimits,
    cache: WireCache,
) -> tuple[list[EventBatch], int]:
    """Splits the events of `revisions`, which must contain the next revision of every subscription.

    Returns:
        The EventBatch of each subscription, and the end of the small revisions: the heavy revision at which the pass has
        stopped, or else `revisions.stop`.
    """
    portions: dict[tuple[WatcherGroup, int, Room], EventBatch] = {}
    by_group: dict[WatcherGroup, list[EventBatch]] = {}
    by_subscription: list[EventBatch] = []
    for subscription in subscriptions:
        room = find_room(subscription, limits)
        key = (subscription.group, subscription.next_revision, room)
        if key not in portions:
            portion = portions[key] = EventBatch(subscription.next_revision, revisions.stop, room)
            by_group.setdefault(subscription.group, []).append(portion)
        by_subscription.append(portions[key])

    low, high = _span(by_group)
    with_prev = any(group.prev_kv or group.as_records for group in by_group)
    # The hub's table may have a million other groups that match an event.
    table = GroupTable()
    by_match = {table.get_or_create(group.identity): batches for group, batches in by_group.items()}
    only_group = tuple(by_match) if len(by_match) == 1 else ()  # it matches all selected events
    unfinished = list(portions.values())  # Closed batches are removed only from its end.
    end = end_of_small = revisions.stop
    size_bytes = 0
    for revision, events in view.select_events(low, high, revisions.start, len(revisions), with_prev=with_prev):
        if len(events) > 1 and is_heavy(events):
            end = end_of_small = revision
            break
        for event in events:
            groups = only_group or table.find(event.kv.key)
            size_bytes += _add(event, revision, groups, by_match, limits.max_batch_bytes, cache)
        while unfinished and unfinished[-1].is_closed:
            unfinished.pop()
        if not unfinished or size_bytes >= limits.max_round_bytes:
            end = revision + 1
            break
    for portion in unfinished:
        if not portion.is_closed:
            portion.close(end)
    return by_subscription, end_of_small


def _span(groups: Collection[WatcherGroup]) -> tuple[bytes, bytes | None]:
    """Returns the smallest range of keys that contains those of all groups. An end of None means that it has no end."""
    low = min(group.key for group in groups)
    high = low
    for group in groups:
        end = end_of(group.key, group.range_end)
        if end is None:
            return low, None
        high = max(high, end)
    return low, high


def _add(
    event: Event,
    revision: int,
    groups: tuple[WatcherGroup, ...],
    by_group: dict[WatcherGroup, list[EventBatch]],
    step_bytes: int,
    cache: WireCache,
) -> int:
    """Adds an event to the open EventBatches of the groups that match its key. Returns the total size added."""
    size_bytes = 0
    is_delete = event.type == DELETE
    for group in groups:
        is_filtered = group.no_delete if is_delete else group.no_put
        piece: bytes | Event | None = event if group.as_records else None
        for portion in by_group[group]:
            if portion.try_enter(revision, step_bytes) and not is_filtered:
                if piece is None:
                    piece = event.wire_with_prev(cache) if group.prev_kv else event.wire(cache)
                size_bytes += portion.add(piece)
    return size_bytes
