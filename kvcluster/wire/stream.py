"""The state of one HTTP/2 stream; the base class of gRPC calls and of the API server's streams.

    idle ──open──▶ open ──local_ended──▶ half-closed (local) ──remote_ended──▶ closed      (RFC 9113 §5.1)
                     └──remote_ended──▶ half-closed (remote) ──local_ended──▶ closed       a reset closes at once

A closed stream is removed from the connection.

Upstream: grpc-go's internal/transport/transport.go (Stream).
"""

from __future__ import annotations

from collections import deque

from kvcluster.wire.frames import DEFAULT_WINDOW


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
        "trailers",
        "local_ended",
        "remote_ended",
        "is_paused",
        "is_unfinished",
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
        self.trailers: bytes | None = None
        """The encoded trailers to send after the queue: b"" to half-close without trailers, None if still open."""
        self.local_ended = False
        self.remote_ended = False
        self.is_paused = False
        """Whether the peer has to wait when its window is used up (Http2.hold)."""
        self.is_unfinished = False
        """Whether a server counts its request as unfinished (unfinished.py)."""
        self.frame: list[bytes] | None = None
        """The chunks of a DATA frame that can still grow.

        `frame_bytes` is its size, `frame_at` its index in the output.
        """
        self.frame_bytes = 0
        self.frame_at = 0
