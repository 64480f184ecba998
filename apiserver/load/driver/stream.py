"""The connection of one watch: an HTTP/1.1 response that is read as it arrives.

A load test reads each event once for every watcher, so this is its hot path. aiohttp wakes a task for each read of a socket,
which costs more than everything else that we do with an event. Here the event loop calls the receiver directly.
All other requests go through aiohttp (servers.py).

Upstream: RFC 9112, section 7.1 (chunked transfer coding).
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from http import HTTPStatus
from typing import cast

MAX_HEAD_BYTES = 64 * 1024
"""The limit of the response's headers, of the line before a chunk, and of the body of an error. Beyond it, the watch fails."""


class StreamError(Exception):
    """The connection of a watch has failed, or the server has not followed HTTP."""


class Dechunker:
    """Removes the chunked transfer coding from a body that arrives in arbitrary pieces."""

    __slots__ = ("_pending", "_remaining", "is_complete")

    def __init__(self) -> None:
        self._pending = b""
        """The beginning of a line with a chunk's size."""
        self._remaining = 0
        """The bytes of the current chunk that have not arrived, including the CRLF at its end."""
        self.is_complete = False

    def feed(self, data: bytes) -> bytes:
        """Returns the bytes of the body that `data` contains. Raises StreamError."""
        if self._pending:
            data = self._pending + data
            self._pending = b""
        pieces = []
        at = 0
        end = len(data)
        remaining = self._remaining
        while at < end:
            if not remaining:
                line_end = data.find(b"\r\n", at)
                if line_end < 0:
                    if end - at > MAX_HEAD_BYTES:
                        raise StreamError("the response is not chunked, although its headers say so")
                    self._pending = data[at:]
                    break
                try:
                    size = int(data[at:line_end], 16)
                except ValueError:
                    raise StreamError(f"{data[at:line_end][:20]!r} is not the size of a chunk") from None
                if size <= 0:
                    self.is_complete = True
                    break
                at = line_end + 2
                remaining = size + 2
            if remaining > 2:
                pieces.append(data[at : at + remaining - 2])
            at += remaining
            remaining = at - end if at > end else 0
        self._remaining = remaining
        return b"".join(pieces)


class WatchConnection(asyncio.Protocol):
    """Sends one request, and passes the body of the response to `on_body`, which may raise StreamError.

    Attributes:
        status: Resolves to the HTTP status when the headers have arrived, or to 0 if the connection was lost before.
        closed: Resolves when the response has ended: to "" if it was complete, and otherwise to the reason.
        error_body: The body of a response whose status is not 200. It is not passed to `on_body`.
    """

    def __init__(self, request: bytes, on_body: Callable[[bytes], None]) -> None:
        loop = asyncio.get_running_loop()
        self.status: asyncio.Future[int] = loop.create_future()
        self.closed: asyncio.Future[str] = loop.create_future()
        self.error_body = b""
        self._request = request
        self._on_body = on_body
        self._head: bytes | None = b""
        """The headers so far, or None when they are complete."""
        self._dechunker: Dechunker | None = None
        self._transport: asyncio.Transport | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        self._transport.write(self._request)

    def data_received(self, data: bytes) -> None:
        try:
            if self._head is not None:
                data = self._read_head(self._head + data)
            dechunker = self._dechunker
            if dechunker is not None:
                data = dechunker.feed(data)
            if data:
                self._on_body(data)
            if dechunker is not None and dechunker.is_complete:
                self.close()
        except StreamError as error:
            self.close(str(error))
        except Exception as error:  # a bug of ours, which must not look like a watch that the server has terminated
            self.closed.set_exception(error)
            self.close()

    def _read_head(self, data: bytes) -> bytes:
        """Parses the status and the headers if they are complete. Returns the bytes that follow them."""
        head, separator, body = data.partition(b"\r\n\r\n")
        if not separator:
            if len(data) > MAX_HEAD_BYTES:
                raise StreamError("the response is not HTTP")
            self._head = data
            return b""
        self._head = None
        status_line, *headers = head.lower().split(b"\r\n")
        words = status_line.split()
        if len(words) < 2 or not words[0].startswith(b"http/1.") or not words[1].isdigit():
            raise StreamError("the response is not HTTP/1.1")
        if any(header.startswith(b"transfer-encoding:") and b"chunked" in header for header in headers):
            self._dechunker = Dechunker()
        status = int(words[1])
        if status != HTTPStatus.OK:
            self._on_body = self._keep_error_body
        if not self.status.done():
            self.status.set_result(status)
        return body

    def _keep_error_body(self, data: bytes) -> None:
        self.error_body = (self.error_body + data)[:MAX_HEAD_BYTES]

    def connection_lost(self, exc: Exception | None) -> None:
        # A body that is not chunked ends with its connection.
        if exc is None and self._head is None and self._dechunker is None:
            self.close()
        else:
            self.close(str(exc or "") or "the server closed the connection")

    def pause(self) -> None:
        """Stops reading, so that the server's events back up."""
        if self._transport is not None:
            self._transport.pause_reading()

    def resume(self) -> None:
        if self._transport is not None:
            self._transport.resume_reading()

    def close(self, reason: str = "") -> None:
        """Drops the connection. No more bytes are passed on."""
        self._on_body = lambda data: None
        if self._transport is not None:
            self._transport.abort()
            self._transport = None
        if not self.status.done():
            self.status.set_result(0)
        if not self.closed.done():
            self.closed.set_result(reason)
