"""Multiplexes the client's watchers on one gRPC stream, and resumes them on failover.

    open --> WAITING --stream opens: create request--> CREATING --created--> LIVE --events--> queue --> reader
               ^  ^                                                              |
               |  '--------- the stream broke (lost, no leader, stopped) --------|
               '------------ LAGGING <-- the reader's queue is full: cancelled --'
                             (its queue is half empty: WAITING again)

    any --close / rejected / compacted--> OVER

As etcd promises, events arrive in order, complete, without duplicates, and revisions are never split. This needs one number per
watcher: `next_revision`, the revision after the last event delivered (or after the last progress notification or, for a watch
from "now", the server's confirmation). Every new create request starts there, on any member; a member that is behind makes
the watch wait. If that revision has been compacted, the watch fails with CompactedError.

The stream requires a leader, so a partitioned member closes it after three election timeouts. A frozen member closes nothing;
a client with several endpoints detects it with probes (`Channel.wait_unresponsive`). Failures of other calls do not move the
stream, because the `next_revision` of an idle watcher may have been compacted.

A slow reader does not delay other watchers of the stream. When its queue is full, its watcher is cancelled on the server, and
created again from `next_revision` when the reader has drained it. The server then reads from its history; if that has been
compacted meanwhile, the watch fails with CompactedError.

A progress request (WatchProgressRequest) concerns the whole stream, and the server responds only if all its watchers have caught
up. So it is retried every PROGRESS_RETRY_S until it succeeds, as in kube-apiserver. etcd before 3.5.8 may respond too early
(etcd#15220).

Upstream: client/v3/watch.go.
"""

from __future__ import annotations

import asyncio
import logging
from collections import deque
from collections.abc import Awaitable, Callable

from kvcluster import pb
from kvcluster.client.channel import REQUIRE_LEADER, Channel
from kvcluster.client.codec import decode_events
from kvcluster.client.errors import (
    INTERNAL,
    TOKEN_ERRORS,
    RpcError,
    error_from_cancel_reason,
    is_endpoint_failure,
)
from kvcluster.client.interface import Event, WatchBatch, Watcher
from kvcluster.client.pool import ChannelPool
from kvcluster.client.queue import WatchQueue
from kvcluster.client.retry import Backoff, is_rejected_by_learner
from kvcluster.errors import WatchCanceledError, WrongLoopError
from kvcluster.support.errors import STORE_ERRORS
from kvcluster.support.process.tasks import Tasks
from kvcluster.wire import ClientStream

log = logging.getLogger(__name__)

PATH = "/etcdserverpb.Watch/Watch"

PROGRESS_RETRY_S = 0.1
"""progressRequestPeriod of kube-apiserver's watch cache. An ignored request delays the notification by this much."""

_PROGRESS_REQUEST = pb.WatchRequest(progress_request=pb.WatchProgressRequest()).SerializeToString()
_INVALID_ID = -1


class RemoteWatcher(Watcher):
    """An open watch. Created by `WatchSession.open`."""

    def __init__(
        self, session: WatchSession, key: bytes, range_end: bytes, start_revision: int, prev_kv: bool, notify: bool
    ) -> None:
        self._session = session
        self._request = pb.WatchCreateRequest(key=key, range_end=range_end, prev_kv=prev_kv, progress_notify=notify)
        self._request.start_revision = start_revision  # raises beyond 64 bits: here, and not in the shared stream
        self.next_revision = start_revision
        self.wants_progress = False
        self.watch_id: int | None = None  # its ID on the current stream, while it is live
        self.created: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self.queue: WatchQueue[WatchBatch] = WatchQueue(lambda: session.register(self))

    def __aiter__(self) -> RemoteWatcher:
        return self

    async def __anext__(self) -> WatchBatch:
        return await self.queue.get()

    @property
    def is_established(self) -> bool:
        return self.watch_id is not None

    async def request_progress(self) -> None:
        self.wants_progress = True
        self._session.send_progress_request()

    async def close(self) -> None:
        self.queue.close()
        self._session.drop(self)

    # ---- called by the session ----

    def build_create(self) -> bytes:
        self._request.start_revision = self.next_revision
        return pb.WatchRequest(create_request=self._request).SerializeToString()

    def on_created(self, revision: int) -> None:
        """Handles the server's confirmation of the watch at `revision`."""
        if not self.next_revision:
            self.next_revision = revision + 1
        if not self.created.done():
            self.created.set_result(None)

    def on_events(self, events: list[Event], size_bytes: int) -> bool:
        """Queues the events of a response. Returns False if the queue is full now."""
        if events[0].kv.mod_revision < self.next_revision:  # no server should send an event twice
            events = [event for event in events if event.kv.mod_revision >= self.next_revision]
            if not events:
                return True
        revision = events[-1].kv.mod_revision
        self.next_revision = revision + 1
        return self.queue.put(WatchBatch(events, revision), size_bytes)

    def on_progress(self, revision: int) -> bool:
        """Queues a progress notification. Returns False if the queue is full now."""
        self.wants_progress = False
        self.next_revision = max(self.next_revision, revision + 1)
        return self.queue.put(WatchBatch([], revision), 1)

    def fail(self, error: Exception) -> None:
        if not self.created.done():
            self.created.set_exception(error)
            self.created.exception()  # marks the exception as retrieved: the caller of `open` may have been cancelled
        self.queue.fail(error)


class _Stream:
    """One gRPC stream and its watchers. The server confirms them in the order of the create requests."""

    def __init__(self, session: WatchSession, channel: Channel) -> None:
        self._session = session
        self.channel = channel
        self.live: dict[int, RemoteWatcher] = {}
        self.pending: deque[RemoteWatcher] = deque()
        self.closed: asyncio.Future[Exception | None] = asyncio.get_running_loop().create_future()
        self._stream: ClientStream = channel.open_stream(PATH, self, REQUIRE_LEADER)

    def create(self, watcher: RemoteWatcher) -> None:
        self.pending.append(watcher)
        self._stream.send(watcher.build_create())

    def cancel(self, watcher: RemoteWatcher) -> None:
        """Cancels a live watcher. An unconfirmed watcher is cancelled when its confirmation arrives."""
        if watcher.watch_id is not None:
            del self.live[watcher.watch_id]
            self._cancel_id(watcher.watch_id)
            watcher.watch_id = None

    def _cancel_id(self, watch_id: int) -> None:
        request = pb.WatchRequest(cancel_request=pb.WatchCancelRequest(watch_id=watch_id))
        self._stream.send(request.SerializeToString())

    def send_progress_request(self) -> None:
        self._stream.send(_PROGRESS_REQUEST)

    def close(self) -> None:
        self._stream.cancel()

    async def end_when_unresponsive(self) -> None:
        await self.channel.wait_unresponsive()
        self.on_end(TimeoutError(f"{self.channel.endpoint} did not respond to a health check"))

    # ---- the channel's StreamReceiver ----

    def on_message(self, payload: bytes) -> None:
        response = pb.WatchResponse.FromString(payload)
        if response.events and not response.canceled:
            watcher = self.live.get(response.watch_id)
            if watcher is not None and not watcher.on_events(decode_events(response.events), len(payload)):
                self.cancel(watcher)  # until the reader drains the queue, which then calls `register`
        elif response.created:
            self._on_created(response)
        elif response.canceled:
            self._on_canceled(response)
        elif response.header.revision:
            self._on_progress(response)

    def on_end(self, error: Exception | None) -> None:
        if not self.closed.done():
            self.closed.set_result(error)

    def _on_created(self, response: pb.WatchResponse) -> None:
        watcher = self.pending.popleft()
        if response.canceled:
            error = error_from_cancel_reason(response.cancel_reason, response.compact_revision)
            if isinstance(error, TOKEN_ERRORS) and self._session.log_in is not None:
                self.close()
                self.on_end(error)
            else:
                self._session.fail(watcher, error)
        elif watcher.queue.is_finished:
            self._cancel_id(response.watch_id)
        else:
            self.live[response.watch_id] = watcher
            watcher.watch_id = response.watch_id
            watcher.on_created(response.header.revision)
            self._session.reset_backoff()

    def _on_canceled(self, response: pb.WatchResponse) -> None:
        """Handles a compaction or a cancellation by the server.

        Responses to the client's cancel requests match no watcher.
        """
        watcher = self.live.pop(response.watch_id, None)
        if watcher is None:
            return
        watcher.watch_id = None
        error = error_from_cancel_reason(response.cancel_reason, response.compact_revision)
        if is_endpoint_failure(error):  # this member cannot serve now: all watches move to another one
            self.close()
            self.on_end(error)
            return
        if response.compact_revision:
            self._cancel_id(response.watch_id)  # etcd reserves the id until the client cancels it too
        self._session.fail(watcher, error)

    def _on_progress(self, response: pb.WatchResponse) -> None:
        if response.watch_id != _INVALID_ID:
            watcher = self.live.get(response.watch_id)
            watchers = [] if watcher is None else [watcher]
        else:
            watchers = [watcher for watcher in self.live.values() if watcher.wants_progress]
        for watcher in watchers:
            if not watcher.on_progress(response.header.revision):
                self.cancel(watcher)  # until the reader drains the queue


def _is_resumable(error: Exception | None) -> bool:
    """Whether the watches can resume on another stream after this error (clientv3: on Unavailable and Internal)."""
    if error is None or is_endpoint_failure(error) or isinstance(error, WatchCanceledError):
        return True
    return isinstance(error, RpcError) and error.code == INTERNAL


class WatchSession:
    """All watches of one client. While there are any, a task keeps a stream open for them."""

    def __init__(self, pool: ChannelPool, log_in: Callable[[], Awaitable[None]] | None = None) -> None:
        """Creates a session. For a client with a password, `log_in` fetches a new token for the pool."""
        self.log_in = log_in
        self._pool = pool
        self._watchers: dict[RemoteWatcher, None] = {}
        self._stream: _Stream | None = None
        self._tasks = Tasks(on_failure=self._on_task_failed)
        self._task: asyncio.Task[None] | None = None
        self._backoff = Backoff(len(pool))
        self._progress_timer: asyncio.TimerHandle | None = None
        self._last_error: Exception | None = None

    async def open(
        self, key: bytes, range_end: bytes, start_revision: int, prev_kv: bool, notify: bool, timeout_s: float
    ) -> RemoteWatcher:
        """Opens a watch and waits for the server's confirmation.

        Raises the server's error, or the last connection error.
        """
        if asyncio.get_running_loop() is not self._pool.loop:
            raise WrongLoopError
        watcher = RemoteWatcher(self, key, range_end, start_revision, prev_kv, notify)
        self._last_error = None
        self._watchers[watcher] = None
        self.register(watcher)
        try:
            async with asyncio.timeout(timeout_s):
                await watcher.created
        except BaseException as error:
            await watcher.close()
            if isinstance(error, TimeoutError) and self._last_error is not None:
                raise self._last_error from None
            raise
        return watcher

    def register(self, watcher: RemoteWatcher) -> None:
        """Sends the watcher's create request on the open stream, or on the next stream that opens."""
        if watcher not in self._watchers:  # it has failed, and its reader drains the queue; a request would be wasted
            return
        if self._stream is not None:
            self._stream.create(watcher)
        elif self._task is None or self._task.done():
            self._task = self._tasks.start(self._run(), "kvcluster watches")

    def drop(self, watcher: RemoteWatcher) -> None:
        """Removes a watcher that its reader has closed."""
        self._watchers.pop(watcher, None)
        if self._stream is not None:
            self._stream.cancel(watcher)

    def fail(self, watcher: RemoteWatcher, error: Exception) -> None:
        """Removes a watcher and fails it with an error."""
        self._watchers.pop(watcher, None)
        watcher.fail(error)

    def reset_backoff(self) -> None:
        """Resets the backoff, because a watch was confirmed."""
        self._backoff = Backoff(len(self._pool))

    def send_progress_request(self) -> None:
        """Sends a progress request, and retries until no watcher waits for a progress notification."""
        if self._progress_timer is not None:
            self._progress_timer.cancel()
            self._progress_timer = None
        if not any(watcher.wants_progress for watcher in self._watchers):
            return
        if self._stream is not None:
            self._stream.send_progress_request()
        self._progress_timer = asyncio.get_running_loop().call_later(PROGRESS_RETRY_S, self.send_progress_request)

    async def _run(self) -> None:
        """Opens a stream, and reopens it after a failure, as long as there are watchers."""
        error: Exception | None = None
        while self._watchers:
            channel: Channel | None = None
            try:
                if self.log_in is not None and isinstance(error, TOKEN_ERRORS):
                    await self.log_in()
                channel = await self._pool.acquire()
                error = await self._serve(_Stream(self, channel))
            except STORE_ERRORS as cause:
                error = cause
            if self._can_resume(error):
                self._last_error = error
                if channel is not None:
                    log.info("watch stream to %s ended: %s", channel.endpoint, error)
                    self._pool.fail_over(channel.endpoint, is_unresponsive=isinstance(error, TimeoutError))
                await self._backoff.wait()
            else:
                assert error is not None
                self._fail_all(error)

    def _can_resume(self, error: Exception | None) -> bool:
        if isinstance(error, TOKEN_ERRORS):
            return self.log_in is not None
        return _is_resumable(error) or is_rejected_by_learner(error, self._pool)

    async def _serve(self, stream: _Stream) -> Exception | None:
        """Creates every waiting watcher on the stream. Returns the error that closed the stream, or None."""
        self._stream = stream
        probing = None
        if len(self._pool) > 1:
            probing = self._tasks.start(stream.end_when_unresponsive(), "probe of a watch stream")
        try:
            for watcher in self._watchers:
                if not watcher.queue.is_full:
                    stream.create(watcher)
            return await stream.closed
        finally:
            if probing is not None:
                probing.cancel()
            self._stream = None
            stream.close()
            for watcher in stream.live.values():
                watcher.watch_id = None

    def _on_task_failed(self, error: Exception) -> None:
        """The open watches raise the error. A later watch gets a new stream."""
        self._fail_all(error)
        if self._stream is not None:
            self._stream.on_end(error)

    def _fail_all(self, error: Exception) -> None:
        for watcher in list(self._watchers):
            self.fail(watcher, error)

    async def close(self) -> None:
        """Closes all watchers."""
        if self._progress_timer is not None:
            self._progress_timer.cancel()
            self._progress_timer = None
        await self._tasks.stop()
        for watcher in list(self._watchers):
            await watcher.close()
