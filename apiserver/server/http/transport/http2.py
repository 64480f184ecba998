"""HTTP/2: each stream of a connection is the channel of one exchange. `kvcluster.wire` does the framing.

    open ──idle, a shutdown, --goaway-chance──▶ going away (GOAWAY; open streams finish) ──no stream left──▶ closed

All output of one turn of the event loop is one write, so the events for many watches of a client share TLS records. Only an
event for all of its streams is written earlier (EARLY_WRITE_PIECES).

All connections share a budget for the input of a turn. One that has asked for a Lease waits for less than the others.

A connection's memory is bounded by its number of streams. The body of a request gets no window beyond STREAM_WINDOW_BYTES
until the pipeline reads it, and is discarded once the response begins. uploads.py limits the bodies of all connections.

A response waits in the queue of its stream, where exchanges.py sees and limits it, so a watch
that is not read delays no other stream.

Upstream: golang.org/x/net/http2/server.go, as configured in apiserver/pkg/server/secure_serving.go.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Callable, Iterator
from functools import lru_cache
from random import Random
from typing import NamedTuple, cast

from apiserver.objects.meta import MAX_BODY_BYTES
from apiserver.protocols.forwarding import is_pod_address
from apiserver.server.auth import ANONYMOUS_USER
from apiserver.server.http.responses import WATCH_BUFFER_BYTES, Response, text_response
from apiserver.server.http.transport.channels import IDLE_TIMEOUT_S, MAX_HEADER_BYTES, Fields
from apiserver.server.http.transport.exchanges import Exchange, RequestHead, ServerState
from apiserver.server.http.transport.parsing import read_headers
from apiserver.server.http.transport.uploads import no_room_error
from apiserver.server.storage import EncodedLines
from kvcluster.support.concurrency.tasks import Tasks
from kvcluster.support.sockets.listening import acknowledged_bytes
from kvcluster.support.timing import unpatched
from kvcluster.wire import frames
from kvcluster.wire.blocks import encode_block, encode_field
from kvcluster.wire.http2 import Http2
from kvcluster.wire.limits import WireLimits
from kvcluster.wire.plain_requests import RESET_DELAY_S, RequestHandler, RequestStream

DEFAULT_MAX_STREAMS = 100
"""kube-apiserver's limit of streams on one connection. Go's clients open another connection for further ones."""
STREAM_WINDOW_BYTES = 256 * 1024
"""kube-apiserver's window for the body of a request (resourceBody99Percentile)."""
CONNECTION_WINDOW_BYTES = STREAM_WINDOW_BYTES
"""What a client can have in flight on all of its streams together.

The window is replenished as data arrives, so no stream can use it up. It allows 25 MB/s at a round trip of 10 ms.
"""
FRAMES_PER_TURN = 64
"""The number of frames of one connection that are handled before other connections get their turn.

A frame may start a request, and 64 small requests take about 10 ms.
"""
PAUSE_PER_FRAME_S = 0.0005
"""How long a connection is not read for each frame that it was charged, if that was more than two turns' worth.

Only a huge header block is charged so much, because it cannot be decoded in parts. The pause is about three times the work.
Other clients need several turns of the event loop for a request, and would otherwise wait for such a block in each of them.
"""
EARLY_WRITE_PIECES = 200
"""The headers and payloads of one event for each of a connection's 100 streams. They are written before the turn ends.

The client then decodes them while the server delivers the event to its other connections.
"""
LARGE_CHUNK_BYTES = 64 * 1024
"""After a chunk of this size, the other streams of its connection take turns. Smaller ones cost less than a turn does.

Otherwise 100 lists would each encode megabytes in one turn of the event loop, before any limit or other client is served.
"""
OVERHEAD_FRAMES_PER_SWEEP = 50
"""The frames without data that a client may send each second for ever (WireLimits.max_overhead_frames), as in the store."""
GOAWAY_LINGER_S = 1.0
"""How long a connection stays open after its GOAWAY and its last stream, so that the client can read them. It is Go's."""
MAX_COUNTED_WINDOW_BYTES = WATCH_BUFFER_BYTES - 512 * 1024
"""How much of a stream's window counts as unread, once the client has let it run out.

client-go has a window of 4 MiB. So its watch ends after 4.5 MiB that it has not read; on kube-apiserver 1.34.3, it ended
after 4.6 MB.
"""

LEASES_PATH = "/apis/coordination.k8s.io/"

_CONTINUE = encode_block([(b":status", b"100")])
_PSEUDO_HEADERS = (b":method", b":path", b":scheme", b":authority")
_CONNECTION_HEADERS = (b"connection", b"keep-alive", b"proxy-connection", b"transfer-encoding", b"upgrade")
"""The headers that HTTP/2 forbids (RFC 9113 §8.2.2), in the order in which kube-apiserver looks for them."""
_RESTRICTED_HEADERS = frozenset({*_CONNECTION_HEADERS, b"te"})
_NAME = re.compile(rb"[a-z0-9!#$%&'*+.^_`|~-]+")
_METHOD = re.compile(rb"[A-Z-]{1,32}")
_PATH = re.compile(rb"\*|/[^\x00-\x20\x7f]*")
_CONTROLS = re.compile(rb"[\x00-\x08\x0a-\x1f\x7f]")
_LENGTH = re.compile(rb"[0-9]{1,18}")
_random = Random()


class Http2Settings(NamedTuple):
    """The settings of a server's HTTP/2 connections.

    Attributes:
        max_streams: The number of streams that a client may have open on one connection.
        goaway_chance: The probability with which a response makes its connection go away.
        limits_anonymous: Whether a request without valid credentials makes its connection go away, so that such a client
            pays a TLS handshake for its next requests. Upstream's feature gate is UnauthenticatedHTTP2DOSMitigation.
    """

    max_streams: int = DEFAULT_MAX_STREAMS
    goaway_chance: float = 0.0
    limits_anonymous: bool = False


class _ParsedHeaders(NamedTuple):
    """A valid header block that opens a stream.

    Attributes:
        content_length: The size that the body must have; None if the request does not tell.
        rejection: The message of status 400 if the request has a header that HTTP/2 forbids; otherwise "".
    """

    head: RequestHead
    content_length: int | None
    rejection: str


def parse_request_headers(header_list: list[tuple[bytes, bytes]]) -> _ParsedHeaders | None:
    """Parses the header block of a request. Returns None if the request is malformed (RFC 9113 §8.1.1).

    HPACK can carry any bytes. A line break in a value would become a second header when the request is proxied.
    """
    pseudo: dict[bytes, bytes] = {}
    fields: list[tuple[bytes, bytes]] = []
    content_length = None
    has_restricted_header = False
    for name, value in header_list:
        if _CONTROLS.search(value):
            return None
        if name in _PSEUDO_HEADERS:
            if fields or name in pseudo:
                return None
            pseudo[name] = value
            continue
        if not _NAME.fullmatch(name):
            return None
        if name == b"content-length":
            if content_length is not None or not _LENGTH.fullmatch(value):
                return None
            content_length = int(value)
        elif name in _RESTRICTED_HEADERS:
            has_restricted_header = True
        fields.append((name, value))

    method, path = pseudo.get(b":method", b""), pseudo.get(b":path", b"")
    if not _METHOD.fullmatch(method) or not _PATH.fullmatch(path) or pseudo.get(b":scheme") not in (b"https", b"http"):
        return None
    if b":authority" in pseudo:
        fields.insert(0, (b"host", pseudo[b":authority"]))  # it overrides a Host header
    head = RequestHead(method.decode(), path.decode("utf-8", "replace"), read_headers(tuple(fields)))
    rejection = _describe_forbidden_header(fields) if has_restricted_header else ""
    return _ParsedHeaders(head, content_length, rejection)


def _describe_forbidden_header(fields: list[tuple[bytes, bytes]]) -> str:
    """Returns kube-apiserver's message about a header that HTTP/2 forbids, or "" if there is none."""
    names = {name for name, _ in fields}
    for name in _CONNECTION_HEADERS:
        if name in names:
            return f'request header "{name.decode().title()}" is not valid in HTTP/2\n'
    encodings = [value for name, value in fields if name == b"te"]
    if encodings not in ([], [b""], [b"trailers"]):
        return 'request header "TE" may only be "trailers" in HTTP/2\n'
    return ""


class Http2Connection(asyncio.Protocol):
    """A client's connection, after TLS has negotiated HTTP/2.

    Args:
        connections: The open HTTP/2 connections of the server. This one is among them until it is lost.

    Attributes:
        transport: The TLS transport; None after the connection is lost.
        is_flush_scheduled: Whether the connection writes to its socket at the end of this turn of the event loop.
        closed: Done when the connection is lost, and the requests of its streams have ended.
    """

    def __init__(self, shared: ServerState, settings: Http2Settings, connections: dict[Http2Connection, None]) -> None:
        self.shared = shared
        self.settings = settings
        self.transport: asyncio.Transport | None = None
        self.certificate = b""
        self.address = ""
        self.is_from_pod = False
        self._loop = asyncio.get_running_loop()
        self.closed: asyncio.Future[None] = self._loop.create_future()
        self._connections = connections
        self._tasks = Tasks(on_failure=lambda _: None)  # if `_serve` fails, it resets its stream
        self._is_going_away = False
        self._awaits_client_close = True
        self.is_flush_scheduled = False
        self._has_large_chunk = False
        """Whether a stream has written a large chunk in this turn of the event loop."""
        self._turn = asyncio.Lock()
        self._is_socket_full = False
        self._waiting_input: bytes | None = None
        """What was read and waits for a later turn, or None if the connection does not wait."""
        self._uses_leases = False
        self._silences = 0
        """The number of injected faults that keep the connection from reading and writing."""
        self._busy_s = self._loop.time()
        """When the connection has last opened or closed a stream, or sent its GOAWAY."""
        limits = WireLimits(
            max_concurrent_streams=settings.max_streams,
            connection_window_bytes=CONNECTION_WINDOW_BYTES,
            stream_window_bytes=STREAM_WINDOW_BYTES,
            max_header_list_bytes=MAX_HEADER_BYTES,
            max_frames_per_receive=FRAMES_PER_TURN,
        )
        handler = RequestHandler(parse_request_headers, self._open_stream, self._reset_later, self._on_ping_ack)
        self.http2 = Http2(handler, is_client=False, limits=limits, on_output=self._schedule_flush)
        self.grants = shared.uploads.create_grants()
        self._pings_left = 0
        """The PINGs of `prompt_client` that are not acknowledged yet. Only the first of them has been sent."""

    # ---- the socket ----

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast(asyncio.Transport, transport)
        self.certificate = transport.get_extra_info("ssl_object").getpeercert(binary_form=True) or b""
        peer = transport.get_extra_info("peername")
        self.address = str(peer[0]) if peer else ""
        self.is_from_pod = is_pod_address(self.address)
        self._connections[self] = None
        self._schedule_flush()  # our SETTINGS
        if self.shared.is_stopping:
            self.go_away()

    def data_received(self, data: bytes) -> None:
        transport = self.transport
        if transport is None or transport.is_closing():
            return
        budget = self.shared.input_budget
        if self._waiting_input is not None:
            self._waiting_input += data
            return
        if budget.left <= 0:
            self._wait(transport, data)
            return
        self.http2.receive(data)
        budget.spend(self.http2.handled_count)
        if self.http2.is_closed:
            self.close()
        elif self.http2.handled_count > 2 * FRAMES_PER_TURN:
            transport.pause_reading()
            self._loop.call_later(self.http2.handled_count * PAUSE_PER_FRAME_S, self._continue_reading)
        elif self.http2.has_more:
            self._wait(transport, b"")

    def _wait(self, transport: asyncio.Transport, data: bytes) -> None:
        self._waiting_input = data
        transport.pause_reading()
        self.shared.input_budget.wait(self._continue_reading, is_small=self._uses_leases)

    def _continue_reading(self) -> None:
        if self.transport is not None and not self.transport.is_closing() and not self._silences:
            data, self._waiting_input = self._waiting_input or b"", None
            self.transport.resume_reading()
            self.data_received(data)

    def _schedule_flush(self) -> None:
        if not self.is_flush_scheduled:
            self.is_flush_scheduled = True
            self._loop.call_soon(self._flush)

    def _flush(self) -> None:
        self.is_flush_scheduled = False
        self._has_large_chunk = False
        self.write_output()

    def write_output(self) -> None:
        """Passes the pending frames to the socket."""
        # While the socket is full, frames stay in the outbox, which limits them.
        if self.transport is not None and not self.transport.is_closing() and self.http2.outbox.is_writable:
            self.transport.writelines(self.http2.take_output())

    def pause_writing(self) -> None:
        self._is_socket_full = True
        self._update_writable()

    def resume_writing(self) -> None:
        self._is_socket_full = False
        self._update_writable()

    def _update_writable(self) -> None:
        if self.transport is not None:
            self.http2.set_writable(not self._is_socket_full and not self._silences)
            self._schedule_flush()

    def silence(self) -> Callable[[], None]:
        """Stops reading and writing, as if the network dropped all packets. Returns the function that ends the silence."""

        def end() -> None:
            self._silences -= 1
            self._update_writable()
            self._continue_reading()

        self._silences += 1
        self._update_writable()
        if self.transport is not None and not self.transport.is_closing():
            self.transport.pause_reading()
        return end

    def connection_lost(self, error: Exception | None) -> None:
        self.transport = None
        self.http2.is_closed = True
        self._release()

    def _release(self) -> None:
        """Cancels the streams of a lost connection within the budget, because thousands may be lost at once."""
        budget = self.shared.input_budget
        if budget.left <= 0:
            budget.wait(self._release, is_small=False)
            return
        budget.spend(1 + len(self.http2.streams))
        self._cancel_streams()
        self._connections.pop(self, None)
        self._report_closed()

    def _cancel_streams(self) -> None:
        for channel in self.channels():
            self.http2.forget(channel.stream)
            channel.cancel()

    def _report_closed(self) -> None:
        if self not in self._connections and not self._tasks and not self.closed.done():
            self.http2.break_cycles()
            self.closed.set_result(None)

    def close(self) -> None:
        """Cancels the open streams, sends the frames that are ready, such as a GOAWAY, and closes the connection."""
        self._cancel_streams()
        self.http2.is_closed = True
        if self.transport is not None and not self.transport.is_closing():
            self.transport.writelines(self.http2.take_output())
            self.transport.close()  # PacedTls aborts it if the client does not read the rest
        if not self._awaits_client_close and not self.buffered_bytes:
            self.abort()  # TLS would wait for the close_notify of a client that may not be reading

    def abort(self) -> None:
        if self.transport is not None:
            self.transport.abort()

    @property
    def buffered_bytes(self) -> int:
        """The output that has left the queues of the streams, and that the socket has not taken."""
        if self.transport is None:
            return 0
        # Header blocks count too: they have no flow control, and a response to HEAD frees its stream at once.
        return self.transport.get_write_buffer_size() + sum(map(len, self.http2.outbox.output))

    # ---- streams ----

    def record_large_chunk(self) -> None:
        self._has_large_chunk = True
        self._schedule_flush()

    async def wait_for_turn(self) -> None:
        """Lets the streams go on one after the other, in the order of their calls, while they write large chunks."""
        if self._has_large_chunk or self._turn.locked():
            async with self._turn:
                await unpatched.sleep(0)

    def channels(self) -> list[Http2Channel]:
        return [stream.receiver for stream in self.http2.streams.values()]

    def _open_stream(self, stream_id: int, headers: _ParsedHeaders | None, end_stream: bool) -> None:
        """Starts the exchange of a new stream, or rejects the stream."""
        http2 = self.http2
        if self._is_going_away:  # the GOAWAY has told the client that this request can be retried elsewhere
            http2.count_overhead()
            return
        stream = RequestStream(stream_id, http2.outbox.stream_window, http2.initial_receive_window)
        stream.remote_ended = end_stream
        http2.open(stream)
        if len(http2.streams) > self.settings.max_streams:
            # Like Go's server, it invites a retry only from a client that could not know the limit yet.
            code = frames.PROTOCOL_ERROR if http2.are_settings_acknowledged else frames.REFUSED_STREAM
            http2.fail_stream(stream, code)
        elif headers is None or (headers.content_length and end_stream):
            http2.fail_stream(stream, frames.PROTOCOL_ERROR)
        else:
            http2.hold(stream)  # a client that is not authorized gets no more window
            if headers.head.path.startswith(LEASES_PATH):
                self._uses_leases = True
            channel = Http2Channel(self, stream)
            channel.missing_body_bytes = headers.content_length
            channel.task = self._tasks.start(self._serve(channel, headers), "HTTP/2 request")
            channel.task.add_done_callback(self._on_served)

    def _reset_later(self, stream: RequestStream) -> None:
        """Tells the client to stop sending the body of a request that has got its response (RFC 9113 §8.1)."""
        if stream.receiver is not None and stream.receiver.is_body_rejected:
            # It has a window for the rest of its body. httpx reads a response only after it has sent the whole request, so
            # it would report a reset instead of status 429.
            return
        stream_id = stream.id

        def reset() -> None:
            if not self.http2.is_closed:
                self.http2.outbox.put(frames.rst_stream(stream_id, frames.NO_ERROR))

        self._loop.call_later(RESET_DELAY_S, reset)

    def prompt_client(self) -> None:
        """Sends as many PINGs as the client may have streams, one after the other. Call it when a delayed body may go on.

        In httpx, the requests that lack a window queue up to read from the socket, and each leaves the queue only after a
        read of its own. A request whose window has arrived would stay behind those that get none, until its timeout.
        """
        if not self._pings_left:
            self.http2.ping(bytes(8))
        self._pings_left = self.settings.max_streams + 1

    def _on_ping_ack(self) -> None:
        if self._pings_left:
            self._pings_left -= 1
        if self._pings_left:
            self.http2.ping(bytes(8))

    def _on_served(self, task: asyncio.Task[None]) -> None:
        self._busy_s = self._loop.time()
        if self.transport is None:
            self._report_closed()
        elif self.shared.is_stopping and not self.http2.streams:
            self.close()

    async def _serve(self, channel: Http2Channel, headers: _ParsedHeaders) -> None:
        channel.exchange = exchange = Exchange(self.shared, channel, headers.head)
        try:
            if headers.rejection:
                response = text_response(headers.rejection, 400)
            else:
                response = await exchange.get_response()
            assert response.tunnel is None, "an upgrade needs headers that HTTP/2 forbids"
            if self._should_go_away(exchange, response):
                self.go_away()
            self.http2.decay_overhead(1)  # a client that gets responses may also ping, and cancel
            await exchange.send(response)
        finally:
            channel.task = None
            if channel.stream.local_ended:
                channel.release()
            elif (
                channel.stream.trailers is None
            ):  # otherwise the end waits in the queue, and the exchange keeps its deadline
                channel.abort()

    def _should_go_away(self, exchange: Exchange, response: Response) -> bool:
        if self.settings.goaway_chance and _random.random() < self.settings.goaway_chance:
            return True
        request = exchange.request
        if not self.settings.limits_anonymous or request is None or request.faults:  # those affect only their stream
            return False
        # A server that is being replaced responds with 503 before it has looked at the credentials.
        return request.user is ANONYMOUS_USER and response.status < 500

    def go_away(self) -> None:
        """Sends a graceful GOAWAY: the open streams finish, and the client needs a new connection for further ones."""
        if not self._is_going_away and not self.http2.is_closed:
            self._is_going_away = True
            self._busy_s = self._loop.time()
            self.http2.go_away()
            # kube-apiserver sends GOAWAY in a TLS record of its own. Clients that are built on the library h2 raise
            # another error if they read it together with the response.
            self._flush()

    def abort_streams(self) -> None:
        """Resets the streams that would delay a stop. From now on, `close` does not wait for the client either."""
        self._awaits_client_close = False
        for channel in self.channels():
            if channel.exchange is not None and channel.exchange.delays_stop:
                channel.abort()
                if self._is_socket_full:  # the reset would wait behind the stream's unread data
                    self.abort()

    def shut_down(self) -> None:
        """Sends GOAWAY because the server stops, and closes the connection as soon as it has no stream."""
        self.go_away()
        if self._silences:
            self.abort()
        elif not self.http2.streams:
            self.close()

    def expire(self, now_s: float) -> None:
        """Times out the requests whose deadline has passed, and an idle connection. Call it every second."""
        self.http2.decay_overhead(OVERHEAD_FRAMES_PER_SWEEP)
        self.http2.check_header_block()
        if self.http2.is_closed:
            self.close()
        elif self.http2.streams:
            for channel in self.channels():
                if channel.expires_s <= now_s and channel.exchange is not None:
                    channel.expires_s = float("inf")
                    channel.exchange.expire()
        elif self._silences:
            return  # even a closed socket would tell the client something
        elif self._is_going_away:
            if now_s >= self._busy_s + GOAWAY_LINGER_S:
                self.close()
        elif now_s >= self._busy_s + IDLE_TIMEOUT_S:
            self.go_away()

    def list_buffers(self) -> Iterator[Http2Connection | Http2Channel]:
        """Yields the connection, and each of its streams that has a queue."""
        yield self
        for stream in self.http2.outbox.waiting.values():
            yield cast(RequestStream, stream).receiver


class Http2Channel:
    """One stream. It implements Channel, and is the `receiver` of its RequestStream.

    Attributes:
        task: The task that serves the request; None after it has written the response.
        missing_body_bytes: The part of Content-Length that has not arrived; None without that header.
        is_body_rejected: Whether `reject_body` was called.
    """

    __slots__ = (
        "stream",
        "exchange",
        "transport",
        "expires_s",
        "certificate",
        "is_tls",
        "is_from_pod",
        "task",
        "missing_body_bytes",
        "has_body",
        "http2_connection",
        "grants",
        "is_body_rejected",
        "_uploads",
        "_outbox",
        "_body",
        "_is_body_wanted",
        "_changed",
        "_is_cancelled",
    )

    def __init__(self, connection: Http2Connection, stream: RequestStream) -> None:
        self.stream = stream
        stream.receiver = self
        self.exchange: Exchange | None = None
        self.transport = connection.transport
        self.expires_s = float("inf")
        self.certificate = connection.certificate
        self.is_tls = True
        self.is_from_pod = connection.is_from_pod
        self.task: asyncio.Task[None] | None = None
        self.missing_body_bytes: int | None = None
        self.has_body = not stream.remote_ended
        self.http2_connection = connection
        self.grants = connection.grants
        self.is_body_rejected = False
        self._uploads = connection.shared.uploads
        self._outbox = connection.http2.outbox
        self._body = bytearray()
        self._is_body_wanted = self.has_body
        self._changed: asyncio.Event | None = None  # exists while a task waits for the body, or for the queue to drain
        self._is_cancelled = False

    # ---- called by the connection ----

    def on_data(self, data: bytes) -> None:
        if self.missing_body_bytes is not None:
            self.missing_body_bytes -= len(data)
            if self.missing_body_bytes < 0 or (self.stream.remote_ended and self.missing_body_bytes):
                self.http2_connection.http2.fail_stream(self.stream, frames.PROTOCOL_ERROR)
                return
        if self._is_body_wanted:
            self._body += data
            if self.stream.remote_ended:
                self._uploads.remove(self)
            else:
                self._uploads.record_data(self, len(data))
            self.wake()

    def on_trailers(self, end_stream: bool) -> None:
        """Handles the client's trailers, which only end its body."""
        if end_stream:
            self.on_data(b"")
        else:
            self.http2_connection.http2.fail_stream(self.stream, frames.PROTOCOL_ERROR)

    def on_reset(self) -> None:
        # A flood of resets ("rapid reset", CVE-2023-44487) cancels each request before the server has begun to serve it. A
        # client that stops a watch, or that gives up on a slow response, does not.
        is_rapid = self.task is not None and self.exchange is None
        self.cancel()
        if is_rapid:
            self.http2_connection.http2.count_overhead()

    def on_drain(self) -> None:
        self.wake()

    def release(self) -> None:
        """Breaks the reference cycles of a stream that is closed, so that its memory is freed at once."""
        self.exchange = self.stream.receiver = None

    def cancel(self) -> None:
        """Cancels the request of a stream that was closed before its response was complete."""
        self._is_cancelled = True
        self._uploads.remove(self)
        self.release()
        self.wake()
        if self.task is not None:
            self.task.cancel()
            self.task = None

    def wake(self) -> None:
        if self._changed is not None:
            self._changed.set()
            self._changed = None

    async def _wait_for_change(self) -> None:
        self._changed = self._changed or asyncio.Event()
        await self._changed.wait()

    # ---- Channel ----

    @property
    def address(self) -> str:
        return self.http2_connection.address

    @property
    def is_body_complete(self) -> bool:
        return self.stream.remote_ended

    def send_continue(self) -> None:
        if not self._is_cancelled:
            self._outbox.headers(self.stream, _CONTINUE)

    async def read_body(self) -> bytes:
        connection = self.http2_connection
        while not self._body and not self.stream.remote_ended and not self.is_body_rejected:
            if self._is_cancelled:
                raise ConnectionResetError("the stream was reset")
            connection.http2.release(self.stream)
            connection.http2.hold(self.stream)  # so the client is never more than one window ahead of the reader
            if self.grants.granted or self.grants.waiting:
                connection.prompt_client()
            await self._wait_for_change()
        if self.is_body_rejected:
            raise no_room_error()
        data = bytes(self._body)
        self._body.clear()
        return data

    def reject_body(self) -> None:
        self.is_body_rejected = True
        self._discard_body()
        self.http2_connection.http2.ensure_window(self.stream, MAX_BODY_BYTES)
        self.http2_connection.prompt_client()
        self.wake()

    def respond(self, status: int, common: Fields, own: Fields, body: bytes, rest: bytes) -> None:
        if self._is_cancelled:
            return
        if self._is_body_wanted:
            self._discard_body()
        self._outbox.headers(self.stream, _encode_head(status, common, own), end_stream=not body and not rest)
        if body:
            self._outbox.data(self.stream, body, end_stream=not rest)
        if rest:
            self._outbox.data(self.stream, rest, end_stream=True)

    def send_head(self, status: int, common: Fields, own: Fields, *, has_length: bool) -> None:
        if self._is_body_wanted:
            self._discard_body()
        if not self._is_cancelled:
            self._outbox.headers(self.stream, _encode_head(status, common, own))

    def _discard_body(self) -> None:
        """Frees a body that the pipeline has not read, because the response may wait long for a window."""
        self._is_body_wanted = False
        self._body.clear()
        self._uploads.remove(self)

    def write(self, data: bytes) -> int:
        if self._is_cancelled:
            return 0
        self._outbox.data(self.stream, data)
        if len(data) >= LARGE_CHUNK_BYTES:
            self.http2_connection.record_large_chunk()
        return len(data)

    def write_lines(self, lines: EncodedLines) -> int:
        connection = self.http2_connection
        if connection.is_flush_scheduled:
            lines.shared_writes += 1
        written_bytes = self.write(lines.data)
        if len(self._outbox.output) >= EARLY_WRITE_PIECES:
            connection.write_output()
        return written_bytes

    def end(self) -> int:
        if not self._is_cancelled:
            self._outbox.end(self.stream)
        return 0

    async def drain(self) -> None:
        while self.stream.is_slow and not self._is_cancelled:
            await self._wait_for_change()
        if not self.stream.local_ended:
            await self.http2_connection.wait_for_turn()
        if self._is_cancelled:
            raise ConnectionResetError("the stream was reset")

    def abort(self) -> None:
        # It is the code of Go's server when a handler aborts. Clients retry after REFUSED_STREAM or PROTOCOL_ERROR.
        self.http2_connection.http2.reset(self.stream, frames.INTERNAL_ERROR)
        self.cancel()

    @property
    def buffered_bytes(self) -> int:
        return self.stream.queued_bytes

    @property
    def unread_bytes(self) -> int:
        if self.stream.send_window > 0:  # clients return the window in large steps, so its used part may have been read
            return self.stream.queued_bytes
        return self.stream.queued_bytes + min(self._outbox.stream_window, MAX_COUNTED_WINDOW_BYTES)

    def count_acknowledged_bytes(self) -> int:
        # Unless the stream waits for the socket, the client may be reading only its other streams.
        if self.transport is None or self._outbox.is_writable or self.stream.send_window <= 0:
            return 0
        return acknowledged_bytes(self.transport)


def _encode_head(status: int, common: Fields, own: Fields) -> bytes:
    block = _encode_common_head(status, common)
    for name, value in own:
        block += encode_field(name.lower().encode(), value.encode())
    return block


@lru_cache(maxsize=64)
def _encode_common_head(status: int, common: Fields) -> bytes:
    fields = [(name.lower().encode(), value.strip().encode()) for name, value in common]
    allowed = [(name, value) for name, value in fields if name not in _CONNECTION_HEADERS]
    return encode_block([(b":status", b"%d" % status), *allowed])
