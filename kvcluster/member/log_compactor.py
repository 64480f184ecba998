"""Raft log compaction: limits the size of the in-memory log, and takes snapshots on demand, incrementally.

Applied entries are dropped continuously. These are kept (decision 0044):

- The last `catch_up_entries`, limited to `max_catch_up_bytes`, for slow followers. Without other members the limit is
  SINGLE_MEMBER_CATCH_UP_BYTES.
- Those after a snapshot that is being created, or that waits to be sent.
- On the leader, those that a follower lacks which was sent a snapshot, until it is silent for `max_silent_ticks`.

The last two end when the log exceeds both `max_log_bytes` and the size of the last snapshot. The follower then needs
another snapshot, which costs less than the log.

The size of an entry is that of its data plus ENTRY_OVERHEAD_BYTES.

Upstream: snapshot and compactRaftLog in server/etcdserver/server.go.
"""

from __future__ import annotations

from collections import deque
from typing import Final

from kvcluster.apply import State
from kvcluster.member.config import MemberConfig
from kvcluster.member.leadership import Leadership
from kvcluster.member.snapshot import StateEncoder, begin_snapshot, encode_state
from kvcluster.raft import ConfState, LogStorage, Snapshot

ENTRY_OVERHEAD_BYTES: Final = 128
"""Size of an entry besides its data: the tuple, the index, the object headers.

It is an estimate. Without it, a log of tiny entries could take many times its limit.
"""

SINGLE_MEMBER_CATCH_UP_BYTES: Final = 64 << 10
"""Catch-up limit of a single-member cluster. It has no follower, and a member that joins later is sent a snapshot.

The limit is one group of entries (SPAN_BYTES). Kept entries cost more than their size: they lie between the store's records,
so Python cannot return the memory around them after a compaction.
"""

SPAN_BYTES: Final = 64 * 1024
"""Entries are counted in groups of about this size.

The limits of the log are exact to one group. The default `max_log_bytes` needs about 4,096 of them.
"""

PRUNE_ENTRIES: Final = 500
"""Minimum number of entries that are dropped at once; fewer if `catch_up_entries` is smaller.

It is a tenth of the default `catch_up_entries`: the log is that much longer, and is not cut for every entry.
"""

MAX_PRUNE_ENTRIES: Final = 5_000
"""Maximum number of entries dropped in one step, because freeing them takes time.

Ten times the minimum; the rest follows in the next steps.
"""

_NEVER_TICK: Final = 1 << 62


class LogCompactor:
    """Controls the snapshots and compaction of a member's storage. The member reports what it has applied."""

    __slots__ = (
        "applied_index",
        "log_bytes",
        "created_index",
        "_config",
        "_storage",
        "_state",
        "_spans",
        "_encoder",
        "_encoder_index",
        "_encoder_members",
        "_leadership",
        "_snapshot_bytes",
        "_is_retaining",
        "snapshot_index",
        "_snapshot_tick",
        "_idle_until_tick",
        "_is_requested",
        "is_write_paused",
    )

    def __init__(
        self, config: MemberConfig, storage: LogStorage, state: State, snapshot: Snapshot, leadership: Leadership
    ) -> None:
        """Starts at `snapshot`, from which the state was loaded."""
        self.applied_index = snapshot.index
        self.log_bytes = 0
        """Size of the applied entries that are kept. Read only."""
        self.created_index = 0
        """Index of the last snapshot that this member has created since its start, or 0. Read only."""
        self.is_write_paused = False
        """Set by the member. While an entry is applied in part, the state belongs to no index, so no snapshot can begin."""
        self._config = config
        self._storage = storage
        self._state = state
        self._leadership = leadership
        self._snapshot_bytes = snapshot.size_bytes  # of the last snapshot that was loaded or created
        self._is_retaining = False  # whether the last `_prune` had to consider a follower that catches up
        self._spans: deque[tuple[int, int, int]] = deque()  # groups of those entries: (last index, number, size)
        self._encoder: StateEncoder | None = None
        self._encoder_index = 0
        self._encoder_members: ConfState | None = None
        self.snapshot_index = snapshot.index
        """Index of the snapshot that the storage holds for followers, or 0. Read only."""
        self._is_requested = False
        self._snapshot_tick = 0
        self._idle_until_tick = 0  # an applied entry or a snapshot request ends the idle period early

    def on_applied(self, index: int, count: int, data_bytes: int) -> None:
        """Records that `count` entries up to `index`, with `data_bytes` of data, were applied."""
        weight = data_bytes + count * ENTRY_OVERHEAD_BYTES
        self.applied_index = index
        self._idle_until_tick = 0
        self.log_bytes += weight
        spans = self._spans
        if spans and spans[-1][2] + weight <= SPAN_BYTES:
            _, more, more_weight = spans.pop()
            count, weight = count + more, weight + more_weight
        spans.append((index, count, weight))

    def on_restored(self, snapshot: Snapshot) -> None:
        """Records that a received snapshot has replaced state and log."""
        self._abort_snapshot()
        self._idle_until_tick = 0
        self.applied_index = snapshot.index
        self._release_snapshot()
        self.log_bytes = 0
        self._spans.clear()

    def step(self, now_tick: int) -> bool:
        """Does one step of the pending work. Returns whether there is more to do."""
        if self._is_being_replaced:
            self._abort_snapshot()
            return False
        if now_tick < self._idle_until_tick and not self._storage.wants_snapshot:
            return False
        if self._encoder is None:
            self._start_or_release_snapshot(now_tick)
        is_encoding = self._encoder is not None and self._write(self._encoder, now_tick)
        has_more = self._prune() or is_encoding
        if self._is_retaining:  # the follower may advance or be gone without another entry being applied
            self._idle_until_tick = 0 if has_more else now_tick + 1
        elif not has_more:
            self._idle_until_tick = (
                self._snapshot_tick + self._config.snapshot_hold_ticks if self.snapshot_index else _NEVER_TICK
            )
        return has_more

    def request_snapshot(self) -> None:
        """Makes the next steps create a snapshot of the applied state, unless the storage holds that one already."""
        self._is_requested = self._encoder is None
        self._idle_until_tick = 0

    def snapshot_now(self) -> None:
        """Takes a snapshot of the applied state at once, and drops the log before it. Does nothing during a large write."""
        self._abort_snapshot()
        self._idle_until_tick = 0
        if self._is_being_replaced or self.is_write_paused:
            return
        if self.applied_index > self.snapshot_index:
            snapshot = self._storage.create_snapshot(self.applied_index, encode_state(self._state))
            self._snapshot_bytes = snapshot.size_bytes
            self.snapshot_index = self.created_index = self.applied_index
        while self._prune(1):
            pass

    @property
    def _is_being_replaced(self) -> bool:
        """Whether the log begins after the applied index.

        This happens while a snapshot from the leader has replaced the log but is still being written to disk.
        `on_restored` is called once the state has been replaced too.
        """
        return self._storage.first_index() > self.applied_index + 1

    def _start_or_release_snapshot(self, now_tick: int) -> None:
        is_requested, self._is_requested = self._is_requested, False
        if is_requested or self._storage.wants_snapshot:
            if self.applied_index > self.snapshot_index and not self.is_write_paused:
                self._begin()
        elif self.snapshot_index:
            # An old snapshot no longer keeps the log after it. Entries count as well as time. Otherwise, the speed of
            # the writes would decide whether a follower needs a snapshot.
            is_old_by_entries = self.applied_index - self.snapshot_index > self._config.catch_up_entries
            is_old_by_time = now_tick - self._snapshot_tick >= self._config.snapshot_hold_ticks
            if (is_old_by_entries or is_old_by_time) and not self._leadership.is_snapshot_awaited():
                self._release_snapshot()

    def _begin(self) -> None:
        self._encoder = begin_snapshot(self._state)
        self._encoder_index = self.applied_index
        self._encoder_members = self._storage.initial_state()[1]

    def _write(self, encoder: StateEncoder, now_tick: int) -> bool:
        if encoder.step(self._config.snapshot_step_records):
            return True
        self._snapshot_tick = now_tick
        index = self.snapshot_index = self.created_index = self._encoder_index
        image = encoder.image()
        self._abort_snapshot()
        self._snapshot_bytes = self._storage.create_snapshot(index, image, self._encoder_members).size_bytes
        return False

    def _abort_snapshot(self) -> None:
        if self._encoder is not None:
            self._encoder.close()
            self._encoder = None
            self._encoder_index = 0

    def _release_snapshot(self) -> None:
        self.snapshot_index = 0
        self._storage.release_snapshot()

    def _prune(self, stride: int = PRUNE_ENTRIES) -> bool:
        """Drops applied entries that no member is expected to need. Returns whether there are more."""
        config = self._config
        spans = self._spans
        storage = self._storage
        first = storage.first_index()
        self._trim_spans(first - 1)  # a storage that frees its disk drops entries itself
        self._is_retaining = False
        # A link that is faster than the clients' writes carries the snapshot before the log has grown by its size.
        is_oversized = self.log_bytes > max(config.max_log_bytes, self._snapshot_bytes)
        # A snapshot holds the entries after it.
        last_unheld = self._encoder_index or self.snapshot_index or self.applied_index
        if last_unheld < first and not is_oversized:
            return False
        target = self.applied_index - config.catch_up_entries
        stride = min(stride, max(config.catch_up_entries, 1))
        max_bytes, kept_bytes = config.max_catch_up_bytes, self.log_bytes
        if kept_bytes > SINGLE_MEMBER_CATCH_UP_BYTES and sum(map(len, storage.initial_state()[1])) == 1:
            max_bytes = min(max_bytes, SINGLE_MEMBER_CATCH_UP_BYTES)
        if kept_bytes <= max_bytes and target + 1 - first < stride:
            return False
        if is_oversized:
            self._abort_snapshot()
            self._release_snapshot()
            limit = self.applied_index
        else:
            # A follower whose next entry is dropped already gains nothing from the later ones.
            positions = [index for index in self._leadership.catch_up_positions() if index + 1 >= first]
            self._is_retaining = bool(positions)
            limit = min([last_unheld, *positions])
        target = min(target, limit)
        if kept_bytes > max_bytes:
            for last_index, _, weight in spans:
                if last_index > limit or kept_bytes <= max_bytes:
                    break
                kept_bytes -= weight
                target = max(target, last_index)
                stride = 1
        count = target + 1 - first
        if count < stride:
            return False
        target = min(target, first + MAX_PRUNE_ENTRIES - 1)
        storage.compact(target)
        self._trim_spans(target)
        return count > MAX_PRUNE_ENTRIES

    def _trim_spans(self, index: int) -> None:
        """Updates the entry groups after entries up to `index` were dropped. A partly dropped group's size is prorated."""
        spans = self._spans
        while spans and spans[0][0] <= index:
            self.log_bytes -= spans.popleft()[2]
        if spans:
            last_index, count, weight = spans[0]
            left = last_index - index
            if left < count:
                left_weight = weight * left // count
                self.log_bytes -= weight - left_weight
                spans[0] = (last_index, left, left_weight)
