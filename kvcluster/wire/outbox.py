"""Sends the frames of an HTTP/2 connection in order, with flow control (RFC 9113 §5.2, §6.9).

    headers, data, end    ─▶ `output`                       if the windows allow it and the socket is writable
                       ─▶ the stream's queue ─▶ `output`    later: after a WINDOW_UPDATE, SETTINGS, or when the socket is writable

Invariant: while the connection's window is open, the socket writable and `output` is not full, every stream with queued data
has an empty window of its own. So an event of one stream only releases data of that stream; events of the connection serve all
streams in turn, one burst of frames each.

Only DATA is flow-controlled. HEADERS and control frames go to `output` at once; a stream's trailers wait for its queue.

The peer may allow more than our memory can hold, so `output` takes at most MAX_OUTPUT_BYTES of DATA; `take` drains it.

A stream's gRPC messages (messages.py) between two calls of `take` share DATA frames: a watch stream sends one message
per watcher, and every frame costs both sides time.
A frame can grow until it is full or `take` is called. Its place in `output` is that of its first
message, so the order within the stream is kept.

Upstream: grpc-go's internal/transport/controlbuf.go (loopyWriter).
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence
from typing import Any, Final

from kvcluster.wire import frames
from kvcluster.wire.frames import (
    DATA,
    DEFAULT_FRAME_SIZE,
    DEFAULT_WINDOW,
    END_HEADERS,
    END_STREAM,
    HEADERS,
    frame_header,
)
from kvcluster.wire.method import HIGH_WATER_BYTES, LOW_WATER_BYTES
from kvcluster.wire.stream import Http2Stream

MAX_OUTPUT_BYTES: Final = 4 * 1024 * 1024
"""Two messages of the largest default size. Further DATA waits in the queues of the streams."""

BURST_BYTES: Final = 256 * 1024
"""The amount of queued data that a stream sends before it is the turn of the next one.

The bookkeeping costs several times as much as cutting a frame, so it is done once for sixteen frames of the default size.
"""

_EMPTY_TABLE: Final = b"\x20"
"""The HPACK instruction that sets the dynamic table's size to 0 (RFC 7541 §6.3). Our table is always empty."""


class Outbox:
    """The output buffer of one connection.

    Args:
        on_output: Called when output becomes available, or begins to be queued.
        on_ended: Called with a stream whose END_STREAM flag was sent.
        on_drain: Called with a stream whose queue has fallen below LOW_WATER_BYTES after being above HIGH_WATER_BYTES.
    """

    __slots__ = (
        "output",
        "window",
        "stream_window",
        "max_frame",
        "capacity",
        "is_writable",
        "queued_bytes",
        "has_sent_headers",
        "needs_table_size_update",
        "waiting",
        "_open",
        "on_output",
        "on_ended",
        "_on_drain",
    )
    __deletable__ = ("on_output", "on_ended", "_on_drain")  # required by mypyc

    def __init__(
        self,
        *,
        on_output: Callable[[], object],
        on_ended: Callable[[Any], object],
        on_drain: Callable[[Any], object],
    ) -> None:
        self.output: list[bytes | memoryview] = []
        self.window = DEFAULT_WINDOW
        self.stream_window = DEFAULT_WINDOW
        """Send window of new streams: the peer's INITIAL_WINDOW_SIZE."""
        self.max_frame = DEFAULT_FRAME_SIZE
        self.capacity = MAX_OUTPUT_BYTES
        """Number of DATA bytes that `output` still accepts."""
        self.is_writable = True
        self.queued_bytes = 0
        self.has_sent_headers = False
        """Whether `headers` was called since the peer's last PING."""
        self.needs_table_size_update = False
        """Whether the peer has reduced the size of our dynamic table, which the next header block must confirm."""
        self.waiting: dict[int, Http2Stream] = {}
        """The streams with queued data, in the order in which they are served."""
        self._open: list[Http2Stream] = []
        """Streams with a DATA frame that can still grow."""
        self.on_output = on_output
        self.on_ended = on_ended
        self._on_drain = on_drain

    def break_cycles(self) -> None:
        """Breaks reference cycles. The outbox cannot be used afterward."""
        del self.on_output, self.on_ended, self._on_drain

    @property
    def can_send(self) -> bool:
        """Whether DATA can be sent at all."""
        return self.is_writable and self.window > 0 and self.capacity > 0

    @property
    def data_bytes(self) -> int:
        """Number of DATA bytes in `output`."""
        return MAX_OUTPUT_BYTES - self.capacity

    def put(self, frame: bytes) -> None:
        """Sends a frame that is not flow-controlled."""
        if not self.output:
            self.on_output()
        self.output.append(frame)

    def take(self) -> list[bytes | memoryview]:
        """Returns the pending output, in order. If more remains, on_output has been called."""
        if self._open:
            self._close_frames()
        output, self.output = self.output, []
        self.capacity = MAX_OUTPUT_BYTES
        if self.waiting:
            self.pump()
        return output

    def headers(self, stream: Http2Stream, block: bytes, *, end_stream: bool = False) -> None:
        """Sends a header block. `end_stream` sets the END_STREAM flag."""
        if self.needs_table_size_update:
            self.needs_table_size_update = False
            block = _EMPTY_TABLE + block
        self.has_sent_headers = True
        flags = END_HEADERS | END_STREAM if end_stream else END_HEADERS
        if len(block) <= self.max_frame:
            self.put(frame_header(HEADERS, flags, stream.id, len(block)) + block)
        else:
            self._put_with_continuation(stream.id, block, flags)
        if end_stream:
            self.on_ended(stream)

    def _put_with_continuation(self, stream_id: int, block: bytes, flags: int) -> None:
        """Sends HEADERS and CONTINUATION frames, with nothing in between (§6.10)."""
        pieces = [block[at : at + self.max_frame] for at in range(0, len(block), self.max_frame)]
        kind, flags = HEADERS, flags & ~END_HEADERS
        for piece in pieces[:-1]:
            self.put(frames.frame(kind, flags, stream_id, piece))
            kind, flags = frames.CONTINUATION, 0
        self.put(frames.frame(kind, END_HEADERS, stream_id, pieces[-1]))

    def data(self, stream: Http2Stream, data: bytes, *, end_stream: bool = False) -> None:
        """Sends or queues a part of a body, which is not copied. `end_stream` sets END_STREAM, so no trailers follow."""
        length = len(data)
        if (
            length <= stream.send_window
            and length <= self.window
            and length <= self.max_frame
            and length <= self.capacity
            and self.is_writable
            and not stream.queue
        ):
            stream.send_window -= length
            self.window -= length
            self.capacity -= length
            output = self.output
            if not output:
                self.on_output()
            output.append(frame_header(DATA, END_STREAM if end_stream else 0, stream.id, length))
            output.append(data)
            if end_stream:
                self.on_ended(stream)
        elif length:
            if end_stream:
                stream.trailers = b""
            self.enqueue(stream, (data,), length)
            self.pump_stream(stream)
            if stream.queued_bytes > HIGH_WATER_BYTES:
                stream.is_slow = True
        elif end_stream:
            self.end(stream)

    def open_frame(self, stream: Http2Stream, length: int, pieces: list[bytes]) -> None:
        """Begins a new DATA frame that can grow. The stream's previous frame, if any, is full and gets closed."""
        if stream.frame:
            self.close_frame(stream)
        else:
            self._open.append(stream)
        output = self.output
        if not output:
            self.on_output()
        stream.frame = pieces
        stream.frame_bytes = length
        stream.frame_at = len(output)
        output.append(b"")

    def close_frame(self, stream: Http2Stream) -> None:
        """Completes the stream's DATA frame that can grow, so that further data follows it."""
        pieces, stream.frame = stream.frame, None
        if pieces:
            header = frame_header(DATA, 0, stream.id, stream.frame_bytes)
            self.output[stream.frame_at] = b"".join((header, *pieces))

    def _close_frames(self) -> None:
        streams, self._open = self._open, []
        for stream in streams:
            self.close_frame(stream)

    def enqueue(self, stream: Http2Stream, chunks: Sequence[bytes], size_bytes: int) -> None:
        """Adds chunks with a total size of `size_bytes` to the stream's queue."""
        if stream.queue is None:
            stream.queue = deque()
        if not self.queued_bytes and not self.output:
            self.on_output()  # the owner limits what its connections have queued
        stream.queue.extend(filter(None, chunks))  # an empty chunk at the end would wait for a window
        stream.queued_bytes += size_bytes
        self.queued_bytes += size_bytes

    def end(self, stream: Http2Stream, trailers: bytes = b"") -> None:
        """Half-closes the stream after the queued data, with or without trailers."""
        if stream.local_ended or stream.trailers is not None:
            return
        if stream.queue:
            stream.trailers = trailers
        elif trailers:
            self.headers(stream, trailers, end_stream=True)
        else:
            self.put(frame_header(DATA, END_STREAM, stream.id, 0))
            self.on_ended(stream)

    def forget(self, stream: Http2Stream) -> None:
        """Drops the queued data of a closed stream."""
        self.waiting.pop(stream.id, None)
        self.queued_bytes -= stream.queued_bytes
        stream.queue = None
        stream.queued_bytes = 0

    def pump(self) -> None:
        """Sends queued data as far as the windows allow, one burst per stream in turn."""
        drained: list[Http2Stream] = []
        progress = True
        while progress and self.waiting and self.can_send:
            progress = False
            for stream in list(self.waiting.values()):
                if stream.send_window > 0 and self.can_send:
                    # It moves to the end, or the first streams would use up every small WINDOW_UPDATE.
                    self.waiting[stream.id] = self.waiting.pop(stream.id)
                    self._pump_burst(stream, drained)
                    progress = True
        for stream in drained:
            self._on_drain(stream)

    def pump_stream(self, stream: Http2Stream) -> None:
        """Sends queued data of one stream, after its window has grown or data was queued."""
        if not stream.queue:
            return
        self.waiting[stream.id] = stream
        drained: list[Http2Stream] = []
        while stream.queue and stream.send_window > 0 and self.can_send:
            self._pump_burst(stream, drained)
        if drained:
            self._on_drain(stream)

    def _pump_burst(self, stream: Http2Stream, drained: list[Http2Stream]) -> None:
        """Sends up to BURST_BYTES of a stream's queue. Adds the stream to `drained` if its sender should resume."""
        queue = stream.queue
        assert queue
        if stream.frame:
            self.close_frame(stream)  # queued data follows it
        share = max(self.window // len(self.waiting), DEFAULT_FRAME_SIZE)  # a small window is for all streams
        taken = min(stream.queued_bytes, stream.send_window, self.window, self.capacity, share, BURST_BYTES)
        ends_here = taken == stream.queued_bytes and stream.trailers == b""
        self._put_data(stream.id, queue, taken, END_STREAM if ends_here else 0)
        stream.send_window -= taken
        self.window -= taken
        self.capacity -= taken
        stream.is_stalled = False
        stream.queued_bytes -= taken
        self.queued_bytes -= taken
        if stream.is_slow and stream.queued_bytes < LOW_WATER_BYTES:
            stream.is_slow = False
            drained.append(stream)
        if not queue:
            del self.waiting[stream.id]
            if ends_here:
                self.on_ended(stream)
            elif stream.trailers is not None:
                self.headers(stream, stream.trailers, end_stream=True)

    def _put_data(self, stream_id: int, queue: deque[bytes | memoryview], size_bytes: int, last_flags: int) -> None:
        """Moves `size_bytes` from a queue to the output, as DATA frames. Chunks are split into views, never copied."""
        output = self.output
        if not output:
            self.on_output()
        max_frame = self.max_frame
        full_header = frame_header(DATA, 0, stream_id, max_frame)
        while size_bytes:
            if size_bytes > max_frame:
                missing = max_frame
                output.append(full_header)
            else:
                missing = size_bytes
                output.append(frame_header(DATA, last_flags, stream_id, size_bytes))
            size_bytes -= missing
            while missing:
                chunk = queue.popleft()
                if len(chunk) > missing:
                    view = memoryview(chunk)
                    queue.appendleft(view[missing:])
                    chunk = view[:missing]
                output.append(chunk)
                missing -= len(chunk)
