"""An HTTP exchange: one request and its response, in HTTP/1.1 or HTTP/2 (channels.py).

    headers ──▶ pipeline, which reads the body after authorization ──▶ a response, compressed if it is large
                                                                  └──▶ a stream: initial chunks ──▶ live ──▶ end

A large response is written in chunks, with backpressure, and yields to other requests between them. A live watch is
written straight to the channel, in chunks that all watchers of the same objects share. Its request's task only waits
for the stream to close.

A live stream has no deadline, but it is aborted if its client stops reading (STALLED_CHECKS).
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Callable
from contextlib import suppress
from copy import copy
from functools import lru_cache, partial
from typing import NamedTuple
from uuid import uuid4

from multidict import CIMultiDict

from apiserver.errors import StatusError, bad_request
from apiserver.objects.meta import deadline_exceeded
from apiserver.server.http.encoding.chunked_lists import THREAD_BYTES
from apiserver.server.http.encoding.compression import compress
from apiserver.server.http.filters.timeouts import RequestTimeout
from apiserver.server.http.requests import REQUEST_TIMEOUT_S, Request, request_timeout_s
from apiserver.server.http.responses import WATCH_BUFFER_BYTES, BodyStream, Response, status_response, warning_values
from apiserver.server.http.switch import PipelineSwitch
from apiserver.server.http.transport.channels import Channel, Fields
from apiserver.server.http.transport.parsing import Headers, ParsedUrl, read_url
from apiserver.server.http.transport.uploads import BodyReader
from apiserver.server.storage import EncodedLines
from kvcluster.support.concurrency.turn_budget import TurnBudget

STALLED_S = REQUEST_TIMEOUT_S
"""The interval at which the server checks that the client of a live stream is reading."""
STALLED_CHECKS = 5
"""The number of checks in a row without progress, and with data in the write buffer, at which a stream is aborted.

One check is not enough, because the server sees progress only in steps: the client's kernel accepts more data only when a
good part of its buffer is free. With five checks, a client may take five minutes for one such step.
"""
CHUNK_BYTES = 1024 * 1024
"""The chunk size for writing a large body.

The transport copies what the socket does not take, so this bounds the copy for a slow client.
"""
BUFFER_CHECK_BYTES = 64 * 1024 * 1024
"""After so many bytes of large responses, the limit on unread responses is enforced without waiting for the next second.

In one second, the server can encode 800 MB of lists for clients that read none of them.
"""
GZIP_BYTES = 128 * 1024
"""Upstream's defaultGzipThresholdBytes. A smaller response is never compressed."""
MAX_AUDIT_ID = 64
"""Upstream's maxAuditIDLength. A longer Audit-ID of a client is replaced by a generated one."""
TURN_FRAMES = 256
"""The HTTP/2 frames of all connections in one turn of the event loop: about 15 ms, if each begins a request."""
TURN_WATCHES = 32
"""The watches that begin in one turn, in about 5 ms. No limit on requests in flight applies to them, so further ones wait."""
SHORT_QUEUE = 16
"""While fewer watches wait, each begins in a turn of its own. That delays a watch by as many turns as a write needs.

If a client got all responses of a batch at once, it and the server would take turns at being idle. Also, once client-go's
connection has no free stream, each of its callers dials another one until the first TLS handshake is complete. Short turns
let that handshake overtake most of the batch.
"""
SERVER = "kvcluster"
_CONTROLS = re.compile(r"[\x00-\x1f\x7f]")


class RequestHead(NamedTuple):
    """The method, the target and the headers of a request. `path` includes the query, and is not decoded."""

    method: str
    path: str
    headers: Headers


def _call_soon(callback: Callable[[], None]) -> None:
    asyncio.get_running_loop().call_soon(callback)


class ServerState:
    """State shared by the exchanges of one server.

    Args:
        limit_buffers: Enforces the limit on the unread responses of all clients.

    Attributes:
        switch: Passes requests to the pipeline.
        uploads: The reader of request bodies.
        input_budget: Counts the frames of HTTP/2, and the streams of lost connections.
        is_stopping: Whether the server accepts no further requests.
        date: The current value of the Date header.
    """

    def __init__(self, switch: PipelineSwitch, limit_buffers: Callable[[], None]) -> None:
        self.switch = switch
        self.uploads = BodyReader()
        self.input_budget = TurnBudget(TURN_FRAMES, _call_soon)
        self._watch_budget = TurnBudget(TURN_WATCHES, _call_soon)
        self._waiting_watches = 0
        self.is_stopping = False
        self.date = ""
        self._audit_prefix, self._audit_number = str(uuid4())[:24], 0
        self._limit_buffers = limit_buffers
        self._unchecked_bytes = 0

    async def wait_to_begin_watch(self) -> None:
        """Waits for the turn of the event loop in which a watch may begin; see TURN_WATCHES and SHORT_QUEUE."""
        cost = TURN_WATCHES if self._waiting_watches < SHORT_QUEUE else 1
        self._waiting_watches += 1
        try:
            await self._watch_budget.take(cost)
        finally:
            self._waiting_watches -= 1

    def count_large_write(self, size_bytes: int) -> None:
        """Records a chunk of a large response. It may abort any channel, also that of the caller."""
        self._unchecked_bytes += size_bytes
        if self._unchecked_bytes >= BUFFER_CHECK_BYTES:
            self._unchecked_bytes = 0
            self._limit_buffers()

    def next_audit_id(self) -> str:
        """Returns a UUID made of a fixed random prefix and a counter, which is much faster than a random UUID."""
        self._audit_number += 1
        return f"{self._audit_prefix}{self._audit_number & 0xFFFFFFFFFFFF:012x}"


class Exchange:
    """A request that is being served: call `get_response`, then `send`. Its body may still be arriving.

    Attributes:
        request: The request that the pipeline has got; None before that, and if its target is invalid.
    """

    __slots__ = (
        "request",
        "_shared",
        "_channel",
        "_head",
        "_limit",
        "_has_responded",
        "_written_bytes",
        "_progress",
        "_stalled_checks",
    )

    def __init__(self, shared: ServerState, channel: Channel, head: RequestHead) -> None:
        self.request: Request | None = None
        self._shared = shared
        self._channel = channel
        self._head = head
        self._limit: RequestTimeout | None = None
        self._has_responded = False
        self._written_bytes = 0  # since the deadline was lifted
        self._progress: int | None = None  # at the last check; None while the request's deadline applies
        self._stalled_checks = 0

    def expire(self) -> None:
        """Times out the request, or checks that the client of a live stream is still reading."""
        channel = self._channel
        if self._progress is not None:
            progress = self._measure_progress()
            if progress > self._progress or not channel.buffered_bytes:
                self._stalled_checks = 0
            else:
                self._stalled_checks += 1
            if self._stalled_checks >= STALLED_CHECKS:
                channel.abort()
            else:
                self._check_reading_later(progress)
        elif not self._has_responded and self._limit is not None:
            self._limit.expire()
        else:  # too late for another response
            channel.abort()

    @property
    def delays_stop(self) -> bool:
        """Whether this is a long-running request, such as a followed log, whose end depends on a client or a backend.

        A stopping server ends each watch itself. So a watch delays the stop only if its client has not read the events.
        """
        if self.request is None or not self.request.info.is_long_running:
            return False
        if self.request.info.verb == "watch":
            return self._channel.buffered_bytes > 0
        return True

    def lift_deadline(self) -> None:
        """Lets the response take any time, as long as its client keeps reading."""
        self._check_reading_later(self._measure_progress())

    def count_written(self, size_bytes: int) -> None:
        """Records a write to the channel. Each write after `lift_deadline` must be recorded."""
        self._written_bytes += size_bytes

    def _measure_progress(self) -> int:
        """Returns a count that grows only while the client consumes bytes. Further writes do not increase it.

        The bytes that have left the write buffer are known on every system, but the kernel takes them in large steps.
        The acknowledged bytes also show the progress between those steps.
        """
        return self._written_bytes - self._channel.buffered_bytes + self._channel.count_acknowledged_bytes()

    def _check_reading_later(self, progress: int) -> None:
        self._progress = progress
        self._channel.expires_s = asyncio.get_running_loop().time() + STALLED_S

    # ---- the request ----

    async def get_response(self) -> Response:
        """Returns the server's response; status 504 if it takes too long."""
        try:
            url = read_url(self._head.path)
            self._limit = limit = RequestTimeout(request_timeout_s(url.query))
        except ValueError:
            return status_response(bad_request("too many query parameters"))
        except StatusError as error:
            return status_response(error)
        self._channel.expires_s = limit.expires_s
        try:
            with limit:
                request = self._read(url)
                if request.info.verb == "watch":
                    await self._shared.wait_to_begin_watch()
                response = await self._shared.switch.handle(request)
                if len(response.body) + len(response.rest) > GZIP_BYTES and self._head.headers.accepts_gzip:
                    response = await _compress(response)
                return response
        except TimeoutError:
            return status_response(deadline_exceeded())

    def _read(self, url: ParsedUrl) -> Request:
        channel, head = self._channel, self._head
        unread = partial(self._shared.uploads.read, channel, head.headers) if channel.has_body else None
        self.request = request = Request(
            head.method,
            url.path,
            url.query,
            head.headers.values,
            b"",
            certificate=channel.certificate,
            unread=unread,
            url=head.path,
        )
        request.dropped_parameter = url.dropped_parameter
        request.is_tls = channel.is_tls
        request.is_from_pod = channel.is_from_pod
        request.transport = channel.transport
        request.http2_connection = channel.http2_connection
        if self._shared.switch.pipeline.auditor is not None:
            request.address = channel.address
        return request

    # ---- the response ----

    async def send(self, response: Response) -> bool:
        """Sends the response. Returns whether all of it was written."""
        self._has_responded = True
        channel = self._channel
        is_head = self._head.method == "HEAD"
        try:
            if response.stream is not None:
                if response.is_lost:
                    await self._abort_after(response.stream)
                    return False
                if not is_head:
                    await self._send_stream(response, response.stream)
                    return True
                response.stream.close()
            common, own = self._list_headers(response)
            size = len(response.body) + len(response.rest)
            if size or not (is_head or response.status in (204, 304)):
                own += (("Content-Length", str(size)),)
            if is_head:
                channel.respond(response.status, common, own, b"", b"")
            elif response.rest or size <= CHUNK_BYTES:
                channel.respond(response.status, common, own, response.body, response.rest)
                if size > GZIP_BYTES:
                    self._shared.count_large_write(size)
            else:
                channel.send_head(response.status, common, own, has_length=True)
                long_work = self._shared.switch.registry.long_work
                for offset in range(0, size, CHUNK_BYTES):
                    self._shared.count_large_write(channel.write(response.body[offset : offset + CHUNK_BYTES]))
                    long_work.count_step()
                    await long_work.give_way()
                    await channel.drain()  # last, because it also decides whose turn it is to encode a chunk
                channel.end()
            await channel.drain()
            return True
        except OSError:
            return False  # the client disconnected

    def _list_headers(self, response: Response) -> tuple[Fields, Fields]:
        """Returns the headers that many responses have in common, and those of this response alone."""
        headers, shared = response.headers, self._shared
        if "Content-Type" not in headers and (response.body or response.stream is not None):
            headers["Content-Type"] = "application/octet-stream"
        audit_id = headers.get("Audit-Id") if shared.switch.pipeline.auditor is not None else None
        if not audit_id:
            client_id = self._head.headers.values.get("audit-id", "")
            audit_id = _sanitize(client_id) if 0 < len(client_id) <= MAX_AUDIT_ID else shared.next_audit_id()
        common = _list_common_headers(tuple(headers.items()), isinstance(headers, CIMultiDict), shared.date)
        own: Fields = (("Audit-Id", audit_id),)
        if response.warnings:
            own += tuple(("Warning", _sanitize(value)) for value in warning_values(response.warnings))
        return common, own

    async def _abort_after(self, stream: BodyStream) -> None:
        """Waits for the stream of a lost response, and breaks the channel."""
        async for _ in stream.initial():
            pass
        self._channel.abort()

    async def _send_stream(self, response: Response, stream: BodyStream) -> None:
        channel, loop = self._channel, asyncio.get_running_loop()
        is_long_running = self.request is not None and self.request.info.is_long_running
        is_watch = self.request is not None and self.request.info.verb == "watch"
        try:
            channel.send_head(response.status, *self._list_headers(response), has_length=False)
            await channel.drain()
            async for lines in stream.initial():
                if is_long_running:
                    channel.expires_s = loop.time() + REQUEST_TIMEOUT_S  # for this chunk
                if lines.data:
                    written_bytes = channel.write_lines(lines) if is_watch else channel.write(lines.data)
                    self._shared.count_large_write(written_bytes)
                    await self._shared.switch.registry.long_work.give_way()
                    await channel.drain()  # last, because it also decides whose turn it is to encode a chunk
            self.lift_deadline()
            live = _LiveWatch(self, channel)
            stream.attach(live)
            await live.closed
            stream.close()  # now, because a slow client may take long to read the rest
            self.count_written(channel.end())
            await channel.drain()
        finally:
            stream.close()


class _LiveWatch:
    """The StreamSink of a live stream: writes to the channel directly."""

    __slots__ = ("closed", "_exchange", "_channel")

    def __init__(self, exchange: Exchange, channel: Channel) -> None:
        self.closed: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._exchange = exchange
        self._channel = channel

    def deliver(self, lines: EncodedLines) -> bool:
        if self._channel.unread_bytes > WATCH_BUFFER_BYTES or self.closed.done():
            return False
        if not lines.data:  # an empty chunk would end the body
            return True
        written_bytes = self._channel.write_lines(lines)
        self._exchange.count_written(written_bytes)
        return written_bytes > 0

    async def drain(self) -> None:
        with suppress(ConnectionError):  # the next `deliver` reports it
            await self._channel.drain()

    def finish(self) -> None:
        if not self.closed.done():
            self.closed.set_result(None)

    def abort(self) -> None:
        self._channel.abort()
        self.finish()


@lru_cache(maxsize=64)
def _list_common_headers(headers: Fields, is_forwarded: bool, date: str) -> Fields:
    """Returns the headers that many responses share. `is_forwarded` is true for a proxied response."""
    names = {name.lower() for name, _ in headers}
    fields = [("Server", SERVER)]
    if not is_forwarded and "cache-control" not in names:
        fields.append(("Cache-Control", "no-cache, private"))
    fields += [(name, value) for name, value in headers if name.lower() not in ("audit-id", "server")]
    if "date" not in names:
        fields.append(("Date", date))
    return tuple((_sanitize(name), _sanitize(value)) for name, value in fields)


def _sanitize(value: str) -> str:
    """Replaces control characters: headers contain names and paths that clients chose."""
    if value.isascii() and value.isprintable():
        return value
    return _CONTROLS.sub(" ", value).encode("utf-8", "replace").decode()


async def _compress(response: Response) -> Response:
    """Compresses the body with gzip at level 1, like kube-apiserver, unless it is already encoded."""
    if "Content-Encoding" in response.headers:
        return response
    if len(response.body) + len(response.rest) < THREAD_BYTES:
        compressed = compress(response.body, response.rest)
    else:
        compressed = await asyncio.to_thread(compress, response.body, response.rest)
    headers = copy(response.headers)
    headers["Content-Encoding"] = "gzip"
    headers["Vary"] = f"{headers['Vary']}, Accept-Encoding" if headers.get("Vary") else "Accept-Encoding"
    return response._replace(body=compressed, headers=headers, rest=b"")
