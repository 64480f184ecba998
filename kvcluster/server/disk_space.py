"""Keeps room on a member's disk, frees it, and raises and disarms the member's NOSPACE alarm (decision 0049).

Only a snapshot frees the log, and it must be written before the older files are removed. So the disk counts as *full* as soon
as its free space is smaller than a snapshot, and not only when a write has failed.

    reclaim:  finish the compaction ──▶ begin a new segment ──▶ write a snapshot ──▶ remove all older files

Defragment reclaims at once. The member also does it by itself if the files are much larger than the store.

The member disarms its alarm when there is space again, even after a restart. An alarm that the quota or an administrator has
raised stays active, as in etcd.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable
from contextlib import suppress

from kvcluster.errors import EtcdError, RequestTimeoutError, StoppedError, TooManyRequestsError
from kvcluster.member import Applied, Member, estimate_snapshot_bytes
from kvcluster.raft import Snapshot
from kvcluster.server.disk_writer import DiskWriter
from kvcluster.wal import MAX_LOG_BYTES, RESERVE_BYTES, SEGMENT_BYTES, DiskStorage

log = logging.getLogger(__name__)

MARGIN_BYTES = RESERVE_BYTES // 2
"""A full disk must gain this much before it has space again, and less garbage is not reclaimed automatically.

It is twice the log's preallocation (wal/files.py), so that the preallocation alone cannot raise and disarm the alarm.
"""

MAX_WRITE_FACTOR = 8
"""An automatic reclaim writes at most this many bytes for each byte that it frees.

So a ninth of the files may still be garbage when the disk counts as full.
"""

BURST_DIVISOR = 4
"""The pending proposals may take the spare space divided by this number (member/disk_queue.py).

A write needs its size in the log and again in the snapshot. The other half is a margin for the estimate.
"""

Until = Callable[[Callable[[], bool]], Awaitable[None]]
Done = Callable[[EtcdError | OSError | None], object]


class DiskSpace:
    """Manages the disk space of one member. `until` and `wake` are the methods of its driver."""

    def __init__(
        self,
        storage: DiskStorage,
        member: Member,
        writer: DiskWriter,
        until: Until,
        wake: Callable[[], None],
    ) -> None:
        self._storage = storage
        self._member = member
        self._writer = writer
        self._until = until
        self._wake = wake
        self._loop = asyncio.get_running_loop()
        self._task: asyncio.Task[None] | None = None
        self._next_poll_s = 0.0
        self._waiters: list[Done] = []
        self._is_disarming = False
        self._has_failed = False
        """Whether the last reclaim has failed. The next one then waits for the next poll."""
        self._excess_bytes = 0
        """By how much the snapshot of the last reclaim has exceeded its estimate. These bytes are not garbage."""

    def defragment(self, done: Done) -> None:
        """Reclaims the disk space of everything that is compacted. Calls done(None) afterwards, or done(error)."""
        if len(self._waiters) >= self._member.config.max_pending_requests:
            done(TooManyRequestsError())
            return
        self._waiters.append(done)
        self._wake()

    def admits(self, snapshot: Snapshot) -> bool:
        """Returns whether a snapshot from the leader fits on the disk. If not, it must be dropped before Raft gets it.

        Otherwise the member would retry the write forever, even after the cluster has deleted keys. Now the leader sends
        another snapshot, which may be smaller.
        """
        missing_bytes = snapshot.size_bytes - self._storage.free_bytes
        if missing_bytes <= 0 or snapshot.index <= self._member.commit_index:  # an outdated snapshot is never written
            return True
        log.error("dropped the leader's snapshot: the disk needs %d more bytes for it", missing_bytes)
        return False

    def observe(self) -> None:
        """Updates the alarm, and starts the work that is due. Call it in each turn."""
        storage, member = self._storage, self._member
        needed_bytes = self._estimate_snapshot()
        # Another snapshot leaves the newest segment on the disk, and could so take the room that a reclaim needs.
        storage.saves_only_on_request = storage.free_bytes < 2 * needed_bytes + SEGMENT_BYTES
        if storage.saves_only_on_request:
            storage.drop_backlog(storage.saved_index)
        self._update_space(needed_bytes)
        if member.leader:
            self._update_alarm()
        member.disk_queue.room_bytes = None
        if not member.has_no_space_alarm:  # under the alarm, the writes that wait are rejected
            member.disk_queue.room_bytes = max(storage.free_bytes - needed_bytes, 0) // BURST_DIVISOR
        if self._task is not None:
            return
        is_urgent = storage.saves_only_on_request and member.has_disk_space and not self._has_failed
        if self._waiters or self._loop.time() >= self._next_poll_s or (is_urgent and self._is_reclaim_due()):
            self._task = self._loop.create_task(self._maintain(), name="disk space")

    async def stop(self) -> None:
        """Returns when the files are no longer used. Call it after the driver has stopped."""
        if self._task is not None:
            await asyncio.wait({self._task})
        while self._waiters:
            self._waiters.pop()(StoppedError())

    def _estimate_snapshot(self) -> int:
        return estimate_snapshot_bytes(self._member.applier.state)

    def _update_space(self, needed_bytes: int) -> None:
        """Decides whether the member accepts writes, given the size of a snapshot."""
        storage, member = self._storage, self._member
        if member.has_disk_space:
            # While one snapshot replaces another, both are on the disk. That is what the room is kept for.
            is_receiving = storage.first_index() > member.applied_index + 1
            is_replacing = is_receiving or self._writer.is_saving
            is_short = storage.free_bytes < needed_bytes and not is_replacing
            if storage.is_full or is_short:
                log.error(
                    "the disk is full: writes are rejected until there is space (%d bytes are free, a snapshot needs %d)",
                    storage.free_bytes,
                    needed_bytes,
                )
                member.has_disk_space = False
        elif not storage.is_full and storage.free_bytes >= needed_bytes + MARGIN_BYTES:
            log.warning("the disk has space again")
            member.has_disk_space = True

    def _update_alarm(self) -> None:
        """Proposes a change of the alarm. A proposal that fails is retried by a later call."""
        storage, member = self._storage, self._member
        if member.is_replaying:  # the alarms and the size of the store are not known yet
            return
        if not member.has_disk_space:
            # Also if an administrator has disarmed it too early, because the other members would accept writes.
            if not member.has_no_space_alarm:
                if not storage.has_disk_alarm:
                    storage.set_disk_alarm(True)
                member.raise_no_space()
        elif storage.has_disk_alarm and not self._is_disarming:
            self._is_disarming = True
            member.disarm_no_space(self._on_disarmed)

    def _on_disarmed(self, applied: Applied) -> None:
        self._is_disarming = False
        if applied.error is None and self._member.has_disk_space:  # otherwise the alarm will return
            self._storage.set_disk_alarm(False)

    def _is_reclaim_due(self) -> bool:
        """Returns whether a reclaim fits on the disk, and frees enough to be worth a snapshot."""
        storage, member = self._storage, self._member
        is_store_behind = member.is_replaying or member.applied_index < storage.saved_index
        if is_store_behind or self._writer.is_saving:
            return False
        needed_bytes = self._estimate_snapshot()
        spare_bytes = storage.free_bytes - needed_bytes
        garbage_bytes = storage.log_bytes + storage.saved_bytes - needed_bytes - self._excess_bytes
        if spare_bytes < 0 or garbage_bytes < max(MARGIN_BYTES, needed_bytes // MAX_WRITE_FACTOR):
            return False
        # The second condition bounds a log of few large entries, for which --snapshot-count takes no snapshot.
        return garbage_bytes >= spare_bytes or garbage_bytes >= max(MAX_LOG_BYTES, needed_bytes)

    async def _maintain(self) -> None:
        """Reclaims if that is requested or due, and looks for space that others have taken or freed."""
        storage = self._storage
        waiters, self._waiters = self._waiters, []
        failure: EtcdError | OSError | None = None
        try:
            if waiters or self._is_reclaim_due():
                await self._reclaim()
        except StoppedError as error:
            failure = error
        except (EtcdError, OSError) as error:
            if waiters or not self._has_failed:
                log.warning("failed to free disk space: %s", error)
            failure = error
        await asyncio.to_thread(storage.measure_space)
        # An attempt that fails would take the last space from the log meanwhile.
        if storage.is_full and storage.free_bytes >= RESERVE_BYTES + MARGIN_BYTES:
            await asyncio.to_thread(storage.try_reserve)
        self._has_failed = failure is not None
        self._next_poll_s = self._loop.time() + self._writer.retry_s
        self._task = None
        # Before the response, so that the client's next write finds the space.
        self._update_space(self._estimate_snapshot())
        for done in waiters:
            done(failure)
        self._wake()

    async def _reclaim(self) -> None:
        """Replaces all files by a snapshot and a new segment. Raises OSError, RequestTimeoutError or StoppedError."""
        storage, member, writer = self._storage, self._member, self._writer
        # Records that are not freed yet may be in slabs, which a snapshot contains as they are. Continuous compactions
        # could prolong the wait forever.
        with suppress(RequestTimeoutError):
            await self._wait_briefly(lambda: not member.store.has_garbage)
        # Segments are removed as a whole, so the snapshot must reach the start of the newest one.
        index = await asyncio.to_thread(storage.start_segment)
        await self._wait_briefly(lambda: member.applied_index >= index)
        await self._until(lambda: not writer.is_saving)
        writer.save_error = None
        needed_bytes = self._estimate_snapshot()
        if storage.saved_index < index:
            storage.request_snapshot(index)
            self._wake()
            await self._until(lambda: storage.saved_index >= index or writer.save_error is not None)
        storage.drop_backlog(storage.saved_index)
        await self._until(lambda: not writer.is_saving)
        if writer.save_error is not None:
            raise writer.save_error
        self._excess_bytes = max(storage.saved_bytes - needed_bytes, 0)

    async def _wait_briefly(self, condition: Callable[[], bool]) -> None:
        """Waits for a condition, for as long as a request may take. Raises RequestTimeoutError or StoppedError."""
        member = self._member
        deadline_tick = member.now_tick + member.config.request_timeout_ticks
        await self._until(lambda: condition() or member.now_tick >= deadline_tick)
        if not condition():
            raise RequestTimeoutError
