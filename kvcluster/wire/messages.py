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

MIN_PIECE_BYTES: Final = 1024
"""A smaller piece of an incomplete message is joined with the next one, so that tiny frames cannot multiply its memory."""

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


class PartialMessage:
    """The received part of a message. Its length includes the prefix.

    The pieces are joined only once. A buffer that grows would be copied again and again while several streams take turns.

    Attributes:
        missing_bytes: The bytes that the message lacks. It is 0 while the prefix is incomplete, which is then the only piece.
    """

    __slots__ = ("pieces", "size_bytes", "missing_bytes")

    def __init__(self, piece: bytes, size_bytes: int, missing_bytes: int) -> None:
        self.pieces = [piece]
        self.size_bytes = size_bytes
        self.missing_bytes = missing_bytes

    def __len__(self) -> int:
        return self.size_bytes


class MessageStream(Http2Stream):
    """A stream of gRPC messages. `partial` is the incomplete message, if a part of one has been received."""

    __slots__ = ("partial",)

    def __init__(self, id: int = 0, send_window: int = DEFAULT_WINDOW, receive_window: int = DEFAULT_WINDOW) -> None:
        Http2Stream.__init__(self, id, send_window, receive_window)
        self.partial: PartialMessage | None = None

    @property
    def missing_bytes(self) -> int:
        """The number of bytes that the incomplete message lacks. It is 0 if there is none, or its size is not known yet."""
        return 0 if self.partial is None else self.partial.missing_bytes

    def receive_data(self, data: bytes, max_bytes: int, is_encoded: bool = False) -> list[bytes]:
        """Adds received data and returns the complete messages. Raises InvalidMessage.

        With `is_encoded`, messages may be compressed, and keep their prefix for compression.decompress_message.
        """
        partial, size = self.partial, len(data)
        if partial is None:
            if size >= 5 and int.from_bytes(data[1:5], "big") == size - 5 <= max_bytes and not data[0]:
                return [data if is_encoded else data[5:]]
            return self._split(data, 0, max_bytes, is_encoded)
        pieces, missing = partial.pieces, partial.missing_bytes
        if size < missing:
            if len(pieces[-1]) < MIN_PIECE_BYTES:
                pieces[-1] += data
            else:
                pieces.append(data)
            partial.size_bytes += size
            partial.missing_bytes = missing - size
            return []
        self.partial = None
        if not missing:
            return self._split(pieces[0] + data, 0, max_bytes, is_encoded)
        pieces.append(data[:missing])
        return [b"".join(pieces), *self._split(data, missing, max_bytes, is_encoded)]

    def _split(self, data: bytes, at: int, max_bytes: int, is_encoded: bool) -> list[bytes]:
        """Returns the complete messages that begin at `at`, and keeps what follows them in `partial`."""
        messages: list[bytes] = []
        end = len(data)
        while end - at >= 5:
            compressed, size = _PREFIX(data, at)
            if compressed > 1:
                raise InvalidMessage(codes.INTERNAL, f"grpc: received unexpected payload format {compressed}")
            if compressed and not is_encoded:
                raise InvalidMessage(codes.INTERNAL, "grpc: compressed flag set with identity or empty encoding")
            if size > max_bytes:
                details = f"grpc: received message larger than max ({size} vs. {max_bytes})"
                raise InvalidMessage(codes.RESOURCE_EXHAUSTED, details)
            stop = at + 5 + size
            message = data[at if is_encoded else at + 5 : stop]
            if stop > end:
                self.partial = PartialMessage(message, end - at, stop - end)
                return messages
            messages.append(message)
            at = stop
        if at < end:
            self.partial = PartialMessage(data[at:], end - at, 0)
        return messages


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
