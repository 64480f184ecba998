"""A sans-I/O HTTP/2 connection (RFC 9113) for clients and servers: parses received frames and calls a handler.

    receive(data) ─▶ frames ─▶ handler.on_open / on_headers / on_data / on_reset / on_goaway
    handler       ─▶ outbox (wire/outbox.py) ─▶ take_output()

It is independent of gRPC, sockets and time. The owner writes `take_output()` to the socket after each `receive` and whenever
`on_output` was called, and closes the socket once `is_closed` is set.

Flow control: our windows limit what the peer may send, and are replenished when half is used. After `hold`, the window of a
stream is not replenished, so the peer has to wait. After `set_throttled`, all streams have small windows, which only
`ensure_window` enlarges.

Errors of the peer (§5.4): a stream error resets the stream; a connection error sends GOAWAY and closes. `receive` never raises,
whatever the bytes. Frames for closed streams are ignored, because they may have been in flight when the stream closed (§5.1).

Upstream: golang.org/x/net/http2, and grpc-go's internal/transport/flowcontrol.go.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from kvcluster.wire import frames
from kvcluster.wire.blocks import FIELD_OVERHEAD_BYTES, MAX_CACHED_BLOCK_BYTES, BlockDecoder, BlockError
from kvcluster.wire.frames import (
    ACK,
    DATA,
    DEFAULT_FRAME_SIZE,
    DEFAULT_WINDOW,
    END_HEADERS,
    END_STREAM,
    FLOW_CONTROL_ERROR,
    FRAME_SIZE_ERROR,
    HAS_PRIORITY,
    HEADERS,
    PADDED,
    PROTOCOL_ERROR,
    frame,
)
from kvcluster.wire.limits import WireLimits
from kvcluster.wire.outbox import Outbox
from kvcluster.wire.stream import Http2Stream

_LAST_DATA: Final = bytes((DATA, END_STREAM))
"""Type and flags of a DATA frame that ends its stream."""

THROTTLED_WINDOW_BYTES: Final = 1024
"""The window of a new stream on a throttled connection.

Most requests fit into it, and need no further round trip. It is not much more than the stream itself costs.
"""

HEADER_BLOCK_CHECKS: Final = 30
"""A connection is closed if a header block stays incomplete for this many calls of `check_header_block`.

With a check each second, it equals the timeout for the headers of HTTP/1.1 (server/http/http_server.py).
"""

HEADER_BYTES_PER_FRAME: Final = 512
"""The part of a large header list that counts as one frame in `handled_count`.

Decoding so many bytes of Huffman code takes about as long as serving a small request.
"""

MAX_SETTINGS: Final = 100
"""The settings in one frame, as in Go's server. Each of them may change the window of every stream."""

OVERHEAD_DECAY: Final = 5
"""The amount by which each `decay_overhead` lowers the count of overhead frames.

A server calls it with every `expire`. A client that sends more of these frames between two calls eventually reaches the
limit.
"""


class Http2ConnectionError(Exception):
    """A connection error (§5.4.1): a protocol violation by the peer that closes the connection."""

    def __init__(self, code: int, details: str) -> None:
        super().__init__(details)
        self.code = code
        self.details = details


class Http2Handler:
    """The event callbacks of a connection, implemented by the gRPC server and client, and by the API server."""

    def parse_headers(self, header_list: list[tuple[bytes, bytes]]) -> Any:
        """Parses headers for `on_open` and `on_headers`. The result is cached, so it must depend only on the headers."""

    def on_open(self, stream_id: int, headers: Any, end_stream: bool) -> None:
        """Handles a stream that the peer has opened. It is only called on servers."""

    def on_headers(self, stream: Any, headers: Any, end_stream: bool) -> None: ...

    def on_data(self, stream: Any, data: bytes, end_stream: bool) -> None: ...

    def on_reset(self, stream: Any, code: int) -> None:
        """Handles a stream that was reset by the peer or because of a stream error."""

    def on_drain(self, stream: Any) -> None: ...

    def defer_reset(self, stream: Any) -> bool:
        """Handles a stream whose response is complete before its request. Only called on servers.

        Returns whether the handler sends the RST_STREAM itself, later. Otherwise it is sent at once.
        """
        return False

    def on_queue_closed(self, stream: Any) -> None:
        """Handles the end of a stream that had a queue, whose data is now sent or dropped. It must not send."""

    def on_received(self, streams: list[Any]) -> None:
        """Handles, at the end of `receive`, the streams whose request may be unfinished or was. Only called on servers."""

    def on_unfinished_closed(self, stream: Any) -> None:
        """Handles the end of a stream with `is_unfinished`."""

    def on_ping(self, has_sent: bool) -> None:
        """Handles a PING, which is already acknowledged. `has_sent`: we sent HEADERS or DATA since the previous one."""

    def on_ping_ack(self) -> None:
        """Handles the acknowledgment of a PING. The peer may send one without a PING of ours."""

    def on_goaway(self, last_stream_id: int, code: int, details: str) -> None: ...


class Http2:
    """One HTTP/2 connection. `streams` has its open streams, which `open` adds and `forget` removes."""

    __deletable__ = ("take_output", "_handler")  # required by mypyc

    def __init__(
        self,
        handler: Http2Handler,
        *,
        is_client: bool,
        limits: WireLimits,
        on_output: Callable[[], object],
        is_throttled: bool = False,
    ) -> None:
        self.streams: dict[int, Any] = {}
        self.is_closed = False
        self.error: Http2ConnectionError | None = None
        self.max_peer_streams = 2**31
        """The peer's limit of streams that we may open."""
        self.outbox = outbox = Outbox(on_output=on_output, on_ended=self._end_local, on_drain=handler.on_drain)
        self.take_output = outbox.take
        self._handler = handler
        self._is_client = is_client
        self._limits = limits
        self._blocks = BlockDecoder(limits.max_header_list_bytes)
        self._preface = b"" if is_client else frames.PREFACE
        """The bytes of the client's preface that have not been received yet."""
        self._buffer = b""
        self._is_between_blocks = False
        """Whether any frame type may follow: the peer's SETTINGS have arrived, and no header block is incomplete."""
        self.is_throttled = is_throttled
        self._receive_window = DEFAULT_WINDOW if is_throttled else limits.connection_window_bytes
        self._is_held = False
        """Whether the peer has to wait when the connection's window is used up (`set_held`)."""
        self._announced_window = THROTTLED_WINDOW_BYTES if is_throttled else limits.stream_window_bytes
        """The INITIAL_WINDOW_SIZE of our latest SETTINGS."""
        self._unacknowledged_settings = 1
        self.initial_receive_window = max(self._announced_window, DEFAULT_WINDOW)
        """Receive window of new streams. The peer may use a former one until it has acknowledged our SETTINGS (§6.9.2)."""
        self.received: dict[Http2Stream, None] = {}
        """The streams for `on_received`. The handler may remove those for which it needs no call."""
        self._partial_headers: tuple[int, bytearray, int] | None = None
        """The incomplete header block: stream id, bytes received so far, flags of the HEADERS frame."""
        self._header_block_checks = 0
        self._highest_id = 0
        self.handled_count = 0
        """Number of frames and messages handled by the current `receive`. A costly frame counts several times."""
        self.has_more = False
        """Whether input is left over. If so, call `receive` again after serving other connections, even with b""."""
        self._overhead_frames = 0
        self._granted = 0
        """Sum of the peer's WINDOW_UPDATEs for the connection, from which the DATA bytes sent are computed."""
        self._sent_at_ping = -1
        settings = {
            frames.MAX_CONCURRENT_STREAMS: limits.max_concurrent_streams,
            frames.INITIAL_WINDOW_SIZE: self._announced_window,
            frames.MAX_HEADER_LIST_SIZE: limits.max_header_list_bytes,
        }
        if is_client:
            settings[frames.ENABLE_PUSH] = 0
            del settings[frames.MAX_CONCURRENT_STREAMS]
            outbox.output.append(frames.PREFACE)
        outbox.output.append(frames.settings_frame(settings))
        if self._receive_window > DEFAULT_WINDOW:
            outbox.output.append(frames.window_update(0, self._receive_window - DEFAULT_WINDOW))

    # ---- received frames ----

    def receive(self, data: bytes) -> None:
        """Handles received bytes, which may be split anywhere. Check take_output and is_closed afterward."""
        if self.is_closed:
            return
        try:
            if not self.outbox.is_writable and len(self.outbox.output) > self._limits.max_unsent_frames:
                raise Http2ConnectionError(frames.ENHANCE_YOUR_CALM, "the peer does not read the replies")
            if self._preface:
                data = self._receive_preface(data)
            if self._buffer:
                data = self._buffer + data
            at, end = 0, len(data)
            self.handled_count = 0
            self.has_more = False
            max_handled = self._limits.max_frames_per_receive
            while end - at >= 9 and not self.is_closed:
                if self.handled_count >= max_handled:
                    self.has_more = True
                    break
                self.handled_count += 1
                length = data[at] << 16 | data[at + 1] << 8 | data[at + 2]
                if length > DEFAULT_FRAME_SIZE:  # we never announce another MAX_FRAME_SIZE
                    raise Http2ConnectionError(FRAME_SIZE_ERROR, f"a frame of {length} bytes is too large")
                stop = at + 9 + length
                if stop > end:
                    break
                kind, flags = data[at + 3], data[at + 4]
                stream_id = (data[at + 5] & 0x7F) << 24 | data[at + 6] << 16 | data[at + 7] << 8 | data[at + 8]
                payload = data[at + 9 : stop]
                at = stop
                if not self._is_between_blocks:
                    self._check_order(kind, flags)
                if kind == DATA:
                    self._receive_data(stream_id, flags, payload)
                elif kind == HEADERS:
                    opened = self._receive_headers(stream_id, flags, payload)
                    id_end = at - length
                    if opened is not None and data[at + 3 : at + 9] == _LAST_DATA + data[id_end - 4 : id_end]:
                        at = self._receive_final_data(opened, data, at)
                    if opened is not None and not opened.remote_ended:
                        self.received[opened] = None
                elif kind in _CONTROL:
                    _CONTROL[kind](self, stream_id, flags, payload)
                else:  # unknown frames are ignored (§5.5)
                    self.count_overhead()
            self._buffer = data[at:]
            if self.received:
                self._report_received()
        except Http2ConnectionError as error:
            self._fail_connection(error)

    def _report_received(self) -> None:
        # Most requests that were split over frames are complete by now.
        streams = [stream for stream in self.received if stream.is_unfinished or not stream.remote_ended]
        self.received.clear()
        if streams:
            self._handler.on_received(streams)

    def _check_order(self, kind: int, flags: int) -> None:
        """Checks that the first frame is SETTINGS (§3.4), and that no frame interrupts a header block (§6.10)."""
        if self._partial_headers is not None:
            if kind != frames.CONTINUATION:
                raise Http2ConnectionError(PROTOCOL_ERROR, "a header block was interrupted")
        elif kind != frames.SETTINGS or flags & ACK:
            raise Http2ConnectionError(PROTOCOL_ERROR, "the first frame is not SETTINGS")

    def _receive_preface(self, data: bytes) -> bytes:
        """Checks the client's first 24 bytes (§3.4). Returns the bytes after them."""
        preface = self._preface
        common = min(len(preface), len(data))
        if data[:common] != preface[:common]:
            raise Http2ConnectionError(PROTOCOL_ERROR, "not an HTTP/2 connection preface")
        self._preface = preface[common:]
        return data[common:]

    def _receive_final_data(self, stream: Http2Stream, data: bytes, at: int) -> int:
        """Handles the DATA frame at `at`, which ends a stream that the peer has just opened. This is the common case.

        Returns the position after the frame, or `at` if `_receive_data` has to handle it.
        """
        length = data[at] << 16 | data[at + 1] << 8 | data[at + 2]
        end = at + 9 + length
        window = self._receive_window - length
        if (
            end > len(data)
            or length > DEFAULT_FRAME_SIZE
            or window < self._limits.connection_window_bytes // 2
            or stream.remote_ended
        ):
            return at
        self.handled_count += 1
        self._receive_window = window
        stream.remote_ended = True
        self._handler.on_data(stream, data[at + 9 : end], True)
        return end

    def _receive_data(self, stream_id: int, flags: int, payload: bytes) -> None:
        length = len(payload)
        self._receive_window -= length
        if self._receive_window < 0:
            raise Http2ConnectionError(FLOW_CONTROL_ERROR, "more data than the connection's window")
        if self._receive_window < self._limits.connection_window_bytes // 2:
            self._replenish_connection_window()
        if flags & PADDED:
            payload = _unpad(payload)
        stream: Http2Stream | None = self.streams.get(stream_id)
        if stream is None:
            self._check_not_idle(stream_id)
            return
        end_stream = flags & END_STREAM != 0
        stream.receive_window -= length
        if stream.remote_ended or (stream.receive_window < 0 and length):  # SETTINGS can make a window negative
            self.fail_stream(stream, frames.STREAM_CLOSED if stream.remote_ended else FLOW_CONTROL_ERROR)
            return
        if not self._is_client:
            self.received[stream] = None
        if end_stream:
            stream.remote_ended = True
        else:
            if not payload:
                self.count_overhead()
            if not stream.is_paused:
                self._replenish_window(stream)
        self._handler.on_data(stream, payload, end_stream)

    def _replenish_connection_window(self) -> None:
        window = self._limits.connection_window_bytes
        if self.is_throttled and self._unacknowledged_settings:
            return  # until then, the peer could use the large windows of its streams, and of new ones
        if not self._is_held and self._receive_window < window // 2:
            self.outbox.put(frames.window_update(0, window - self._receive_window))
            self._receive_window = window

    def _replenish_window(self, stream: Http2Stream) -> None:
        window = self._limits.stream_window_bytes
        if stream.receive_window < window // 2 and not self.is_throttled:
            self.outbox.put(frames.window_update(stream.id, window - stream.receive_window))
            stream.receive_window = window

    def _receive_headers(self, stream_id: int, flags: int, payload: bytes) -> Http2Stream | None:
        """Handles a HEADERS frame. Returns the stream if the frame opens one."""
        if flags & (PADDED | HAS_PRIORITY | END_HEADERS) != END_HEADERS:
            payload = _unwrap(flags, payload)
            if not flags & END_HEADERS:
                self._partial_headers = (stream_id, bytearray(payload), flags)
                self._header_block_checks = 0
                self._is_between_blocks = False
                return None
        headers = self._blocks.cache.get(payload)
        if headers is None:
            headers = self._decode(payload)
        stream: Http2Stream | None = self.streams.get(stream_id)
        if stream is None:
            if stream_id <= self._highest_id or not stream_id & 1 or self._is_client:
                self._check_not_idle(stream_id)
                return None
            self._highest_id = stream_id
            self._handler.on_open(stream_id, headers, flags & END_STREAM != 0)
            return self.streams.get(stream_id)
        if stream.remote_ended:
            self.fail_stream(stream, frames.STREAM_CLOSED)
        else:
            stream.remote_ended = end_stream = flags & END_STREAM != 0
            if stream.is_unfinished:
                self.received[stream] = None
            self._handler.on_headers(stream, headers, end_stream)
        return None

    def _receive_continuation(self, stream_id: int, flags: int, payload: bytes) -> None:
        if self._partial_headers is None or self._partial_headers[0] != stream_id:
            raise Http2ConnectionError(PROTOCOL_ERROR, "CONTINUATION without HEADERS")
        _, block, first_flags = self._partial_headers
        block += payload
        if len(block) > self._limits.max_header_list_bytes:
            raise Http2ConnectionError(frames.ENHANCE_YOUR_CALM, "header block too large")
        if not payload:
            self.count_overhead()
        if flags & END_HEADERS:
            self._partial_headers = None
            self._is_between_blocks = True
            opened = self._receive_headers(stream_id, END_HEADERS | first_flags & END_STREAM, bytes(block))
            if opened is not None:
                self.received[opened] = None

    def _decode(self, block: bytes) -> Any:
        try:
            header_list, is_stable = self._blocks.decode(block)
        except BlockError as error:
            raise Http2ConnectionError(frames.COMPRESSION_ERROR, str(error)) from error
        headers = self._handler.parse_headers(header_list)
        # A short block can name long fields of the table many times, so its cost is that of the decoded list.
        list_bytes = 0
        for name, value in header_list:
            list_bytes += len(name) + len(value) + FIELD_OVERHEAD_BYTES
        if list_bytes > MAX_CACHED_BLOCK_BYTES:
            self.handled_count += list_bytes // HEADER_BYTES_PER_FRAME
        elif is_stable:
            self._blocks.store(block, headers)
        return headers

    def _check_not_idle(self, stream_id: int) -> None:
        """Ignores a frame for a closed stream, and raises Http2ConnectionError for an idle stream (§5.1)."""
        if stream_id > self._highest_id or not stream_id & 1:  # only clients open streams, with odd ids
            raise Http2ConnectionError(PROTOCOL_ERROR, f"a frame for stream {stream_id}, which was never opened")

    def _receive_settings(self, stream_id: int, flags: int, payload: bytes) -> None:
        if stream_id:
            raise Http2ConnectionError(PROTOCOL_ERROR, "SETTINGS for a stream")
        if len(payload) % 6 or (flags & ACK and payload):
            raise Http2ConnectionError(FRAME_SIZE_ERROR, "malformed SETTINGS")
        if flags & ACK:
            self._receive_settings_ack()
            return
        if len(payload) > 6 * MAX_SETTINGS:
            raise Http2ConnectionError(PROTOCOL_ERROR, "too many settings in one frame")
        self._is_between_blocks = True
        self.handled_count += len(payload) // 6
        self.count_overhead()
        for key, value in frames.parse_settings(payload):
            self._receive_setting(key, value)
        self.outbox.put(frame(frames.SETTINGS, ACK, 0))
        self.outbox.pump()

    def _receive_settings_ack(self) -> None:
        """Handles the acknowledgment of our SETTINGS, after which the peer respects our windows."""
        if self._unacknowledged_settings:
            self._unacknowledged_settings -= 1
        if not self._unacknowledged_settings:
            self._apply_announced_window()
            self._replenish_connection_window()

    def _apply_announced_window(self) -> None:
        change = self._announced_window - self.initial_receive_window
        self.initial_receive_window = self._announced_window
        if change:
            for stream in self.streams.values():
                stream.receive_window += change
                if not stream.is_paused and not stream.remote_ended:
                    self._replenish_window(stream)

    def _receive_setting(self, key: int, value: int) -> None:
        """Applies a setting (§6.5.2). Ignores unknown settings, and settings of unused features."""
        outbox = self.outbox
        if key == frames.INITIAL_WINDOW_SIZE:
            if value > frames.MAX_WINDOW:
                raise Http2ConnectionError(FLOW_CONTROL_ERROR, "INITIAL_WINDOW_SIZE is too large")
            change = value - outbox.stream_window
            for stream in self.streams.values():
                stream.send_window += change
                if stream.send_window > frames.MAX_WINDOW:
                    raise Http2ConnectionError(FLOW_CONTROL_ERROR, "INITIAL_WINDOW_SIZE makes a window too large")
            outbox.stream_window = value
        elif key == frames.MAX_FRAME_SIZE:
            if not DEFAULT_FRAME_SIZE <= value < 2**24:
                raise Http2ConnectionError(PROTOCOL_ERROR, "MAX_FRAME_SIZE is out of range")
            outbox.max_frame = value
        elif key == frames.MAX_CONCURRENT_STREAMS:
            self.max_peer_streams = value
        elif key == frames.HEADER_TABLE_SIZE:
            outbox.needs_table_size_update = outbox.needs_table_size_update or value < frames.DEFAULT_TABLE_SIZE
        elif key == frames.ENABLE_PUSH and value > (0 if self._is_client else 1):
            raise Http2ConnectionError(PROTOCOL_ERROR, "ENABLE_PUSH is out of range")

    def _receive_ping(self, stream_id: int, flags: int, payload: bytes) -> None:
        if stream_id:
            raise Http2ConnectionError(PROTOCOL_ERROR, "PING for a stream")
        if len(payload) != 8:
            raise Http2ConnectionError(FRAME_SIZE_ERROR, "malformed PING")
        if not flags & ACK:
            sent = self.sent_data_bytes
            if sent == self._sent_at_ping:  # gRPC clients send a PING with each burst of data to measure the connection
                self.count_overhead()
            has_sent = sent != self._sent_at_ping or self.outbox.has_sent_headers
            self._sent_at_ping = sent
            self.outbox.has_sent_headers = False
            self.outbox.put(frame(frames.PING, ACK, 0, payload))
            self._handler.on_ping(has_sent)
        else:
            self._handler.on_ping_ack()

    def _receive_window_update(self, stream_id: int, flags: int, payload: bytes) -> None:
        if len(payload) != 4:
            raise Http2ConnectionError(FRAME_SIZE_ERROR, "malformed WINDOW_UPDATE")
        increment = int.from_bytes(payload, "big") & 0x7FFFFFFF
        if stream_id == 0:
            if not increment:
                raise Http2ConnectionError(PROTOCOL_ERROR, "a window increment of 0")
            self._granted += increment
            self.outbox.window += increment
            if self.outbox.window > frames.MAX_WINDOW:
                raise Http2ConnectionError(FLOW_CONTROL_ERROR, "the connection's window is too large")
            self.outbox.pump()
            return
        stream = self.streams.get(stream_id)
        if stream is None:
            self._check_not_idle(stream_id)
            return
        stream.send_window += increment
        if not increment:
            self.fail_stream(stream, PROTOCOL_ERROR)
        elif stream.send_window > frames.MAX_WINDOW:
            self.fail_stream(stream, FLOW_CONTROL_ERROR)
        else:
            self.outbox.pump_stream(stream)

    def _receive_rst_stream(self, stream_id: int, flags: int, payload: bytes) -> None:
        if len(payload) != 4:
            raise Http2ConnectionError(FRAME_SIZE_ERROR, "malformed RST_STREAM")
        stream = self.streams.get(stream_id)
        if stream is None:
            self._check_not_idle(stream_id)
        else:
            self.forget(stream)
            self._handler.on_reset(stream, int.from_bytes(payload, "big"))

    def _receive_goaway(self, stream_id: int, flags: int, payload: bytes) -> None:
        if stream_id:
            raise Http2ConnectionError(PROTOCOL_ERROR, "GOAWAY for a stream")
        if len(payload) < 8:
            raise Http2ConnectionError(FRAME_SIZE_ERROR, "malformed GOAWAY")
        last = int.from_bytes(payload[:4], "big") & 0x7FFFFFFF
        self._handler.on_goaway(last, int.from_bytes(payload[4:8], "big"), payload[8:].decode("utf-8", "replace"))

    def _receive_push_promise(self, stream_id: int, flags: int, payload: bytes) -> None:
        raise Http2ConnectionError(PROTOCOL_ERROR, "PUSH_PROMISE is disabled")

    def _receive_priority(self, stream_id: int, flags: int, payload: bytes) -> None:
        """Validates the format of a PRIORITY frame, which is deprecated (§5.3) and otherwise ignored."""
        self.count_overhead()
        if not stream_id:
            raise Http2ConnectionError(PROTOCOL_ERROR, "PRIORITY for stream 0")
        if len(payload) != 5:
            raise Http2ConnectionError(FRAME_SIZE_ERROR, "malformed PRIORITY")

    def count_overhead(self) -> None:
        """Counts a frame that costs work but has no data. Raises Http2ConnectionError above `limits.max_overhead_frames`."""
        self._overhead_frames += 1
        if self._overhead_frames > self._limits.max_overhead_frames:
            raise Http2ConnectionError(frames.ENHANCE_YOUR_CALM, "too many frames without data")

    def decay_overhead(self, frame_count: int = OVERHEAD_DECAY) -> None:
        """Lowers the count of overhead frames. Call it as time passes, to keep normal clients below the limit."""
        if self._overhead_frames:
            self._overhead_frames -= min(self._overhead_frames, frame_count)

    @property
    def has_overhead(self) -> bool:
        """Whether `decay_overhead` has work."""
        return self._overhead_frames > 0

    @property
    def has_partial_headers(self) -> bool:
        """Whether `check_header_block` has work."""
        return self._partial_headers is not None

    def check_header_block(self) -> None:
        """Closes the connection if the peer does not complete a header block, which no other frame may interrupt."""
        if self._partial_headers is None or self.is_closed:
            return
        self._header_block_checks += 1
        if self._header_block_checks > HEADER_BLOCK_CHECKS:
            self._fail_connection(Http2ConnectionError(frames.ENHANCE_YOUR_CALM, "a header block was not completed"))

    def _fail_connection(self, error: Http2ConnectionError) -> None:
        self.error = error
        self.is_closed = True
        last = 0 if self._is_client else self._highest_id
        self.outbox.put(frames.goaway(last, error.code, error.details))

    # ---- called by the handler ----

    def open(self, stream: Any) -> None:
        """Adds a stream that we or the peer opened."""
        self.streams[stream.id] = stream
        if self._is_client:
            self._highest_id = stream.id

    def break_cycles(self) -> None:
        """Breaks reference cycles. The connection cannot be used afterward."""
        self.outbox.break_cycles()
        del self.take_output, self._handler

    def _end_local(self, stream: Http2Stream) -> None:
        """Half-closes the local side. On a server this completes the call, and resets a client that still sends (§8.1)."""
        stream.local_ended = True
        if self._overhead_frames:
            self._overhead_frames -= 1
        if stream.remote_ended:
            self.forget(stream)
        elif not self._is_client:
            if self._handler.defer_reset(stream):
                self.forget(stream)
            else:
                self.reset(stream, frames.NO_ERROR)

    def reset(self, stream: Http2Stream, code: int) -> None:
        """Closes a stream with RST_STREAM, at the handler's request."""
        if self.streams.get(stream.id) is stream:
            self.outbox.put(frames.rst_stream(stream.id, code))
            self.forget(stream)

    def fail_stream(self, stream: Any, code: int) -> None:
        """Resets a stream because of a stream error (§5.4.2), and notifies the handler."""
        self.reset(stream, code)
        self._handler.on_reset(stream, code)
        self.count_overhead()  # last, because it may raise, and the stream must not stay open

    def forget(self, stream: Http2Stream) -> None:
        """Removes a closed stream and drops its queued data."""
        if self.streams.pop(stream.id, None) is None:
            return
        if stream.is_unfinished:
            self._handler.on_unfinished_closed(stream)
        if stream.queue is not None:
            self.outbox.forget(stream)
            self._handler.on_queue_closed(stream)

    def hold(self, stream: Http2Stream) -> None:
        """Stops replenishing the stream's window: the peer may use up the rest, then has to wait."""
        stream.is_paused = True

    def release(self, stream: Http2Stream) -> None:
        stream.is_paused = False
        if not stream.remote_ended and stream.id in self.streams:
            self._replenish_window(stream)

    def set_held(self, is_held: bool) -> None:
        """Does for the connection's window what `hold` and `release` do for the window of a stream."""
        self._is_held = is_held
        self._replenish_connection_window()

    def set_throttled(self, is_throttled: bool) -> None:
        """Shrinks the windows of all streams, also of future ones, to at most THROTTLED_WINDOW_BYTES, or restores them."""
        if is_throttled == self.is_throttled:
            return
        self.is_throttled = is_throttled
        self._announced_window = THROTTLED_WINDOW_BYTES if is_throttled else self._limits.stream_window_bytes
        self._unacknowledged_settings += 1
        self.outbox.put(frames.settings_frame({frames.INITIAL_WINDOW_SIZE: self._announced_window}))
        if (
            self._announced_window > self.initial_receive_window
        ):  # the peer may use it before its acknowledgment arrives
            self._apply_announced_window()

    def ensure_window(self, stream: Http2Stream, size_bytes: int) -> None:
        """Enlarges the window of a stream to `size_bytes`, as the peer sees it once it has our latest SETTINGS."""
        window = stream.receive_window + self._announced_window - self.initial_receive_window
        if window < size_bytes:
            self.outbox.put(frames.window_update(stream.id, size_bytes - window))
            stream.receive_window += size_bytes - window

    @property
    def are_settings_acknowledged(self) -> bool:
        """Whether the peer has confirmed that it knows our latest SETTINGS."""
        return not self._unacknowledged_settings

    @property
    def sent_data_bytes(self) -> int:
        """The number of bytes that were sent in DATA frames so far."""
        return DEFAULT_WINDOW + self._granted - self.outbox.window

    def ping(self, payload: bytes) -> None:
        """Sends a PING frame with a payload of eight bytes."""
        self.outbox.put(frame(frames.PING, 0, 0, payload))

    def go_away(self, details: str = "") -> None:
        """Sends GOAWAY: no new streams are accepted, open ones can finish."""
        self.outbox.put(frames.goaway(0 if self._is_client else self._highest_id, frames.NO_ERROR, details))

    def set_writable(self, is_writable: bool) -> None:
        """Sets whether the socket is writable. While it is not, messages wait in the queues of their streams."""
        self.outbox.is_writable = is_writable
        if is_writable:
            self.outbox.pump()


def _unwrap(flags: int, payload: bytes) -> bytes:
    """Removes padding and priority from the payload of a HEADERS frame (§6.2)."""
    if flags & PADDED:
        payload = _unpad(payload)
    if not flags & HAS_PRIORITY:
        return payload
    if len(payload) < 5:
        raise Http2ConnectionError(FRAME_SIZE_ERROR, "HEADERS frame too short for its priority fields")
    return payload[5:]


def _unpad(payload: bytes) -> bytes:
    if not payload or payload[0] >= len(payload):
        raise Http2ConnectionError(PROTOCOL_ERROR, "padding longer than its frame")
    return payload[1 : len(payload) - payload[0]]


_CONTROL: Final[dict[int, Callable[[Http2, int, int, bytes], None]]] = {
    frames.PRIORITY: Http2._receive_priority,
    frames.RST_STREAM: Http2._receive_rst_stream,
    frames.SETTINGS: Http2._receive_settings,
    frames.PUSH_PROMISE: Http2._receive_push_promise,
    frames.PING: Http2._receive_ping,
    frames.GOAWAY: Http2._receive_goaway,
    frames.WINDOW_UPDATE: Http2._receive_window_update,
    frames.CONTINUATION: Http2._receive_continuation,
}
