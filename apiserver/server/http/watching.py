"""The response stream of a watch: the initial state (if requested), then changes and bookmarks, until its timeout.

    resourceVersion "" or "0"       ADDED for every object, then changes
    resourceVersion N               changes after N
    sendInitialEvents=true          ADDED for every object, a BOOKMARK that ends them, then changes

The objects are read at one revision, and the changes follow it: none is missed or duplicated. With sendInitialEvents the
watch waits for a revision that the store has not reached, as in kube-apiserver. An error after the headers were sent is an ERROR
event.

    initial chunks, each when the client has read the previous one ──▶ attach ──▶ changes, pushed ──▶ end

The watch cache hands the lines of changes straight to the sink, which is the connection, or a bounded queue for a caller in the
same process. An idle watch has no task of its own.

Upstream: apiserver/pkg/endpoints/handlers/watch.go.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Iterator, Mapping
from dataclasses import KW_ONLY, dataclass, field
from random import Random

from apiserver.errors import ServerUnreachableError, StatusError
from apiserver.features import current_features, using_features
from apiserver.objects.kinds import Resource
from apiserver.server.http.media import OBJECT, PARTIAL, PARTIAL_LIST, ResponseFormat, watch_content_type
from apiserver.server.http.query import SelectionPredicate, parse_bool, parse_number, requested_revision
from apiserver.server.http.responses import BodyStream, Response, StreamSink
from apiserver.server.http.watch_events import build_renderer, encode_bookmark, encode_error
from apiserver.server.registry import Registry
from apiserver.server.storage import (
    ADDED,
    EncodedLines,
    Page,
    PageRequest,
    Render,
    SharedMetadataRender,
    SharedRender,
    Subscriber,
    WatchCache,
    end_of_chunk,
    join_lines,
)

MIN_TIMEOUT_S, MAX_TIMEOUT_S = 1800, 86_400
"""The default of kube-apiserver's --min-request-timeout, and our cap on timeoutSeconds.

A watch without a timeout lasts one to two times the former. Then the client starts another.
"""
BOOKMARK_S = 60.0
"""The interval of upstream's bookmarks (defaultBookmarkFrequency)."""
LAST_BOOKMARK_S = 2.0
"""The time between the last bookmark and the timeout.

The client's next watch resumes from that bookmark. The value is upstream's (cacheWatcher.nextBookmarkTime).
"""
INITIAL_LINES, INITIAL_BYTES = 100, 1024 * 1024
"""The maximum number and size of the initial events in one chunk.

They bound how long other requests wait while a chunk is encoded; smaller chunks need more writes.
"""
MAX_QUEUED_BYTES, MAX_QUEUED_EVENTS = 16 * 1024 * 1024, 20_000
"""The maximum bytes, or shared events, queued for an in-process caller.

Beyond it, the watch is closed. They hold one event for each pod of the largest cluster that we aim at (decision 0032).
"""
_random = Random()


@dataclass(eq=False)
class WatchBodyStream:
    """The BodyStream of a watch (see responses.py).

    Attributes:
        cache: The watch cache of the resource.
        resource: The resource, in the requested version.
        selection: The predicate that selects objects.
        format: The format of the response.
        render: The encoder of events in that format.
        revision: The revision after which changes are sent.
        page: The objects to send first, or None.
        min_revision: The revision that the store must reach before the objects are read, or 0.
        sends_initial_events_end: Whether a bookmark follows the initial objects.
        wants_bookmarks: Whether the client receives bookmarks between the events.
        timeout_s: The timeout of the watch, in seconds.
    """

    cache: WatchCache
    resource: Resource
    selection: SelectionPredicate
    format: ResponseFormat
    render: Render | SharedRender
    _: KW_ONLY
    revision: int
    page: Page | None
    min_revision: int
    sends_initial_events_end: bool
    wants_bookmarks: bool
    timeout_s: float
    _subscriber: Subscriber | None = field(default=None, init=False)
    _sink: StreamSink | None = field(default=None, init=False)
    _timer: asyncio.TimerHandle | None = field(default=None, init=False)
    _is_closed: bool = field(default=False, init=False)

    def __post_init__(self) -> None:
        self._features = current_features()  # for `_finish`, which the task that ends the watch calls
        self._deadline_s = asyncio.get_running_loop().time() + self.timeout_s
        if not self.min_revision:
            self._subscribe()

    def _subscribe(self) -> None:
        """Subscribes to the watch cache. Raises Expired."""
        if self.page is not None:
            self.revision = self.page.revision
        self._subscriber = self.cache.subscribe(
            self.revision,
            (self.selection.key, self.resource.stored.plural),
            self.selection.accepts,
            self.render,
            is_first=not (self.page is not None and self.page.items) and self.format.form != OBJECT,
            trigger=self.selection.trigger,
        )

    async def initial(self) -> AsyncIterator[EncodedLines]:
        """Yields the existing objects, or only an ERROR event if the watch cannot start."""
        try:
            if self.min_revision:
                loop = asyncio.get_running_loop()
                if not await self.cache.store_watch.wait_for_revision(
                    self.min_revision, max(self._deadline_s - loop.time(), 0)
                ):
                    return
                self.page = await self.cache.read_page(self.selection.key[0], self.selection.accepts, PageRequest(0))
                self._subscribe()
            page, self.page = self.page, None
            if page is not None:
                for chunk in self._initial_chunks(page):
                    yield chunk
        except StatusError as error:
            self.close()
            yield EncodedLines(0, encode_error(error, self.format), 1)
            return
        if self.sends_initial_events_end:
            line = encode_bookmark(self.resource, self.revision, self.format, ends_initial_events=True)
            yield EncodedLines(self.revision, line, 1)

    def _initial_chunks(self, page: Page) -> Iterator[EncodedLines]:
        """Yields the initial events in chunks, which are cached for watches that start at the same state.

        After a restart, the watches of all informers start at the same state.
        """
        items = page.items
        render = self.render
        shared = page.shared
        start = 0
        while start < len(items):
            chunk_and_end = None if shared is None else shared.find((render.key, start))
            if chunk_and_end is not None:
                data, start = chunk_and_end
                yield EncodedLines(page.revision, data, 1)
                continue
            end = min(end_of_chunk(items, start, INITIAL_BYTES), start + INITIAL_LINES)
            events = [render(ADDED, items[index], not index) for index in range(start, end)]
            lines = join_lines(page.revision, events)
            if shared is not None and not lines.shared:
                shared.put((render.key, start), lines.data, end)
            start = end
            yield lines

    def attach(self, sink: StreamSink) -> None:
        """Sends the changes since the initial events to the sink, and then all further ones.

        Another call redirects further events to another sink.
        """
        if self._subscriber is None or self._is_closed:
            sink.finish()
            return
        if self._sink is None:
            self._set_timer()
        self._sink = sink
        self._subscriber.attach(sink.deliver, self._finish)

    def _finish(self, error: StatusError | None) -> None:
        sink = self._sink
        if sink is None or self._is_closed:
            return
        self._mark_closed()
        if error is not None:
            with using_features(self._features):
                sink.deliver(EncodedLines(0, encode_error(error, self.format), 1))
            sink.finish()
        elif self.cache.is_listed:
            sink.abort()
        else:
            sink.finish()

    # ---- bookmarks and timeout ----

    def _set_timer(self) -> None:
        loop = asyncio.get_running_loop()
        now_s = loop.time()
        next_s = self._deadline_s
        if self.wants_bookmarks:
            last_s = self._deadline_s - LAST_BOOKMARK_S
            next_s = min(now_s + BOOKMARK_S, last_s) if last_s > now_s else self._deadline_s
        self._timer = loop.call_at(next_s, self._tick)

    def _tick(self) -> None:
        sink = self._sink
        if sink is None or self._is_closed:
            return
        if asyncio.get_running_loop().time() >= self._deadline_s - 0.001:
            self.close()
            sink.finish()
            return
        assert self._subscriber is not None
        self._subscriber.group.flush()
        revision = max(self.revision, self.cache.revision)
        line = encode_bookmark(self.resource, revision, self.format, ends_initial_events=False)
        if not sink.deliver(EncodedLines(revision, line, 1)):
            self.close()
            sink.abort()
            return
        self._set_timer()

    def _mark_closed(self) -> None:
        self._is_closed = True
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def close(self) -> None:
        """Terminates the watch immediately. It is idempotent."""
        self._mark_closed()
        if self._subscriber is not None:
            self.cache.unsubscribe(self._subscriber)


# For callers in the same process --------------------------------------------------------------------------------------


async def read_stream(stream: BodyStream) -> AsyncIterator[EncodedLines]:
    """Yields everything that a connection would send. Raises ServerUnreachableError if the stream is aborted."""
    try:
        async for lines in stream.initial():
            yield lines
        async for lines in read_changes(stream):
            yield lines
    finally:
        stream.close()


async def read_changes(stream: BodyStream) -> AsyncGenerator[EncodedLines, None]:
    """Yields the changes after `initial`. Raises ServerUnreachableError as `read_stream` does."""
    queue = _Queue()
    stream.attach(queue)
    while queued := await queue.get():
        if any(lines.shared for lines in queued):
            for lines in queued:
                yield lines
        else:
            yield EncodedLines(queued[-1].revision, b"".join([lines.data for lines in queued]), len(queued))


class _Queue:
    """The StreamSink of a caller in the same process, which iterates over the watch."""

    def __init__(self) -> None:
        self._is_aborted = False
        self._queued: list[EncodedLines] = []
        self._bytes = 0
        self._events = 0
        self._is_closed = False
        self._has_changed = asyncio.Event()

    def deliver(self, lines: EncodedLines) -> bool:
        self._bytes += len(lines.data)
        self._events += len(lines.shared)
        if self._bytes > MAX_QUEUED_BYTES or self._events > MAX_QUEUED_EVENTS:
            return False
        self._queued.append(lines)
        self._has_changed.set()
        return True

    def finish(self) -> None:
        self._is_closed = True
        self._has_changed.set()

    def abort(self) -> None:
        self._is_aborted = True
        self.finish()

    async def get(self) -> list[EncodedLines]:
        """Waits for lines and returns all queued ones; an empty list at the end of the stream.

        Raises ServerUnreachableError after an `abort`.
        """
        while not self._queued:
            if self._is_aborted:
                raise ServerUnreachableError("the connection was cut in the middle of the response")
            if self._is_closed:
                return []
            self._has_changed.clear()
            await self._has_changed.wait()
        queued, self._queued = self._queued, []
        self._bytes = self._events = 0
        return queued


def _timeout_s(query: Mapping[str, str]) -> float:
    """Returns the watch timeout in seconds. The default is jittered, so that clients do not all reconnect at the same time."""
    timeout_s = parse_number(query, "timeoutSeconds")
    if timeout_s == 0:
        return MIN_TIMEOUT_S * (1 + _random.random())
    return float(min(max(timeout_s, 0), MAX_TIMEOUT_S))


async def open_watch(
    registry: Registry,
    resource: Resource,
    selection: SelectionPredicate,
    query: Mapping[str, str],
    format: ResponseFormat,
    *,
    shares_objects: bool = False,
) -> Response:
    """Builds the response to a watch request. For `shares_objects`, see Request.

    Raises an error for an invalid request. A compacted revision instead becomes an ERROR event, with status 200.
    """
    cache = await registry.cache(resource)
    revision = requested_revision(query)
    timeout_s = _timeout_s(query)
    wants_bookmarks = parse_bool(query, "allowWatchBookmarks")
    wants_initial = parse_bool(query, "sendInitialEvents")
    # With the gate WatchList, which is always on here, upstream takes a watch without a revision for one with sendInitialEvents.
    marks_end = wants_initial or (revision == 0 and "sendInitialEvents" not in query and parse_bool(query, "watch"))
    min_revision, page = 0, None
    if wants_initial and revision > cache.revision:
        min_revision = revision
    elif wants_initial or (revision == 0 and "sendInitialEvents" not in query):
        request = PageRequest(revision if query.get("resourceVersion") else None)
        page = await cache.read_page(selection.key[0], selection.accepts, request)
    elif revision == 0:
        revision = cache.revision if query.get("resourceVersion") else await cache.store_watch.newest_revision()
    if shares_objects and format.form == OBJECT and resource.hub is None:
        render: Render | SharedRender = SharedRender()
    elif shares_objects and format.form == PARTIAL:
        render = SharedMetadataRender()
    else:
        render = build_renderer(resource, format, query, registry.clock)
    headers = {"Content-Type": watch_content_type(format)}
    if format.form == PARTIAL_LIST:  # upstream cannot encode an event in this form, and closes the watch
        return Response(200, headers, is_upgradable=True)
    try:
        watch = WatchBodyStream(
            cache, resource, selection, format, render, revision=revision, page=page, min_revision=min_revision,
            sends_initial_events_end=marks_end and wants_bookmarks, wants_bookmarks=wants_bookmarks, timeout_s=timeout_s,
        )  # fmt: skip
    except StatusError as error:
        return Response(200, headers, encode_error(error, format), is_upgradable=True)
    return Response(200, headers, stream=watch, is_upgradable=True)
