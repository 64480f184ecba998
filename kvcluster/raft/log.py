"""The Raft log: persisted entries in a LogStorage, newer ones in memory, and the committed and applied positions.

    first_index … applied … committed … last_index
                  └ returned and       └ stored on     0 <= applied <= committed <= last_index
                    reported applied     a quorum

Conflicts between logs are resolved in follower.py and leader.py, and replication.py decides what is committed. Committed entries
are never replaced; an append that would replace one raises RuntimeError, because it means that one term had two leaders.

Upstream: log.go.
"""

from __future__ import annotations

from collections.abc import Sequence

from kvcluster.raft.errors import LogCompacted, LogUnavailable
from kvcluster.raft.storage import LogStorage
from kvcluster.raft.types import Entry, Snapshot, limit_size
from kvcluster.raft.unstable import Unstable


class RaftLog:
    """The log on top of a storage, whose entries count as persisted.

    `committed` and `applied` start at the compacted index.
    """

    __slots__ = ("storage", "unstable", "committed", "applied", "is_applying_paused")

    def __init__(self, storage: LogStorage) -> None:
        self.storage = storage
        self.unstable = Unstable(storage.last_index() + 1)
        self.committed = storage.first_index() - 1
        self.applied = self.committed
        self.is_applying_paused = False

    def first_index(self) -> int:
        snapshot = self.unstable.snapshot
        return snapshot.index + 1 if snapshot is not None else self.storage.first_index()

    def last_index(self) -> int:
        unstable = self.unstable
        return unstable.offset + len(unstable.entries) - 1

    def last_term(self) -> int:
        return self.term(self.last_index())

    def term(self, index: int) -> int:
        """Returns the term of entry `index`. Raises LogCompacted below first_index - 1, LogUnavailable above last_index."""
        unstable = self.unstable
        position = index - unstable.offset
        if position >= 0:
            if position < len(unstable.entries):
                return unstable.entries[position][0]
            raise LogUnavailable(f"entry {index} is above the last, {self.last_index()}")
        snapshot = unstable.snapshot
        if snapshot is not None:
            if index == snapshot.index:
                return snapshot.term
            if index < snapshot.index:
                raise LogCompacted(f"entry {index} is below the pending snapshot {snapshot.index}")
        return self.storage.term(index)

    def match_term(self, index: int, term: int) -> bool:
        """Returns whether the entry at `index` has that term; then all entries before it match too (log matching)."""
        try:
            return self.term(index) == term
        except LogCompacted, LogUnavailable:
            return False

    def contradicts(self, index: int, term: int) -> bool:
        """Returns whether a log with the entry (index, term) conflicts with this log, in which `index` is committed.

        If `index` is compacted, a conflict is detected only if `term` is above the term of the last compacted entry.
        """
        try:
            return self.term(index) != term
        except LogCompacted:
            return term > self.term(self.first_index() - 1)

    def is_up_to_date(self, index: int, term: int) -> bool:
        """Returns whether a log that ends with (index, term) is at least as up to date as this one (Raft 5.4.1)."""
        last_term = self.last_term()
        return term > last_term or (term == last_term and index >= self.last_index())

    def find_conflict(self, entries: Sequence[Entry]) -> int:
        """Returns the position of the first entry that this log does not contain; len(entries) if it contains all."""
        last_index = self.last_index()
        for position, entry in enumerate(entries):
            if entry[1] > last_index or not self.match_term(entry[1], entry[0]):
                return position
        return len(entries)

    def find_conflict_by_term(self, index: int, term: int) -> tuple[int, int]:
        """Returns the newest (index, term) at or below `index` whose term is at most `term`. Later entries cannot match.

        The rejection of an append carries this hint, so that the leader skips a whole term per round trip instead of one entry
        (Raft 5.3). The term is 0 if it is not known: compacted, or index 0.
        """
        while index > 0:
            try:
                own_term = self.term(index)
            except LogCompacted, LogUnavailable:
                return index, 0
            if own_term <= term:
                return index, own_term
            index -= 1
        return 0, 0

    def entries(self, lo: int, max_bytes: int) -> list[Entry]:
        """Returns the entries from `lo` on: at most `max_bytes` of data, but at least one entry. Raises LogCompacted."""
        return self.slice(lo, self.last_index() + 1, max_bytes)

    def slice(self, lo: int, hi: int, max_bytes: int) -> list[Entry]:
        """Returns the entries [lo, hi), limited like `entries`, as a new list. Raises LogCompacted, LogUnavailable."""
        if lo >= hi:
            return []
        if lo < self.first_index():
            raise LogCompacted(f"entry {lo} is compacted, the first is {self.first_index()}")
        unstable = self.unstable
        offset = unstable.offset
        if lo >= offset:
            return limit_size(unstable.entries[lo - offset : hi - offset], max_bytes)
        stable_hi = min(hi, offset)
        stable_entries = self.storage.entries(lo, stable_hi, max_bytes)
        if hi <= offset or len(stable_entries) < stable_hi - lo:
            return stable_entries
        stable_entries.extend(unstable.entries[: hi - offset])
        return limit_size(stable_entries, max_bytes)

    def append(self, entries: Sequence[Entry]) -> None:
        """Adds entries at the end, or replaces uncommitted ones. Raises RuntimeError for committed ones."""
        if not entries:
            return
        if entries[0][1] <= self.committed:
            raise RuntimeError(f"entry {entries[0].index} would replace a committed one, committed is {self.committed}")
        self.unstable.append(entries)

    def try_append(self, previous: int, previous_term: int, entries: Sequence[Entry]) -> bool:
        """Appends entries of a leader. Returns False, and changes nothing, if entry `previous` does not have `previous_term`.

        Entries that exist already are kept: an outdated append must not remove newer entries.
        """
        if not self.match_term(previous, previous_term):
            return False
        if entries:
            if previous == self.last_index():
                self.append(entries)
            else:
                self.append(entries[self.find_conflict(entries) :])
        return True

    def commit_to(self, index: int) -> None:
        """Advances `committed`, never lowers it. Raises RuntimeError above the last entry, which means data loss."""
        if index > self.committed:
            if index > self.last_index():
                raise RuntimeError(f"commit {index} is above the last entry {self.last_index()}: was the log lost?")
            self.committed = index

    def has_next_committed(self) -> bool:
        return self.committed > self.applied and self.unstable.snapshot is None and not self.is_applying_paused

    def next_committed(self, max_bytes: int) -> list[Entry]:
        """Returns the committed entries that were not returned yet; none while a snapshot waits to be applied."""
        if not self.has_next_committed():
            return []
        return self.slice(self.applied + 1, self.committed + 1, max_bytes)

    def restore(self, snapshot: Snapshot) -> None:
        """Replaces the log with a received snapshot, which is applied after the caller has persisted it."""
        self.committed = snapshot.index
        self.unstable.restore(snapshot)

    def check_invariants(self) -> None:
        assert self.applied <= self.committed <= self.last_index()
        for position, entry in enumerate(self.unstable.entries):
            assert entry.index == self.unstable.offset + position
