"""Writes and fsyncs a member's WAL and snapshots on background threads, without blocking the event loop.

try_sync ──▶ written and synced in the event loop, if the disk is fast
sync ──▶ written and synced ──▶ done()
      └─ the disk is full    ──▶ retried after RETRY_S; nothing is acknowledged until there is space
      └─ fsync has failed    ──▶ failed(error): the state on disk is unknown, so the member must stop

A full disk raises the member's NOSPACE alarm. The member disarms it when there is space again, even after a restart. An alarm
that the quota or an administrator has raised stays active, as in etcd.

Upstream: server/storage/storage.go.
"""

from __future__ import annotations

import asyncio
import logging
from collections import deque
from collections.abc import Callable
from queue import SimpleQueue
from threading import Thread

from kvcluster.member import Applied, Member, estimate_snapshot_cost
from kvcluster.timing.histogram import DISK_BUCKETS_S, Histogram
from kvcluster.wal import DiskStorage

log = logging.getLogger(__name__)

RETRY_S = 1.0
"""The interval between attempts on a full disk. Space is freed by people or slow jobs, so faster retries gain nothing."""
FAST_S = 0.0005
"""Maximum fsync latency of a disk that counts as fast. Switching to another thread and back takes as long."""
RECENT = 16
"""The fastest of this many fsyncs is compared with FAST_S. On a busy host the others include waiting for a CPU.

With more, a disk that has become slow would block the event loop for more syncs.
"""


class DiskWriter:
    """Syncs the WAL of one member. `failed` is called with the error if the WAL can no longer be written."""

    def __init__(self, storage: DiskStorage, member: Member, failed: Callable[[Exception], object]) -> None:
        self.fast_s, self.retry_s = FAST_S, RETRY_S
        self.sync_times = Histogram(DISK_BUCKETS_S)
        self.snapshot_times = Histogram(DISK_BUCKETS_S)
        storage.snapshot_cost_bytes = lambda: estimate_snapshot_cost(member.applier.state)
        self._storage = storage
        self._member = member
        self._failed = failed
        self._loop = asyncio.get_running_loop()
        self._requests: SimpleQueue[Callable[[], object] | None] = SimpleQueue()
        self._thread = Thread(target=self._work, name="disk writer", daemon=True)  # an executor takes twice as long
        self._thread.start()
        self._is_stopped = False
        self._is_disarming = False
        self._saving: asyncio.Future[float] | None = None
        self._recent_s: deque[float] = deque(maxlen=RECENT)

    def try_sync(self) -> bool:
        """Syncs inline if the disk is fast. Returns False if the caller must use `sync` to make the changes durable."""
        if min(self._recent_s, default=self.fast_s) >= self.fast_s:
            return False
        try:
            self._sync()
        except OSError:
            return False  # `sync` retries, and handles the error
        return not self._storage.is_full

    def sync(self, done: Callable[[], object]) -> None:
        """Calls done() in the event loop once all changes so far are durable. Do not call `sync` again before that."""
        self._requests.put(done)

    def _work(self) -> None:
        while (done := self._requests.get()) is not None:
            error: OSError | None = None
            try:
                self._sync()
            except OSError as raised:
                error = raised
            self._loop.call_soon_threadsafe(self._finish, done, error)

    def _sync(self) -> None:
        self._recent_s.append(self.sync_times.measure(self._storage.sync))

    def _finish(self, done: Callable[[], object], error: OSError | None) -> None:
        if error is None:
            self._member.disk_problem = ""
            if self._storage.is_full and self._member.has_disk_space:
                log.error("the disk is full: writes are rejected until there is space")
                self._member.has_disk_space = False
                if not self._member.has_no_space_alarm:
                    self._storage.set_disk_alarm(True)
                self._member.raise_no_space()
                self._loop.call_later(self.retry_s, self.poll_for_space)
            done()
        elif self._storage.has_failed:
            self._failed(OSError(f"the log can no longer be written: {error}"))
        else:
            if not self._member.disk_problem:
                log.error("the log cannot be written, so nothing is acknowledged: %s", error)
            self._member.disk_problem = str(error)
            self._loop.call_later(self.retry_s, self.sync, done)

    def poll_for_space(self) -> None:
        """Polls every `retry_s` until the disk has space again."""
        if self._is_stopped:
            return

        def finish(reserving: asyncio.Future[bool]) -> None:
            if reserving.result():
                log.warning("the disk has space again")
                self._member.has_disk_space = True
            else:
                self._loop.call_later(self.retry_s, self.poll_for_space)

        self._loop.run_in_executor(None, self._storage.try_reserve).add_done_callback(finish)

    def disarm_if_recovered(self) -> None:
        """Disarms the alarm of a disk that is no longer full. A proposal that fails is retried by the next call."""
        if self._storage.has_disk_alarm and self._has_space and self._member.leader and not self._is_disarming:
            self._is_disarming = True
            self._member.disarm_no_space(self._on_alarm_disarmed)

    def _on_alarm_disarmed(self, applied: Applied) -> None:
        self._is_disarming = False
        if applied.error is None and self._has_space:  # otherwise the disk is full again, and so the alarm will return
            self._storage.set_disk_alarm(False)

    @property
    def _has_space(self) -> bool:
        return self._member.has_disk_space and not self._storage.is_full

    def save_snapshot(self) -> None:
        """Writes the newest snapshot to its file, unless it is there already. The log can be written at the same time."""
        if self._storage.has_unsaved_snapshot and (self._saving is None or self._saving.done()):
            self._saving = self._loop.run_in_executor(None, self.snapshot_times.measure, self._storage.save_snapshot)
            self._saving.add_done_callback(_log_saved)

    async def stop(self) -> None:
        """Returns when nothing is being written any more."""
        self._is_stopped = True
        self._requests.put(None)
        await asyncio.to_thread(self._thread.join)
        if self._saving is not None:
            await asyncio.wait({self._saving})


def _log_saved(saving: asyncio.Future[float]) -> None:
    if error := saving.exception():
        log.error("a snapshot cannot be written, so the log grows: %s", error)
    else:
        log.info("saved snapshot to disk in %.3f s", saving.result())
