"""Polls and frees a member's disk, when disk_policy.py or Defragment asks for it (decision 0049).

    reclaim:  finish the compaction ──▶ begin a new segment ──▶ write a snapshot ──▶ remove all older files

Defragment reclaims at once. The member also does it by itself if the files are much larger than the store.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable
from contextlib import suppress

from kvcluster.errors import EtcdError, RequestTimeoutError, StoppedError, TooManyRequestsError
from kvcluster.member import Member
from kvcluster.server.disk_policy import DiskPolicy
from kvcluster.server.disk_writer import DiskWriter
from kvcluster.support.concurrency.tasks import Tasks
from kvcluster.wal import DiskStorage

log = logging.getLogger(__name__)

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
        fail: Callable[[Exception], object],
    ) -> None:
        self._storage = storage
        self._member = member
        self._writer = writer
        self._until = until
        self._wake = wake
        self._loop = asyncio.get_running_loop()
        self._tasks = Tasks(on_failure=fail)
        self._task: asyncio.Task[None] | None = None
        self._next_poll_s = 0.0
        self._waiters: list[Done] = []
        self._policy = DiskPolicy(storage, member)
        self._has_failed = False
        """Whether the last reclaim has failed. The next one then waits for the next poll."""

    def defragment(self, done: Done) -> None:
        """Reclaims the disk space of everything that is compacted. Calls done(None) afterward, or done(error)."""
        if len(self._waiters) >= self._member.config.max_pending_requests:
            done(TooManyRequestsError())
            return
        self._waiters.append(done)
        self._wake()

    def observe(self) -> None:
        """Updates the alarm, and starts the work that is due. Call it in each turn."""
        storage, member = self._storage, self._member
        self._policy.observe(is_saving=self._writer.is_saving)
        if self._task is not None:
            return
        is_urgent = storage.saves_only_on_request and member.disk.has_space and not self._has_failed
        is_poll_due = (self._policy.wants_poll and not self._writer.is_saving) or self._loop.time() >= self._next_poll_s
        if self._waiters or is_poll_due or (is_urgent and self._is_reclaim_due()):
            self._task = self._tasks.start(self._maintain(), "disk space")

    async def stop(self) -> None:
        """Returns when the files are no longer used. Call it after the driver has stopped."""
        await self._tasks.wait()
        while self._waiters:
            self._waiters.pop()(StoppedError())

    def _is_reclaim_due(self) -> bool:
        return self._policy.is_reclaim_due(is_saving=self._writer.is_saving)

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
        await self._writer.run_in_thread(storage.measure_space)
        if self._policy.can_restore_reserve:
            await self._writer.run_in_thread(storage.try_reserve)
        self._has_failed = failure is not None
        self._next_poll_s = self._loop.time() + self._writer.retry_s
        self._task = None
        # Before the response, so that the client's next write finds the space.
        self._policy.on_polled(is_saving=self._writer.is_saving)
        for done in waiters:
            done(failure)
        self._wake()

    async def _reclaim(self) -> None:
        """Replaces all files by a snapshot and a new segment. Raises OSError, RequestTimeoutError or StoppedError."""
        storage, member, writer = self._storage, self._member, self._writer
        # Records that are not freed yet count toward the store's size, and so toward the estimate below. Continuous compactions
        # could prolong the wait forever.
        with suppress(RequestTimeoutError):
            await self._wait_briefly(lambda: not member.store.has_garbage)
        # Segments are removed as a whole, so the snapshot must reach the start of the newest one.
        index = await self._writer.run_in_thread(storage.start_segment)
        await self._wait_briefly(lambda: member.applied_index >= index)
        await self._until(lambda: not writer.is_saving)
        writer.save_error = None
        needed_bytes = self._policy.estimate_snapshot()
        if storage.saved_index < index:
            storage.request_snapshot(index)
            self._wake()
            await self._until(lambda: storage.saved_index >= index or writer.save_error is not None)
        storage.drop_backlog(storage.saved_index)
        await self._until(lambda: not writer.is_saving)
        if writer.save_error is not None:
            raise writer.save_error
        self._policy.excess_bytes = max(storage.saved_bytes - needed_bytes, 0)

    async def _wait_briefly(self, condition: Callable[[], bool]) -> None:
        """Waits for a condition, for as long as a request may take. Raises RequestTimeoutError or StoppedError."""
        member = self._member
        deadline_tick = member.now_tick + member.config.request_timeout_ticks
        await self._until(lambda: condition() or member.now_tick >= deadline_tick)
        if not condition():
            raise RequestTimeoutError
