"""The in-process transport: clients in the server's process call the request pipeline without a socket.

It has the methods that apiserver.client expects of a transport.

Upstream: the loopback client in apiserver/pkg/server, which uses a socket.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Iterable
from dataclasses import KW_ONLY, dataclass, field
from typing import Any, NamedTuple

from apiserver.errors import StatusError
from apiserver.features import FeatureSet, using_features
from apiserver.objects.meta import Object, split_lines
from apiserver.server.auth import LOOPBACK_USER, User
from apiserver.server.http import (
    SWEEP_S,
    BodyStream,
    Pipeline,
    PipelineSwitch,
    Request,
    RequestTimeout,
    Response,
    StreamSink,
    collect_query,
    decode_path,
    error_response,
    read_stream,
    request_timeout_s,
    warning_values,
)
from apiserver.server.storage import EncodedLines, Page
from kvcluster.support.errors import STORE_ERRORS, WrongLoopError
from kvcluster.virtual_time.callees import waiting_for_clock

Pairs = Iterable[tuple[str, str]]


class InProcessResponse(NamedTuple):
    status: int
    headers: dict[str, str]
    body: bytes


class _BodyWithFeatures:
    """A BodyStream that is encoded with the server's features, although the task of a client reads it."""

    def __init__(self, body: BodyStream, features: FeatureSet) -> None:
        self._body = body
        self._features = features

    async def initial(self) -> AsyncIterator[EncodedLines]:
        chunks = self._body.initial()
        while True:
            with using_features(self._features):  # not around `yield`, where the client's code runs
                lines = await anext(chunks, None)
            if lines is None:
                return
            yield lines

    def attach(self, sink: StreamSink) -> None:
        with using_features(self._features):
            self._body.attach(sink)

    def close(self) -> None:
        self._body.close()


class InProcessStream:
    """A watch or log stream. `async for line in stream` yields lines without their newline.

    `running` is as in InProcessTransport.
    """

    def __init__(self, response: Response, running: asyncio.Event | None = None) -> None:
        self._running = running
        self.status = response.status
        self._response = response

    async def __aiter__(self) -> AsyncIterator[bytes]:
        async for line in split_lines(self._body()):
            yield line

    async def _body(self) -> AsyncIterator[bytes]:
        if self._response.stream is None:
            yield self._response.body
            return
        async for lines in read_stream(self._response.stream):
            if self._running is not None and not self._running.is_set():
                await self._running.wait()
            yield lines.data

    async def close(self) -> None:
        if self._response.stream is not None:
            self._response.stream.close()


class SharedWatch(InProcessStream):
    """A watch that yields the server's own objects. Only bookmarks and errors are encoded as lines."""

    async def __aiter__(self) -> AsyncIterator[Any]:
        assert self._response.stream is not None
        async for lines in read_stream(self._response.stream):
            if self._running is not None and not self._running.is_set():
                await self._running.wait()
            for event in lines.shared or lines.data.splitlines():
                yield event


class _Deadlines:
    """Times out requests. It is apart from the transport, so that its timer keeps no stopped server in memory."""

    def __init__(self) -> None:
        self.limits: dict[RequestTimeout, None] = {}
        self._sweeper: asyncio.TimerHandle | None = None

    def add(self, limit: RequestTimeout, loop: asyncio.AbstractEventLoop) -> None:
        self.limits[limit] = None
        if self._sweeper is None:
            self._sweeper = loop.call_later(SWEEP_S, self._sweep, loop)

    def _sweep(self, loop: asyncio.AbstractEventLoop) -> None:
        for limit in [pending for pending in self.limits if pending.expires_s <= loop.time()]:
            limit.expire()
        self._sweeper = loop.call_later(SWEEP_S, self._sweep, loop) if self.limits else None


async def _read_body(stream: BodyStream) -> bytes:
    return b"".join([lines.data async for lines in read_stream(stream)])


@dataclass(eq=False)
class InProcessTransport:
    """Passes a client's requests to the pipeline.

    Attributes:
        pipeline: The server's request pipeline, or the switch of its listener for a client that outlives the server.
        loop: The server's event loop. Requests from another loop raise WrongLoopError.
        user: The user of all requests.
        shares_objects: Whether watches and `list_shared` yield the server's own objects, without managedFields. The
            client must not change them. This saves time and memory for clients that cache everything.
        running: While this event is not set, new requests and watch events wait, as if SIGSTOP had stopped the client.
            Only the cluster's own components have one.
        is_admitted: Whether creates and updates pass admission. The late writes of skipped heartbeats do not.
        explain_held_pod: Says which plugin of the cluster's scheduler keeps a pod out of its queue, or returns "".
            The API does not show that, so the diagnosis asks here.
    """

    pipeline: Pipeline | PipelineSwitch
    loop: asyncio.AbstractEventLoop
    user: User = LOOPBACK_USER
    _: KW_ONLY
    shares_objects: bool = False
    running: asyncio.Event | None = None
    is_admitted: bool = True
    explain_held_pod: Callable[[Any], str] | None = None
    _deadlines: _Deadlines = field(default_factory=_Deadlines, init=False)

    async def _handle(
        self, method: str, path: str, query: Pairs, headers: Pairs, body: bytes, *, shares_objects: bool = False
    ) -> tuple[Response, Page | None]:
        """Returns the response, and the objects that it has served."""
        if asyncio.get_running_loop() is not self.loop:
            raise WrongLoopError
        if self.running is not None and not self.running.is_set():
            with waiting_for_clock():
                await self.running.wait()
        values = collect_query(query)
        named = {name.lower(): value for name, value in headers}
        try:
            request = Request(method, decode_path(path), values, named, body, self.user)
        except StatusError as error:
            return error_response(error), None
        request.shares_objects = shares_objects
        request.is_from_component = self.running is not None
        request.is_admitted = self.is_admitted
        limit = RequestTimeout(request_timeout_s(values))
        self._deadlines.add(limit, self.loop)
        try:
            with limit:
                response = await self.pipeline.handle(request)
        except TimeoutError as error:
            return error_response(error), None
        finally:
            del self._deadlines.limits[limit]
        if response.stream is not None:
            response = response._replace(stream=_BodyWithFeatures(response.stream, self.pipeline.registry.features))
        return response, request.served

    async def request(
        self, method: str, path: str, *, query: Pairs = (), headers: Pairs = (), body: bytes = b""
    ) -> InProcessResponse:
        """Sends a request and reads the whole response. Raises ServerUnreachableError if the response is truncated."""
        response, _ = await self._handle(method, path, query, headers, body)
        if response.stream is not None:
            response = response._replace(body=await _read_body(response.stream))
        headers_out = dict(response.headers)
        if response.warnings:
            headers_out["Warning"] = ", ".join(warning_values(response.warnings))
        return InProcessResponse(response.status, headers_out, response.whole_body)

    async def list_shared(self, path: str, headers: Pairs) -> tuple[InProcessResponse, list[Object] | None]:
        """Implements the client's `SharingTransport`. Authorization, faults and the audit log apply as to any list."""
        response, page = await self._handle("GET", path, (), headers, b"", shares_objects=self.shares_objects)
        if response.stream is not None:
            response = response._replace(body=await _read_body(response.stream))
        objects = None
        if self.shares_objects and response.status == 200 and page is not None:
            objects = [stored.shared for stored in page.items]
        return InProcessResponse(response.status, dict(response.headers), response.whole_body), objects

    async def stream(self, method: str, path: str, *, query: Pairs = (), headers: Pairs = ()) -> InProcessStream:
        query = tuple(query)
        shares_objects = self.shares_objects and ("watch", "true") in query
        response, _ = await self._handle(method, path, query, headers, b"", shares_objects=shares_objects)
        if shares_objects and response.stream is not None:
            return SharedWatch(response, self.running)
        return InProcessStream(response, self.running)

    async def wait_while_empty(self, name: tuple[str, str, str], on_empty: Callable[[str], object]) -> None:
        """Waits until a resource without objects changes. For a component, this is much cheaper than a watch.

        Returns at once if the resource has objects, if that is unknown, or if the client is not a component.

        Args:
            name: The group, version and plural of the resource.
            on_empty: Called before waiting, with the resourceVersion from which a watch gets all changes.
        """
        registry = self.pipeline.registry
        resource = registry.catalog.find(*name)
        if self.running is None or resource is None or resource.is_virtual:
            return
        try:
            cache = await registry.cache(resource)
            is_current = not len(cache) and await cache.store_watch.catch_up()  # an initial list is a consistent read
        except (StatusError, *STORE_ERRORS):
            return  # the caller's list request reports the error
        if not is_current or not cache.is_listed or len(cache):
            return
        changed = asyncio.Event()

        def on_event(_: object) -> bool:
            changed.set()
            return True

        subscriber = cache.subscribe_to_changes()
        try:
            subscriber.attach(on_event, on_event)
            on_empty(str(cache.revision))
            await changed.wait()
        finally:
            cache.unsubscribe(subscriber)

    async def close(self) -> None:
        """Does nothing: there is no connection."""
