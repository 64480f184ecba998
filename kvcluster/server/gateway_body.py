"""Writes the JSON documents of the gateway with etcd's framing: one HTTP chunk, or one websocket message, for each document.

Upstream: ForwardResponseStream in grpc-gateway's runtime/handler.go, and the chunkWriter of Go's net/http.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable
from typing import Protocol

from aiohttp import hdrs, web

GO_BUFFER_BYTES = 2048
"""Go's server buffers this much of a body. A document that fills the buffer is sent before its newline is written."""

Pieces = Callable[[], AsyncIterator[str]]
"""Returns the pieces of a large document, which are ASCII. Each call begins anew."""


class DocumentWriter(Protocol):
    """Writes the documents of a stream, each followed by a newline. Raises ConnectionError if the client has disconnected."""

    async def write_line(self, document: str) -> None: ...

    async def write_large_line(self, pieces: Pieces) -> None: ...


class ResponseBody:
    """The body of an HTTP response. The first write sends the headers."""

    def __init__(self, request: web.BaseRequest, response: web.StreamResponse) -> None:
        self._request = request
        self._response = response

    async def write_line(self, document: str) -> None:
        await self._response.prepare(self._request)
        if len(document) < GO_BUFFER_BYTES:
            await self._response.write(f"{document}\n".encode())
        else:
            await self._response.write(document.encode())
            await self._response.write(b"\n")

    async def write_large_line(self, pieces: Pieces) -> None:
        await self.write_chunk(pieces)
        await self._response.write(b"\n")

    async def write_chunk(self, pieces: Pieces) -> None:
        """Writes the pieces as one HTTP chunk, as fast as the client reads them."""
        await self._response.prepare(self._request)
        if hdrs.TRANSFER_ENCODING not in self._response.headers:  # HTTP/1.0 has no chunks
            async for piece in pieces():
                await self._response.write(piece.encode())
            return

        # A chunk begins with its size. The document is converted twice, because keeping it would cost its size in memory for
        # each slow client, whereas clients share the protobuf bytes.
        size_bytes = 0
        async for piece in pieces():
            size_bytes += len(piece)
        await self._write_unframed(f"{size_bytes:x}\r\n")
        async for piece in pieces():
            await self._write_unframed(piece)
        await self._write_unframed("\r\n")

    async def _write_unframed(self, text: str) -> None:
        """Writes to the connection itself, because aiohttp makes a chunk of every write."""
        transport = self._request.transport
        if transport is None or transport.is_closing():
            raise ConnectionResetError("the client disconnected")
        transport.write(text.encode())
        await self._request.writer.drain()


class WebSocketBody:
    """The messages of a websocket."""

    def __init__(self, socket: web.WebSocketResponse) -> None:
        self._socket = socket

    async def write_line(self, document: str) -> None:
        await self._socket.send_str(f"{document}\n")

    async def write_large_line(self, pieces: Pieces) -> None:
        """Collects the pieces, because aiohttp sends only whole messages."""
        await self.write_line("".join([piece async for piece in pieces()]))
