"""The types of a watch: the event receiver, the subscription, and the group of equal subscriptions.

A *group* contains all subscriptions with the same (key, range_end, prev_kv, filters). Matching, filtering and joining bytes
happens once per group, whatever the number of its watchers; each watcher then costs one call of its receiver.

Upstream: watcher in server/storage/mvcc/watchable_store.go, and watcher_group.go.
"""

from __future__ import annotations

from enum import Enum
from typing import Any, Protocol

from kvcluster.mvcc import ReadView
from kvcluster.watch.responses import PartialResponse

GroupKey = tuple[bytes, bytes, bool, bool, bool, bool]
"""The identity of a WatcherGroup: key, range_end, prev_kv, no_put, no_delete and as_records."""


class EventReceiver(Protocol):
    """Receives the events of a subscription. Only the hub calls it. It must not raise, and must not call the hub."""

    def has_room(self, subscription: Subscription) -> bool:
        """Returns whether `deliver` would accept events now. The hub asks before it builds a delivery from the history.

        After False the subscription pauses until `WatchHub.resume`.
        """

    def deliver(self, subscription: Subscription, revision: int, events: Any, count: int) -> bool:
        """Accepts `count` events of whole revisions. Returns False, and accepts none, to apply backpressure.

        `events` is the bytes for a WatchResponse, or a list of Events with `as_records`. The whole group shares it. Bytes
        that took several steps, such as those of a large revision, come as a tuple of chunks, each of which has whole events.
        The hub has built them after `has_room`, perhaps over many turns; so a receiver should accept them even if other events
        have filled it meanwhile.

        With this call every matching event up to and including `revision` has been delivered, so a watch can be resumed after
        it. For a synced watcher that is the revision of the events; for the last batch of a catch-up it is the store's revision.
        After False the subscription pauses until `WatchHub.resume`, and then gets the same events again.
        """

    def compacted(self, subscription: Subscription, compact_revision: int) -> None:
        """Reports that the next event has been compacted. The subscription has been cancelled."""


class WatcherState(Enum):
    """The state of a subscription. hub.py has the state diagram."""

    FUTURE = "future"
    SYNCED = "synced"
    UNSYNCED = "unsynced"
    GONE = "gone"


class Hold:
    """Keeps a large revision and all later ones readable, for the watchers that were synced before it.

    Attributes:
        view: A pinned view, which no later compaction affects.
        end_tick: The hub's tick at which the hold ends.
        subscriptions: The watchers that have not caught up yet.
        is_filling: Whether watchers are still being added, so that the hold lasts even without any.
    """

    __slots__ = ("view", "end_tick", "subscriptions", "is_filling")

    def __init__(self, view: ReadView, end_tick: int) -> None:
        self.view = view
        self.end_tick = end_tick
        self.subscriptions: dict[Subscription, None] = {}
        self.is_filling = True


class Subscription:
    """One watcher. Created by `WatchHub.subscribe`; all attributes except `tag` belong to the hub.

    Attributes:
        tag: Any value of the owner, such as its watch id. The hub does not use it.
        start_revision: The requested start. 0 means the revision after its creation.
        hold: Set while the watcher is behind because of a large revision, for a limited time.
        queued_revisions: How many more revisions an unsynced watcher gets as if it were synced (`max_queued_revisions`).
        response: The events before `next_revision` that are not delivered yet.
        catch_up_revision: During the `deliver` of a catch-up, the store's revision, which etcd puts into the header. Events
            up to it may still follow. It is 0 for a watcher that is served as a synced one.
    """

    __slots__ = (
        "receiver",
        "tag",
        "group",
        "start_revision",
        "state",
        "next_revision",
        "is_full",
        "hold",
        "queued_revisions",
        "response",
        "catch_up_revision",
    )

    def __init__(
        self,
        receiver: EventReceiver,
        tag: Any,
        group: WatcherGroup,
        start_revision: int,
        next_revision: int,
    ) -> None:
        self.receiver = receiver
        self.tag = tag
        self.group = group
        self.start_revision = start_revision
        self.state = WatcherState.GONE
        self.next_revision = next_revision  # it stays as it is while the watcher is synced
        self.is_full = False
        self.hold: Hold | None = None
        self.queued_revisions = 0
        self.response: PartialResponse | None = None
        self.catch_up_revision = 0

    def __repr__(self) -> str:
        return f"Subscription({self.tag!r}, {self.group!r}, {self.state.value}, next={self.next_revision})"


class WatcherGroup:
    """Subscriptions that receive the same events in the same form: bytes, or the store's Events with `as_records`."""

    __slots__ = (
        "key",
        "range_end",
        "prev_kv",
        "no_put",
        "no_delete",
        "as_records",
        "synced",
        "size",
        "identity",
    )

    def __init__(self, identity: GroupKey) -> None:
        self.identity = identity
        self.key, self.range_end, self.prev_kv, self.no_put, self.no_delete, self.as_records = identity
        self.synced: dict[Subscription, None] = {}  # in the order in which they became synced
        self.size = 0  # number of its subscriptions, in any state

    def __repr__(self) -> str:
        return f"[{self.key!r}, {self.range_end!r})" if self.range_end else repr(self.key)
