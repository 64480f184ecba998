"""The HTTP/1.1 server: connects sockets to the request pipeline.

aiohttp parses HTTP/1.1, rejects malformed requests, and queues pipelined ones. exchanges.py serves each request.

Timeouts are checked once a second for all connections: a request that takes too long gets 504, and a connection that
sends no request, or does not read its response, is closed. A watch ends when WATCH_BUFFER_BYTES are buffered for
its client. If more than MAX_UNREAD_BYTES are buffered for all clients together, the connections with the largest buffers are
closed. When a client disconnects, its request is cancelled, unless it is a write that has reached the store (see pipeline.py).

Upstream: Go's net/http server, as configured in apiserver/pkg/server/secure_serving.go.
"""

from __future__ import annotations

import asyncio
import logging
from email.utils import formatdate
from operator import itemgetter
from typing import cast

from aiohttp import web
from aiohttp.http_exceptions import HttpProcessingError

from apiserver.errors import StatusError
from apiserver.protocols.forwarding import is_pod_address
from apiserver.protocols.upgrading import upgrade_and_proxy
from apiserver.server.auth import without_websocket_token
from apiserver.server.http.exchanges import Exchange, RequestHead, ServerState
from apiserver.server.http.responses import status_response
from apiserver.server.http.switch import PipelineSwitch
from apiserver.server.http.timeouts import SWEEP_S

MAX_LINE_BYTES = 256 * 1024
"""The size limit of the request line and of each header.

Selectors and tokens may be long. A request with a longer line is rejected. kube-apiserver allows 1 MiB for all of them
together.
"""
FIRST_REQUEST_S = 32.0
"""kube-apiserver's ReadHeaderTimeout. A new connection without a request is closed after it."""
IDLE_TIMEOUT_S = 90.0
"""kube-apiserver's IdleTimeout, which matches that of Go's clients. An idle connection is closed after it."""
MAX_UNREAD_BYTES = 256 * 1024 * 1024
"""The total of all write buffers: 64 watches at WATCH_BUFFER_BYTES.

Beyond it, the connections with the largest buffers are closed.
"""
NEVER_S = 10 * 365 * 86400.0


class _NoProtocolErrors(logging.Filter):
    """Drops the errors that aiohttp logs for malformed requests: they are the client's mistake, and it gets a 400."""

    def filter(self, record: logging.LogRecord) -> bool:
        error = record.exc_info[1] if record.exc_info else None
        return not isinstance(error, HttpProcessingError)


_aiohttp_log = logging.getLogger(f"{__name__}.aiohttp")
_aiohttp_log.addFilter(_NoProtocolErrors())


class HttpConnection(web.RequestHandler):
    """A client's connection.

    `expires_s` is the deadline for the current response, or else for the start of the next request. RequestConnection
    describes the other attributes.
    """

    __slots__ = ("expires_s", "certificate", "is_from_pod", "exchange", "_shared", "_drained", "_now")

    def __init__(self, shared: ServerState, manager: web.Server) -> None:
        loop = asyncio.get_running_loop()
        super().__init__(
            manager,
            loop=loop,
            access_log=None,  # type: ignore[arg-type]
            logger=_aiohttp_log,
            keepalive_timeout=NEVER_S,  # `expire` closes idle connections instead
            lingering_time=0,  # Exchange drains unread bodies instead, with limits
            max_line_size=MAX_LINE_BYTES,
            max_field_size=MAX_LINE_BYTES,
            auto_decompress=False,  # a small body could expand to a huge one, and no client compresses its bodies
        )
        self._shared = shared
        self._now = loop.time
        self.expires_s = loop.time() + FIRST_REQUEST_S
        self.certificate = b""
        self.is_from_pod = False
        self.exchange: Exchange | None = None
        self._drained: asyncio.Event | None = None  # exists while the write buffer is full

    def pause_writing(self) -> None:
        super().pause_writing()
        self._drained = asyncio.Event()

    def resume_writing(self) -> None:
        super().resume_writing()
        self._end_drain()

    def _end_drain(self) -> None:
        if self._drained is not None:
            self._drained.set()
            self._drained = None

    async def drain(self) -> None:
        """Applies backpressure: waits while the write buffer is full. Raises ConnectionError if the client disconnects."""
        if self._drained is not None:
            await self._drained.wait()
            if self.transport is None:
                raise ConnectionResetError("the client has disconnected")

    @property
    def address(self) -> str:
        peer = None if self.transport is None else self.transport.get_extra_info("peername")
        return str(peer[0]) if peer else ""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        super().connection_made(transport)
        tls = transport.get_extra_info("ssl_object")
        if tls is not None:
            self.certificate = tls.getpeercert(binary_form=True) or b""
        self.is_from_pod = is_pod_address(self.address)

    def finish_exchange(self) -> None:
        """Finishes the current exchange, and starts the idle timeout."""
        self.exchange = None
        self.expires_s = self._now() + IDLE_TIMEOUT_S

    def expire(self) -> None:
        """Times out the current request, or the wait for the next one."""
        self.expires_s = float("inf")
        if self.exchange is None:
            self.force_close()
        else:
            self.exchange.expire()

    def connection_lost(self, error: BaseException | None) -> None:
        super().connection_lost(error)
        self._end_drain()

    async def shutdown(self, timeout: float | None = None) -> None:
        if self.exchange is None:
            self.force_close()  # aiohttp would wait for the next request until the timeout
        await super().shutdown(timeout)


class _SentResponse(web.StreamResponse):
    """A placeholder for aiohttp, for a response that is already sent. `keeps_connection` enables keep-alive."""

    def __init__(self, *, keeps_connection: bool) -> None:
        super().__init__()
        self._keeps_connection = keeps_connection

    @property
    def keep_alive(self) -> bool:
        return self._keeps_connection

    async def prepare(self, request: web.BaseRequest) -> None:
        pass

    async def write_eof(self, data: bytes = b"") -> None:
        pass


class HttpServer:
    """The protocol factory for `create_server`. It also closes connections that time out."""

    def __init__(self, switch: PipelineSwitch) -> None:
        self._shared = ServerState(switch)
        self._web = web.Server(self._handle, handler_cancellation=True)
        self._sweeper: asyncio.TimerHandle | None = None

    def __call__(self) -> HttpConnection:
        connection = HttpConnection(self._shared, self._web)
        if self._sweeper is None:
            self._sweep()
        return connection

    @property
    def connections(self) -> list[HttpConnection]:
        return cast(list[HttpConnection], self._web.connections)

    # ---- timeouts ----

    def _sweep(self) -> None:
        loop = asyncio.get_running_loop()
        self._shared.date = formatdate(usegmt=True)
        self.expire(loop.time())
        self._sweeper = loop.call_later(SWEEP_S, self._sweep)

    def expire(self, now_s: float) -> None:
        """Times out the requests and connections that are past their deadline at `now_s`."""
        for connection in self.connections:
            if connection.expires_s <= now_s:
                connection.expire()
        self._enforce_buffer_limit()

    def _enforce_buffer_limit(self) -> None:
        transports = [connection.transport for connection in self.connections if connection.transport is not None]
        unread = [(transport.get_write_buffer_size(), transport) for transport in transports]
        excess = sum(size for size, _ in unread) - MAX_UNREAD_BYTES
        while excess > 0:
            largest = max(unread, key=itemgetter(0))
            unread.remove(largest)
            largest[1].abort()
            excess -= largest[0]

    async def shutdown(self, grace_s: float) -> None:
        """Accepts no new requests, and gives those that are being served `grace_s` seconds to finish."""
        self._shared.is_stopping = True
        await self._web.shutdown(grace_s)
        if self._sweeper is not None:
            self._sweeper.cancel()
            self._sweeper = None

    # ---- requests ----

    async def _handle(self, incoming: web.BaseRequest) -> web.StreamResponse:
        connection = cast(HttpConnection, incoming.protocol)
        head = RequestHead(
            incoming.method, incoming.raw_path, incoming.version, incoming.raw_headers, not incoming.keep_alive
        )
        connection.exchange = exchange = Exchange(self._shared, connection, head, incoming.content)
        try:
            response = await exchange.get_response()
            headers = exchange.headers.values
            if response.is_upgradable and headers.get("upgrade", "").lower() == "websocket":
                exchange.lift_deadline()
                try:
                    from apiserver.server.http.messages import send_messages  # noqa: PLC0415 - WebSockets are slow to load

                    offered = without_websocket_token(headers).get("sec-websocket-protocol", "")
                    return await send_messages(incoming, response, offered, exchange.count_written)
                except StatusError as error:
                    response = status_response(error)
            if response.tunnel is not None:
                connection.expires_s = float("inf")
                return await upgrade_and_proxy(incoming, response.headers, *response.tunnel)
            return _SentResponse(keeps_connection=await exchange.send(response))
        finally:
            connection.finish_exchange()
