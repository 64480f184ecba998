"""Watches of custom resources that a conversion webhook converts to the requested version.

    watch of the storage version ──▶ lines ──▶ the webhook, once for all lines that have arrived ──▶ the client's format

Each such watch has its own task, which waits for the webhook. The watches of a version share the result. If the webhook
fails, the watch terminates with an ERROR event.

Labels, and fields of the requested version, can only be selected after the conversion. Such a watch tracks the objects
that its client has received, to detect when an object enters or leaves the selection.

Upstream: apiextensions-apiserver/pkg/apiserver/conversion.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Iterator, Mapping, Sequence
from contextlib import aclosing

from apiserver.errors import ServerUnreachableError, StatusError
from apiserver.objects.kinds.resource import Resource
from apiserver.objects.meta import Object, parse_json
from apiserver.server.http.encoding.media import JSON, OBJECT, ResponseFormat, watch_content_type
from apiserver.server.http.query import SelectionPredicate, parse_bool, requested_revision
from apiserver.server.http.requests import Request
from apiserver.server.http.responses import Response, StreamSink
from apiserver.server.http.watches.watch_events import INITIAL_EVENTS_END, build_renderer, encode_bookmark, encode_error
from apiserver.server.http.watches.watching import WatchBodyStream, open_watch, read_changes
from apiserver.server.registry import Registry
from apiserver.server.storage import ADDED, BOOKMARK, DELETED, MODIFIED, EncodedLines, PageRequest, Stored
from kvcluster.support.concurrency.tasks import Tasks


async def open_converted_watch(
    registry: Registry,
    resource: Resource,
    selection: SelectionPredicate,
    request: Request,
    format: ResponseFormat,
) -> Response:
    """Works like `open_watch`, for a version that needs a conversion webhook."""
    query = request.query
    accepts, known = selection.accepts_view, []
    revision = requested_revision(query)
    if accepts is not None and revision and not parse_bool(query, "sendInitialEvents"):
        page = await registry.list(
            resource,
            selection.key[0],
            PageRequest(revision, is_exact=True),
            accepts=selection.namespace_filter,
            accepts_view=accepts,
            terms=selection.terms,
        )
        known = page.items
    response = await open_watch(registry, resource.stored, selection, request, ResponseFormat(OBJECT, JSON))
    translate = _Translator(registry, resource, query, format, accepts, known)
    headers = {"Content-Type": watch_content_type(format)}
    if response.stream is None:
        return response._replace(headers=headers, body=await translate(response.body))
    assert isinstance(response.stream, WatchBodyStream)
    return response._replace(headers=headers, stream=ConvertedWatch(response.stream, translate))


class _Translator:
    """Converts lines of a watch of the storage version into events for the client. Raises StatusError.

    `accepts` is `SelectionPredicate.accepts_view`. `known` has the client's selected objects, in the requested version.
    """

    def __init__(
        self,
        registry: Registry,
        resource: Resource,
        query: Mapping[str, str],
        format: ResponseFormat,
        accepts: Callable[[Stored], bool] | None,
        known: Sequence[Stored],
    ) -> None:
        self.format = format
        self._registry = registry
        self._resource = resource
        self._render = build_renderer(resource, format, query, registry.clock)
        self._is_first = True
        self._accepts = accepts
        self._known = {_object_key(stored.obj): stored for stored in known}

    async def __call__(self, lines: bytes) -> bytes:
        events = [parse_json(line) for line in lines.splitlines()]
        objects = [event["object"] for event in events if event["type"] not in (BOOKMARK, "ERROR")]
        views = iter(await self._registry.event_views(self._resource, objects))
        return b"".join([self._encode(event["type"], event["object"], views) for event in events])

    def _encode(self, type: str, obj: Object, views: Iterator[Stored]) -> bytes:
        if type == "ERROR":
            error = StatusError(obj["code"], obj.get("reason", ""), obj["message"], obj.get("details"))
            return encode_error(error, self.format)
        if type == BOOKMARK:
            metadata = obj["metadata"]
            sends_initial_events_end = INITIAL_EVENTS_END in (metadata.get("annotations") or {})
            revision = int(metadata["resourceVersion"])
            return encode_bookmark(self._resource, revision, self.format, ends_initial_events=sends_initial_events_end)
        view = next(views)
        if self._accepts is not None:
            selected = self._select(type, view, self._accepts)
            if selected is None:
                return b""
            type, view = selected
        is_first, self._is_first = self._is_first, False
        return self._render(type, view, is_first)

    def _select(self, type: str, view: Stored, accepts: Callable[[Stored], bool]) -> tuple[str, Stored] | None:
        """Filters an event through the predicate `accepts`. Returns the event for the client, or None."""
        key = _object_key(view.obj)
        before = self._known.pop(key, None)
        if type != DELETED and accepts(view):
            self._known[key] = view
            return (ADDED if before is None else MODIFIED), view
        return None if before is None else (DELETED, view if type == DELETED else before.at(view.revision))


def _object_key(obj: Object) -> tuple[str, str]:
    return obj["metadata"].get("namespace", ""), obj["metadata"]["name"]


class ConvertedWatch:
    """The response stream of a converted watch (a BodyStream, see responses.py)."""

    def __init__(self, source: WatchBodyStream, translate: _Translator) -> None:
        self._source = source
        self._translate = translate
        self._sink: StreamSink | None = None
        self._task: asyncio.Task[None] | None = None
        self._is_closed = False

    async def initial(self) -> AsyncIterator[EncodedLines]:
        try:
            async for lines in self._source.initial():
                data = await self._translate(lines.data)
                if data:
                    yield EncodedLines(lines.revision, data, lines.count)
        except StatusError as error:
            self._is_closed = True
            yield EncodedLines(0, encode_error(error, self._translate.format), 1)

    def attach(self, sink: StreamSink) -> None:
        self._sink = sink
        if self._is_closed:
            sink.finish()
        elif self._task is None:
            owner = Tasks(on_failure=self._abort, expected=(ServerUnreachableError, ConnectionError))
            self._task = owner.start(self._run(), "converting a watch")

    def _abort(self, error: Exception) -> None:
        assert self._sink is not None
        self._sink.abort()

    async def _run(self) -> None:
        assert self._sink is not None
        try:
            async with aclosing(read_changes(self._source)) as changes:
                async for lines in changes:
                    data = await self._translate(lines.data)
                    if data and not self._sink.deliver(EncodedLines(lines.revision, data, lines.count)):
                        break
                    await self._sink.drain()
        except StatusError as error:
            self._sink.deliver(EncodedLines(0, encode_error(error, self._translate.format), 1))
        self._sink.finish()

    def end(self, error: StatusError | None = None) -> None:
        """Ends the response after the events that are being converted. See `WatchBodyStream.end`."""
        self._source.end(error)

    def close(self) -> None:
        """Terminates the watch immediately. It is idempotent."""
        self._is_closed = True
        self._source.close()
        if self._task is not None:
            self._task.cancel()
