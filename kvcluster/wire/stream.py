"""The state of one HTTP/2 stream; base class of server calls and client streams.

    idle ──open──▶ open ──local_ended──▶ half-closed (local) ──remote_ended──▶ closed      (RFC 9113 §5.1)
                     └──remote_ended──▶ half-closed (remote) ──local_ended──▶ closed       a reset closes at once

A closed stream is removed from the connection. gRPC messages may be split over DATA frames anywhere; `receive_data` joins them.

Upstream: grpc-go's internal/transport/transport.go (Stream).
"""

from __future__ import annotations

import struct
from collections import deque
from typing import Final

from kvcluster.wire import codes
from kvcluster.wire.frames import DEFAULT_WINDOW

_PREFIX: Final = struct.Struct(">BI").unpack_from


class InvalidMessage(Exception):
    """A received message that is too large or wrongly compressed. Its call fails with the gRPC status `code`."""

    def __init__(self, code: int, details: str) -> None:
        super().__init__(details)
        self.code = code


class Http2Stream:
    """An HTTP/2 stream. Its windows are in bytes. `queue` holds data that flow control blocks (outbox.py)."""

    __slots__ = (
        "id",
        "send_window",
        "receive_window",
        "queue",
        "queued_bytes",
        "is_slow",
        "is_stalled",
        "end",
        "local_ended",
        "remote_ended",
        "is_paused",
        "is_unfinished",
        "partial",
        "frame",
        "frame_bytes",
        "frame_at",
    )

    def __init__(self, id: int = 0, send_window: int = DEFAULT_WINDOW, receive_window: int = DEFAULT_WINDOW) -> None:
        self.id = id
        self.send_window = send_window
        self.receive_window = receive_window
        self.queue: deque[bytes | memoryview] | None = None
        self.queued_bytes = 0
        self.is_slow = False
        self.is_stalled = False
        """Whether none of its queued data was sent since ServerConnection.begin_stall_check."""
        self.end: bytes | None = None
        """The encoded trailers to send after the queue: b"" to half-close without trailers, None if still open."""
        self.local_ended = False
        self.remote_ended = False
        self.is_paused = False
        """Whether the peer has to wait when its window is used up (Http2.hold)."""
        self.is_unfinished = False
        """Whether a server counts its request as unfinished (unfinished.py)."""
        self.partial: bytearray | None = None
        """The bytes of an incomplete message that have been received."""
        self.frame: list[bytes] | None = None
        """The chunks of a DATA frame that can still grow.

        `frame_bytes` is its size, `frame_at` its index in the output.
        """
        self.frame_bytes = 0
        self.frame_at = 0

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
        messages.append(bytes(data[start : at + size]))
        at += size
    return messages, at
