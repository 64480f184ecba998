"""The JSON gateway: serves etcd's RPCs as POST requests with JSON bodies, like etcd's grpc-gateway.

    /v3/kv/range {"key": "Zm9v"}  ─▶ RangeRequest ─▶ method table ─▶ RangeResponse ─▶ {"header": {…}, "kvs": […], "count": "1"}

gateway_json.py converts the messages. A stream is one JSON document per line, {"result": {…}} or a final {"error": {…}},
each flushed at once; the requests of a stream follow each other in the body. /v3beta is the same as /v3.

As in etcd, a document is one HTTP chunk, whatever its size: clients such as etcd3gw parse each chunk by itself.

Upstream: api/etcdserverpb/gw.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Iterator, Mapping
from contextlib import contextmanager, suppress
from functools import partial
from time import perf_counter
from typing import Any

from aiohttp import WSMsgType, web
from aiohttp.http import HttpProcessingError
from google.protobuf.message import Message
from multidict import CIMultiDict

from kvcluster import pb
from kvcluster.errors import StoppedError
from kvcluster.server.driver import Driver
from kvcluster.server.http.exchange import DocumentWriter, Exchange, Pieces
from kvcluster.server.http.gateway_body import Http1Exchange, WebSocketBody
from kvcluster.server.http.gateway_headers import (
    MIN_TIMEOUT_S,
    check_metadata,
    check_method,
    extract_metadata,
    extract_timeout,
    extract_websocket_metadata,
)
from kvcluster.server.http.gateway_json import (
    MAX_STREAM_DOCUMENT_BYTES,
    BadRequest,
    JsonStreamSplitter,
    encode_error,
    encode_response,
    first_document,
    parse_request,
)
from kvcluster.server.http.gateway_pieces import encode_pieces
from kvcluster.server.http.http_rules import GATEWAY_PREFIX, has_token
from kvcluster.server.http.metering import JSON_FACTOR
from kvcluster.server.http.plain_http import Response, error_response
from kvcluster.server.queued_call import QueuedCall
from kvcluster.support.concurrency.tasks import Tasks
from kvcluster.support.timing import unpatched
from kvcluster.wire import CallCounts, Metadata, Methods, ServerStreamHandler
from kvcluster.wire import codes as grpc_codes

LARGE_BYTES = 64 * 1024
"""Larger responses are converted to JSON in pieces, as fast as the client reads them. Smaller ones take milliseconds."""
MAX_KEPT_BYTES = 1024 * 1024
"""The size in protobuf of all responses whose JSON is kept while it is sent. Further responses are converted twice."""
MAX_UNARY_CHUNK_BYTES = 16 * 1024 * 1024
"""A larger unary response is sent in several chunks, because measuring it first would delay its first byte by seconds."""
DEADLINE_EXCEEDED = (grpc_codes.DEADLINE_EXCEEDED, "context deadline exceeded")
MAX_UNREAD_BYTES = 16 * 1024 * 1024
"""Limit on a stream's responses that the client has not read. Further requests then wait.

It is far above what backpressure leaves in the buffer (HIGH_WATER_BYTES and one delivery).
"""
DOCUMENT_COST = 2
"""Converting a document of a stream takes as long as this many requests of a gRPC watch stream (`Driver.watch_budget`)."""
WATCH_PATH = b"/etcdserverpb.Watch/Watch"

_PATHS: dict[str, tuple[str, ...]] = {
    "KV": ("Range kv/range", "Put kv/put", "DeleteRange kv/deleterange", "Txn kv/txn", "Compact kv/compaction"),
    "Watch": ("Watch watch",),
    "Lease": (
        "LeaseGrant lease/grant", "LeaseRevoke lease/revoke kv/lease/revoke", "LeaseKeepAlive lease/keepalive",
        "LeaseTimeToLive lease/timetolive kv/lease/timetolive", "LeaseLeases lease/leases kv/lease/leases",
    ),
    "Cluster": (
        "MemberAdd cluster/member/add", "MemberRemove cluster/member/remove", "MemberUpdate cluster/member/update",
        "MemberList cluster/member/list", "MemberPromote cluster/member/promote",
    ),
    "Maintenance": (
        "Alarm maintenance/alarm", "Status maintenance/status", "Defragment maintenance/defragment",
        "Hash maintenance/hash", "HashKV maintenance/hashkv", "Snapshot maintenance/snapshot",
        "MoveLeader maintenance/transfer-leadership", "Downgrade maintenance/downgrade",
    ),
    "Auth": (
        "AuthEnable auth/enable", "AuthDisable auth/disable", "AuthStatus auth/status",
        "Authenticate auth/authenticate", "UserAdd auth/user/add", "UserGet auth/user/get", "UserList auth/user/list",
        "UserDelete auth/user/delete", "UserChangePassword auth/user/changepw", "UserGrantRole auth/user/grant",
        "UserRevokeRole auth/user/revoke", "RoleAdd auth/role/add", "RoleGet auth/role/get", "RoleList auth/role/list",
        "RoleDelete auth/role/delete", "RoleGrantPermission auth/role/grant", "RoleRevokePermission auth/role/revoke",
    ),
    "Lock": ("Lock lock/lock", "Unlock lock/unlock"),
    "Election": (
        "Campaign election/campaign", "Proclaim election/proclaim", "Leader election/leader",
        "Observe election/observe", "Resign election/resign",
    ),
}  # fmt: skip
"""For each service, its RPCs and their paths below /v3/."""

_HTTP_STATUS = {
    grpc_codes.OK: 200,
    grpc_codes.CANCELLED: 499,
    grpc_codes.UNKNOWN: 500,
    grpc_codes.INVALID_ARGUMENT: 400,
    grpc_codes.DEADLINE_EXCEEDED: 504,
    grpc_codes.NOT_FOUND: 404,
    grpc_codes.ALREADY_EXISTS: 409,
    grpc_codes.PERMISSION_DENIED: 403,
    grpc_codes.RESOURCE_EXHAUSTED: 429,
    grpc_codes.FAILED_PRECONDITION: 400,
    grpc_codes.ABORTED: 409,
    grpc_codes.OUT_OF_RANGE: 400,
    grpc_codes.UNIMPLEMENTED: 501,
    grpc_codes.INTERNAL: 500,
    grpc_codes.UNAVAILABLE: 503,
    grpc_codes.DATA_LOSS: 500,
    grpc_codes.UNAUTHENTICATED: 401,
}

JSON_TYPE = {"Content-Type": "application/json"}
RESPONSE_HEADERS = JSON_TYPE | {"Grpc-Metadata-Content-Type": "application/grpc"}


class GatewayRoute:
    """One RPC in the gateway. `client_streams` and `server_streams` are as declared in its .proto file."""

    def __init__(self, method: Any, path: bytes) -> None:
        self.path = path
        self.request_class: type[Message] = getattr(pb, method.input_type.name)
        self.response_class: type[Message] = getattr(pb, method.output_type.name)
        self.client_streams: bool = method.client_streaming
        self.server_streams: bool = method.server_streaming


def build_routes() -> dict[str, GatewayRoute]:
    """Returns all routes by their path below /v3/."""
    services = {service.name: service for file in pb.FILES for service in file.services_by_name.values()}
    routes: dict[str, GatewayRoute] = {}
    for name, lines in _PATHS.items():
        service = services[name]
        for line in lines:
            rpc, *paths = line.split()
            route = GatewayRoute(service.methods_by_name[rpc], f"/{service.full_name}/{rpc}".encode())
            routes |= dict.fromkeys(paths, route)
    return routes


def _error(code: int, message: str) -> Response:
    """Builds the response to a unary call that has failed, or to a request that starts no call."""
    headers = JSON_TYPE | ({"WWW-Authenticate": message} if code == grpc_codes.UNAUTHENTICATED else {})
    return Response(_HTTP_STATUS.get(code, 500), headers, encode_error(code, message).encode())


def _stream_error(code: int, message: str) -> str:
    """Returns the last document of a stream that has failed."""
    return f'{{"error":{encode_error(code, message)}}}'


class Gateway:
    """Serves requests below /v3/ and /v3beta/, over HTTP/1.1 and HTTP/2.

    Args:
        max_message_bytes: The maximum size of a request as protobuf.
        counts: The call counters of the server, to which the unary calls are added.
        body_s: The timeout for receiving the body of a unary request.
    """

    def __init__(
        self,
        driver: Driver,
        methods: Methods,
        max_message_bytes: int,
        counts: CallCounts,
        *,
        body_s: float = 30.0,
    ) -> None:
        self._body_s = body_s
        self._driver = driver
        self._methods = methods
        self._max_message_bytes = max_message_bytes
        self._routes = build_routes()
        self._counts = counts
        self._unkept_bytes = MAX_KEPT_BYTES
        self._converting = asyncio.Lock()
        """Held for a turn by the response that converts a piece, so that the turn converts no other."""

    async def handle(self, exchange: Exchange, headers: Mapping[str, str]) -> Response | None:
        """Returns the response to a request, or None after it has streamed one, to which it adds `headers`."""
        request = exchange.request
        is_upgrade = has_token(request, "upgrade", "websocket") and has_token(request, "connection", "upgrade")
        if is_upgrade and request.method != "GET":
            return error_response(405, "Method Not Allowed")
        # Unlike Go's router, grpc-gateway takes an escaped slash for a separator.
        route = self._routes.get(request.path.removeprefix(GATEWAY_PREFIX).replace("%2F", "/"))
        if route is None:
            return _error(grpc_codes.NOT_FOUND, "Not Found")
        if is_upgrade and route.server_streams and isinstance(exchange, Http1Exchange):
            if not await self._driver.gate.wait():
                return _error(grpc_codes.UNAVAILABLE, StoppedError.message)
            with self._open_call(exchange, extract_websocket_metadata(request)) as call:
                await self._websocket(exchange, route, call)
            return None
        try:
            check_method(request)
            timeout_s = extract_timeout(request)
            check_metadata(request)
            if timeout_s is not None and timeout_s < MIN_TIMEOUT_S:
                return _error(*DEADLINE_EXCEEDED)
            if not self._driver.gate.is_open:
                timeout_s = await self._wait_for_start(timeout_s)
            with self._open_call(exchange, extract_metadata(request)) as call:
                if route.server_streams:
                    await self._stream(exchange, route, call, headers, timeout_s)
                    return None
                return await self._unary(exchange, route, call, headers, timeout_s)
        except BadRequest as error:
            return _error(error.code, str(error))
        except TimeoutError:
            return _error(*DEADLINE_EXCEEDED)

    async def _wait_for_start(self, timeout_s: float | None) -> float | None:
        """Waits at the start gate, and returns the rest of the timeout. Raises TimeoutError, or BadRequest after a stop."""
        async with asyncio.timeout(timeout_s) as timeout:
            if not await self._driver.gate.wait():
                raise BadRequest(StoppedError.message, grpc_codes.UNAVAILABLE)
        deadline_s = timeout.when()
        return None if deadline_s is None else deadline_s - self._driver.loop.time()

    @contextmanager
    def _open_call(self, exchange: Exchange, metadata: Metadata) -> Iterator[QueuedCall]:
        exchange.call = QueuedCall(metadata, exchange.peer, abort=exchange.abort)
        try:
            yield exchange.call
        finally:
            exchange.call = None

    async def _convert(self, route: GatewayRoute, call: QueuedCall, chunks: tuple[bytes, ...]) -> AsyncIterator[bytes]:
        """Converts a large response to JSON, one piece in a turn."""
        pieces = encode_pieces(route.response_class.DESCRIPTOR, chunks)
        while True:
            async with self._converting:
                piece = next(pieces, None)
                await unpatched.sleep(0)
            if piece is None:
                return
            yield piece
            call.written_pieces += 1

    async def _convert_result(
        self, route: GatewayRoute, call: QueuedCall, chunks: tuple[bytes, ...]
    ) -> AsyncIterator[bytes]:
        """Converts a large response of a stream to its document."""
        yield b'{"result":'
        async for piece in self._convert(route, call, chunks):
            yield piece
        yield b"}"

    # ---- unary ----

    async def _unary(
        self,
        exchange: Exchange,
        route: GatewayRoute,
        call: QueuedCall,
        headers: Mapping[str, str],
        timeout_s: float | None,
    ) -> Response | None:
        backlog = call.backlog = exchange.backlog
        async with asyncio.timeout(timeout_s):
            payload = await self._read_request(exchange, route)
            count = self._counts.find(route.path, "unknown")
            count.started += 1
            started_s = perf_counter()
            self._methods[route.path].handler(call, payload)
            self._driver.wake()
            try:
                chunks = await call.responses.get()
            finally:
                self._abandon(call, None)
                count.add_completed(call.code, perf_counter() - started_s, call.is_read_only)
        await self._driver.wait_resumed()
        if chunks is None:
            return _error(*call.status)
        size_bytes = call.buffered_bytes
        if size_bytes <= LARGE_BYTES:
            return Response(200, RESPONSE_HEADERS, encode_response(route.response_class, chunks).encode())
        exchange.set_head(200, {**headers, **RESPONSE_HEADERS})
        backlog.add(size_bytes)
        try:
            with suppress(ConnectionError):  # the client has disconnected
                if size_bytes <= MAX_UNARY_CHUNK_BYTES:
                    pieces = partial(self._convert, route, call, chunks)
                    await self._write_large(exchange, exchange.write_chunk, pieces, call, size_bytes)
                else:
                    async for piece in self._convert(route, call, chunks):
                        await exchange.write(piece)
                await exchange.end()
        finally:
            backlog.remove(size_bytes)
            self._driver.wake()  # reads may have waited for the room
        return None

    async def _write_large(
        self,
        body: DocumentWriter,
        write: Callable[[Pieces], Awaitable[None]],
        pieces: Pieces,
        call: QueuedCall,
        size_bytes: int,
    ) -> None:
        """Writes a large response. HTTP/1.1 reads the pieces twice, so they are kept as far as MAX_KEPT_BYTES allows."""
        if not isinstance(body, Http1Exchange) or size_bytes > self._unkept_bytes:
            await write(pieces)
            return

        async def replay() -> AsyncIterator[bytes]:
            for piece in kept:
                yield piece
                call.written_pieces += 1

        self._unkept_bytes -= size_bytes
        try:
            kept = [piece async for piece in pieces()]
            await write(replay)
        finally:
            self._unkept_bytes += size_bytes

    async def _read_request(self, exchange: Exchange, route: GatewayRoute) -> bytes:
        """Returns the only request of a call as protobuf bytes. Raises BadRequest or TimeoutError."""
        async with exchange.receiving_body(self._body_s):
            body = await self._read_body(exchange)
        payload = parse_request(route.request_class, first_document(body))
        self._check_size(payload)
        return payload

    async def _read_body(self, exchange: Exchange) -> str:
        body_chunks: list[bytes] = []
        size = 0
        async for chunk in exchange.body_chunks():
            size += len(chunk)
            if size > JSON_FACTOR * self._max_message_bytes:
                raise BadRequest(
                    f"grpc: received message larger than max ({size} vs. {self._max_message_bytes})",
                    grpc_codes.RESOURCE_EXHAUSTED,
                )
            body_chunks.append(chunk)
        return b"".join(body_chunks).decode(errors="surrogateescape")  # only the first document must be valid

    def _check_size(self, payload: bytes) -> None:
        if len(payload) > self._max_message_bytes:
            raise BadRequest(
                f"grpc: received message larger than max ({len(payload)} vs. {self._max_message_bytes})",
                grpc_codes.RESOURCE_EXHAUSTED,
            )

    # ---- streams ----

    async def _stream(
        self,
        exchange: Exchange,
        route: GatewayRoute,
        call: QueuedCall,
        headers: Mapping[str, str],
        timeout_s: float | None,
    ) -> None:
        """Sends the headers with the first message; an error before it determines the HTTP status."""
        payload = None if route.client_streams else await self._read_request(exchange, route)
        handler: ServerStreamHandler = self._methods[route.path].handler(call)
        pending: list[asyncio.Future[None] | asyncio.TimerHandle] = []
        if payload is None:
            feeding = self._feed(exchange.body_chunks(), exchange.finish_request, route, handler, call)
            pending.append(self._start_feeding(feeding, call, handler))
        elif call.is_active:
            handler.on_message(payload)
            self._half_close(call, handler)
        if timeout_s is not None:
            loop = asyncio.get_running_loop()
            pending.append(loop.call_later(timeout_s, self._fail, call, handler, *DEADLINE_EXCEEDED))
        exchange.set_head(200, {**headers, **RESPONSE_HEADERS})
        try:
            await self._write(route, handler, call, exchange)
            if call.status[0] != grpc_codes.OK:
                if not call.written_pieces:
                    exchange.set_head(_HTTP_STATUS.get(call.status[0], 500), {**headers, **JSON_TYPE})
                await exchange.write_line(_stream_error(*call.status))
            await exchange.end()
        except ConnectionError:
            pass  # the connection was closed while responses were queued
        finally:
            for task in pending:
                task.cancel()
            self._abandon(call, handler)

    async def _write(
        self,
        route: GatewayRoute,
        handler: ServerStreamHandler,
        call: QueuedCall,
        body: DocumentWriter,
    ) -> None:
        """Writes responses, one per line, until the call completes."""
        while (chunks := await call.responses.get()) is not None:
            if route.path == WATCH_PATH:
                await self._driver.watch_budget.take(DOCUMENT_COST, is_small=call.responses.empty())
            await self._driver.wait_resumed()
            size_bytes = sum(map(len, chunks))
            if size_bytes <= LARGE_BYTES:
                await body.write_line(f'{{"result":{encode_response(route.response_class, chunks)}}}')
            else:
                pieces = partial(self._convert_result, route, call, chunks)
                await self._write_large(body, body.write_large_line, pieces, call, size_bytes)
            call.written_pieces += 1
            if call.record_written(size_bytes) and call.is_active:
                handler.on_drain()
                self._driver.wake()
        await self._driver.wait_resumed()  # the caller writes the end of the stream

    def _start_feeding(
        self, feeding: Coroutine[Any, Any, None], call: QueuedCall, handler: ServerStreamHandler
    ) -> asyncio.Task[None]:
        """Reads the requests of a stream in a task. If that task fails, so does the stream."""

        def fail(error: Exception) -> None:
            self._fail(call, handler, grpc_codes.INTERNAL, f"internal error: {type(error).__name__}")

        return Tasks(fail, expected=(OSError, HttpProcessingError)).start(feeding, "requests of a JSON stream")

    async def _feed(
        self,
        body_chunks: AsyncIterator[bytes],
        on_document: Callable[[], object],
        route: GatewayRoute,
        handler: ServerStreamHandler,
        call: QueuedCall,
    ) -> None:
        """Passes the client's documents to the service; only the first if the RPC takes a single request.

        `on_document` is called whenever a document is complete.
        """
        splitter = JsonStreamSplitter()
        count = 0
        try:
            async for chunk in body_chunks:
                for document in splitter.feed(chunk):
                    on_document()
                    if route.path == WATCH_PATH:
                        await self._driver.watch_budget.take(DOCUMENT_COST, is_small=not count)
                    payload = parse_request(route.request_class, document)
                    self._check_size(payload)
                    if call.buffered_bytes > MAX_UNREAD_BYTES:
                        await call.is_drained.wait()
                    if not call.is_active:
                        return
                    count += 1
                    if count == 1 or route.client_streams:
                        handler.on_message(payload)
                        self._driver.wake()
            splitter.finish()
        except BadRequest as error:
            self._fail(call, handler, error.code, str(error))  # etcd ignores the rest of the body silently
            return
        except ConnectionError, web.RequestPayloadError:
            self._abandon(call, handler)
            return
        if call.is_active and not count and not route.client_streams:
            handler.on_message(b"")
        self._half_close(call, handler)

    def _half_close(self, call: QueuedCall, handler: ServerStreamHandler) -> None:
        if call.is_active:
            handler.on_half_close()
        self._driver.wake()

    def _fail(self, call: QueuedCall, handler: ServerStreamHandler, code: int, message: str) -> None:
        """Fails a stream, and notifies the service."""
        if call.is_active:
            call.finish(code, message)
            handler.on_cancel()
            self._driver.wake()

    def _abandon(self, call: QueuedCall, handler: ServerStreamHandler | None) -> None:
        if call.abandon(handler):
            self._driver.wake()

    # ---- websockets ----

    async def _websocket(self, exchange: Http1Exchange, route: GatewayRoute, call: QueuedCall) -> None:
        """Serves a stream over a websocket, for browsers: one document per message, in both directions."""
        # Without compression, an unfinished document takes no more memory than the meter has counted.
        socket = web.WebSocketResponse(max_msg_size=MAX_STREAM_DOCUMENT_BYTES, compress=False)
        # aiohttp would log subprotocols that it does not know, and one of them may be a token. So it does not see them.
        headers = CIMultiDict(exchange.incoming.headers)
        if headers.popall("Sec-WebSocket-Protocol", [""])[0].startswith("Bearer"):
            socket.headers["Sec-WebSocket-Protocol"] = "Bearer"
        await self._driver.wait_resumed()
        exchange.response = socket
        await socket.prepare(exchange.incoming.clone(headers=headers))
        handler: ServerStreamHandler = self._methods[route.path].handler(call)
        reading = self._start_feeding(self._feed_socket(socket, exchange, route, handler, call), call, handler)
        body = WebSocketBody(socket)
        try:
            await self._write(route, handler, call, body)
            if call.status[0] != grpc_codes.OK:
                await body.write_line(_stream_error(*call.status))
        except ConnectionError:
            pass
        finally:
            reading.cancel()
            self._abandon(call, handler)
            await socket.close()

    async def _feed_socket(
        self,
        socket: web.WebSocketResponse,
        exchange: Exchange,
        route: GatewayRoute,
        handler: ServerStreamHandler,
        call: QueuedCall,
    ) -> None:
        async def body_chunks() -> AsyncIterator[bytes]:
            async for message in socket:
                if message.type in (WSMsgType.TEXT, WSMsgType.BINARY):
                    yield message.data.encode() if isinstance(message.data, str) else message.data

        await self._feed(body_chunks(), exchange.finish_request, route, handler, call)
        if call.is_active:  # the client has disconnected
            call.finish()
            handler.on_cancel()
            self._driver.wake()
