"""An HTTP exchange: one request on a connection, and its response.

    headers ──▶ pipeline, which reads the body after authorization ──▶ a response, compressed if it is large
                                                                  └──▶ a stream: initial chunks ──▶ live ──▶ end

A large response is written in chunks, with backpressure, and yields to other requests between them. A live watch is
written straight to the transport, in chunks that all watchers of the same objects share. Its request's task only waits
for the stream to close.

A live stream has no deadline, but its client is disconnected if it stops reading (STALLED_CHECKS).
"""

from __future__ import annotations

import asyncio
import re
import zlib
from contextlib import suppress
from copy import copy
from functools import lru_cache, partial
from http import HTTPStatus
from typing import NamedTuple
from uuid import uuid4

from aiohttp import StreamReader, web
from multidict import CIMultiDict

from apiserver.errors import StatusError, bad_request
from apiserver.objects.meta import deadline_exceeded
from apiserver.server.http.chunked_lists import THREAD_BYTES
from apiserver.server.http.parsing import BodyReader, ParsedUrl, RequestConnection, read_headers, read_url
from apiserver.server.http.requests import REQUEST_TIMEOUT_S, Request, request_timeout_s
from apiserver.server.http.responses import WATCH_BUFFER_BYTES, BodyStream, Response, status_response, warning_values
from apiserver.server.http.switch import PipelineSwitch
from apiserver.server.http.timeouts import RequestTimeout
from apiserver.server.storage import EncodedLines
from kvcluster.support.process.listening import acknowledged_bytes
from kvcluster.support.timing import unpatched

LINGER_S = 10.0
LINGER_BYTES = 4 * 1024 * 1024
"""The time and size limits for draining a rejected body.

They let a client finish a body that is somewhat above the limit of 3 MiB, and so read its error. Beyond them, the
connection is closed.
"""
STALLED_S = REQUEST_TIMEOUT_S
"""The interval at which the server checks that the client of a live stream is reading."""
STALLED_CHECKS = 5
"""The number of checks in a row without progress, and with data in the write buffer, at which a connection is aborted.

One check is not enough, because the server sees progress only in steps: the client's kernel accepts more data only when a
good part of its buffer is free. With five checks, a client may take five minutes for one such step.
"""
CHUNK_BYTES = 1024 * 1024
"""The chunk size for writing a large body.

The transport copies what the socket does not take, so this bounds the copy for a slow client.
"""
GZIP_BYTES = 128 * 1024
"""Upstream's defaultGzipThresholdBytes. A smaller response is never compressed."""
MAX_AUDIT_ID = 64
"""Upstream's maxAuditIDLength. A longer Audit-ID of a client is replaced by a generated one."""
SERVER = "kvcluster"
LAST_CHUNK = b"0\r\n\r\n"
_REASONS = {status.value: status.phrase for status in HTTPStatus}
_CONTROLS = re.compile(r"[\x00-\x1f\x7f]")


def chunk(data: bytes) -> bytes:
    """Frames data as a chunk of the chunked transfer coding (RFC 9112 7.1)."""
    return b"".join(_chunk(data))


def _chunk(data: bytes) -> tuple[bytes, bytes, bytes]:
    return b"%x\r\n" % len(data), data, b"\r\n"


class RequestHead(NamedTuple):
    """The request line and the headers, as they were received. `path` includes the query."""

    method: str
    path: str
    version: tuple[int, int]
    raw_headers: tuple[tuple[bytes, bytes], ...]
    should_close: bool


class ServerState:
    """State shared by the exchanges of one server.

    Attributes:
        switch: Passes requests to the pipeline.
        uploads: The reader of request bodies.
        is_stopping: Whether connections close after the next response.
        date: The current value of the Date header.
    """

    def __init__(self, switch: PipelineSwitch) -> None:
        self.switch = switch
        self.uploads = BodyReader()
        self.is_stopping = False
        self.date = ""
        self._audit_prefix, self._audit_number = str(uuid4())[:24], 0

    def next_audit_id(self) -> str:
        """Returns a UUID made of a fixed random prefix and a counter, which is much faster than a random UUID."""
        self._audit_number += 1
        return f"{self._audit_prefix}{self._audit_number & 0xFFFFFFFFFFFF:012x}"


class Exchange:
    """A request that is being served: call `get_response`, then `send`. Its body, `content`, may still be arriving."""

    __slots__ = (
        "headers",
        "_shared",
        "_connection",
        "_message",
        "_content",
        "_limit",
        "_has_responded",
        "_is_long_running",
        "_written_bytes",
        "_progress",
        "_stalled_checks",
    )

    def __init__(
        self, shared: ServerState, connection: RequestConnection, message: RequestHead, content: StreamReader
    ) -> None:
        self.headers = read_headers(message.raw_headers)
        self._shared = shared
        self._connection = connection
        self._message = message
        self._content = content
        self._limit: RequestTimeout | None = None
        self._has_responded = False
        self._is_long_running = False  # a watch, or another request that may take hours
        self._written_bytes = 0  # since the deadline was lifted
        self._progress: int | None = None  # at the last check; None while the request's deadline applies
        self._stalled_checks = 0

    def expire(self) -> None:
        """Times out the request, or checks that the client of a live stream is still reading."""
        transport = self._connection.transport
        if self._progress is not None and transport is not None:
            progress = self._measure_progress(transport)
            if progress > self._progress or not transport.get_write_buffer_size():
                self._stalled_checks = 0
            else:
                self._stalled_checks += 1
            if self._stalled_checks >= STALLED_CHECKS:
                transport.abort()
            else:
                self._check_reading_later(progress)
        elif not self._has_responded and self._limit is not None:
            self._limit.expire()
        elif transport is not None:  # too late for another response
            transport.abort()

    def lift_deadline(self) -> None:
        """Lets the response take any time, as long as its client keeps reading."""
        transport = self._connection.transport
        self._check_reading_later(0 if transport is None else self._measure_progress(transport))

    def count_written(self, size_bytes: int) -> None:
        """Records a write to the transport. Each write after `lift_deadline` must be recorded."""
        self._written_bytes += size_bytes

    def _measure_progress(self, transport: asyncio.Transport) -> int:
        """Returns a count that grows only while the client consumes bytes. Further writes do not increase it.

        The bytes that have left the write buffer are known on every system, but the kernel takes them in large steps.
        The acknowledged bytes also show the progress between those steps.
        """
        return self._written_bytes - transport.get_write_buffer_size() + acknowledged_bytes(transport)

    def _check_reading_later(self, progress: int) -> None:
        self._progress = progress
        self._connection.expires_s = asyncio.get_running_loop().time() + STALLED_S

    # ---- the request ----

    async def get_response(self) -> Response:
        """Returns the server's response; status 504 if it takes too long."""
        try:
            url = read_url(self._message.path)
            self._limit = limit = RequestTimeout(request_timeout_s(url.path, url.query))
        except ValueError:
            return status_response(bad_request("too many query parameters"))
        except StatusError as error:
            return status_response(error)
        self._connection.expires_s = limit.expires_s
        try:
            with limit:
                response = await self._shared.switch.handle(self._read(url))
                if len(response.body) + len(response.rest) > GZIP_BYTES and self.headers.accepts_gzip:
                    response = await _compress(response)
                return response
        except TimeoutError:
            return status_response(deadline_exceeded())

    def _read(self, url: ParsedUrl) -> Request:
        connection = self._connection
        message = self._message
        headers = self.headers
        unread = None
        if not self._content.at_eof():
            unread = partial(self._shared.uploads.read, connection, headers, self._content)
        request = Request(
            message.method,
            url.path,
            url.query,
            headers.values,
            b"",
            certificate=connection.certificate,
            unread=unread,
            url=message.path,
        )
        request.is_from_pod = connection.is_from_pod
        request.transport = connection.transport
        self._is_long_running = request.info.is_long_running
        if self._shared.switch.pipeline.auditor is not None:
            request.address = connection.address
        return request

    # ---- the response ----

    async def send(self, response: Response) -> bool:
        """Sends the response. Returns whether the connection can be reused."""
        self._has_responded = True
        is_head = self._message.method == "HEAD"
        keep_alive = not self._message.should_close and not self._shared.is_stopping and response.status != 413
        try:
            if response.stream is not None:
                if response.is_lost:
                    await self._abort_after(response.stream)
                    return False
                if not is_head:
                    return await self._send_stream(response, response.stream, keep_alive=keep_alive)
                response.stream.close()
            size = len(response.body) + len(response.rest)
            has_length = size or not (is_head or response.status in (204, 304))
            head = self._head(response, f"Content-Length: {size}\r\n" if has_length else "", keep_alive=keep_alive)
            if is_head:
                await self._write(head)
            elif response.rest or size <= CHUNK_BYTES:
                await self._write(head + response.body, response.rest)
            else:
                await self._write(head)
                for offset in range(0, size, CHUNK_BYTES):
                    await self._write(memoryview(response.body)[offset : offset + CHUNK_BYTES])
                    await unpatched.sleep(0)
            return (self._content.is_eof() or await self._drain_body()) and keep_alive
        except OSError:
            return False  # the client disconnected

    def _head(self, response: Response, framing: str, *, keep_alive: bool) -> bytes:
        """Encodes the status line and the headers. `framing` is the Content-Length or Transfer-Encoding line."""
        headers, shared = response.headers, self._shared
        if "Content-Type" not in headers and (response.body or response.stream is not None):
            headers["Content-Type"] = "application/octet-stream"
        audit_id = headers.get("Audit-Id") if shared.switch.pipeline.auditor is not None else None
        if not audit_id:
            client_id = self.headers.values.get("audit-id", "")
            audit_id = _sanitize(client_id) if 0 < len(client_id) <= MAX_AUDIT_ID else shared.next_audit_id()
        is_forwarded = isinstance(headers, CIMultiDict)
        common = _common_headers(
            self._message.version, response.status, tuple(headers.items()), is_forwarded, keep_alive
        )
        own = f"Audit-Id: {audit_id}\r\n"
        if "Date" not in headers:
            own += f"Date: {shared.date}\r\n"
        for value in warning_values(response.warnings) if response.warnings else ():
            own += f"Warning: {_sanitize(value)}\r\n"
        return f"{common}{own}{framing}\r\n".encode()

    async def _write(self, *data: bytes | memoryview) -> None:
        """Writes without copying, and waits for the write buffer to drain. Raises ConnectionResetError."""
        transport = self._connection.transport
        if transport is None or transport.is_closing():
            raise ConnectionResetError
        for piece in data:
            if piece:
                transport.write(piece)
        await self._connection.drain()

    async def _drain_body(self) -> bool:
        """Reads and discards the rest of a rejected body, within limits. Returns whether the end was reached.

        A client that is still sending when its connection is closed may not see the response.
        """
        remaining = LINGER_BYTES
        try:
            async with asyncio.timeout(LINGER_S):
                while remaining > 0 and not self._content.at_eof():
                    remaining -= len(await self._content.readany())
        except (TimeoutError, web.RequestPayloadError):
            pass
        return self._content.is_eof()

    async def _abort_after(self, stream: BodyStream) -> None:
        """Waits for the stream of a lost response, and breaks the connection."""
        async for _ in stream.initial():
            pass
        if self._connection.transport is not None:
            self._connection.transport.abort()

    async def _send_stream(self, response: Response, stream: BodyStream, *, keep_alive: bool) -> bool:
        is_chunked = self._message.version >= (1, 1)
        keep_alive = keep_alive and is_chunked  # otherwise only closing the connection delimits the body
        connection, loop = self._connection, asyncio.get_running_loop()
        try:
            await self._write(
                self._head(response, "Transfer-Encoding: chunked\r\n" if is_chunked else "", keep_alive=keep_alive)
            )
            async for lines in stream.initial():
                if self._is_long_running:
                    connection.expires_s = loop.time() + REQUEST_TIMEOUT_S  # for this chunk
                if lines.data:
                    await self._write(*(_chunk(lines.data) if is_chunked else (lines.data,)))
                    await unpatched.sleep(0)
            transport = connection.transport
            if transport is not None:
                self.lift_deadline()
                live = _LiveWatch(self, connection, transport, is_chunked)
                stream.attach(live)
                await live.closed.wait()
                stream.close()  # now, because a slow client may take long to read the rest
            if is_chunked:
                self.count_written(len(LAST_CHUNK))
                await self._write(LAST_CHUNK)
            return keep_alive and self._content.is_eof()
        finally:
            stream.close()


class _LiveWatch:
    """The StreamSink of a live stream: writes to the transport directly."""

    __slots__ = ("closed", "_exchange", "_connection", "_transport", "_is_chunked")

    def __init__(
        self, exchange: Exchange, connection: RequestConnection, transport: asyncio.Transport, is_chunked: bool
    ) -> None:
        self.closed = asyncio.Event()
        self._exchange = exchange
        self._connection = connection
        self._transport = transport
        self._is_chunked = is_chunked

    def deliver(self, lines: EncodedLines) -> bool:
        transport = self._transport
        if transport.get_write_buffer_size() > WATCH_BUFFER_BYTES or transport.is_closing() or self.closed.is_set():
            return False
        data = lines.framed(chunk) if self._is_chunked else lines.data
        self._exchange.count_written(len(data))
        transport.write(data)
        return True

    async def drain(self) -> None:
        with suppress(ConnectionError):  # the next `deliver` reports it
            await self._connection.drain()

    def finish(self) -> None:
        self.closed.set()

    def abort(self) -> None:
        self._transport.abort()
        self.finish()


@lru_cache(maxsize=64)
def _common_headers(
    version: tuple[int, int], status: int, headers: tuple[tuple[str, str], ...], is_forwarded: bool, keep_alive: bool
) -> str:
    """Formats the header lines that many responses share. `is_forwarded` is true for a proxied response."""
    lines = [f"HTTP/{version[0]}.{version[1]} {status} {_REASONS.get(status, '')}", f"Server: {SERVER}"]
    if not is_forwarded and "Cache-Control" not in dict(headers):
        lines.append("Cache-Control: no-cache, private")
    if not keep_alive:
        lines.append("Connection: close")
    elif version < (1, 1):
        lines.append("Connection: keep-alive")
    lines += [f"{name}: {value}" for name, value in headers if name.lower() not in ("audit-id", "server")]
    return "".join(f"{_sanitize(line)}\r\n" for line in lines)


def _sanitize(value: str) -> str:
    """Replaces control characters: headers contain names and paths that clients chose."""
    if value.isascii() and value.isprintable():
        return value
    return _CONTROLS.sub(" ", value).encode("utf-8", "replace").decode()


async def _compress(response: Response) -> Response:
    """Compresses the body with gzip at level 1, like kube-apiserver, unless it is already encoded."""
    if "Content-Encoding" in response.headers:
        return response
    body = response.whole_body
    compressed = _gzip(body) if len(body) < THREAD_BYTES else await asyncio.to_thread(_gzip, body)
    headers = copy(response.headers)
    headers["Content-Encoding"] = "gzip"
    headers["Vary"] = f"{headers['Vary']}, Accept-Encoding" if headers.get("Vary") else "Accept-Encoding"
    return response._replace(body=compressed, headers=headers, rest=b"")


_gzip = partial(zlib.compress, level=1, wbits=zlib.MAX_WBITS | 16)
