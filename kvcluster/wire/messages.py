"""gRPC messages in HTTP/2 streams: each has a prefix of five bytes, and may be split over DATA frames anywhere.

The modules below this one (http2, outbox, stream, blocks, frames) are plain HTTP/2, which the API server uses too.

Upstream: grpc-go's rpc_util.go, and "gRPC over HTTP2" in gRPC's documentation.
"""

from __future__ import annotations

import struct
from collections.abc import Sequence
from typing import Final

from kvcluster.wire import codes
from kvcluster.wire.frames import (
    DATA,
    DEFAULT_WINDOW,
    END_HEADERS,
    END_STREAM,
    HEADERS,
    frame_header,
    message_frame_header,
)
from kvcluster.wire.method import HIGH_WATER_BYTES
from kvcluster.wire.outbox import Outbox
from kvcluster.wire.stream import Http2Stream

MAX_SHARED_BYTES: Final = 4096
"""The size of the largest message that shares a frame. Larger chunks of a message are not copied.

Four of them fill a frame of the default size, so sharing would save few frames above it.
"""

_MESSAGE_PREFIX: Final = struct.Struct(">BI").pack
"""gRPC's five bytes before a message: compressed flag and length."""

_DATA: Final = bytes((DATA, 0))
"""Type and flags of a DATA frame that is not the last."""

_PREFIX: Final = struct.Struct(">BI").unpack_from


class InvalidMessage(Exception):
    """A received message that is too large or wrongly compressed. Its call fails with the gRPC status `code`."""

    def __init__(self, code: int, details: str) -> None:
        super().__init__(details)
        self.code = code


class MessageStream(Http2Stream):
    """A stream of gRPC messages. `partial` has the bytes of an incomplete message that have been received."""

    __slots__ = ("partial",)

    def __init__(self, id: int = 0, send_window: int = DEFAULT_WINDOW, receive_window: int = DEFAULT_WINDOW) -> None:
        Http2Stream.__init__(self, id, send_window, receive_window)
        self.partial: bytearray | None = None

    @property
    def missing_bytes(self) -> int:
        """The number of bytes that the incomplete message lacks. It is 0 if there is none, or its size is not known yet."""
        partial = self.partial
        if partial is None or len(partial) < 5:
            return 0
        size: int = _PREFIX(partial)[1]
        return 5 + size - len(partial)

    def receive_data(self, data: bytes, max_bytes: int, is_encoded: bool = False) -> list[bytes]:
        """Adds received data and returns the complete messages. Raises InvalidMessage.

        With `is_encoded`, messages may be compressed, and keep their prefix for compression.decompress_message.
        """
        partial = self.partial
        if partial is None:
            size = len(data)
            if size >= 5 and int.from_bytes(data[1:5], "big") == size - 5 <= max_bytes and not data[0]:
                return [data if is_encoded else data[5:]]
            messages, at = _split(data, max_bytes, is_encoded)
            if at < size:
                self.partial = bytearray(data[at:])
            return messages
        partial += data
        messages, at = _split(partial, max_bytes, is_encoded)
        del partial[:at]
        if not partial:
            self.partial = None
        return messages


def _split(data: bytes | bytearray, max_bytes: int, is_encoded: bool) -> tuple[list[bytes], int]:
    """Returns the complete messages at the beginning, and the position after them."""
    messages: list[bytes] = []
    at, end = 0, len(data)
    while end - at >= 5:
        compressed, size = _PREFIX(data, at)
        if compressed > 1:
            raise InvalidMessage(codes.INTERNAL, f"grpc: received unexpected payload format {compressed}")
        if compressed and not is_encoded:
            raise InvalidMessage(codes.INTERNAL, "grpc: compressed flag set with identity or empty encoding")
        if size > max_bytes:
            details = f"grpc: received message larger than max ({size} vs. {max_bytes})"
            raise InvalidMessage(codes.RESOURCE_EXHAUSTED, details)
        at += 5
        if end - at < size:
            return messages, at - 5
        start = at - 5 if is_encoded else at
        messages.append(memoryview(data)[start : at + size].tobytes())  # a slice of a bytearray would be a second copy
        at += size
    return messages, at


def send_message(outbox: Outbox, stream: Http2Stream, chunks: Sequence[bytes], *, end_stream: bool = False) -> None:
    """Sends or queues one gRPC message, given in chunks. `end_stream` sets END_STREAM, so no trailers follow."""
    size = 0
    for chunk in chunks:
        size += len(chunk)
    length = size + 5
    if (
        length <= stream.send_window
        and length <= outbox.window
        and length <= outbox.max_frame
        and length <= outbox.capacity
        and outbox.is_writable
        and not stream.queue
    ):
        stream.send_window -= length
        outbox.window -= length
        outbox.capacity -= length
        if end_stream:
            output = outbox.output
            if not output:
                outbox.on_output()
            output.append(message_frame_header(stream.id, size, END_STREAM))
            output += chunks
            outbox.on_ended(stream)
        elif length > MAX_SHARED_BYTES:
            if stream.frame:
                outbox.close_frame(stream)
            output = outbox.output
            if not output:
                outbox.on_output()
            output.append(message_frame_header(stream.id, size))
            output += chunks
        elif stream.frame and stream.frame_bytes + length <= outbox.max_frame:
            stream.frame_bytes += length
            stream.frame.append(_MESSAGE_PREFIX(0, size))
            stream.frame += chunks
        else:
            outbox.open_frame(stream, length, [_MESSAGE_PREFIX(0, size), *chunks])
        return
    if end_stream:
        stream.trailers = b""
    if size <= MAX_SHARED_BYTES:
        outbox.enqueue(stream, (b"".join((_MESSAGE_PREFIX(0, size), *chunks)),), length)
    else:  # not copied: the message may be huge, and streams that wait for the same events share them
        outbox.enqueue(stream, (_MESSAGE_PREFIX(0, size), *chunks), length)
    outbox.pump_stream(stream)
    if stream.queued_bytes > HIGH_WATER_BYTES:
        stream.is_slow = True


class ResponseFrames:
    """The precomputed header block and trailers of a unary response, and the first bytes of their frames."""

    __slots__ = ("headers", "trailers", "headers_start", "trailers_start")

    def __init__(self, headers: bytes, trailers: bytes) -> None:
        self.headers = headers
        self.trailers = trailers
        self.headers_start = frame_header(HEADERS, END_HEADERS, 0, len(headers))[:-4]
        self.trailers_start = frame_header(HEADERS, END_HEADERS | END_STREAM, 0, len(trailers))[:-4]


def send_response(outbox: Outbox, stream: Http2Stream, response: ResponseFrames, chunks: Sequence[bytes]) -> bool:
    """Sends a whole unary response at once, as three frames: HEADERS, one message and trailers.

    Returns False, and sends nothing, if the message does not fit into one frame or would have to wait.
    """
    size = 0
    for chunk in chunks:
        size += len(chunk)
    length = size + 5
    if (
        length > stream.send_window
        or length > outbox.window
        or length > outbox.max_frame
        or length > outbox.capacity
        or not outbox.is_writable
        or outbox.needs_table_size_update
    ):
        return False
    outbox.window -= length
    outbox.capacity -= length
    output = outbox.output
    if not output:
        outbox.on_output()
    # This inlines frame_header and message_frame_header, whose calls would take a quarter of a response's time.
    id = stream.id.to_bytes(4, "big")
    output += (
        response.headers_start,
        id,
        response.headers,
        length.to_bytes(3, "big"),
        _DATA,
        id,
        size.to_bytes(5, "big"),
    )
    output += chunks
    output += (response.trailers_start, id, response.trailers)
    outbox.on_ended(stream)
    return True
