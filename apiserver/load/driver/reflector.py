"""Watchers that behave like client-go's reflector, and report all that they receive to the engine.

    SYNC ──▶ WATCH ──▶ the watch ends ──────────────────────────────────▶ WATCH from the last resourceVersion
     ▲                    │ with an error such as 410, or within a second and without an event
     └──── backoff ◀──────┘

A sync is a consistent list in pages, or a watch that begins with the existing objects (watch-list). A watch that cannot be
opened, or that is rejected with 429, is retried after a backoff, without a new sync.

apiserver.client.Reflector does the same for one controller. It decodes each event for itself, and tells nobody about bookmarks,
terminated watches or relists, so it can neither be checked nor be run 5,000 times in one process.

Upstream: client-go's tools/cache/reflector.go and tools/pager.
"""

from __future__ import annotations

import asyncio
import random
import time
from collections import deque
from collections.abc import Awaitable, Callable, Sequence
from http import HTTPStatus

from apiserver.client import INITIAL_EVENTS_END, SHORT_WATCH_S, WATCH_TIMEOUT_S, LoopClock, ReflectorBackoff
from apiserver.load.driver.connection import StreamError
from apiserver.load.driver.contents import VERBS, EventParser
from apiserver.load.driver.encodings import ENCODINGS, DecodeError, revision_of
from apiserver.load.driver.requests import Collection
from apiserver.load.driver.servers import Exchange, RequestError, Servers
from kvcluster.bench import LoadError, Watchers
from kvcluster.bench.driver import Batch, Deliveries, DriverContext, Listed, Watcher, make_tasks
from kvcluster.support.concurrency.tasks import run_all

MAX_STARTING = 100
"""The most watchers of a worker that start at the same time, before the test. The others wait, and are not timed meanwhile.

Thousands of TLS handshakes at once would time out in the load generator. During the test, all watchers act at once.
"""
MAX_FRAME_BYTES = 64 * 1024 * 1024
"""Many times the largest object that an API server stores. A watch with a larger frame is closed."""
MAX_RECENT_READS = 64
"""A read has at most 256 KiB, so these take at most 16 MiB. At the limit, all are forgotten."""
THROTTLE_TICK_S = 0.05
"""Slow watchers read in steps of this length."""
SHARED_TIME_NS = 200_000
"""Reads within this time are measured together, because a measurement costs more than a delivery.

They all get the time of the last one, so a latency is never too low. The error is a fifth of the timers' resolution.
"""


class Reflectors:
    """The watchers of one group in one worker: the engine's `WatchGroup`."""

    def __init__(
        self,
        context: DriverContext,
        group: Watchers,
        watchers: Sequence[Watcher],
        deliveries: Deliveries,
        find_collections: Callable[[], Awaitable[Sequence[Collection]]],
    ) -> None:
        self.context = context
        self.group = group
        self.deliveries = deliveries
        self.encoding = ENCODINGS[group.encoding]
        self.read_rate: float | None = None
        self.is_before_test = group.connected
        self.tasks = make_tasks(context.interrupt)
        self.recent_reads: dict[int, tuple[bytes, list[Batch]]] = {}
        """Reads of a socket that consisted of whole events, and their batches, by length. Most watchers read the same bytes.

        To compare bytes is many times faster than to split them into frames and to hash those.
        """
        self._watchers = watchers
        self._find_collections = find_collections
        self._reflectors: list[Reflector] = []
        self._clients: dict[int, Servers] = {}
        """The connections of each `per_connection` watchers."""
        self._must_relist = False
        self._throttle_timer: asyncio.TimerHandle | None = None
        # The times of the reads whose deliveries have not been measured yet.
        self._first_read_ns: int | None = None
        self._last_read_ns = 0

    async def connect(self) -> None:
        if not self._reflectors:
            await self._create_reflectors()
        slots = asyncio.Semaphore(MAX_STARTING if self.is_before_test else len(self._reflectors))

        async def start(reflector: Reflector) -> None:
            async with slots:
                await reflector.start(must_relist=self._must_relist)

        await run_all(*map(start, self._reflectors))
        self.is_before_test = False
        self._must_relist = False

    async def _create_reflectors(self) -> None:
        collections = await self._find_collections()
        parsers = [await collection.make_parser(self.encoding) for collection in collections]
        for watcher in self._watchers:
            kind = watcher.keys.start % len(collections)
            client = watcher.number // self.group.per_connection
            if client not in self._clients:
                self._clients[client] = collections[kind].servers.new_client()
            collection = collections[kind]._replace(servers=self._clients[client])
            if self.group.watched in ("namespace", "key"):
                collection = collection.narrow_to(watcher.keys.start)
            self._reflectors.append(Reflector(self, watcher, collection, parsers[kind], server=client))

    def disconnect(self, *, relist: bool = False) -> None:
        self._must_relist = self._must_relist or relist
        self.tasks.cancel()
        for reflector in self._reflectors:
            reflector.stop()
        for client in self._clients.values():
            client.close()

    def throttle(self, read_rate: float | None) -> None:
        self.read_rate = read_rate
        self.recent_reads.clear()  # slow watchers take no shortcut
        if self._throttle_timer is not None:
            self._throttle_timer.cancel()
        if read_rate is None:
            for reflector in self._reflectors:
                reflector.read_backlog(None)
            self.deliveries.end_turn()
        elif read_rate:
            self._read_slowly(time.monotonic(), 0, read_rate)

    def _read_slowly(self, since_s: float, granted: int, read_rate: float) -> None:
        due = int((time.monotonic() - since_s) * read_rate)
        if due > granted:
            for reflector in self._reflectors:
                reflector.read_backlog(due - granted)
            self.deliveries.end_turn()
        loop = asyncio.get_running_loop()
        self._throttle_timer = loop.call_later(THROTTLE_TICK_S, self._read_slowly, since_s, due, read_rate)

    def begin_read(self) -> None:
        """Notes the time of a read. Its deliveries are measured at the end of this turn of the event loop, or earlier."""
        now_ns = self.deliveries.now_ns()
        if self._first_read_ns is None:
            self._first_read_ns = now_ns
            asyncio.get_running_loop().call_soon(self._end_turn)
        elif now_ns - self._first_read_ns > SHARED_TIME_NS:
            self._first_read_ns = now_ns
            self.deliveries.end_turn(self._last_read_ns)
        self._last_read_ns = now_ns

    def _end_turn(self) -> None:
        self._first_read_ns = None
        self.deliveries.end_turn(self._last_read_ns)


class Reflector:
    """One watcher. Its task opens and closes the watches, and the event loop passes their bytes to `_on_body`."""

    def __init__(
        self, shared: Reflectors, watcher: Watcher, collection: Collection, parser: EventParser, server: int
    ) -> None:
        self._collection = collection
        self._parser = parser
        self._server = server
        self._shared = shared
        self._watcher = watcher
        self._selector = self._collection.objects.selector(shared.group.watched, watcher.keys)
        self._backoff = ReflectorBackoff(LoopClock(), random.random)
        self._established: asyncio.Future[None]
        self._connection: Exchange | None = None
        self._must_sync = False
        self._sync_began_s = 0.0
        self._list_began_ns = 0
        """When the current list or watch-list was requested. It must have all writes that were acknowledged until then."""
        self._backlog: deque[bytes] = deque()
        """The frames that a slow watcher has received but not read. The watch is paused until they are gone."""
        self._backlog_read = asyncio.Event()

        # The state of the current watch.
        self._partial = b""
        self._initial_events: list[tuple[str, bytes]] | None = None
        """The names and the frames of a watch-list so far, or None after its initial events."""
        self._error: RequestError | None = None

    async def start(self, *, must_relist: bool) -> None:
        """Returns when the first watch is established. Raises LoadError if that is not possible before the test."""
        self._must_sync = self._must_sync or must_relist or not self._watcher.revision
        self._established = asyncio.get_running_loop().create_future()
        self._shared.tasks.start(self._run(), "watcher").add_done_callback(self._on_exit)
        await self._established

    def stop(self) -> None:
        self._watcher.is_confirmed = False
        self._sync_began_s = 0.0
        self._backlog.clear()
        if self._connection is not None:
            self._connection.close()
            self._connection = None

    def _on_exit(self, task: asyncio.Task[None]) -> None:
        error = None if task.cancelled() else task.exception()
        if error is not None and not self._established.done():
            self._established.set_exception(error)

    async def _run(self) -> None:
        shared = self._shared
        began_s = time.monotonic()
        while True:
            try:
                if self._must_sync:
                    await self._sync()
                else:
                    await self._watch()
            except (RequestError, DecodeError) as error:
                status = error.status if isinstance(error, RequestError) else 0
                is_announced = status in (HTTPStatus.GONE, HTTPStatus.TOO_MANY_REQUESTS)
                is_overdue = time.monotonic() - began_s > shared.context.plan.timeout_s
                if shared.is_before_test and not self._established.done() and (is_overdue or not is_announced):
                    self._established.set_exception(LoadError(f"cannot watch {self._collection.path}: {error}"))
                    return
                if not is_announced:
                    shared.context.fail(f"a watcher failed: {error}")
                if status not in (0, HTTPStatus.TOO_MANY_REQUESTS):
                    self._must_sync = True
                await self._backoff.wait()

    async def _sync(self) -> None:
        """Reads the whole state. With a watch-list, it returns only when that watch has ended."""
        shared = self._shared
        if not self._sync_began_s:  # the time to sync includes the retries
            self._sync_began_s = time.monotonic()
        self._list_began_ns = shared.deliveries.now_ns()
        if shared.group.sync == "watch-list":
            await self._watch(with_initial_events=True)
            return
        try:
            await self._list(shared.group.page_size)
        except RequestError as error:
            if error.status != HTTPStatus.GONE:
                raise
            await self._list(0)  # the snapshot of the first page has been compacted

    async def _list(self, page_size: int) -> None:
        shared = self._shared
        page = await self._collection.read_list(
            self._selector, shared.encoding, page_size=page_size, server=self._server
        )
        items = self._collection.select_ours(zip(page.names, page.items, strict=True))
        self._finish_sync(Listed(page.revision, items, self._parser.parse_item))

    def _finish_sync(self, listed: Listed) -> None:
        shared, watcher = self._shared, self._watcher
        shared.deliveries.record_sync(time.monotonic() - self._sync_began_s)
        self._sync_began_s = 0.0
        self._must_sync = False
        if watcher.since:
            shared.context.count("relists")
            watcher.skip_to(listed.revision)
        else:
            watcher.start_after(listed.revision)
        owner = f"{watcher.number} of {shared.group.name}"
        shared.deliveries.lists.record(owner, watcher.keys, self._list_began_ns, listed)

    async def _watch(self, *, with_initial_events: bool = False) -> None:
        """Runs one watch to its end. Raises RequestError if a backoff must follow."""
        shared, watcher = self._shared, self._watcher
        timeout_s = int(WATCH_TIMEOUT_S * (1.0 + random.random()))
        query = {**self._selector, "watch": "true", "allowWatchBookmarks": "true", "timeoutSeconds": str(timeout_s)}
        if with_initial_events:
            query |= {"sendInitialEvents": "true", "resourceVersionMatch": "NotOlderThan"}
        else:
            query["resourceVersion"] = str(watcher.revision)
        self._partial = b""
        self._initial_events = [] if with_initial_events else None
        self._error = None
        opened_s = time.monotonic()
        opened_revision = watcher.revision

        connection, response = await self._collection.servers.open_watch(
            self._collection.path, query, self._on_body, accept=shared.encoding.media_type, server=self._server
        )
        self._connection = connection
        watcher.endpoint = response.server_url
        if not with_initial_events:
            self._confirm()
        try:
            if self._error is None:  # an error may have arrived with the headers
                await response.ended
        finally:
            connection.close()
        while self._backlog:
            self._backlog_read.clear()
            await self._backlog_read.wait()
        self._connection = None
        watcher.is_confirmed = False

        lasted_s = time.monotonic() - opened_s
        if lasted_s < timeout_s:
            shared.context.count("terminated")
        if self._error is not None:
            raise self._error
        if self._initial_events is not None:
            raise RequestError("the watch-list ended before its initial events were complete")
        if lasted_s < SHORT_WATCH_S and watcher.revision == opened_revision:
            self._must_sync = True
            await self._backoff.wait()

    def _confirm(self) -> None:
        self._watcher.confirm(self._watcher.revision)
        if not self._established.done():
            self._established.set_result(None)

    def _on_body(self, data: bytes) -> None:
        """Handles the bytes of one read of the socket, or of one HTTP/2 frame. It runs for every delivery."""
        shared = self._shared
        shared.begin_read()
        recent = shared.recent_reads.get(len(data))
        if recent is not None and recent[0] == data and not self._partial and self._initial_events is None:
            for batch in recent[1]:
                self._watcher.deliver(batch)
        else:
            self._split_and_read(data)

    def _split_and_read(self, data: bytes) -> None:
        shared = self._shared
        is_whole = not self._partial and self._initial_events is None
        if len(self._partial) > MAX_FRAME_BYTES:
            raise StreamError("a watch event is too large")
        frames = shared.encoding.split(self._partial + data)
        self._partial = frames.pop()
        if self._initial_events is not None:
            frames = self._read_initial(frames, self._initial_events)
        if shared.read_rate is None:
            batches = self._read(frames)
            if is_whole and not self._partial and batches is not None:
                if len(shared.recent_reads) >= MAX_RECENT_READS:
                    shared.recent_reads.clear()
                shared.recent_reads[len(data)] = (data, batches)
        elif frames:
            self._backlog.extend(frames)
            if self._connection is not None:
                self._connection.pause()

    def _read(self, frames: list[bytes]) -> list[Batch] | None:
        """Delivers the frames. Returns their batches, or None if a frame has had another effect, as a bookmark has."""
        shared = self._shared
        batches = []
        has_other_effect = False
        for frame in frames:
            batch = shared.deliveries.find(frame, self._parser.parse)
            if batch is not None:
                self._watcher.deliver(batch)
                batches.append(batch)
            elif self._read_other(frame):
                has_other_effect = True
        return None if has_other_effect else batches

    def read_backlog(self, count: int | None) -> None:
        """Lets a slow watcher read this many frames. None: all."""
        backlog = self._backlog
        count = len(backlog) if count is None else min(count, len(backlog))
        self._read([backlog.popleft() for _ in range(count)])
        if not backlog:
            self._backlog_read.set()
            if self._connection is not None:
                self._connection.resume()

    def _read_initial(self, frames: list[bytes], initial: list[tuple[str, bytes]]) -> list[bytes]:
        """Reads initial events of a watch-list. Returns the frames that follow the bookmark at their end."""
        parser = self._parser
        for index, frame in enumerate(frames):
            try:
                name = parser.decode_added_name(frame)
                if name is not None:
                    initial.append((name, frame))
                    continue
                event_type, obj = parser.decode_frame(frame)
                metadata = obj["metadata"]
                if event_type == "BOOKMARK" and INITIAL_EVENTS_END in (metadata.get("annotations") or {}):
                    items = self._collection.select_ours(initial)
                    self._finish_sync(Listed(revision_of(metadata), items, parser.parse_initial_event))
                    self._initial_events = None
                    self._confirm()
                    return frames[index + 1 :]
                if event_type in ("MODIFIED", "DELETED"):  # a change before the revision of the bookmark
                    name = str(metadata.get("name"))
                    initial[:] = [entry for entry in initial if entry[0] != name]
                    if event_type == "MODIFIED":
                        initial.append((name, frame))
                elif event_type == "ERROR":
                    self._read_other(frame)
            except DecodeError as error:
                self._end_watch(RequestError(str(error)))
        return []

    def _read_other(self, frame: bytes) -> bool:
        """Handles a frame in which the parser has found no event. Returns False if the frame is to be ignored."""
        if not frame.strip():
            return False
        try:
            event_type, obj = self._parser.decode_frame(frame)
            if event_type == "ERROR":
                code = obj.get("code")
                status = code if isinstance(code, int) and code else HTTPStatus.INTERNAL_SERVER_ERROR.value
                self._end_watch(RequestError(f"{status} {obj.get('message', '')}", status))
                return True
            revision = revision_of(obj["metadata"])
            if event_type in VERBS:  # the last step before the deletion of a pod
                return False
            if event_type != "BOOKMARK":
                raise DecodeError(f"the server sent an event of the type {event_type!r}")
            self._watcher.progress(revision)
        except DecodeError as error:
            self._shared.deliveries.reject(str(error))
        return True

    def _end_watch(self, error: RequestError) -> None:
        self._error = error
        if self._connection is not None:
            self._connection.close()
