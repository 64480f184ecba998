"""The leader's view of a follower's log, and flow control for it. Upstream: tracker/progress.go.

    PROBE ──── an append was accepted ───▶ REPLICATE
      ▲ ◀── a reject, or unreachable ────────┘
      │ snapshot reported, timed out,
      │ or acknowledged              SNAPSHOT ◀── (from either) the entries it needs are compacted
      └───────────────────────────────┘

PROBE: the follower's last matching index is unknown. One append is sent at a time, the next after an append or heartbeat
response. REPLICATE: the logs match. Appends are sent without waiting for responses (pipelining), and `next` advances when they
are sent. SNAPSHOT: nothing is sent until the snapshot has arrived or has timed out.

Invariant: 0 <= match < next. The member has confirmed `match`, which never decreases within a leader's term; `next` is an
estimate, and may decrease.
"""

from __future__ import annotations

from enum import IntEnum

from kvcluster.raft.inflights import Inflights


class ProgressState(IntEnum):
    """How the leader replicates to a follower: one append at a time, pipelined, or by a snapshot."""

    PROBE = 0
    REPLICATE = 1
    SNAPSHOT = 2


PROBE, REPLICATE, SNAPSHOT = ProgressState  # faster than ProgressState.PROBE, as in types.py


class Progress:
    """The leader's view of one member. In the leader's entry for itself, only `match` matters."""

    __slots__ = (
        "match",
        "next",
        "state",
        "sent_commit",
        "pending_snapshot",
        "snapshot_ticks",
        "awaits_snapshot",
        "sent_snapshot",
        "room_bytes",
        "recent_active",
        "silent_ticks",
        "probe_sent",
        "inflights",
    )

    def __init__(self, match: int, next: int, max_inflight_messages: int) -> None:
        self.match = match
        self.next = next
        self.state = PROBE
        self.sent_commit = 0  # the newest commit index that was sent to the member in an append
        self.pending_snapshot = 0  # SNAPSHOT: the index of the snapshot that was sent
        self.snapshot_ticks = 0  # SNAPSHOT: ticks since the snapshot was sent
        self.awaits_snapshot = False  # whether it needs a snapshot that the storage did not have yet
        self.sent_snapshot = 0  # the index of the last snapshot that was sent in this term; it outlasts SNAPSHOT
        self.room_bytes: int | None = None  # while the member lacks disk space: the largest snapshot that it accepts
        # Whether the member has responded since the last quorum check. Each check clears it, so False does not mean
        # that the member is gone. `silent_ticks` shows that.
        self.recent_active = False
        self.silent_ticks = 0  # ticks since the member's last response, or since the leader began to track it
        self.probe_sent = False  # PROBE: whether an append is unacknowledged
        self.inflights = Inflights(max_inflight_messages)

    @property
    def is_paused(self) -> bool:
        """Whether no append with entries may be sent now."""
        if self.state is REPLICATE:
            return self.inflights.is_full
        if self.state is PROBE:
            return self.probe_sent
        return True

    def become_probe(self) -> None:
        """Continues after the last confirmed entry or, if a snapshot has arrived, after the snapshot."""
        if self.state is SNAPSHOT:
            self.next = max(self.match, self.pending_snapshot) + 1
        else:
            self.next = self.match + 1
        self._enter(PROBE)

    def become_replicate(self) -> None:
        self._enter(REPLICATE)
        self.next = self.match + 1

    def become_snapshot(self, index: int) -> None:
        """Enters SNAPSHOT: a snapshot at `index` is being sent, and the entries after it are next."""
        self._enter(SNAPSHOT)
        self.pending_snapshot = self.sent_snapshot = index
        self.next = index + 1

    def _enter(self, state: ProgressState) -> None:
        self.state = state
        self.pending_snapshot = 0
        self.snapshot_ticks = 0
        self.awaits_snapshot = self.probe_sent = False
        # The commit index that an append contained is as uncertain as the append itself.
        self.sent_commit = min(self.sent_commit, self.match)
        self.inflights.clear()

    def sent_entries(self, last_index: int) -> None:
        """Records an append with entries up to `last_index`. Raises ValueError in SNAPSHOT, where none may be sent."""
        if self.state is REPLICATE:
            self.next = last_index + 1
            self.inflights.add(last_index)
        elif self.state is PROBE:
            self.probe_sent = True
        else:
            raise ValueError("no append may be sent while a snapshot is being sent")

    def try_update(self, index: int) -> bool:
        """Records that the member has everything up to `index`. Returns False for a stale or duplicate response."""
        if index <= self.match:
            return False
        self.match = index
        self.room_bytes = None
        self.next = max(self.next, index + 1)
        self.probe_sent = False
        return True

    def try_decrease(self, rejected: int, match_hint: int) -> bool:
        """Lowers `next` after a rejected append whose previous index was `rejected`.

        The member's log may match up to `match_hint`. Returns False for an outdated rejection: the network may
        duplicate, delay and reorder messages.
        """
        if self.state is REPLICATE:
            if rejected <= self.match:
                return False
            self.next = self.match + 1
            return True
        if self.next - 1 != rejected:
            return False
        self.next = max(min(rejected, match_hint + 1), self.match + 1)
        self.probe_sent = False
        return True

    def check_invariants(self) -> None:
        assert 0 <= self.match < self.next, (self.match, self.next)
        assert (self.state is SNAPSHOT) == (self.pending_snapshot > 0)
        assert self.state is REPLICATE or len(self.inflights) == 0
        self.inflights.check_invariants()
