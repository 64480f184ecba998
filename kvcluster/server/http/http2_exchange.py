"""Passes the HTTP/2 streams that are not gRPC to the handlers that also serve HTTP/1.1. Each request has a task.

Flow control and the limits on memory are those of the connection's gRPC calls (HttpCall in wire/server.py).

Upstream: grpcHandlerFunc in server/embed/serve.go.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from urllib.parse import parse_qsl

from kvcluster.server.http.exchange import Exchange
from kvcluster.server.http.http_rules import has_token, parse_path
from kvcluster.server.http.http_server import HttpServer
from kvcluster.server.http.metering import JSON_FACTOR
from kvcluster.server.http.plain_http import Request, Response, format_date
from kvcluster.support.timing import unpatched
from kvcluster.wire import codes, frames
from kvcluster.wire.blocks import encode_field
from kvcluster.wire.plain_requests import RESET_DELAY_S
from kvcluster.wire.server import HttpCall, ServerConnection

MAX_REQUESTS = 10_000
"""Limit on the open requests of a connection. Further streams are refused, and the client may retry them.

With its tasks, a request takes far more memory than a gRPC call. The limit leaves room for a proxy with many watches.
"""


class Http2Requests:
    """The plain HTTP requests of one connection."""

    def __init__(self, handlers: HttpServer, transport: asyncio.Transport) -> None:
        self._handlers = handlers
        self._transport = transport
        self._exchanges: dict[asyncio.Task[None], Http2Exchange] = {}
        self._starting = asyncio.Lock()

    @property
    def unread_bytes(self) -> int:
        """The messages of streaming calls that are not converted to JSON yet. Unary responses are in the backlog."""
        size_bytes = 0
        for exchange in self._exchanges.values():
            if exchange.stream.is_active and exchange.call is not None and exchange.call.backlog is None:
                size_bytes += exchange.call.buffered_bytes
        return size_bytes

    def start(self, wire: ServerConnection, stream: HttpCall) -> Http2Exchange | None:
        """Begins to serve a stream. Returns the handler of its events, or None at MAX_REQUESTS."""
        if len(self._exchanges) >= MAX_REQUESTS:
            return None
        stream.max_request_bytes = JSON_FACTOR * self._handlers.max_message_bytes
        exchange = Http2Exchange(wire, stream, self._transport)
        task = exchange.task = self._handlers.stream_tasks.start(self._serve(exchange), "HTTP/2 request")
        self._exchanges[task] = exchange
        task.add_done_callback(self._on_done)
        return exchange

    async def _serve(self, exchange: Http2Exchange) -> None:
        # One packet can hold hundreds of requests, and /metrics takes milliseconds. So only one starts in a turn.
        async with self._starting:
            await unpatched.sleep(0)
            while not exchange.backlog.accepts_calls:
                has_changed = asyncio.Event()
                exchange.backlog.wait_for_room(has_changed.set)
                await has_changed.wait()
        response = await self._handlers.serve(exchange)
        if response is not None:
            exchange.respond(response)
        await exchange.stop_upload()

    def _on_done(self, task: asyncio.Task[None]) -> None:
        exchange = self._exchanges.pop(task)
        exchange.task = None  # a cancelled task refers back to the exchange
        exchange.abort()  # no effect if the response is complete


class Http2Exchange(Exchange):
    """One stream. It also gets the stream's events (wire.ServerStreamHandler).

    Attributes:
        task: The task that serves the request, until that has ended.
    """

    def __init__(self, wire: ServerConnection, stream: HttpCall, transport: asyncio.Transport) -> None:
        head = stream.head
        query = head.target.partition("?")[2]
        parameters = parse_qsl(query, keep_blank_values=True)
        request = Request(
            head.method,
            head.target,
            parse_path(head.target),
            parameters,
            head.headers,
            transport,
            secure=True,
            is_http2=True,
        )
        super().__init__(request, wire.peer, wire.backlog)
        self.stream = stream
        self.task: asyncio.Task[None] | None = None
        self._http2 = wire.http2
        self._input = bytearray()
        self._has_input = asyncio.Event()
        self._is_drained = asyncio.Event()
        self._unsent_head = b""

    # ---- the events of the stream ----

    def on_message(self, payload: bytes) -> None:
        self._input += payload
        self._has_input.set()

    def on_half_close(self) -> None:
        self._has_input.set()

    def on_drain(self) -> None:
        self._is_drained.set()

    def on_cancel(self) -> None:
        if self.task is not None:
            self.task.cancel()

    # ---- the request ----

    async def body_chunks(self) -> AsyncIterator[bytes]:
        if has_token(self.request, "expect", "100-continue"):
            self.stream.send_continue()
        while self._input or not self.stream.remote_ended:
            await self._has_input.wait()
            self._has_input.clear()
            chunk = bytes(self._input)
            self._input.clear()
            self.stream.record_read()
            yield chunk

    @asynccontextmanager
    async def receiving_body(self, timeout_s: float) -> AsyncIterator[None]:
        loop = asyncio.get_running_loop()
        timer: asyncio.TimerHandle

        def expire() -> None:
            nonlocal timer
            if self._http2.is_throttled and self.stream.receive_window <= 0:  # the request waits for its grant
                timer = loop.call_later(timeout_s, expire)
            else:
                deadline.reschedule(loop.time())

        async with asyncio.timeout(None) as deadline:
            timer = loop.call_later(timeout_s, expire)
            try:
                yield
            finally:
                timer.cancel()
                self.finish_request()

    def finish_request(self) -> None:
        self.stream.finish_request()

    async def stop_upload(self) -> None:
        """Tells a client that has its response to stop sending the request (RFC 9113 §8.1)."""
        if self.stream.owes_reset:
            self._input.clear()
            await unpatched.sleep(RESET_DELAY_S)
            if not self._http2.is_closed:
                self._http2.outbox.put(frames.rst_stream(self.stream.id, frames.NO_ERROR))

    # ---- the response ----

    def abort(self) -> None:
        self.stream.finish(codes.INTERNAL)
        self.on_cancel()

    def set_head(self, status: int, headers: Mapping[str, str]) -> None:
        fields = {":status": str(status), **headers, "date": format_date(time.gmtime())}
        encoded = [encode_field(name.lower().encode(), value.encode()) for name, value in fields.items()]
        self._unsent_head = b"".join(encoded)

    def respond(self, response: Response) -> None:
        """Sends a complete response."""
        self.set_head(response.status, {**response.headers, "content-length": str(len(response.body))})
        self._send(b"" if self.request.method == "HEAD" else response.body, end_stream=True)

    async def write(self, data: bytes) -> None:
        self._send(data, end_stream=False)
        if self.stream.is_slow:
            self._is_drained.clear()
            await self._is_drained.wait()

    async def end(self) -> None:
        self._send(b"", end_stream=True)

    def _send(self, data: bytes, *, end_stream: bool) -> None:
        if self._unsent_head:
            self.stream.send_head(self._unsent_head)
            self._unsent_head = b""
        self.stream.send_body(data, end_stream)
