"""The sans-I/O client side of a gRPC connection: sends calls and reports their results by callbacks.

    connection.call_unary(path, payload, done)            done(Outcome), exactly once
    stream = connection.open_stream(path, on_message, on_end); stream.send(payload); stream.half_close(); stream.cancel()

    queued ──a stream is free──▶ started ──response, reset, lost──▶ done (one Outcome)      cancel(): done, without an Outcome

Calls beyond the server's limit of concurrent streams are queued, with their messages. Every call that is not cancelled
by the caller completes with one Outcome: a gRPC status, and whether the server can have received the call (`was_sent`).
A call that was not sent can safely be retried elsewhere.

Upstream: grpc-go's internal/transport/http2_client.go.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final, NamedTuple

from kvcluster.wire import codes, frames
from kvcluster.wire.blocks import encode_block
from kvcluster.wire.http2 import Http2, Http2Handler
from kvcluster.wire.limits import WireLimits
from kvcluster.wire.messages import InvalidMessage, MessageStream, send_message
from kvcluster.wire.metadata import Metadata, decode_metadata, encode_metadata, encode_timeout

# The message size is that of etcd's client, because a range can be far larger than any request. The windows are four times
# the server's, since most data flows to the client.
CLIENT_LIMITS: Final = WireLimits(
    max_message_bytes=2**31 - 1,
    connection_window_bytes=64 * 1024 * 1024,
    stream_window_bytes=4 * 1024 * 1024,
    max_overhead_frames=10_000,
)
MAX_CACHED_BLOCKS: Final = 256
"""Limit on encoded header blocks; it is several times the number of etcd's methods. Beyond it the cache is cleared."""


class Outcome(NamedTuple):
    """The result of a call: its gRPC status, the `payload` of a unary response, and the trailers' `metadata`."""

    code: int
    details: str
    payload: bytes = b""
    was_sent: bool = True
    metadata: Metadata = frozendict()

    @property
    def ok(self) -> bool:
        return self.code == codes.OK


Done = Callable[[Outcome], object]
OnMessage = Callable[[bytes], object]


class _ResponseHeaders(NamedTuple):
    http_status: bytes
    grpc_status: int | None
    details: str
    metadata: Metadata


class ClientStream(MessageStream):
    """One call. It calls `on_message` for each message, and `on_end` once, unless the caller cancels."""

    __slots__ = ("_connection", "_block", "_on_message", "_on_end", "_payload")

    def __init__(self, connection: ClientConnection, block: bytes, on_message: OnMessage | None, on_end: Done) -> None:
        MessageStream.__init__(self)
        self._connection: ClientConnection | None = connection
        self._block = block
        self._on_message = on_message
        self._on_end = on_end
        self._payload: bytes | None = None

    @property
    def is_open(self) -> bool:
        return self._connection is not None

    @property
    def is_unary(self) -> bool:
        return self._on_message is None

    def send(self, *chunks: bytes) -> None:
        """Sends one message. Does nothing if the stream is closed."""
        connection = self._connection
        if connection is None:
            return
        outbox = connection.http2.outbox
        if self.id:
            send_message(outbox, self, chunks)
        else:
            size = sum(map(len, chunks))
            outbox.enqueue(self, (size.to_bytes(5, "big"), *chunks), size + 5)

    def half_close(self) -> None:
        """Half-closes the stream. Responses can still arrive."""
        if self._connection is not None:
            if self.id:
                self._connection.http2.outbox.end(self)
            else:
                self.trailers = b""

    def cancel(self) -> None:
        """Cancels the call, without calling on_end."""
        connection, self._connection = self._connection, None
        if connection is not None:
            connection.drop(self)

    def hold(self) -> None:
        """Applies backpressure: sends no WINDOW_UPDATE for this stream until `release`."""
        if self._connection is not None:
            self._connection.http2.hold(self)

    def release(self) -> None:
        if self._connection is not None:
            self._connection.http2.release(self)

    def _finish(self, outcome: Outcome) -> None:
        if self._connection is not None:
            self._connection = None
            self._on_end(outcome)


class ClientConnection(Http2Handler):
    """A gRPC client connection. Pass received bytes to `receive`, and write what `take_output` returns."""

    def __init__(
        self,
        *,
        authority: str = "localhost",
        scheme: str = "http",
        limits: WireLimits = CLIENT_LIMITS,
        on_output: Callable[[], object] = lambda: None,
    ) -> None:
        self.limits = limits
        self.is_draining = False
        """Whether the server accepts no more calls, or all stream ids are used."""
        self.has_goaway_error = False
        """Whether a GOAWAY had an error code. Otherwise a connection that is draining ends gracefully."""
        self.pipeline: Any = None
        """The pipeline.Pipeline that has taken over the input, if any. Its calls are not in `http2.streams`."""
        self._next_id = 1
        self._scheme = scheme.encode()
        self._authority = authority.encode()
        self._blocks: dict[tuple[str, tuple[tuple[str, str | bytes], ...]], bytes] = {}
        self._waiting: dict[ClientStream, None] = {}
        self.http2 = Http2(self, is_client=True, limits=limits, on_output=on_output)
        self.take_output = self.http2.take_output

    @property
    def is_closed(self) -> bool:
        return self.http2.is_closed

    @property
    def call_count(self) -> int:
        pipelined = 0 if self.pipeline is None else len(self.pipeline.tokens)
        return len(self.http2.streams) + len(self._waiting) + pipelined

    def receive(self, data: bytes) -> None:
        """Processes received bytes. If the server violates the protocol, every call fails with UNAVAILABLE."""
        if self.pipeline is None:
            self.http2.receive(data)
        else:
            self.pipeline.receive(data)
        if self.http2.error is not None:
            self.connection_lost(f"protocol error: {self.http2.error.details}")
        elif self._waiting:  # streams may have closed, or the server may have raised its limit
            self._start_waiting()

    def call_unary(
        self,
        path: str,
        payload: bytes,
        done: Done,
        metadata: Metadata | None = None,
        *,
        timeout_s: float | None = None,
    ) -> ClientStream | None:
        """Starts a unary call. Returns its stream, to cancel it, or None if it failed at once (`done` was called).

        `timeout_s` is sent to the server; the caller should also cancel the call after that time. Raises ValueError for invalid
        metadata.
        """
        if self.is_draining or self.is_closed:
            done(Outcome(codes.UNAVAILABLE, "the connection accepts no more calls", was_sent=False))
            return None
        stream = ClientStream(self, self._block(path, metadata, timeout_s), None, done)
        if not self._waiting and len(self.http2.streams) < self.http2.max_peer_streams:
            self._begin(stream)
            send_message(self.http2.outbox, stream, (payload,), end_stream=True)
        else:
            self._waiting[stream] = None
            stream.send(payload)
            stream.half_close()
        return stream

    def open_stream(
        self,
        path: str,
        on_message: OnMessage,
        on_end: Done,
        metadata: Metadata | None = None,
        *,
        timeout_s: float | None = None,
    ) -> ClientStream:
        """Opens a stream, on which messages may be sent at once.

        Raises ConnectionError if the connection accepts no more calls, and ValueError for invalid metadata.
        """
        if self.is_draining or self.is_closed:
            raise ConnectionError("the connection accepts no more calls")
        stream = ClientStream(self, self._block(path, metadata, timeout_s), on_message, on_end)
        self._waiting[stream] = None
        self._start_waiting()
        return stream

    def _begin(self, stream: ClientStream) -> None:
        """Opens the HTTP/2 stream of a call."""
        http2 = self.http2
        stream.id = self._next_id
        stream.send_window = http2.outbox.stream_window
        stream.receive_window = http2.initial_receive_window
        self._next_id += 2
        if self._next_id > frames.MAX_STREAM_ID:
            self.is_draining = True
        http2.open(stream)
        http2.outbox.headers(stream, stream._block)

    def _block(self, path: str, metadata: Metadata | None, timeout_s: float | None) -> bytes:
        """Returns the encoded request headers. They can be cached, because they do not use HPACK's dynamic table."""
        key = (path, tuple(metadata.items()) if metadata else ())
        block = self._blocks.get(key)
        if block is None:
            block = encode_block(
                [
                    (b":method", b"POST"),
                    (b":scheme", self._scheme),
                    (b":path", path.encode()),
                    (b":authority", self._authority),
                    (b"te", b"trailers"),
                    (b"content-type", b"application/grpc"),
                    (b"user-agent", b"grpc-python-kvcluster/0.1"),
                    *(encode_metadata(metadata) if metadata else ()),
                ]
            )
            if len(self._blocks) >= MAX_CACHED_BLOCKS:
                self._blocks.clear()
            self._blocks[key] = block
        if timeout_s is not None:
            block += encode_block([(b"grpc-timeout", encode_timeout(timeout_s))])
        return block

    def _start_waiting(self) -> None:
        """Starts queued calls, as far as the server's limit allows."""
        streams = self.http2.streams
        while self._waiting and len(streams) < self.http2.max_peer_streams and not (self.is_draining or self.is_closed):
            stream = next(iter(self._waiting))
            del self._waiting[stream]
            self._begin(stream)
            if stream.queue:
                self.http2.outbox.pump_stream(stream)
            elif stream.trailers is not None:
                stream.trailers = None
                self.http2.outbox.end(stream)
        if self.is_draining:
            self._reject_waiting()

    def _reject_waiting(self) -> None:
        while self._waiting:
            stream = next(iter(self._waiting))
            self._remove_waiting(stream)
            stream._finish(Outcome(codes.UNAVAILABLE, "the connection accepts no more calls", was_sent=False))

    def _remove_waiting(self, stream: ClientStream) -> None:
        self._waiting.pop(stream, None)
        self.http2.outbox.forget(stream)

    def drop(self, stream: ClientStream) -> None:
        """Resets or dequeues a call that the caller has cancelled."""
        if stream.id:
            self.http2.reset(stream, frames.CANCEL)
            self._start_waiting()
        else:
            self._remove_waiting(stream)

    def connection_lost(self, details: str = "connection lost") -> None:
        """Handles a closed socket: every call fails with UNAVAILABLE."""
        self.http2.is_closed = True
        if self.pipeline is not None:
            self.pipeline.adopt_all()
        for stream in list(self.http2.streams.values()):
            self.http2.forget(stream)
            stream._finish(Outcome(codes.UNAVAILABLE, details))
        self._reject_waiting()

    # ---- Http2Handler ----

    def parse_headers(self, header_list: list[tuple[bytes, bytes]]) -> _ResponseHeaders:
        fields = dict(header_list)
        try:
            metadata = decode_metadata(header_list)
        except ValueError:  # invalid metadata is dropped; the response is still useful
            metadata = {}
        status = fields.get(b"grpc-status")
        return _ResponseHeaders(
            fields.get(b":status", b""),
            None if status is None else codes.parse_status(status),
            codes.decode_message(fields.get(b"grpc-message", b"")),
            metadata,
        )

    def on_open(self, stream_id: int, headers: _ResponseHeaders, end_stream: bool) -> None:
        """Does nothing: servers open no streams, because push is disabled."""

    def on_headers(self, stream: ClientStream, headers: _ResponseHeaders, end_stream: bool) -> None:
        status = headers.http_status
        if not end_stream:
            if status not in (b"", b"200") and not status.startswith(b"1"):
                self._end(
                    stream,
                    Outcome(codes.from_http_status(status), f"the server responded with HTTP {_format_status(status)}"),
                )
            return
        code = headers.grpc_status
        details = headers.details
        payload = stream._payload
        if code is None:
            code = codes.from_http_status(status)
            details = f"the response has no grpc-status (HTTP {_format_status(status) or 'status missing'})"
        elif code == codes.OK and (stream.partial is not None or (payload is None and stream.is_unary)):
            code, details = codes.INTERNAL, "the response ended without a message, or within one"
        self._end(stream, Outcome(code, details, payload or b"", True, headers.metadata))

    def on_data(self, stream: ClientStream, data: bytes, end_stream: bool) -> None:
        try:
            messages = stream.receive_data(data, self.limits.max_message_bytes) if data else ()
        except InvalidMessage as error:
            self._end(stream, Outcome(error.code, str(error)))
            return
        on_message = stream._on_message
        if on_message is None:
            if messages:
                if len(messages) > 1 or stream._payload is not None:
                    self._end(stream, Outcome(codes.INTERNAL, "a unary response has more than one message"))
                    return
                stream._payload = messages[0]
        else:
            for message in messages:
                if stream._connection is not None:
                    on_message(message)
        if end_stream:
            self._end(stream, Outcome(codes.INTERNAL, "the response ended without trailers"))

    def _end(self, stream: ClientStream, outcome: Outcome) -> None:
        if stream.local_ended and stream.remote_ended:
            self.http2.forget(stream)
        else:
            self.http2.reset(stream, frames.CANCEL)
        stream._finish(outcome)

    def on_reset(self, stream: ClientStream, code: int) -> None:
        details = f"the server reset the stream (HTTP/2 error {code})"
        stream._finish(Outcome(codes.from_http2_error(code), details, was_sent=code != frames.REFUSED_STREAM))

    def on_drain(self, stream: ClientStream) -> None:
        """Does nothing: senders check `queued_bytes` themselves."""

    def on_goaway(self, last_stream_id: int, code: int, details: str) -> None:
        """Fails the calls above `last_stream_id`, which the server has not processed. Earlier calls can finish."""
        self.is_draining = True
        if code != frames.NO_ERROR:
            self.has_goaway_error = True
        for stream in [stream for id, stream in self.http2.streams.items() if id > last_stream_id]:
            self.http2.forget(stream)
            stream._finish(Outcome(codes.UNAVAILABLE, f"the server is going away: {details}", was_sent=False))
        self._reject_waiting()


def _format_status(status: bytes) -> str:
    return status.decode("latin-1")
