"""Limits for the work that the watch hub does to catch up unsynced watchers.

Upstream: the constants in server/storage/mvcc/watchable_store.go and watcher_group.go.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from kvcluster.steps import TURN_COST

MAX_HOLD_S: Final = 10
"""A member's `hold_ticks`, in seconds. It has the same reasons as the MAX_STALL_S of a RangeStream.

A request for a physical compaction may have to wait this long.
"""

ENVELOPE_BYTES: Final = 128
"""An upper bound for the bytes around the events of a response, and for those around the keys and values of an event."""


@dataclass(frozen=True)
class CatchUpLimits:
    """Limits of `WatchHub.catch_up`. What exceeds one call waits for the next. Raises ValueError for values below 1.

    Attributes:
        max_batch_revisions: The revisions of the history that one call walks. A catch-up's response has at most as many
            revisions with a key in the watcher's range (etcd: watchBatchMaxRevs).
        max_watchers_per_round: The subscriptions that one call considers (etcd: maxWatchersPerSync).
        max_batch_bytes: Several revisions reach a synced watcher together only below this size. One call also stops reading
            for an unsynced watcher with the revision that reaches it.
        max_round_bytes: A catch-up's response ends before the revision that would take it above this size. etcd has no such
            limit. The walk of one call also ends with the revision at which it has read this much for all watchers together.
        max_unsent_bytes: While catch-ups that are collected or unread take more memory, a response has only the events of
            one call.
        max_queued_revisions: A synced watcher whose receiver is full gets this many further revisions as if it were still
            synced. In etcd they wait in the stream's queue (chanBufLen).
        max_round_events: The walk also ends with the revision at which it has read this many events.
        max_kept_bytes: The encoded events of large revisions that the hub keeps for watchers that have no room yet. Events
            beyond it are encoded again when such a watcher has room.
        hold_ticks: How long after a large revision no compaction affects the watchers that were synced before it. After
            that, those that have not caught up are unsynced watchers like any other.
        turn_cost: The budget for serving synced watchers, from one `catch_up` to the next (fanout.py).
        max_waiting_events: The published events that wait for that budget. Further revisions are not kept: all synced
            watchers become unsynced, and read them from the history.
    """

    max_batch_revisions: int = 1000
    max_watchers_per_round: int = 512
    # Half of the largest default gRPC message, and a quarter of what gRPC clients accept by default (4 MiB).
    max_batch_bytes: int = 1024 * 1024
    # Four times what gRPC clients accept by default, so a client with that limit fails as it does with etcd.
    max_round_bytes: int = 16 * 1024 * 1024
    # Sixteen responses of the largest size. Without it, each client that does not read would hold one.
    max_unsent_bytes: int = 256 * 1024 * 1024
    max_queued_revisions: int = 128
    # Eight steps (kvcluster/steps.py). Without it, 1,000 transactions of 128 puts would be encoded in one turn.
    max_round_events: int = 4096
    # Four times WIRE_CACHE_BYTES. Watchers of overlapping ranges on one stream share the encoding of a revision up to this size.
    max_kept_bytes: int = 64 * 1024 * 1024
    # MAX_HOLD_S, with the default tick of 100 ms.
    hold_ticks: int = 100
    turn_cost: int = TURN_COST
    # Some seconds of writes at the highest rate.
    max_waiting_events: int = 100_000

    def __post_init__(self) -> None:
        sizes = (self.max_batch_revisions, self.max_watchers_per_round, self.max_batch_bytes, self.max_round_bytes)
        sizes_in_memory = (
            self.max_unsent_bytes,
            self.max_queued_revisions,
            self.max_kept_bytes,
            self.max_waiting_events,
        )
        if min(*sizes, *sizes_in_memory, self.max_round_events, self.hold_ticks, self.turn_cost) < 1:
            raise ValueError(f"every watch limit must be at least 1: {self}")
