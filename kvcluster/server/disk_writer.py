"""Writes and fsyncs a member's WAL and snapshots on background threads, without blocking the event loop.

try_sync ──▶ written and synced in the event loop, if the disk is fast
sync ──▶ written and synced ──▶ done()
      └─ the disk is full    ──▶ retried after RETRY_S; nothing is acknowledged until there is space
      └─ fsync has failed    ──▶ failed(error): the state on disk is unknown, so the member must stop

disk_space.py keeps the disk from filling up.

Upstream: server/storage/storage.go.
"""

from __future__ import annotations

import asyncio
import logging
from collections import deque
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from queue import SimpleQueue
from threading import Thread

from kvcluster.member import Member, estimate_snapshot_bytes
from kvcluster.support.timing.histogram import DISK_BUCKETS_S, Histogram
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
        self.save_error: OSError | None = None
        """The last error in saving a snapshot or removing old files. A caller that waits for them clears it first."""
        storage.estimate_snapshot_bytes = lambda: estimate_snapshot_bytes(member.applier.state)
        self._storage = storage
        self._member = member
        self._failed = failed
        self._loop = asyncio.get_running_loop()
        self._requests: SimpleQueue[Callable[[], object] | None] = SimpleQueue()
        self._thread = Thread(target=self._work, name="disk writer", daemon=True)  # an executor takes twice as long
        self._thread.start()
        # Not the loop's default executor: its threads would outlive the member, and the host process may keep them all busy.
        self._executor = ThreadPoolExecutor(thread_name_prefix="disk")
        self._next_removal_s = 0.0
        self._saving: asyncio.Future[None] | None = None
        self._recent_s: deque[float] = deque(maxlen=RECENT)

    def try_sync(self) -> bool:
        """Syncs inline if the disk is fast. Returns False if the caller must use `sync` to make the changes durable."""
        if min(self._recent_s, default=self.fast_s) >= self.fast_s:
            return False
        try:
            self._sync()
        except OSError:
            return False  # `sync` retries, and handles the error
        return True

    def sync(self, done: Callable[[], object]) -> None:
        """Calls done() in the event loop once all changes so far are durable. Do not call `sync` again before that."""
        self._requests.put(done)

    def run_in_thread[T](self, work: Callable[[], T]) -> asyncio.Future[T]:
        """Runs blocking work on the member's files in a thread, which exits at `stop`."""
        return self._loop.run_in_executor(self._executor, work)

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
            self._member.disk.write_problem = ""
            done()
        elif self._storage.has_failed:
            self._failed(OSError(f"the log can no longer be written: {error}"))
        else:
            if not self._member.disk.write_problem:
                log.error("the log cannot be written, so nothing is acknowledged: %s", error)
            self._member.disk.write_problem = str(error)
            self._loop.call_later(self.retry_s, self.sync, done)

    @property
    def is_saving(self) -> bool:
        """Whether a snapshot is being written or old files are being removed, or `save_snapshot` would begin that."""
        if self._saving is not None or self._storage.has_unsaved_snapshot:
            return True
        return self._storage.has_old_files and self._loop.time() >= self._next_removal_s

    def save_snapshot(self) -> None:
        """Writes the newest snapshot and removes the files that it replaces, if needed. The log can be written meanwhile."""
        if self._saving is None and self.is_saving:
            self._saving = self.run_in_thread(self._save)
            self._saving.add_done_callback(self._on_saved)

    def _save(self) -> None:
        if self._storage.has_unsaved_snapshot:
            log.info("saved snapshot to disk in %.3f s", self.snapshot_times.measure(self._storage.save_snapshot))
        else:
            self._storage.save_snapshot()

    def _on_saved(self, saving: asyncio.Future[None]) -> None:
        self._saving = None
        if error := saving.exception():
            log.error("a snapshot cannot be written, so the log grows: %s", error)
            self.save_error = OSError(str(error))  # without the traceback, which would keep the snapshot in memory
            self._next_removal_s = self._loop.time() + self.retry_s

    async def stop(self) -> None:
        """Returns when nothing is being written any more, and the threads have exited. Idempotent."""
        if self._thread.is_alive():
            self._requests.put(None)
            await self.run_in_thread(self._thread.join)
        if self._saving is not None:
            await asyncio.wait({self._saving})
        self._executor.shutdown()  # its threads are idle, so this does not block the loop
