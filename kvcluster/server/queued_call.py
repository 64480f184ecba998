"""A gRPC call that queues its responses until a coroutine writes them (implements wire.ServiceCall).

Used by the grpc.aio transport and the JSON gateway.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from kvcluster.wire import HIGH_WATER_BYTES, LOW_WATER_BYTES, Backlog, Metadata, ServerStreamHandler, codes


class QueuedCall:
    """A call whose `responses` queue yields the responses, then None; `status` then contains the result.

    A response is a sequence of chunks to concatenate. While it is queued, it shares them with the store and with other
    calls.
    """

    def __init__(
        self, metadata: Metadata, peer: str, common_name: str = "", *, abort: Callable[[], object] | None = None
    ) -> None:
        self._abort = abort
        self.metadata = metadata
        self.peer = peer
        self.common_name = common_name
        self.is_active = True
        self.is_read_only = False
        self.buffered_bytes = 0
        self.backlog: Backlog | None = None
        """The backlog for which a unary call waits, if its transport keeps one."""
        self.status: tuple[int, str] = (codes.OK, "")
        self.responses: asyncio.Queue[tuple[bytes, ...] | None] = asyncio.Queue()
        self.written_pieces = 0
        """The number of writes to the client so far, if the transport counts them to tell whether it reads."""
        self.is_drained = asyncio.Event()
        """Cleared above HIGH_WATER_BYTES, and set again below LOW_WATER_BYTES."""
        self.is_drained.set()
        self._on_cancel: Callable[[], object] | None = None

    @property
    def code(self) -> int:
        return self.status[0]

    @property
    def unread_bytes(self) -> int:
        """The bytes that count toward the server's limit on unsent responses."""
        return self.buffered_bytes if self.backlog is None else self.backlog.server_bytes

    def disconnect(self) -> None:
        """Closes the HTTP/1.1 connection of a gateway call, or resets its HTTP/2 stream."""
        if self._abort is not None:
            self._abort()

    def has_room(self, is_large: bool) -> bool:
        return self.backlog is None or not self.is_active or self.backlog.has_room(is_large)

    def wait_for_room(self, callback: Callable[[], object]) -> None:
        assert self.backlog is not None, "a call without a backlog always has room"
        self.backlog.wait_for_room(callback)

    def reserve_room(self, estimated_bytes: int) -> None:
        """Does nothing: the gateway counts a response only when it exists."""

    def mark_read_only(self) -> None:
        self.is_read_only = True

    def add_cancel_callback(self, callback: Callable[[], object]) -> None:
        self._on_cancel = callback

    def respond(self, *chunks: bytes) -> None:
        self.send(*chunks)
        self.finish()

    def fail(self, code: int, details: str) -> None:
        self.finish(code, details)

    def send(self, *chunks: bytes) -> None:
        if self.is_active:
            self.buffered_bytes += sum(map(len, chunks))
            if self.buffered_bytes > HIGH_WATER_BYTES:
                self.is_drained.clear()
            self.responses.put_nowait(chunks)

    def finish(self, code: int = codes.OK, details: str = "") -> None:
        if self.is_active:
            self.is_active = False
            self.status = (code, details)
            self.responses.put_nowait(None)

    # ---- for the coroutine that writes the responses ----

    def record_written(self, size: int) -> bool:
        """Records that `size` bytes were written. Returns whether the handler should resume sending."""
        self.buffered_bytes -= size
        if self.is_drained.is_set() or self.buffered_bytes >= LOW_WATER_BYTES:
            return False
        self.is_drained.set()
        return True

    def abandon(self, handler: ServerStreamHandler | None = None) -> bool:
        """Cancels the call, because the client has disconnected. Returns False if the service has already finished it."""
        if not self.is_active:
            return False
        self.is_active = False
        self.status = (codes.CANCELLED, "context canceled")
        if handler is not None:
            handler.on_cancel()
        elif self._on_cancel is not None:
            self._on_cancel()
        return True
