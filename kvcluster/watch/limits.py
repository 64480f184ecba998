"""Limits for the work that the watch hub does to catch up unsynced watchers.

Upstream: the constants in server/storage/mvcc/watchable_store.go and watcher_group.go.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

MAX_HOLD_S: Final = 10
"""A member's `hold_ticks`, in seconds. It has the same reasons as the MAX_STALL_S of a RangeStream.

A request for a physical compaction may have to wait this long.
"""


@dataclass(frozen=True)
class CatchUpLimits:
    """Limits of `WatchHub.catch_up`. What exceeds one call waits for the next. Raises ValueError for values below 1.

    Attributes:
        max_batch_revisions: The revisions of the history that one call walks, and so the most that one delivery spans
            (etcd: watchBatchMaxRevs).
        max_watchers_per_round: The subscriptions that one call considers (etcd: maxWatchersPerSync).
        max_batch_bytes: A delivery ends with the revision that reaches this size. etcd has no such limit and may send
            gigabytes; clients cannot tell the difference.
        max_round_bytes: The walk ends with the revision at which all deliveries together reach this size, so that many
            different watchers of large values cannot make one call build all their responses.
        max_round_events: The walk also ends with the revision at which it has read this many events.
        max_kept_bytes: The encoded events of large revisions that the hub keeps for watchers that have no room yet. Events
            beyond it are encoded again when such a watcher has room.
        hold_ticks: How long after a large revision no compaction affects the watchers that were synced before it. After
            that, those that have not caught up are unsynced watchers like any other.
    """

    max_batch_revisions: int = 1000
    max_watchers_per_round: int = 512
    # Half of the largest default gRPC message, and a quarter of what gRPC clients accept by default (4 MiB).
    max_batch_bytes: int = 1024 * 1024
    # Sixteen full deliveries. Without it, one call could build 512 of them.
    max_round_bytes: int = 16 * 1024 * 1024
    # Eight steps (kvcluster/steps.py). Without it, 1,000 transactions of 128 puts would be encoded in one turn.
    max_round_events: int = 4096
    # Four times WIRE_CACHE_BYTES. Watchers of overlapping ranges on one stream share the encoding of a revision up to this size.
    max_kept_bytes: int = 64 * 1024 * 1024
    # MAX_HOLD_S, with the default tick of 100 ms.
    hold_ticks: int = 100

    def __post_init__(self) -> None:
        sizes = (self.max_batch_revisions, self.max_watchers_per_round, self.max_batch_bytes, self.max_round_bytes)
        if min(*sizes, self.max_round_events, self.max_kept_bytes, self.hold_ticks) < 1:
            raise ValueError(f"every watch limit must be at least 1: {self}")
