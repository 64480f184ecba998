"""The storage interface of the Raft log, and its in-memory implementation. Upstream: storage.go.

Raft itself only reads (the first six methods). The caller writes (the others), between `ready` and `advance`, in this
order: apply_snapshot, append, set_hard_state. A disk storage makes all three durable together.

A storage contains a snapshot (index 0 if there is none), then entries first_index..last_index without a gap. The snapshot
may be newer than first_index - 1: some older entries are kept for slow followers.

Snapshots are taken on demand, because only members that lag far behind need one. Entries can be dropped without a
snapshot. If one is needed, `snapshot` raises SnapshotUnavailable and records the request (`wants_snapshot`). The caller
creates one, Raft retries, and the caller releases it afterward.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Protocol

from kvcluster.raft.confstate import build_conf_state
from kvcluster.raft.errors import LogCompacted, LogUnavailable, SnapshotUnavailable
from kvcluster.raft.types import ConfState, Entry, HardState, Snapshot, SnapshotData, limit_size, payload_size

_FIRST_SCAN_ENTRIES = 4096
"""The number of entries that a read measures first. It fills a message of 1 MiB if they average 256 bytes."""


class LogStorage(Protocol):
    """The interface of a persistent Raft log. Implement it to keep the log in your own storage.

    Indexes start at 1. Do not call these methods while the node handles an input.
    """

    __slots__ = ()

    @property
    def wants_snapshot(self) -> bool:
        """Whether Raft has requested a snapshot and none exists yet."""

    def initial_state(self) -> tuple[HardState, ConfState]:
        """Returns the persisted hard state and configuration that the node starts with."""

    def entries(self, lo: int, hi: int, max_bytes: int) -> list[Entry]:
        """Returns the entries [lo, hi) as a new list.

        Args:
            lo: The first index.
            hi: The index after the last one.
            max_bytes: The limit of their data. A storage may have a lower limit of its own. At least one entry is returned.

        Raises:
            LogCompacted: `lo` is below the first index.
            LogUnavailable: `hi` is above the last index + 1.
        """

    def term(self, index: int) -> int:
        """Returns the term of an entry. It is also known for the entry before the first index.

        Raises:
            LogCompacted: The entry is older than that.
            LogUnavailable: The index is above the last index.
        """

    def first_index(self) -> int:
        """Returns the index of the oldest entry, or the last index + 1 if there is none."""

    def last_index(self) -> int:
        """Returns the index of the newest entry, or the first index - 1 if there is none."""

    def snapshot(self) -> Snapshot:
        """Returns the newest snapshot.

        Raises:
            SnapshotUnavailable: There is none now.
        """

    def append(self, entries: Sequence[Entry]) -> None:
        """Adds entries, and replaces existing entries from the index of the first new entry on.

        Raises:
            ValueError: The entries would leave a gap.
        """

    def set_hard_state(self, hard_state: HardState) -> None:
        """Stores the term, vote and commit index."""

    def apply_snapshot(self, snapshot: Snapshot) -> None:
        """Replaces the snapshot and the log with a snapshot from the leader.

        Raises:
            ValueError: The new snapshot is older.
        """

    def set_conf_state(self, conf_state: ConfState) -> None:
        """Stores the configuration after the entries applied so far, for restarts and snapshots."""

    def create_snapshot(self, index: int, data: SnapshotData, conf_state: ConfState | None = None) -> Snapshot:
        """Stores a snapshot of the state machine and returns it. The log is kept until `compact`.

        Args:
            index: The index of the snapshot, which must be applied.
            data: The encoded state machine at that index.
            conf_state: The configuration at that index, if it has changed since.

        Raises:
            ValueError: The index is invalid.
            LogCompacted: The log begins after the index.
        """

    def release_snapshot(self) -> None:
        """Frees the snapshot when no other member needs it any more."""

    def compact(self, index: int) -> None:
        """Drops the entries up to an index, and a snapshot that is older than the remaining log.

        Args:
            index: The last entry to drop, which must be applied.

        Raises:
            LogCompacted: The entries were dropped before.
            LogUnavailable: The entries do not exist.
        """


class MemoryStorage(LogStorage):
    """An in-memory `LogStorage`, for tests and for members that need no durability.

    A member can restart with it if the log is complete, or if a snapshot covers the entries before the log.

    Args:
        voters: The voters of a new group. Without voters, the member waits for a snapshot.
        learners: The learners of a new group.

    Example:

        storage = MemoryStorage(voters=[1, 2, 3])
        storage.append([Entry(term=1, index=1, type=0, data=b"hello")])
        assert storage.last_index() == 1
    """

    __slots__ = (
        "wants_snapshot",
        "_hard_state",
        "_snapshot",
        "_entries",
        "_first",
        "_previous_term",
        "_conf_state",
    )

    def __init__(self, voters: Iterable[int] = (), learners: Iterable[int] = ()) -> None:
        # Entry i is at `_entries[i - _first]`, so an append is one list.extend, and a compaction one `del`.
        # `_previous_term` is the term of entry _first - 1, which the check of the next append needs.
        self.wants_snapshot: bool = False
        voters = tuple(voters)
        self._conf_state = build_conf_state(voters, learners) if voters else ConfState()
        self._hard_state = HardState()
        self._snapshot = Snapshot(conf_state=self._conf_state)
        self._entries: list[Entry] = []
        self._first = 1
        self._previous_term = 0

    @classmethod
    def from_snapshot(cls, snapshot: Snapshot) -> MemoryStorage:
        """Returns the storage of a member that starts from a snapshot."""
        storage = cls()
        storage.load(HardState(snapshot.term, 0, snapshot.index), snapshot.index, snapshot.term, [], snapshot)
        return storage

    def load(
        self,
        hard_state: HardState,
        previous_index: int,
        previous_term: int,
        entries: list[Entry],
        snapshot: Snapshot | None,
    ) -> None:
        """Replaces the contents with recovered state. The "previous" arguments describe the entry before `entries`."""
        self._hard_state = hard_state
        self._first = previous_index + 1
        self._previous_term = previous_term
        self._entries = entries
        if snapshot is not None:
            self._snapshot, self._conf_state = snapshot, snapshot.conf_state

    def initial_state(self) -> tuple[HardState, ConfState]:
        return self._hard_state, self._conf_state

    def entries(self, lo: int, hi: int, max_bytes: int) -> list[Entry]:
        first = self._first
        if lo < first:
            raise LogCompacted(f"entry {lo} is compacted, the first is {first}")
        if hi > first + len(self._entries):
            raise LogUnavailable(f"entry {hi - 1} is above the last, {self.last_index()}")
        start, count = lo - first, _FIRST_SCAN_ENTRIES
        # A follower fetches a long backlog in many messages. Measuring all of it for each would take quadratic time.
        while count < hi - lo and payload_size(self._entries[start : start + count]) <= max_bytes:
            count *= 2
        return limit_size(self._entries[start : start + min(count, hi - lo)], max_bytes)

    def term(self, index: int) -> int:
        position = index - self._first
        if position < 0:
            if position == -1:
                return self._previous_term
            raise LogCompacted(f"entry {index} is compacted, the first is {self._first}")
        if position >= len(self._entries):
            raise LogUnavailable(f"entry {index} is above the last, {self.last_index()}")
        return self._entries[position][0]

    def first_index(self) -> int:
        return self._first

    def last_index(self) -> int:
        return self._first + len(self._entries) - 1

    def snapshot(self) -> Snapshot:
        if self._snapshot.index < self._first - 1:
            self.wants_snapshot = True
            raise SnapshotUnavailable(
                f"entries up to {self._first - 1} are compacted, and there is no newer snapshot yet"
            )
        return self._snapshot

    def append(self, entries: Sequence[Entry]) -> None:
        if not entries:
            return
        position = entries[0][1] - self._first
        count = len(self._entries)
        if position > count:
            raise ValueError(f"gap between last entry {self.last_index()} and appended entry {entries[0].index}")
        if position < 0:
            raise ValueError(f"appended entry {entries[0].index} is compacted, the first is {self._first}")
        if position < count:
            del self._entries[position:]
        self._entries.extend(entries)

    def set_hard_state(self, hard_state: HardState) -> None:
        self._hard_state = hard_state

    def apply_snapshot(self, snapshot: Snapshot) -> None:
        newest = max(self._snapshot.index, self._first - 1)
        if snapshot.index <= newest:
            raise ValueError(f"snapshot {snapshot.index} is not newer than {newest}")
        self._conf_state = snapshot.conf_state
        self._snapshot = snapshot
        self.wants_snapshot = False
        self._entries = []
        self._first = snapshot.index + 1
        self._previous_term = snapshot.term

    def set_conf_state(self, conf_state: ConfState) -> None:
        self._conf_state = conf_state

    def create_snapshot(self, index: int, data: SnapshotData, conf_state: ConfState | None = None) -> Snapshot:
        if index <= self._snapshot.index:
            raise ValueError(f"snapshot {index} is not newer than {self._snapshot.index}")
        if index > self.last_index():
            raise ValueError(f"snapshot {index} is above the last entry {self.last_index()}")
        self._snapshot = Snapshot(index, self.term(index), conf_state or self._conf_state, data)
        self.wants_snapshot = False
        return self._snapshot

    def release_snapshot(self) -> None:
        self.wants_snapshot = False
        self._snapshot = Snapshot(conf_state=self._conf_state)

    def compact(self, index: int) -> None:
        if index < self._first:
            raise LogCompacted(f"entry {index} is already compacted, the first is {self._first}")
        self._previous_term = self.term(index)
        if index > self._snapshot.index:
            self._snapshot = Snapshot(conf_state=self._conf_state)
        del self._entries[: index - self._first + 1]
        self._first = index + 1

    def check_invariants(self) -> None:
        """Asserts that indexes are contiguous, terms never decrease, and no gap follows the snapshot. For tests."""
        for position, entry in enumerate(self._entries):
            assert entry.index == self._first + position
        terms = [self._previous_term, *(entry.term for entry in self._entries)]
        assert terms == sorted(terms)
        assert self._snapshot.index == 0 or self._snapshot.index >= self._first - 1
