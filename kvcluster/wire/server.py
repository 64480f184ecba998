"""The sans-I/O server side of a gRPC connection: receives requests, calls their handlers, sends responses.

    HEADERS ─▶ call ─▶ DATA… END_STREAM ─▶ handler(call, payload) ─▶ call.respond ─▶ HEADERS, DATA, trailers     unary
    HEADERS ─▶ call ─▶ handler(call) ─▶ on_message per message … call.send … ─▶ call.finish ─▶ trailers        streaming

If the windows allow it, a unary response is sent as three frames at once. A call that fails before its response has only trailers
(gRPC over HTTP/2, "Responses"). A ServerCall is also its HTTP/2 stream, so that a request needs only one object.

A call completes when it has its response, when the client resets it, when its deadline passes (`expire`, called by the owner), or
when the connection is lost. `is_active` is then False, and further responses are ignored. If a handler raises, its call fails
with INTERNAL and `on_bug` is called; other calls of the connection are not affected.

Backpressure: a complete request is *deferred* while too many responses are unsent (backlog.py) or too many bulk streams run.
`take_output` starts it when there is room. If the deferred requests grow large, the client gets no window for more.
Requests that are not complete yet have limits of their own (unfinished.py).
The messages of a watch stream wait while the server is busy (waiting.py).

With `on_http`, a stream whose content type is not gRPC's becomes an HttpCall, which shares these limits with the gRPC calls.

Upstream: grpc-go's internal/transport/http2_server.go and server.go.
"""

from __future__ import annotations

import math
from collections import OrderedDict, deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from functools import partial
from itertools import islice
from typing import Final

from kvcluster.wire import codes, frames
from kvcluster.wire.backlog import Backlog, ServerBacklog
from kvcluster.wire.blocks import encode_block
from kvcluster.wire.call_counts import CallCount, CallCounts
from kvcluster.wire.compression import decompress_message
from kvcluster.wire.http2 import THROTTLED_WINDOW_BYTES, Http2, Http2ConnectionError, Http2Handler
from kvcluster.wire.http_head import HttpHead, is_grpc, parse_head
from kvcluster.wire.intake import SMALL_BYTES, ServerIntake
from kvcluster.wire.limits import WireLimits
from kvcluster.wire.messages import InvalidMessage, ResponseFrames, send_message, send_response
from kvcluster.wire.metadata import Metadata, decode_metadata, parse_timeout
from kvcluster.wire.method import BIDI, UNARY, Methods, RpcMethod, ServerStreamHandler
from kvcluster.wire.unfinished import IncomingCall, UnfinishedCalls
from kvcluster.wire.waiting import FRAME_BYTES, SMALL_INPUT_BYTES, WaitingInput

_RESPONSE_HEADER_FIELDS: Final = ((b":status", b"200"), (b"content-type", b"application/grpc"))
_RESPONSE_HEADERS: Final = encode_block(_RESPONSE_HEADER_FIELDS)
_OK: Final = ResponseFrames(_RESPONSE_HEADERS, encode_block([(b"grpc-status", b"0")]))
DECOMPRESSED_FRAME_BYTES: Final = 4096
"""This much decompressed data counts as one frame toward WireLimits.max_frames_per_receive: both take some microseconds.

Without it, one packet could expand to hundreds of megabytes in a turn.
"""
MAX_STATUS_MESSAGE_BYTES: Final = 8 * 1024
"""The size limit of a status message. Longer ones are truncated, because clients reject much larger trailers.

It is the default soft limit on metadata in gRPC's C core.
"""
BODY_OVERRUN_FACTOR: Final = 4
"""At this multiple of WireLimits.max_unfinished_bytes, a stream that sends more of a plain HTTP body is reset.

Flow control keeps a connection near twice that limit, but a body of unknown size may get a window that it uses only later.
"""


@dataclass(frozen=True)
class RequestHeaders:
    """The decoded headers of a request. They are cached, because clients repeat them for each call.

    Attributes:
        path: The name of a method, or b"" if no method can handle the request. The method is looked up for each
            request, because a member serves more methods once it is no longer a learner.
        rejection: The (gRPC code, message) for an invalid request.
        http_status: The HTTP status for a request that is not gRPC, otherwise b"".
        http_head: The head of a request for `on_http`, otherwise None.
    """

    path: bytes
    metadata: Metadata = field(default_factory=dict)
    timeout_s: float | None = None
    rejection: tuple[int, str] | None = None
    http_status: bytes = b""
    is_malformed: bool = False
    calls: CallCount | None = None
    is_gzip: bool = False
    http_head: HttpHead | None = None


class ServerCall(IncomingCall):
    """One call, as passed to a handler (wire.method.ServiceCall)."""

    __slots__ = (
        "timeout_s",
        "deadline_s",
        "code",
        "_connection",
        "_method",
        "_handler",
        "_has_responded",
        "_payload",
        "_calls",
        "_is_gzip",
        "_is_read_only",
        "_started_s",
        "_waiting",
    )

    def __init__(
        self,
        id: int,
        send_window: int,
        receive_window: int,
        connection: ServerConnection,
        headers: RequestHeaders,
        method: RpcMethod | None,
    ) -> None:
        # This inlines MessageStream.__init__, because it runs for every request.
        self.id = id
        self.send_window = send_window
        self.receive_window = receive_window
        self.queue = None
        self.queued_bytes = 0
        self.is_slow = False
        self.is_stalled = False
        self.trailers = None
        self.local_ended = False
        self.remote_ended = False
        self.is_paused = False
        self.is_unfinished = False
        self.partial = None
        self.frame = None
        self.metadata = headers.metadata
        self.timeout_s = headers.timeout_s
        self.deadline_s: float | None = None
        self.code = 0  # OK, which `respond` leaves as it is
        self._connection: ServerConnection | None = connection
        self._method = method
        self._handler: ServerStreamHandler | None = None
        self._has_responded = False
        self._payload: bytes | None = None
        self._calls = headers.calls
        self._is_gzip = headers.is_gzip
        self._is_read_only = False
        self._started_s = connection.received_s
        self._waiting: deque[tuple[bytes, bool]] | None = None  # the data and END_STREAM of the frames that wait

    @property
    def is_active(self) -> bool:
        return self._connection is not None

    @property
    def peer(self) -> str:
        return self._connection.peer if self._connection is not None else ""

    @property
    def common_name(self) -> str:
        return self._connection.common_name if self._connection is not None else ""

    @property
    def buffered_bytes(self) -> int:
        return self.queued_bytes

    @property
    def is_receiving(self) -> bool:
        if self._connection is None or self._method is None or self.remote_ended:
            return False
        return self._method.kind != BIDI or self.partial is not None

    @property
    def has_request(self) -> bool:
        return self._payload is not None

    @property
    def received_bytes(self) -> int:
        return len(self.partial or b"") + len(self._payload or b"")

    def has_room(self, is_large: bool) -> bool:
        if self._connection is None or self._method is None or self._method.kind != UNARY:
            return True
        return self._connection.backlog.has_room(is_large)

    def wait_for_room(self, callback: Callable[[], object]) -> None:
        assert self._connection is not None, "a completed call needs no room"
        self._connection.backlog.wait_for_room(callback)

    def reserve_room(self, estimated_bytes: int) -> None:
        if self._connection is not None:
            self._connection.reserve_room(self, estimated_bytes)

    def mark_read_only(self) -> None:
        self._is_read_only = True

    def add_cancel_callback(self, callback: Callable[[], object]) -> None:
        self._handler = _UnaryCancelHandler(callback)

    def respond(self, *chunks: bytes) -> None:
        """Sends the response of a unary call."""
        connection = self._connection
        if connection is None:
            return
        if not send_response(connection.http2.outbox, self, _OK, chunks):
            if connection.backlog.is_overrun:
                self.finish(codes.RESOURCE_EXHAUSTED, "the client does not read its responses")
                return
            connection.queue_response(self, chunks)
        self._connection = None
        calls = self._calls
        if calls is not None:  # this inlines CallCount.add_completed, because it runs for every request
            durations = calls.read_only_durations if self._is_read_only else calls.durations
            durations[codes.OK].add(connection.clock() - self._started_s)
        if self.timeout_s is not None:
            connection.clear_deadline(self)

    def fail(self, code: int, details: str) -> None:
        self.finish(code, details)

    def send(self, *chunks: bytes) -> None:
        """Sends one message of a streaming call."""
        connection = self._connection
        if connection is None:
            return
        outbox = connection.http2.outbox
        if not self._has_responded:
            self._has_responded = True
            outbox.headers(self, _RESPONSE_HEADERS)
        send_message(outbox, self, chunks)

    def finish(self, code: int = codes.OK, details: str = "") -> None:
        """Completes the call with a status, after the messages that were sent before."""
        connection = self._connection
        if connection is None:
            return
        self.record_completion(code)
        self._connection = None
        self._handler = None
        self.partial = self._payload = None  # the stream may stay open until the client has read the status
        connection.clear_deadline(self)
        status = [(b"grpc-status", b"%d" % code)]
        if details:
            status.append((b"grpc-message", _truncate(codes.encode_message(details))))
        outbox = connection.http2.outbox
        if self._has_responded:
            outbox.end(self, encode_block(status))
        else:
            outbox.headers(self, encode_block([*_RESPONSE_HEADER_FIELDS, *status]), end_stream=True)

    def record_completion(self, code: int) -> None:
        """Records and counts the completion of the call, if it is still active."""
        if self._connection is None:
            return
        self.code = code
        if self._calls is not None:
            self._calls.add_completed(code, self._connection.clock() - self._started_s, self._is_read_only)


class HttpCall(ServerCall):
    """A request that is not gRPC. Its handler gets each piece of the body as a message, and reports it with `record_read`.

    Attributes:
        max_request_bytes: The size that is assumed for a request without a Content-Length. The handler sets it.
        owes_reset: Whether the response ended before the request. The handler must then send RST_STREAM.
    """

    __slots__ = ("head", "max_request_bytes", "owes_reset", "_body_bytes", "_read_bytes", "_finished_bytes")

    def __init__(self, id: int, connection: ServerConnection, headers: RequestHeaders, head: HttpHead) -> None:
        http2 = connection.http2
        super().__init__(id, http2.outbox.stream_window, http2.initial_receive_window, connection, headers, None)
        self.head = head
        self.max_request_bytes = 0
        self.owes_reset = False
        # Three positions in the body: what has arrived, what the handler has read, and the end of the last complete request.
        self._body_bytes = 0
        self._read_bytes = 0
        self._finished_bytes = 0

    @property
    def is_receiving(self) -> bool:
        awaits_body = not self._body_bytes and not self.remote_ended
        return self.is_active and (awaits_body or self.received_bytes > 0)

    @property
    def received_bytes(self) -> int:
        return self._body_bytes - self._finished_bytes

    @property
    def missing_bytes(self) -> int:
        if self.received_bytes < THROTTLED_WINDOW_BYTES:  # a small request needs no grant
            return 0
        allowed_bytes = max(self.max_request_bytes - self.received_bytes, 1)
        if self.head.content_length is None:
            return allowed_bytes
        return min(self.head.content_length - self._body_bytes, allowed_bytes)

    @property
    def granted_window_bytes(self) -> int:
        # The request may end earlier than assumed, and a window cannot be taken back.
        return min(self.missing_bytes, self.received_bytes)

    def receive_body(self, connection: ServerConnection, data: bytes, end_stream: bool) -> None:
        self._body_bytes += len(data)
        length = self.head.content_length
        if length is not None and (self._body_bytes > length or (end_stream and self._body_bytes < length)):
            connection.http2.fail_stream(self, frames.PROTOCOL_ERROR)  # RFC 9113 §8.1.1
            return
        if self._body_bytes - self._read_bytes > SMALL_BYTES:
            connection.http2.hold(self)
        connection.count_body(self)
        if self._handler is not None and data:
            self._handler.on_message(data)
        if self._handler is not None and end_stream:
            self._handler.on_half_close()

    def record_read(self) -> None:
        """Records that the handler has read all of the body so far, which lets the client send more."""
        self._read_bytes = self._body_bytes
        if self._connection is not None and self.is_paused:
            self._connection.http2.release(self)
            self._connection.count_body(self)

    def finish_request(self) -> None:
        """Stops counting what the handler has read, because a request is complete. A body may hold several."""
        self._finished_bytes = self._read_bytes
        if self._connection is not None:
            self._connection.on_unfinished_closed(self)  # the next request needs a grant of its own
            self._connection.count_body(self)

    def send_continue(self) -> None:
        """Asks a client that expects status 100 for its body, unless the response has begun."""
        if self._connection is not None and not self._has_responded:
            self._connection.http2.outbox.headers(self, encode_block([(b":status", b"100")]))

    def send_head(self, block: bytes) -> None:
        """Sends an encoded header block."""
        if self._connection is not None:
            self._has_responded = True
            self._connection.http2.outbox.headers(self, block)

    def send_body(self, data: bytes, end_stream: bool = False) -> None:
        """Sends or queues a part of the response. If `is_slow` is set afterward, wait for `on_drain`."""
        connection = self._connection
        if connection is None:
            return
        connection.http2.outbox.data(self, data, end_stream=end_stream)
        if end_stream:
            self._connection = None
            self._handler = None
            connection.on_unfinished_closed(self)
            connection.add_to_backlog(self)
        elif self.queued_bytes:
            # Not only at HIGH_WATER_BYTES: unlike gRPC messages, these bytes are not shared with other streams.
            self.is_slow = True

    def finish(self, code: int = codes.OK, details: str = "") -> None:
        """Resets the stream, because plain HTTP has no trailers for a status."""
        connection = self._connection
        if connection is not None:
            self._connection = None
            self._handler = None
            reason = frames.ENHANCE_YOUR_CALM if code == codes.RESOURCE_EXHAUSTED else frames.INTERNAL_ERROR
            connection.http2.reset(self, reason)


class _UnaryCancelHandler:
    """The handler of a unary call whose service has registered a cancellation callback."""

    __slots__ = ("_callback",)

    def __init__(self, callback: Callable[[], object]) -> None:
        self._callback = callback

    def on_cancel(self) -> None:
        self._callback()

    def on_message(self, payload: bytes) -> None: ...

    def on_half_close(self) -> None: ...

    def on_drain(self) -> None: ...


class ServerConnection(Http2Handler):
    """A gRPC server connection. Pass received bytes to `receive`, and write what `take_output` returns."""

    __deletable__ = ("receive", "_on_output", "_unfinished")  # required by mypyc

    def __init__(
        self,
        methods: Methods,
        *,
        # The client's address, and the name in its certificate.
        peer: str = "",
        common_name: str = "",
        limits: WireLimits = WireLimits(),  # noqa: B008 - an immutable value
        # Called when output becomes available.
        on_output: Callable[[], object] = lambda: None,
        # Called with each error that a service raises.
        on_bug: Callable[[Exception], object] = lambda error: None,
        # The call counters, which several connections may share.
        counts: CallCounts | None = None,
        # Returns the time in seconds, for the durations in `counts`.
        clock: Callable[[], float] = lambda: 0.0,
        # The unsent responses of all connections of the server.
        server_backlog: ServerBacklog | None = None,
        # The unfinished requests of all connections of the server.
        server_intake: ServerIntake | None = None,
        # The budget for streams that can wait. Without it, none waits.
        waiting_input: WaitingInput | None = None,
        # Called for each ping with: whether anything was sent since the last one, and whether calls are open. If it returns
        # False, the connection is closed with "too_many_pings".
        allow_ping: Callable[[bool, bool], bool] | None = None,
        # Returns the handler of a request that is not gRPC, or None to refuse it. Without `methods`, it gets all requests.
        on_http: Callable[[ServerConnection, HttpCall], ServerStreamHandler | None] | None = None,
    ) -> None:
        self._on_http = on_http
        self._waiting_input = waiting_input
        self.peer = peer
        self.common_name = common_name
        self.clock = clock
        self.received_s = 0.0
        """When the current input has arrived. An owner with a `clock` sets it, once for all requests of a packet."""
        self._methods = methods
        self._limits = limits
        self._on_bug = on_bug
        self._allow_ping = allow_ping
        self._counts = CallCounts() if counts is None else counts
        self._is_draining = False
        self._timed: dict[int, ServerCall] = {}
        intake = server_intake or ServerIntake()
        self.http2 = Http2(self, is_client=False, limits=limits, on_output=on_output, is_throttled=intake.is_full)
        self._unfinished = UnfinishedCalls(self.http2, intake, limits.max_unfinished_bytes, self._fail_unfinished)
        self.receive = self.http2.receive
        self._on_output = on_output
        self.backlog = Backlog(server_backlog or ServerBacklog(), limits.max_queued_bytes)
        self._response_bytes: dict[int, int] = {}
        """Stream id → the size with which its response was added to the backlog."""
        self._reserved_bytes: dict[int, int] = {}
        """Stream id → its reservation in the backlog, until the call has its response."""
        self._bulk_streams: dict[int, None] = {}
        """The ids of the bulk streams that have started, until their last byte is sent."""
        self._deferred_unary: OrderedDict[ServerCall, bytes] = OrderedDict()
        self._deferred_bulk: OrderedDict[ServerCall, bytes] = OrderedDict()
        self._deferred_bytes = 0
        """The total size of the requests of the deferred calls."""

    def take_output(self) -> list[bytes | memoryview]:
        """Returns the pending output, in order. If more remains, `on_output` has been called."""
        if self._deferred_unary or self._deferred_bulk:
            self._start_deferred()
        return self.http2.take_output()

    @property
    def is_closed(self) -> bool:
        """Whether the connection is closed. If so, write the output, then close the socket."""
        return self.http2.is_closed

    @property
    def has_output(self) -> bool:
        return bool(self.http2.outbox.output)

    @property
    def call_count(self) -> int:
        return len(self.http2.streams)

    def start_draining(self) -> None:
        """Starts a graceful shutdown: sends GOAWAY and accepts no new calls. Open calls can finish. Idempotent."""
        if not self._is_draining:
            self._is_draining = True
            self.http2.go_away("graceful_stop")  # the words of grpc-go

    @property
    def is_drained(self) -> bool:
        """Whether a graceful shutdown has begun, and the last call has ended."""
        return self._is_draining and not self.call_count

    def expire(self, now_s: float) -> float:
        """Fails the calls whose deadline (grpc-timeout) has passed. `now_s` is the time of any monotonic clock.

        A deadline counts from the first `expire` after the call's start, so it may be late by the interval between
        them. Each `expire` also lowers the client's count of overhead frames.

        Returns the time before which no further `expire` is needed, unless input arrives.
        """
        self.http2.decay_overhead()
        due_s = now_s if self.http2.has_overhead or self._is_draining else math.inf
        for call in list(self._timed.values()):
            if call.deadline_s is None:
                assert call.timeout_s is not None
                call.deadline_s = now_s + call.timeout_s
            elif call.deadline_s <= now_s:
                self._reject(call, codes.DEADLINE_EXCEEDED, "context deadline exceeded")
                continue
            due_s = min(due_s, call.deadline_s)
        return due_s

    def clear_deadline(self, call: ServerCall) -> None:
        self._timed.pop(call.id, None)

    def connection_lost(self, max_calls: int | None = None) -> None:
        """Handles a closed socket: cancels the open calls. With `max_calls`, call it again while `call_count` is above 0."""
        self.http2.is_closed = True
        self._unfinished.release_grants()
        for call in list(islice(self.http2.streams.values(), max_calls)):
            self.http2.forget(call)
            self._cancel(call)

    def break_cycles(self) -> None:
        """Breaks the reference cycles of a lost connection, so that its memory is freed at once."""
        self.http2.break_cycles()
        self._unfinished.break_cycles()
        self._on_http = None
        del self.receive, self._on_output, self._unfinished

    # ---- unfinished requests ----

    def check_unfinished(self) -> None:
        """Drops what has stalled, and ends the throttling of the connection if there is room again. Call it every second."""
        self.http2.check_header_block()
        if self.http2.is_throttled:
            self._unfinished.check()

    def on_received(self, streams: list[ServerCall]) -> None:
        self._unfinished.update(streams)

    def count_body(self, call: HttpCall) -> None:
        """Counts the body of a plain request as unfinished until its handler is done with it, even if it is complete."""
        self._unfinished.update([call])
        if self._unfinished.size_bytes > BODY_OVERRUN_FACTOR * self._limits.max_unfinished_bytes:
            self._fail_unfinished(call, "too many unfinished requests")

    def on_unfinished_closed(self, stream: ServerCall) -> None:
        self._unfinished.remove(stream)

    def _fail_unfinished(self, call: ServerCall, details: str) -> None:
        self._reject(call, codes.RESOURCE_EXHAUSTED, details)
        self.http2.reset(call, frames.ENHANCE_YOUR_CALM)  # if the status waits behind responses that are not read

    # ---- backpressure ----

    def reserve_room(self, call: ServerCall, estimated_bytes: int) -> None:
        assert call.queue is None, "a call reserves room once, before its response"
        call.queue = deque()  # so that `on_queue_closed` reports its end, even if nothing has to wait
        self._reserved_bytes[call.id] = estimated_bytes
        self.backlog.reserve(estimated_bytes)

    def _release_room(self, call: ServerCall) -> None:
        if call.id in self._reserved_bytes:
            self.backlog.release(self._reserved_bytes.pop(call.id))

    def queue_response(self, call: ServerCall, chunks: Sequence[bytes]) -> None:
        """Sends a unary response as far as flow control allows, and adds the rest to the backlog."""
        self._release_room(call)
        outbox = self.http2.outbox
        outbox.headers(call, _OK.headers)
        send_message(outbox, call, chunks)
        outbox.end(call, _OK.trailers)
        self.add_to_backlog(call)

    def add_to_backlog(self, call: ServerCall) -> None:
        """Counts what is still queued of a complete response."""
        if call.queued_bytes:
            self._response_bytes[call.id] = call.queued_bytes
            self.backlog.add(call.queued_bytes)

    def _start_or_defer(self, call: ServerCall, method: RpcMethod, payload: bytes) -> None:
        """Starts a call whose only request is complete, unless it has to wait for room."""
        if method.kind == UNARY and (self._deferred_unary or not self.backlog.accepts_calls):
            self._deferred_unary[call] = payload
        elif method.is_bulk and (self._deferred_bulk or len(self._bulk_streams) >= self._limits.max_bulk_streams):
            self._deferred_bulk[call] = payload
        else:
            self._start_call(call, payload)
            return
        call.add_cancel_callback(partial(self._remove_deferred, call))
        self._count_deferred(len(payload))

    def _remove_deferred(self, call: ServerCall) -> bytes:
        """Removes a deferred call, because it starts or was cancelled. Returns its request."""
        deferred = self._deferred_unary if call in self._deferred_unary else self._deferred_bulk
        payload = deferred.pop(call)
        call._handler = None
        self._count_deferred(-len(payload))
        return payload

    def _count_deferred(self, change_bytes: int) -> None:
        self._deferred_bytes += change_bytes
        self.http2.set_held(self._deferred_bytes > self._limits.max_unfinished_bytes)

    def _start_deferred(self) -> None:
        """Starts the deferred calls for which there is room, oldest first."""
        self.http2.handled_count = 0
        while self.http2.handled_count < self._limits.max_frames_per_receive:
            self.http2.handled_count += 2  # as when the call's HEADERS and DATA are received
            if self._deferred_bulk and len(self._bulk_streams) < self._limits.max_bulk_streams:
                call = next(iter(self._deferred_bulk))
            elif self._deferred_unary and self.backlog.accepts_calls:
                call = next(iter(self._deferred_unary))
            else:
                return
            self._start_call(call, self._remove_deferred(call))
            self._on_output()  # the owner must give the service a turn, and come back for the remaining calls

    @property
    def unread_bytes(self) -> int:
        """The connection's part of the server's backlog, and the queued messages of its streaming calls."""
        unread_bytes = self.backlog.server_bytes
        for stream in self.http2.outbox.waiting.values():
            if stream.id not in self._response_bytes:
                unread_bytes += stream.queued_bytes
        return unread_bytes

    def begin_stall_check(self) -> None:
        """Marks the streams that the client blocks with their own window. Sending any of their data removes the mark."""
        for stream in self.http2.outbox.waiting.values():
            stream.is_stalled = stream.send_window <= 0

    def reset_stalled(self) -> None:
        """Resets the streams that the client has not read since `begin_stall_check`. It sees RESOURCE_EXHAUSTED."""
        for call in list(self.http2.streams.values()):
            if call.is_stalled and call.send_window <= 0:
                self.http2.reset(call, frames.ENHANCE_YOUR_CALM)
                self._cancel(call)

    # ---- Http2Handler ----

    def parse_headers(self, header_list: list[tuple[bytes, bytes]]) -> RequestHeaders:
        fields = dict(header_list)
        path = fields.get(b":path")
        verb = fields.get(b":method")
        if path is None or verb is None:
            return RequestHeaders(b"", is_malformed=True)
        content_type = fields.get(b"content-type", b"")
        if self._on_http is not None and (b"application/grpc" not in content_type or not self._methods):
            head = parse_head(header_list)
            if head is None:
                return RequestHeaders(b"", is_malformed=True)
            # The metadata tells unfinished.py how much memory the head takes.
            return RequestHeaders(b"", {":path": head.target, **head.headers}, http_head=head)
        if not is_grpc(content_type):
            return RequestHeaders(b"", http_status=b"415")
        if verb != b"POST":
            return RequestHeaders(b"", http_status=b"405")
        try:
            metadata = decode_metadata(header_list)
        except ValueError as error:
            return RequestHeaders(b"", rejection=(codes.INTERNAL, str(error)))
        try:
            timeout = fields.get(b"grpc-timeout")
            timeout_s = None if timeout is None else parse_timeout(timeout)
        except ValueError as error:
            return RequestHeaders(b"", metadata, rejection=(codes.INTERNAL, f"malformed grpc-timeout: {error}"))
        if path not in self._methods:
            return RequestHeaders(
                b"", metadata, rejection=(codes.UNIMPLEMENTED, _unknown_method_message(path, self._methods))
            )
        encoding = fields.get(b"grpc-encoding", b"").decode("latin-1")
        if encoding not in ("", "identity", "gzip"):
            details = f'grpc: Decompressor is not installed for grpc-encoding "{encoding}"'
            return RequestHeaders(b"", metadata, rejection=(codes.UNIMPLEMENTED, details))
        calls = self._counts.find(path, str(metadata.get("client-api-version", "unknown")))
        return RequestHeaders(path, metadata, timeout_s, calls=calls, is_gzip=encoding == "gzip")

    def on_open(self, stream_id: int, headers: RequestHeaders, end_stream: bool) -> None:
        http2 = self.http2
        method = self._methods.get(headers.path)
        call = ServerCall(stream_id, http2.outbox.stream_window, http2.initial_receive_window, self, headers, method)
        call.remote_ended = end_stream
        http2.streams[stream_id] = call
        if self._is_draining or len(http2.streams) > self._limits.max_concurrent_streams:
            call._connection = None
            http2.reset(call, frames.REFUSED_STREAM)
        elif method is None:
            if headers.http_head is None:
                self._reject_headers(call, headers)
            else:
                self._start_http(HttpCall(stream_id, self, headers, headers.http_head), end_stream)
        else:
            if headers.calls is not None:
                headers.calls.started += 1
            if headers.timeout_s is not None:
                self._timed[stream_id] = call
            if method.kind == BIDI:
                self._start_stream(call, method)
                if end_stream:
                    self._half_close(call)
            elif end_stream:
                call.fail(codes.INTERNAL, "the request has no message")

    def _start_http(self, call: HttpCall, end_stream: bool) -> None:
        assert self._on_http is not None
        call.remote_ended = end_stream
        self.http2.streams[call.id] = call
        call._handler = self._on_http(self, call)
        if call._handler is None:
            self.http2.reset(call, frames.REFUSED_STREAM)
        elif end_stream:
            call.receive_body(self, b"", True)

    def defer_reset(self, stream: ServerCall) -> bool:
        if isinstance(stream, HttpCall) and stream.is_active:
            stream.owes_reset = True
            return True
        return False

    def _reject_headers(self, call: ServerCall, headers: RequestHeaders) -> None:
        if headers.rejection is not None:
            call.fail(*headers.rejection)
            return
        call._connection = None
        if headers.is_malformed:
            self.http2.reset(call, frames.PROTOCOL_ERROR)
        else:
            self.http2.outbox.headers(call, encode_block([(b":status", headers.http_status)]), end_stream=True)

    def _start_stream(self, call: ServerCall, method: RpcMethod) -> None:
        try:
            handler = method.handler(call)
        except Exception as error:  # a bug in the service
            self._report_bug(call, error)
            return
        if call.is_active:
            call._handler = handler

    def on_headers(self, stream: ServerCall, headers: RequestHeaders, end_stream: bool) -> None:
        """Handles the client's trailers, which only half-close the stream."""
        if end_stream:
            self.on_data(stream, b"", True)
        else:
            self.http2.fail_stream(stream, frames.PROTOCOL_ERROR)

    def on_data(self, stream: ServerCall, data: bytes, end_stream: bool) -> None:
        if stream._connection is None:
            return
        method = stream._method
        if method is None:
            assert isinstance(stream, HttpCall)
            stream.receive_body(self, data, end_stream)
            return
        size = len(data) - 5
        if (  # the whole request of a unary call is in one frame, as in nearly all cases
            end_stream
            and size >= 0
            and method.kind == UNARY
            and stream.partial is None
            and stream._payload is None
            and data[:5] == size.to_bytes(5, "big")  # one message, complete and not compressed
            and size <= self._limits.max_message_bytes
            and self.backlog.accepts_calls
            and not self._deferred_unary
        ):
            try:
                method.handler(stream, data[5:])
            except Exception as error:  # a bug in the service must not affect other calls
                self._report_bug(stream, error)
            return
        waiting = self._waiting_input
        if not method.can_wait or waiting is None:
            self._receive_messages(stream, method, data, end_stream)
        elif stream._waiting is None and (waiting.budget.left > 0 or waiting.size_bytes > waiting.limit_bytes):
            waiting.budget.spend(self._receive_messages(stream, method, data, end_stream))
        else:
            self._put_aside(stream, waiting, data, end_stream)

    def _put_aside(self, stream: ServerCall, waiting: WaitingInput, data: bytes, end_stream: bool) -> None:
        if stream._waiting is None:
            stream._waiting = deque()
            retry = partial(self._continue_waiting, stream, waiting)
            waiting.budget.wait(retry, is_small=len(data) <= SMALL_INPUT_BYTES)
        self.http2.hold(stream)
        stream._waiting.append((data, end_stream))
        max_bytes = max(waiting.size_bytes, waiting.limit_bytes)
        waiting.size_bytes += FRAME_BYTES + len(data)
        while waiting.size_bytes > max_bytes:
            self._receive_waiting(stream, waiting)

    def _receive_waiting(self, stream: ServerCall, waiting: WaitingInput) -> None:
        """Handles the oldest waiting frame of a stream, or drops it if the call is complete."""
        assert stream._waiting and stream._method is not None
        data, end_stream = stream._waiting.popleft()
        waiting.size_bytes -= FRAME_BYTES + len(data)
        if stream.is_active and not self.http2.is_closed:
            waiting.budget.spend(self._receive_messages(stream, stream._method, data, end_stream))

    def _continue_waiting(self, stream: ServerCall, waiting: WaitingInput) -> None:
        while stream._waiting and waiting.budget.left > 0:
            self._receive_waiting(stream, waiting)
        if stream._waiting:
            waiting.budget.wait(partial(self._continue_waiting, stream, waiting), is_small=False)
        else:
            stream._waiting = None
        if not stream.is_active or self.http2.is_closed:
            return
        if stream._waiting is None and not self._is_overloaded(stream):
            self.http2.release(stream)
        self._unfinished.update([stream])
        self._on_output()  # the owner must give the service a turn

    def _is_overloaded(self, stream: ServerCall) -> bool:
        """Returns whether a stream must get no window for requests, because each may add a response that is not read."""
        return stream.is_slow and self.http2.outbox.queued_bytes > self._limits.max_queued_bytes

    def _receive_messages(self, stream: ServerCall, method: RpcMethod, data: bytes, end_stream: bool) -> int:
        """Handles the data of a frame. Returns what that has cost, in the unit of `Http2.handled_count`."""
        count_before = self.http2.handled_count
        try:
            messages = stream.receive_data(data, self._limits.max_message_bytes, stream._is_gzip) if data else ()
            if method.kind != BIDI:
                self._receive_request(stream, method, messages, end_stream)
                return 0
            if messages and stream.is_slow and self._is_overloaded(stream):
                self.http2.hold(stream)  # `on_drain` releases the stream
            if messages and stream.is_unfinished:
                self._unfinished.remove(stream)  # the next message needs a grant of its own
            if stream.partial is None and not stream.is_unfinished and not self.http2.is_throttled:
                self.http2.received.pop(stream, None)  # whole messages, as in nearly all cases, leave nothing to count
            self.http2.handled_count += len(messages)
            for message in messages:
                if stream._handler is not None:
                    stream._handler.on_message(self._decompress(message) if stream._is_gzip else message)
            if end_stream:
                self._half_close(stream)
        except InvalidMessage as invalid:
            self._reject(stream, invalid.code, str(invalid))
        except Exception as error:  # a bug in the service
            self._report_bug(stream, error)
        return self.http2.handled_count - count_before + 1

    def _decompress(self, prefixed: bytes) -> bytes:
        """Returns the content of a message of a call with gzip, and counts the work. Raises InvalidMessage."""
        max_bytes = self._limits.max_message_bytes
        try:
            content = decompress_message(prefixed, max_bytes)
        except InvalidMessage:
            self.http2.handled_count += max_bytes // DECOMPRESSED_FRAME_BYTES
            raise
        self.http2.handled_count += len(content) // DECOMPRESSED_FRAME_BYTES
        return content

    def _receive_request(
        self, call: ServerCall, method: RpcMethod, messages: list[bytes] | tuple[()], end_stream: bool
    ) -> None:
        if messages:
            if call._payload is not None or len(messages) > 1:
                call.fail(codes.INTERNAL, "the request has more than one message")
                return
            call._payload = messages[0]
        if not end_stream and call._payload is not None and call.partial is not None:
            call.fail(codes.INTERNAL, "the request has more than one message")
        elif end_stream:
            payload, call._payload = call._payload, None
            if payload is None or call.partial is not None:
                call.fail(codes.INTERNAL, "the request has a missing or incomplete message")
            else:
                self._start_or_defer(call, method, payload)

    def _start_call(self, call: ServerCall, payload: bytes) -> None:
        """Passes the only request of a call to its service."""
        method = call._method
        assert method is not None
        try:
            if call._is_gzip:  # only now, so that a deferred request holds no more memory than was sent
                payload = self._decompress(payload)
            if method.kind == UNARY:
                method.handler(call, payload)
                return
            if method.is_bulk:
                self._bulk_streams[call.id] = None
                call.queue = deque()  # so that `on_queue_closed` reports its end, even if nothing has to wait
            self._start_stream(call, method)
            if call._handler is not None:
                call._handler.on_message(payload)
            if call._handler is not None:
                call._handler.on_half_close()
        except InvalidMessage as invalid:
            self._reject(call, invalid.code, str(invalid))
        except Exception as error:  # a bug in the service
            self._report_bug(call, error)

    def _half_close(self, call: ServerCall) -> None:
        if call._handler is None:
            return
        if call.partial is not None:
            self._reject(call, codes.INTERNAL, "the stream ended within a message")
        else:
            call._handler.on_half_close()

    def _report_bug(self, call: ServerCall, error: Exception) -> None:
        self._on_bug(error)
        self._reject(call, codes.INTERNAL, f"internal error: {type(error).__name__}")

    def _reject(self, call: ServerCall, code: int, details: str) -> None:
        """Fails a call, and notifies its handler of the cancellation."""
        handler = call._handler
        call.finish(code, details)
        self._notify_cancelled(handler)

    def on_reset(self, stream: ServerCall, code: int) -> None:
        self._cancel(stream)
        if not stream._has_responded:
            self.http2.count_overhead()

    def _cancel(self, call: ServerCall) -> None:
        call.record_completion(codes.CANCELLED)
        handler = call._handler
        call._handler = None
        call._connection = None
        self.clear_deadline(call)
        self._notify_cancelled(handler)

    def _notify_cancelled(self, handler: ServerStreamHandler | None) -> None:
        if handler is not None:
            try:
                handler.on_cancel()
            except Exception as error:  # a bug in the service
                self._on_bug(error)

    def on_queue_closed(self, stream: ServerCall) -> None:
        self._bulk_streams.pop(stream.id, None)
        self._release_room(stream)
        if stream.id in self._response_bytes:
            self.backlog.remove(self._response_bytes.pop(stream.id))
        if self._deferred_unary or self._deferred_bulk:
            self._on_output()  # `take_output` starts them

    def on_drain(self, stream: ServerCall) -> None:
        if stream.is_paused and not isinstance(stream, HttpCall):
            self.http2.release(stream)
            if self.http2.is_throttled:
                self._unfinished.update([stream])
        if stream._handler is not None:
            try:
                stream._handler.on_drain()
            except Exception as error:  # a bug in the service
                self._report_bug(stream, error)

    def on_ping(self, has_sent: bool) -> None:
        if self._allow_ping is not None and not self._allow_ping(has_sent, bool(self.http2.streams)):
            raise Http2ConnectionError(frames.ENHANCE_YOUR_CALM, "too_many_pings")

    def on_goaway(self, last_stream_id: int, code: int, details: str) -> None:
        """Does nothing: the client opens no more streams, and closes the connection itself."""


def _truncate(message: bytes) -> bytes:
    """Truncates the status message to MAX_STATUS_MESSAGE_BYTES, without splitting a %XX."""
    if len(message) <= MAX_STATUS_MESSAGE_BYTES:
        return message
    cut = message[:MAX_STATUS_MESSAGE_BYTES]
    percent = cut.rfind(b"%", len(cut) - 2)
    return cut if percent < 0 else cut[:percent]


def _unknown_method_message(path: bytes, methods: Methods) -> str:
    """Returns grpc-go's error message for an unknown method."""
    service, slash, method = path.decode("latin-1").removeprefix("/").rpartition("/")
    if not slash:
        return f"malformed method name: {path.decode('latin-1')!r}"
    prefix = f"/{service}/".encode("latin-1")
    if not any(known.startswith(prefix) for known in methods):
        return f"unknown service {service}"
    return f"unknown method {method} for service {service}"
