"""Keeps a follower from accepting entries and snapshots that would fill its disk for good (decision 0049).

A follower must keep its log until a snapshot that covers the log is durable. If the log took all space, no snapshot could
replace it, however small the cluster's state had become. So a follower drops what would take the room of that snapshot:

    what the leader sends                                     the share of the room that must remain
    entries after which the follower is still behind          all of it
    entries that make it current, or a snapshot               three quarters; the follower then raises NOSPACE
    small entries that make it current, such as deletes       none, until they add up to the size of the reserve file
    entries that the leader cannot commit without it          none

They are dropped before Raft sees them, so for Raft the network has lost them. Nothing that the follower has acknowledged is
affected, and it continues to vote and to respond to heartbeats. These responses tell the leader how large a snapshot may be
(snapshot_offers.py).
"""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence
from typing import Final, NamedTuple

from kvcluster.apply import State
from kvcluster.member.log_compactor import ENTRY_OVERHEAD_BYTES
from kvcluster.member.snapshot import estimate_snapshot_bytes
from kvcluster.raft import Entry, Message, payload_size

KEPT_SHARE: Final = 0.75
"""The share of a snapshot's room that a current follower keeps.

The follower raises NOSPACE when it has less than all of the room. The other quarter takes the writes that precede the alarm.
"""

SMALL_APPENDS_PER_RESERVE: Final = 16
"""An append is small if this many fit into the reserve file: 64 KiB, or some hundred deletes. The room of one stays free."""


class DiskUsage(NamedTuple):
    """The state of a member's disk.

    Attributes:
        free_bytes: The free space.
        used_bytes: The size of the log and the snapshot, which a received snapshot frees.
        reserve_bytes: The size of the reserve file.
        has_reserve: Whether that file exists. It is deleted when a write needs its space.
        is_saving: Whether a snapshot is being written or old files are being removed, so that more space may soon be free.
    """

    free_bytes: int
    used_bytes: int
    reserve_bytes: int
    has_reserve: bool
    is_saving: bool

    @property
    def available_bytes(self) -> int:
        """The free space together with the reserve file."""
        return self.free_bytes + (self.reserve_bytes if self.has_reserve else 0)


class _Shortage(NamedTuple):
    """What was dropped last. `is_behind` and `is_needed` describe an append, as in `DiskRoom._find_missing_bytes`."""

    size_bytes: int
    is_snapshot: bool
    is_behind: bool = False
    is_needed: bool = False


class DiskRoom:
    """Decides which of the leader's entries and snapshots a member accepts.

    Args:
        state: The member's state, whose snapshot needs the room.
        patience_ticks: How long the leader may wait for this member's entries before they count as needed for a quorum.

    Attributes:
        usage: Set by the driver in each turn. With None, the member has no disk, and accepts everything.
    """

    __slots__ = (
        "usage",
        "_state",
        "_patience_ticks",
        "_unapplied",
        "_unapplied_bytes",
        "_shortage",
        "_needed_tick",
        "_limit_bytes",
    )

    def __init__(self, state: State, patience_ticks: int) -> None:
        self.usage: DiskUsage | None = None
        self._state = state
        self._patience_ticks = patience_ticks
        self._unapplied: deque[tuple[int, int]] = deque()  # the last index and the size of each accepted append
        self._unapplied_bytes = 0
        self._shortage: _Shortage | None = None
        self._needed_tick: int | None = None  # from this tick on, the leader has waited too long for this member
        self._limit_bytes: int | None = None  # while only small appends fit: the size to which they may grow the files

    def admit_entries(self, append: Message, entries: Sequence[Entry], last_index: int, now_tick: int) -> bool:
        """Returns whether the member may write the entries of an append.

        Args:
            append: The message of the leader.
            entries: Those of its entries that the log does not have yet; at least one.
            last_index: The end of the log before the append.
            now_tick: The member's clock.
        """
        if append.commit > last_index:  # the other members are a quorum
            self._needed_tick = None
        size_bytes = payload_size(entries) + len(entries) * ENTRY_OVERHEAD_BYTES
        is_behind = entries[-1].index < append.commit
        is_needed = self._needed_tick is not None and now_tick >= self._needed_tick
        shortage = _Shortage(size_bytes, False, is_behind, is_needed)
        if self._find_missing_bytes(shortage) > 0:
            self._shortage = shortage
            if self._needed_tick is None and append.commit <= last_index:
                self._needed_tick = now_tick + self._patience_ticks
            return False
        assert self.usage is not None
        if self._find_missing_room(size_bytes, KEPT_SHARE) <= 0:
            self._needed_tick = self._limit_bytes = None
        elif self._limit_bytes is None:
            self._limit_bytes = self.usage.used_bytes + self.usage.reserve_bytes
        self._shortage = None
        self._unapplied.append((entries[-1].index, size_bytes))
        self._unapplied_bytes += size_bytes
        return True

    def admit_snapshot(self, size_bytes: int) -> bool:
        """Returns whether the member may write a snapshot from the leader."""
        shortage = _Shortage(size_bytes, is_snapshot=True)
        self._shortage = shortage if self._find_missing_bytes(shortage) > 0 else None
        return self._shortage is None

    def on_applied(self, index: int) -> None:
        """Records that the entries up to `index` are on the disk and in the state."""
        while self._unapplied and self._unapplied[0][0] <= index:
            self._unapplied_bytes -= self._unapplied.popleft()[1]

    def on_new_term(self) -> None:
        """Forgets what the previous leader has sent. The new leader may have other entries, and replace those not applied."""
        self._shortage = self._needed_tick = None
        self._unapplied.clear()
        self._unapplied_bytes = 0

    @property
    def problem(self) -> str:
        """Why the member cannot follow its leader, for Status and the log; "" if there is room."""
        shortage = self._shortage
        if shortage is None or self.usage is None or self.usage.is_saving or self._find_missing_bytes(shortage) <= 0:
            return ""
        subject = "snapshot" if shortage.is_snapshot else "entries"
        return f"no space left for the leader's {subject}; the store must shrink to {self.max_snapshot_bytes:,} bytes"

    @property
    def max_snapshot_bytes(self) -> int:
        """The size of the largest snapshot that the member accepts."""
        usage = self.usage
        assert usage is not None
        # The snapshot is written beside the old files, and is followed by a new segment.
        beside_bytes = usage.available_bytes - self._unapplied_bytes - usage.reserve_bytes // SMALL_APPENDS_PER_RESERVE
        # A snapshot that left no room for the next one would make the member stop all writes of the cluster with NOSPACE.
        lasting_bytes = int((usage.free_bytes + usage.used_bytes) / (1 + KEPT_SHARE))
        return max(min(beside_bytes, lasting_bytes), 0)

    def _find_missing_bytes(self, shortage: _Shortage) -> int:
        """Returns how much space is missing for a snapshot or an append. It fits if the result is not positive."""
        usage = self.usage
        if usage is None:
            return 0
        if shortage.is_snapshot:
            return shortage.size_bytes - self.max_snapshot_bytes

        if shortage.is_behind:
            return self._find_missing_room(shortage.size_bytes, 1.0)

        added_bytes = self._unapplied_bytes + shortage.size_bytes
        if shortage.is_needed:
            return added_bytes - usage.available_bytes
        missing_bytes = self._find_missing_room(shortage.size_bytes, KEPT_SHARE)
        small_bytes = usage.reserve_bytes // SMALL_APPENDS_PER_RESERVE
        is_within_limit = self._limit_bytes is None or usage.used_bytes + added_bytes <= self._limit_bytes
        if added_bytes <= small_bytes and is_within_limit:
            return min(missing_bytes, added_bytes + small_bytes - usage.available_bytes)
        return missing_bytes

    def _find_missing_room(self, size_bytes: int, share: float) -> int:
        """Returns how much space is missing to write entries of this size, and to keep this share of a snapshot's room."""
        assert self.usage is not None
        # An entry needs its size in the log, and may need it again in the snapshot.
        added_bytes = self._unapplied_bytes + size_bytes
        snapshot_bytes = estimate_snapshot_bytes(self._state) + added_bytes
        return added_bytes + int(share * snapshot_bytes) - self.usage.free_bytes
