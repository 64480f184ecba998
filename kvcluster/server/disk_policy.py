"""Decides when a member's disk is full, when to reclaim space, and when to raise and disarm NOSPACE (decision 0049).

Only a snapshot frees the log, and it must be written before the older files are removed. So the disk counts as *full* as soon
as its free space is smaller than a snapshot, and not only when a write has failed.

A follower may have a state that the cluster has left long ago. So it raises the alarm only if its disk is still full
after a read barrier. A follower that has no room to catch up (member/disk_room.py) raises none, and the others continue.

The member disarms its alarm when there is space again, even after a restart. An alarm that the quota or an administrator has
raised stays active, as in etcd.

This module neither waits nor reads a clock, so the simulator runs it too. disk_space.py does the work that it asks for.
"""

from __future__ import annotations

import logging
from enum import Enum, auto

from kvcluster.errors import EtcdError
from kvcluster.member import Applied, DiskUsage, Member, estimate_snapshot_bytes
from kvcluster.wal import MAX_LOG_BYTES, DiskStorage

log = logging.getLogger(__name__)

MAX_WRITE_FACTOR = 8
"""An automatic reclaim writes at most this many bytes for each byte that it frees.

So a ninth of the files may still be garbage when the disk counts as full.
"""

BURST_DIVISOR = 4
"""The pending proposals may take the spare space divided by this number (member/disk_queue.py).

A write needs its size in the log and again in the snapshot. The other half is a margin for the estimate.
"""


class _Check(Enum):
    """How far a follower with a full disk has checked that the alarm is justified."""

    NOT_BEGUN = auto()
    CATCHING_UP = auto()  # it waits for the cluster's state, and for the end of that state's compaction
    POLLING = auto()  # it waits for a poll, which may restore the reserve file
    DONE = auto()


class DiskPolicy:
    """The decisions about the disk of one member.

    The argument `is_saving` of its methods says whether a snapshot is being written, or old files are being removed.
    """

    def __init__(self, storage: DiskStorage, member: Member) -> None:
        self._storage = storage
        self._member = member
        # A full disk must gain this much before it has space again, and less garbage is not reclaimed automatically. It is
        # twice the log's preallocation (wal/files.py), so that the preallocation alone cannot raise and disarm the alarm.
        self._margin_bytes = storage.reserve_bytes // 2
        self._is_disarming = False
        self._check = _Check.NOT_BEGUN
        self._log_limit_bytes = 0  # the log and the free space together, while no snapshot was being written
        self._has_logged_problem = False
        self.excess_bytes = 0
        """Set after a reclaim: by how much its snapshot has exceeded the estimate. These bytes are not garbage."""
        self._update_room(is_saving=False)  # messages may arrive before the first turn

    def estimate_snapshot(self) -> int:
        """Returns the bytes that a snapshot of the member's state needs."""
        return estimate_snapshot_bytes(self._member.applier.state)

    def observe(self, *, is_saving: bool) -> None:
        """Tells the member how much room it has, and updates the alarm. Call it in each turn."""
        storage, member = self._storage, self._member
        needed_bytes = self.estimate_snapshot()
        # Another snapshot leaves the newest segment on the disk, and could so take the room that a reclaim needs.
        storage.saves_only_on_request = storage.free_bytes < 2 * needed_bytes + storage.segment_bytes
        if storage.saves_only_on_request:
            storage.drop_backlog(storage.saved_index)
        self._update_space(needed_bytes, is_saving)
        if member.leader:
            self._update_alarm(is_saving)
        self._update_room(is_saving)
        member.disk_queue.room_bytes = None
        if not member.has_no_space_alarm:  # under the alarm, the writes that wait are rejected
            member.disk_queue.room_bytes = max(storage.free_bytes - needed_bytes, 0) // BURST_DIVISOR

    def on_polled(self, *, is_saving: bool) -> None:
        """Call it after each poll, which reclaims if that is due, measures the space, and restores the reserve if it can."""
        self._update_space(self.estimate_snapshot(), is_saving)
        if self._check is _Check.POLLING and not is_saving:
            self._check = _Check.DONE

    @property
    def wants_poll(self) -> bool:
        """Whether the alarm waits for a poll, which should then begin at once."""
        return self._check is _Check.POLLING

    @property
    def can_restore_reserve(self) -> bool:
        """Whether the reserve file is missing, and fits. An attempt that fails would take the last space from the log."""
        storage = self._storage
        return storage.is_full and storage.free_bytes >= storage.reserve_bytes + self._margin_bytes

    def is_reclaim_due(self, *, is_saving: bool) -> bool:
        """Returns whether a reclaim fits on the disk, and frees enough to be worth a snapshot."""
        storage, member = self._storage, self._member
        is_store_behind = member.is_replaying or member.applied_index < storage.saved_index
        if is_store_behind or is_saving:
            return False
        needed_bytes = self.estimate_snapshot()
        spare_bytes = storage.free_bytes - needed_bytes
        garbage_bytes = storage.log_bytes + storage.saved_bytes - needed_bytes - self.excess_bytes
        if spare_bytes < 0 or garbage_bytes < max(self._margin_bytes, needed_bytes // MAX_WRITE_FACTOR):
            return False
        # The second condition bounds a log of few large entries, for which --snapshot-count takes no snapshot.
        return garbage_bytes >= spare_bytes or garbage_bytes >= max(MAX_LOG_BYTES, needed_bytes)

    def _update_room(self, is_saving: bool) -> None:
        """Tells the member the state of its disk, and logs when it begins to drop what its leader sends."""
        storage, room = self._storage, self._member.disk_room
        log_bytes = storage.log_bytes
        free_bytes = storage.free_bytes
        if storage.has_unsaved_snapshot:
            # The member's own snapshot takes the room that was kept for it. That is no reason to drop entries.
            free_bytes = max(free_bytes, self._log_limit_bytes - log_bytes)
        else:
            self._log_limit_bytes = free_bytes + log_bytes
        used_bytes = log_bytes + storage.saved_bytes
        room.usage = DiskUsage(free_bytes, used_bytes, storage.reserve_bytes, not storage.is_full, is_saving)

        problem = self._member.room_problem
        if problem and not self._has_logged_problem:
            log.error("the log cannot be written, so this member stays behind: %s", problem)
        self._has_logged_problem = bool(problem)

    def _update_space(self, needed_bytes: int, is_saving: bool) -> None:
        """Decides whether the member accepts writes, given the size of a snapshot."""
        storage, member = self._storage, self._member
        if member.disk.has_space:
            # While one snapshot replaces another, both are on the disk. That is what the room is kept for.
            is_receiving = storage.first_index() > member.applied_index + 1
            is_replacing = is_receiving or is_saving
            is_short = storage.free_bytes < needed_bytes and not is_replacing
            if storage.is_full or is_short:
                log.error(
                    "the disk is full: writes are rejected until there is space (%d bytes are free, a snapshot needs %d)",
                    storage.free_bytes,
                    needed_bytes,
                )
                member.disk.has_space = False
        elif not storage.is_full and storage.free_bytes >= needed_bytes + self._margin_bytes:
            log.warning("the disk has space again")
            member.disk.has_space = True

    def _update_alarm(self, is_saving: bool) -> None:
        """Proposes a change of the alarm. A check or a proposal that fails is retried by a later call."""
        storage, member = self._storage, self._member
        if member.is_replaying:  # the alarms and the size of the store are not known yet
            return
        # A leader that has applied an entry of its own term has the cluster's state.
        is_current = member.is_leader and member.applied_term == member.term
        if member.disk.has_space or member.has_no_space_alarm:
            if self._check is not _Check.CATCHING_UP:
                self._check = _Check.NOT_BEGUN
        elif is_current or (self._check is _Check.DONE and not is_saving):
            # Also if an administrator has disarmed the alarm too early, because the other members would accept writes.
            if self._check is _Check.DONE:
                self._check = _Check.NOT_BEGUN
            if not storage.has_disk_alarm:
                storage.set_disk_alarm(True)
            member.raise_no_space()
        elif self._check is _Check.NOT_BEGUN:
            self._check = _Check.CATCHING_UP
            member.read_barrier(self._on_caught_up)
        if member.disk.has_space and storage.has_disk_alarm and not self._is_disarming:
            self._is_disarming = True
            member.disarm_no_space(self._on_disarmed)

    def _on_caught_up(self, error: EtcdError | None) -> None:
        if error is None:
            self._member.when_compacted(self._on_compacted)
        else:
            self._check = _Check.NOT_BEGUN

    def _on_compacted(self, applied: Applied) -> None:
        self._check = _Check.POLLING if self._storage.is_full else _Check.DONE

    def _on_disarmed(self, applied: Applied) -> None:
        self._is_disarming = False
        if applied.error is None and self._member.disk.has_space:  # otherwise the alarm will return
            self._storage.set_disk_alarm(False)
