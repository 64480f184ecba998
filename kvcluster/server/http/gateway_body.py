"""The gateway's bodies over HTTP/1.1, with etcd's framing: one HTTP chunk, or one websocket message, for each document.

Upstream: ForwardResponseStream in grpc-gateway's runtime/handler.go, and the chunkWriter of Go's net/http.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Mapping
from contextlib import AbstractAsyncContextManager
from typing import cast

from aiohttp import hdrs, web

from kvcluster.server.http.exchange import Exchange, Pieces
from kvcluster.server.http.http_rules import has_token, parse_path
from kvcluster.server.http.metering import RequestMeter
from kvcluster.server.http.plain_http import Request, Response
from kvcluster.wire import Backlog, ServerBacklog

GO_BUFFER_BYTES = 2048
"""Go's server buffers this much of a body. A document that fills the buffer is sent before its newline is written."""


class Http1Exchange(Exchange):
    """A request that aiohttp has received.

    Attributes:
        incoming: aiohttp's request.
        response: The response, if it is streamed.
    """

    response: web.StreamResponse

    def __init__(self, incoming: web.BaseRequest, meter: RequestMeter, backlog: ServerBacklog) -> None:
        query = list(incoming.query.items())
        target = incoming.raw_path
        head = Request(
            incoming.method, target, parse_path(target), query, incoming.headers, incoming.transport, incoming.secure
        )
        # A connection has one call at a time, so only the limit of the server matters.
        super().__init__(head, incoming.remote or "", Backlog(backlog, backlog.limit_bytes))
        self.incoming = incoming
        self._meter = meter

    def build_response(self, response: Response | None) -> web.StreamResponse:
        """Returns what aiohttp's handler must return for a complete response, or for None after a streamed one."""
        if response is None:
            return self.response
        return web.Response(status=response.status, headers=response.headers, body=response.body)

    def body_chunks(self) -> AsyncIterator[bytes]:
        transport = self.incoming.transport
        is_waiting = has_token(self.request, "expect", "100-continue") and self.incoming.body_exists
        if is_waiting and self.incoming.version >= (1, 1) and transport is not None:
            transport.write(b"HTTP/1.1 100 Continue\r\n\r\n")
        return self.incoming.content.iter_any()

    def receiving_body(self, timeout_s: float) -> AbstractAsyncContextManager[None]:
        return self._meter.receiving_body(self.incoming.content_length, timeout_s)

    def finish_request(self) -> None:
        self._meter.finish_request()

    def abort(self) -> None:
        if self.request.transport is not None:
            cast(asyncio.Transport, self.request.transport).abort()

    def set_head(self, status: int, headers: Mapping[str, str]) -> None:
        self.response = web.StreamResponse(status=status, headers=headers)

    async def write(self, data: bytes) -> None:
        await self.response.prepare(self.incoming)
        await self.response.write(data)

    async def end(self) -> None:
        await self.response.prepare(self.incoming)
        await self.response.write_eof()

    async def write_line(self, document: str) -> None:
        if len(document) < GO_BUFFER_BYTES:
            await super().write_line(document)
        else:
            await self.write(document.encode())
            await self.write(b"\n")

    async def write_chunk(self, pieces: Pieces) -> None:
        """Writes the pieces as one HTTP chunk, as fast as the client reads them."""
        await self.response.prepare(self.incoming)
        if hdrs.TRANSFER_ENCODING not in self.response.headers:  # HTTP/1.0 has no chunks
            await super().write_chunk(pieces)
            return

        # A chunk begins with its size, so the pieces are read twice. The caller decides whether to keep them meanwhile.
        size_bytes = 0
        async for piece in pieces():
            size_bytes += len(piece)
        await self._write_unframed(f"{size_bytes:x}\r\n".encode())
        async for piece in pieces():
            await self._write_unframed(piece)
        await self._write_unframed(b"\r\n")

    async def _write_unframed(self, data: bytes) -> None:
        """Writes to the connection itself, because aiohttp makes a chunk of every write."""
        transport = self.incoming.transport
        if transport is None or transport.is_closing():
            raise ConnectionResetError("the client disconnected")
        transport.write(data)
        await self.incoming.writer.drain()


class WebSocketBody:
    """The messages of a websocket."""

    def __init__(self, socket: web.WebSocketResponse) -> None:
        self._socket = socket

    async def write_line(self, document: str) -> None:
        await self._socket.send_str(f"{document}\n")

    async def write_large_line(self, pieces: Pieces) -> None:
        """Collects the pieces, because aiohttp sends only whole messages."""
        await self.write_line(b"".join([piece async for piece in pieces()]).decode())
