"""A single etcd watch of all objects, which dispatches each event to the watch cache of its resource.

    stopped ──start──▶ opening ──▶ open ──the store compacted missing changes, or lost data──▶ opening …

All caches advance together: they have every change up to `revision`. A consistent read queries the store for its newest revision
(concurrent reads share one request), and waits until the watch has reached it. Writes outside the prefix bump the store's
revision without an event for this watch; then a progress notification is requested. etcd before 3.4.31 and 3.5.13 sends
it too early (etcd issue 15220), so with these versions the caller must read from the store instead.

The watch resumes after a lost connection or a change of leader (kvcluster.client). If it cannot, all caches are reset at once,
because they have missed changes. While no member serves the watch, the caches go stale, and so do the permissions that are
read from them. After MISSING_S, the server logs that and is no longer ready.

Upstream: apiserver/pkg/storage/etcd3/watcher.go.
"""

from __future__ import annotations

import asyncio
import logging
import re
from collections.abc import Callable
from functools import partial
from typing import Protocol

from apiserver.errors import service_unavailable
from apiserver.server.storage.object_store import read_with_retries
from apiserver.server.storage.stored import Stored
from kvcluster.client import Client, Event, Watcher, prefix_end
from kvcluster.errors import CompactedError
from kvcluster.support.concurrency.failed_checks import report_bug
from kvcluster.support.concurrency.tasks import Tasks
from kvcluster.support.encoding.packed import GroupCompressor, Packed
from kvcluster.support.errors import STORE_ERRORS
from kvcluster.support.timing import unpatched

log = logging.getLogger(__name__)

PREFIX = b"/registry/"
RETRY_S = 0.5
"""The backoff if the watch cannot be opened: half of etcd's default election timeout. Reads wait meanwhile."""
MISSING_S = 30.0
"""The seconds of real time without a watch after which it counts as missing. A failover takes a fraction of that."""
CHECK_S = 1.0
"""The interval between two checks for a missing watch. It is etcd's default election timeout."""
PROGRESS_DELAY_S = 0.01
"""The delay before the first progress notification is requested.

Most changes arrive sooner. A read after a write outside /registry/ takes this much longer.
"""
PROGRESS_INTERVAL_S = 0.1
"""Upstream's progressRequestPeriod. Without exact progress notifications, a read goes to the store after it."""
PLAIN_BYTES = 16 * 1024 * 1024
"""The total size of the newest objects, which stay uncompressed.

Reading a compressed object takes up to 50 µs more. A small cluster therefore never pays for compression (decision
0032).
"""
YIELD_EVERY = 100
"""One in this many reads queries the store even when that is unnecessary, so that the reader yields to other tasks.

A lower value costs more queries; with a higher one, a loop of reads starves other tasks for longer.
"""
_PROBE = b"/registry/revision"


class Receiver(Protocol):
    """Receives the changes of the keys below one prefix."""

    def on_event(self, event: Event) -> None: ...

    def flush(self) -> None:
        """Completes a batch of changes."""
        ...

    def reset(self) -> None:
        """Discards the receiver's state: it missed a change, or will miss changes until `generation` increases."""
        ...


class StoreWatch:
    """The watch of the store.

    Args:
        kv: The client of the store.
        on_unclaimed: Called with the key of a change that has no receiver. It may add one, and return it.

    Attributes:
        generation: The number of times that the watch was opened.
        revision: The revision up to which the receivers have every change.
        has_failed: Whether a bug has ended the watch for good.
    """

    def __init__(self, kv: Client, on_unclaimed: Callable[[bytes], Receiver | None] = lambda _: None) -> None:
        self.kv = kv
        self._on_unclaimed = on_unclaimed
        self.revision = 0
        self.generation = 0
        share_packed = getattr(kv, "share_packed", None)  # only an in-process store has this method
        share = None if share_packed is None else partial(_share, share_packed)
        self.current = GroupCompressor(PLAIN_BYTES, share)
        """Receives every version of an object, and compresses it when it is old."""
        self.replaced = GroupCompressor(0, share)
        """Receives replaced versions, and compresses them immediately."""
        self.on_events: list[Callable[[list[Event]], None]] = []
        """Each gets all changes, after the receivers."""
        self.on_lost: list[Callable[[], None]] = []
        """Each is called when the watch is lost, after which `on_events` may miss changes."""
        self._receivers: dict[bytes, Receiver] = {}
        self._opened = asyncio.Event()
        self._tasks = Tasks(on_failure=self._fail)
        self._queries = Tasks(on_failure=lambda _: None, expected=STORE_ERRORS)  # `newest_revision` raises the error
        self.has_failed = False
        self._is_stopped = False
        self._watcher: Watcher | None = None
        self._unwatched_s = 0.0
        self._waiting: list[tuple[int, asyncio.Future[None]]] = []
        self._pending_query: asyncio.Future[None] | None = None
        self._next_request: asyncio.Task[int] | None = None
        self._next_request_done = asyncio.Event()
        # Returns the revision of a store in the same process, or of a key in it, without waiting.
        self._find_revision: Callable[..., int | None] | None = getattr(kv, "find_revision", None)
        self.is_remote = self._find_revision is None
        """Whether the store is in another process, so that confirming a cached object always takes a round trip."""
        self._local_reads = 0
        self._has_exact_progress = False
        self._progress_timer: asyncio.TimerHandle | None = None
        self._progress_task: asyncio.Task[None] | None = None

    # ---- lifecycle ----

    async def start(self) -> None:
        """Opens the watch. Waits until the store is available. Raises ServiceUnavailable after `stop`."""
        if self._is_stopped:  # a read woken by `stop` must not reopen the watch
            raise service_unavailable("the server is shutting down")
        if not self.has_failed:
            if not self._tasks:
                self._tasks.keep_running(self._run, "store watch")
                self._tasks.keep_running(self._monitor, "monitor of the store watch")
            await self._opened.wait()
        if self.has_failed:
            raise service_unavailable("the watch of the store failed")

    def _fail(self, error: Exception) -> None:
        self.has_failed = True
        self._tasks.cancel()
        self._opened.set()  # wakes the callers of `start`
        self._reset()

    @property
    def is_open(self) -> bool:
        return self._opened.is_set()

    @property
    def is_missing(self) -> bool:
        """Whether no member of the store has served the watch for MISSING_S."""
        return self._unwatched_s >= MISSING_S and not self._is_established()

    def _is_established(self) -> bool:
        return self._watcher is not None and self._watcher.is_established

    async def _monitor(self) -> None:
        """Measures how long no member has served the watch. The client resumes a watch silently, however long that takes."""
        while True:
            earlier_revision = self.revision
            await unpatched.sleep(CHECK_S)
            was_reported = self._unwatched_s >= MISSING_S

            # Under a high load, the client suspends the watch again and again, but changes keep arriving.
            if self._is_established() or self.revision > earlier_revision:
                self._unwatched_s = 0.0
                if was_reported:
                    log.info("the watch of the store is established again")
                continue

            # The checks are counted, so that the time in which this process was frozen is left out.
            self._unwatched_s += CHECK_S
            if self.is_missing and not was_reported:
                log.warning("no watch of the store for %g s: the caches may be stale, so /readyz fails", MISSING_S)

    async def stop(self) -> None:
        """Stops the watch. Idempotent."""
        self._is_stopped = True
        await self._tasks.stop()
        await self._queries.stop()
        self._next_request = None
        self._opened.clear()
        self._cancel_progress_timer()
        self._wake_waiters()

    def add(self, prefix: bytes, receiver: Receiver) -> None:
        """Registers a receiver for the changes below `prefix`, which ends with a slash."""
        self._receivers[prefix] = receiver

    def remove(self, prefix: bytes, receiver: Receiver) -> None:
        if self._receivers.get(prefix) is receiver:
            del self._receivers[prefix]

    # ---- the watch ----

    async def _run(self) -> None:
        while True:
            generation = self.generation
            try:
                await self._watch()
                log.warning("the store watch was closed; relisting")
            except CompactedError:
                log.info("the store compacted changes that the watch had not delivered; relisting")
            except STORE_ERRORS as error:
                log.warning("watching the store: %s", error)
            except Exception:
                self._reset()  # no cache may serve stale objects until the restart
                raise
            self._reset()
            if self.generation == generation:  # the watch could not even be opened
                await unpatched.sleep(RETRY_S)

    async def _watch(self) -> None:
        # A store in this process has this package's version.
        self._has_exact_progress = self._find_revision is not None or is_progress_exact(
            (await self.kv.status()).version
        )
        revision = (await self.kv.get(_PROBE)).revision
        watcher = await self.kv.watch(PREFIX, prefix_end(PREFIX), start_revision=revision + 1, progress_notify=True)
        try:
            self._watcher = watcher
            self.revision = revision
            self.generation += 1
            self._opened.set()
            async for batch in watcher:
                if batch.events:
                    self._dispatch(batch.events)
                    # Not `batch.revision`: some servers send the store's revision, which may be newer than the events.
                    self._advance(batch.events[-1].kv.mod_revision)
                else:
                    self._advance(batch.revision)
        finally:
            self._watcher = None
            await watcher.close()

    def _dispatch(self, events: list[Event]) -> None:
        receivers = self._receivers
        begin = len(PREFIX)
        touched: dict[int, Receiver] = {}
        for event in events:
            key = event.kv.key
            offset = key.find(b"/", begin) + 1
            receiver = receivers.get(key[:offset])
            if receiver is None:  # /registry/<group>/<plural>/…
                offset = key.find(b"/", offset) + 1
                receiver = receivers.get(key[:offset])
                if receiver is None and (receiver := self._on_unclaimed(key)) is None:
                    continue
            try:
                receiver.on_event(event)
            except Exception as error:  # one object must not terminate the shared watch
                if not event.is_delete and Stored(key, event.kv.value, 0).is_malformed():
                    log.error("the value of %r is unreadable: %r", key, error)  # a relist would not help
                else:
                    report_bug(f"change of {key.decode(errors='replace')}", error)
                    receiver.reset()  # its next list includes this change
            touched[id(receiver)] = receiver
        for receiver in touched.values():
            try:
                receiver.flush()
            except Exception as error:
                report_bug("delivery of changes", error)
                receiver.reset()  # its watches may have missed a change
        for observer in self.on_events:
            try:
                observer(events)
            except Exception as error:
                report_bug("observer of changes", error)

    def _advance(self, revision: int) -> None:
        if revision <= self.revision:
            return
        self.revision = revision
        waiting = self._waiting
        if waiting:
            self._waiting = [waiter for waiter in waiting if waiter[0] > revision]
            for wanted, future in waiting:
                if wanted <= revision and not future.done():
                    future.set_result(None)
            if not self._waiting:
                self._cancel_progress_timer()

    def _reset(self) -> None:
        self._opened.clear()
        for receiver in list(self._receivers.values()):
            receiver.reset()
        self.current.forget()
        self.replaced.forget()
        self._cancel_progress_timer()
        self._wake_waiters()
        for on_lost in self.on_lost:
            on_lost()

    def _wake_waiters(self) -> None:
        """Wakes all waiting readers, which then check the state again."""
        waiting, self._waiting = self._waiting, []
        for _, future in waiting:
            if not future.done():
                future.set_result(None)

    # ---- consistent reads ----

    async def newest_revision(self) -> int:
        """Returns the store's revision at or after the time of the call.

        Calls that arrive during a request to the store share the next request.
        """
        if self._pending_query is not None:
            if self._next_request is None:
                query = self._query_revision_after(self._pending_query)
                self._next_request = self._queries.start(query, "reading the store's revision")
                done = self._next_request_done = asyncio.Event()
                self._next_request.add_done_callback(lambda _: done.set())
            response = self._next_request
            await self._next_request_done.wait()  # cheaper than an `asyncio.wait` for each caller
            if not response.cancelled():  # `stop` may have cancelled it
                return response.result()
        return await self._query_revision()

    async def _query_revision_after(self, pending: asyncio.Future[None]) -> int:
        await asyncio.wait({pending})  # cancelling this task does not cancel `pending`
        self._next_request = None  # later calls need another request
        return await self._query_revision()

    async def _query_revision(self) -> int:
        pending: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._pending_query = pending
        known = self.revision if self.is_open else 0
        try:
            revision = (await read_with_retries(lambda: self.kv.get(_PROBE))).revision
        finally:
            if self._pending_query is pending:
                self._pending_query = None
            pending.set_result(None)
        if revision < known:
            self._handle_regression(known, revision)
        return revision

    def _handle_regression(self, known: int, revision: int) -> None:
        """Reopens the watch because the store's revision has regressed, which means that it has lost data."""
        if self.is_open and self.revision >= known and self._watcher is not None:
            log.warning("the store is at revision %d and was at %d", revision, known)
            self._reset()
            self._tasks.start(self._watcher.close(), "closing the store watch")  # `_run` reopens it

    async def wait_for_revision(self, revision: int, timeout_s: float | None = None) -> bool:
        """Waits until the receivers have every change up to `revision`. Returns False after the timeout."""
        loop = asyncio.get_running_loop()
        deadline_s = None if timeout_s is None else loop.time() + timeout_s
        while self.revision < revision or not self.is_open:
            remaining_s = None if deadline_s is None else deadline_s - loop.time()
            if remaining_s is not None and remaining_s <= 0:
                return False
            future: asyncio.Future[None] = loop.create_future()
            self._waiting.append((revision, future))
            if self._has_exact_progress and self._progress_timer is None:
                self._progress_timer = loop.call_later(PROGRESS_DELAY_S, self._on_progress_timer)
            try:
                async with asyncio.timeout(remaining_s):
                    await (future if self.is_open else self.start())
            except TimeoutError:
                return False
            finally:
                if self.revision < revision or not self.is_open:
                    self._waiting = [waiter for waiter in self._waiting if waiter[1] is not future]
        return True

    def is_current(self, key: bytes, revision: int) -> bool:
        """Returns whether `revision` is the newest revision of a key. Returns False if that is unknown without waiting."""
        if self._find_revision is None or self._local_reads % YIELD_EVERY == 0:
            return False
        self._local_reads += 1
        return self._find_revision(key) == revision

    async def catch_up(self) -> bool:
        """Waits until the caches have reached the store's revision at the time of the call.

        Returns False if the store cannot confirm that. The caller must then read from the store.
        """
        may_read_locally = self._find_revision is not None and self._local_reads % YIELD_EVERY != 0
        self._local_reads += 1
        if self._find_revision is not None and may_read_locally:
            seen = self._find_revision()
            if seen is not None and seen == self.revision and self.is_open:
                return True
        revision = await self.newest_revision()
        if revision <= self.revision and self.is_open:
            return True
        return await self.wait_for_revision(revision, None if self._has_exact_progress else PROGRESS_INTERVAL_S)

    def _on_progress_timer(self) -> None:
        if not self._waiting:
            self._progress_timer = None
            return
        loop = asyncio.get_running_loop()
        self._progress_timer = loop.call_later(PROGRESS_INTERVAL_S, self._on_progress_timer)
        if self._watcher is not None and (self._progress_task is None or self._progress_task.done()):
            self._progress_task = self._tasks.keep_running(
                partial(self._request_progress, self._watcher), "requesting progress"
            )

    async def _request_progress(self, watcher: Watcher) -> None:
        try:
            await watcher.request_progress()
        except STORE_ERRORS as error:
            log.debug("requesting a progress notification: %s", error)

    def _cancel_progress_timer(self) -> None:
        if self._progress_timer is not None:
            self._progress_timer.cancel()
            self._progress_timer = None


def _share(share_packed: Callable[[bytes, int, bytes, Packed], None], stored: Stored, packed: Packed) -> None:
    share_packed(stored.key, stored.revision, stored.value, packed)


def is_progress_exact(version: str) -> bool:
    """Returns whether this etcd version sends a progress notification only after all earlier events."""
    numbers = [int(number) for number in re.findall(r"\d+", version)[:3]]
    return tuple(numbers) >= (3, 5, 13) or (3, 4, 31) <= tuple(numbers) < (3, 5)
