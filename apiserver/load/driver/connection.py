"""An HTTP/1.1 connection to an API server, for one request or watch after the other.

A load generator must need less CPU time than its server. aiohttp wakes a task for each read of a watch, and needs several
hundred microseconds for a request. With 100 watchers, that doubled the generator's CPU time. Here the event loop
calls the receiver directly. Only what API servers and their proxies send is supported: there are no redirects, no
compression and no interim responses.

Upstream: RFC 9112, sections 6 (the length of a body) and 7.1 (chunked transfer coding).
"""

from __future__ import annotations

import asyncio
import math
import re
from collections.abc import Callable
from http import HTTPStatus
from typing import cast

MAX_HEAD_BYTES = 64 * 1024
"""The limit of the response's headers, and of the line before a chunk. Beyond it, the request fails."""
CLOSED = "the server closed the connection"
_STATUS = re.compile(rb"http/1\.[01] (\d{3})")
_HEADER = re.compile(rb"\n(content-length|transfer-encoding|connection):[ \t]*([a-z0-9-]{0,18})")


class StreamError(Exception):
    """The server has not followed HTTP, or has exceeded one of our limits."""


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
        elif not self._remaining:
            # The usual read of a watch is exactly one chunk.
            size_line, _, rest = data.partition(b"\r\n")
            if len(rest) > 2 and size_line == b"%x" % (len(rest) - 2):
                return rest[:-2]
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
                if size <= 0:  # the last chunk; an empty line ends its trailers
                    self.is_complete = data.endswith(b"\r\n\r\n", line_end)
                    self._pending = data[at:line_end] + data[line_end:][-MAX_HEAD_BYTES:]
                    break
                at = line_end + 2
                remaining = size + 2
            if remaining > 2:
                pieces.append(data[at : at + remaining - 2])
            at += remaining
            remaining = at - end if at > end else 0
        self._remaining = remaining
        return b"".join(pieces)


class Response:
    """A response that is arriving.

    Attributes:
        status: The HTTP status, or 0 until the headers have arrived.
        pieces: The body so far, unless it goes to a receiver.
        begun: Resolves when the headers have arrived, or the connection was lost.
        ended: Resolves to "" when the body is complete, or to the reason why it never will be.
    """

    __slots__ = ("status", "pieces", "begun", "ended")

    def __init__(self) -> None:
        loop = asyncio.get_running_loop()
        self.status = 0
        self.pieces: list[bytes] = []
        self.begun: asyncio.Future[None] = loop.create_future()
        self.ended: asyncio.Future[str] = loop.create_future()


class Connection(asyncio.Protocol):
    """Sends a request when the response to the previous one has ended.

    Attributes:
        is_open: Whether the connection can take another request then.
    """

    def __init__(self) -> None:
        self.is_open = False
        self._transport: asyncio.Transport
        self._response: Response | None = None
        self._on_body: Callable[[bytes], None]
        self._head: bytes | None = None
        """The headers so far, or None when they are complete."""
        self._dechunker: Dechunker | None = None
        self._remaining: float = 0
        """The bytes that a body without chunks still lacks. It is infinite if only the end of the connection ends the body."""
        self._closes_after = False

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        self.is_open = True

    def send(self, request: bytes, on_body: Callable[[bytes], None] | None = None) -> Response:
        """Sends a request. If the status is 200, `on_body` gets the body as it arrives. It may raise StreamError."""
        assert self._response is None
        response = self._response = Response()
        self._on_body = on_body or response.pieces.append
        self._head = b""
        self._dechunker = None
        if self.is_open:
            self._transport.write(request)
        else:
            self._end(CLOSED)
        return response

    def data_received(self, data: bytes) -> None:
        response = self._response
        try:
            if response is None:
                raise StreamError("the server has sent bytes without a request")
            if self._head is not None:
                data = self._read_head(response, self._head + data)
            dechunker = self._dechunker
            if dechunker is not None:
                data = dechunker.feed(data)
                is_complete = dechunker.is_complete
            else:
                self._remaining -= len(data)
                is_complete = self._head is None and self._remaining <= 0
            if data:
                self._on_body(data)
            if is_complete and self._closes_after:
                self.close("")
            elif is_complete:
                self._end("")
        except StreamError as error:
            self.close(str(error))
        except Exception as error:  # a bug of ours, which must not look like a watch that the server has terminated
            assert response is not None
            response.ended.set_exception(error)
            self.close()

    def _read_head(self, response: Response, data: bytes) -> bytes:
        """Parses the status and the headers if they are complete. Returns the bytes that follow them."""
        head, separator, body = data.partition(b"\r\n\r\n")
        if not separator:
            if len(data) > MAX_HEAD_BYTES:
                raise StreamError("the response is not HTTP")
            self._head = data
            return b""
        self._head = None
        head = head.lower()
        status = _STATUS.match(head)
        if status is None:
            raise StreamError("the response is not HTTP/1.1")
        headers = dict(_HEADER.findall(head))
        length = headers.get(b"content-length", b"")
        self._closes_after = headers.get(b"connection") == b"close" or head.startswith(b"http/1.0")
        if headers.get(b"transfer-encoding") == b"chunked":
            self._dechunker = Dechunker()
        else:
            self._remaining = int(length) if length.isdigit() else math.inf
        response.status = int(status[1])
        if response.status != HTTPStatus.OK:
            self._on_body = response.pieces.append
        if not response.begun.done():
            response.begun.set_result(None)
        return body

    def connection_lost(self, exc: Exception | None) -> None:
        self.is_open = False
        ends_with_connection = self._head is None and self._dechunker is None and self._remaining == math.inf
        if exc is None and ends_with_connection:
            self._end("")
        else:
            self._end(str(exc or "") or CLOSED)

    def pause(self) -> None:
        """Stops reading, so that the server's events back up."""
        if self.is_open:
            self._transport.pause_reading()

    def resume(self) -> None:
        if self.is_open:
            self._transport.resume_reading()

    def close(self, reason: str = "the connection was closed") -> None:
        """Drops the connection. No more bytes are passed on."""
        if self.is_open:
            self.is_open = False
            self._transport.abort()
        self._end(reason)

    def _end(self, reason: str) -> None:
        response, self._response = self._response, None
        if response is None:
            return
        # A future is already done if the task that has waited for it was cancelled.
        if not response.begun.done():
            response.begun.set_result(None)
        if not response.ended.done():
            response.ended.set_result(reason)
