"""Backpressure for TLS connections: encrypts output only as fast as the client reads it.

    protocol ──write──▶ queue of references ──a piece at a time──▶ TLS transport ──▶ socket transport

The TLS transports of asyncio and uvloop encrypt all written data immediately. This copies bytes that many connections share,
and `get_write_buffer_size` omits the data already passed to the socket transport, so limits on unread output miss it.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Iterable
from typing import Any, cast

CHUNK_BYTES = 64 * 1024
"""Number of bytes encrypted at a time. A connection holds a few such pieces that `get_write_buffer_size` omits.

It is four TLS records of the largest size, and asyncio's default write buffer.
"""
CLOSE_S = 30.0
"""How long a client may take to read the queue after `close`. Then the connection is aborted.

It equals asyncio's default ssl_shutdown_timeout.
"""

Data = bytes | bytearray | memoryview


class PacedTls(asyncio.Protocol):
    """An adapter that acts as the protocol of a TLS transport, and as the transport of the application's protocol.

    The queue has no limit of its own: as with any transport, the writer obeys `pause_writing` or checks
    `get_write_buffer_size`. Transport methods that do not concern the queue are delegated to the TLS transport.

    Args:
        build: Creates the application's protocol.
    """

    _transport: asyncio.Transport

    def __init__(self, build: Callable[[], asyncio.BaseProtocol]) -> None:
        self._protocol = cast(asyncio.Protocol, build())
        self._queue: deque[memoryview] = deque()
        self._queued_bytes = 0
        self._is_full = False  # the TLS transport has paused writing
        self._is_protocol_paused = False
        self._is_closing = False
        self._close_timer: asyncio.TimerHandle | None = None

    # ---- as the protocol of the TLS transport ----

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)  # uvloop's transports are not subclasses of it
        self._transport.set_write_buffer_limits(high=CHUNK_BYTES)
        self._protocol.connection_made(cast(asyncio.Transport, self))

    def data_received(self, data: bytes) -> None:
        if not self._is_closing:
            self._protocol.data_received(data)

    def eof_received(self) -> None:
        self._protocol.eof_received()  # its result does not matter: TLS connections cannot be half closed

    def pause_writing(self) -> None:
        self._is_full = True
        if not self._is_protocol_paused:
            self._is_protocol_paused = True
            self._protocol.pause_writing()

    def resume_writing(self) -> None:
        self._is_full = False
        self._send_queued()
        if self._close_timer is not None and not self._queue:
            self._stop_close_timer()
            self._close_transport()
        elif self._is_protocol_paused and not self._is_full:
            self._is_protocol_paused = False
            self._protocol.resume_writing()

    def connection_lost(self, error: Exception | None) -> None:
        self._drop_queue()
        protocol, self._protocol = self._protocol, asyncio.Protocol()  # breaks the reference cycle
        protocol.connection_lost(error)

    # ---- as the transport of the application's protocol ----

    def write(self, data: Data) -> None:
        if self._is_closing:
            return
        if len(data) <= CHUNK_BYTES and not self._is_full:
            self._transport.write(data)
        elif data:
            view = memoryview(data)
            self._queue.append(view if view.readonly else memoryview(bytes(view)))  # the caller may reuse its buffer
            self._queued_bytes += len(view)
            self._send_queued()

    def writelines(self, pieces: Iterable[Data]) -> None:
        """Joins the pieces that are encrypted now, to save TLS records. Those that have to wait are not copied."""
        pieces = list(pieces)
        if pieces and not self._is_full and sum(map(len, pieces)) <= CHUNK_BYTES:  # such as one event for 100 watches
            self.write(b"".join(pieces))
            return
        batch: list[Data] = []
        batch_bytes = 0
        for piece in pieces:
            if batch and batch_bytes + len(piece) > CHUNK_BYTES:
                self.write(b"".join(batch))
                batch.clear()
                batch_bytes = 0
            if self._is_full or len(piece) > CHUNK_BYTES:
                self.write(piece)
            else:
                batch.append(piece)
                batch_bytes += len(piece)
        if batch:
            self.write(b"".join(batch))

    def get_write_buffer_size(self) -> int:
        return self._queued_bytes + self._transport.get_write_buffer_size()

    def get_protocol(self) -> asyncio.BaseProtocol:
        return self._protocol

    def set_protocol(self, protocol: asyncio.BaseProtocol) -> None:
        self._protocol = cast(asyncio.Protocol, protocol)
        self._is_protocol_paused = self._is_full
        if self._is_full:
            protocol.pause_writing()

    def resume_reading(self) -> None:
        self._transport.resume_reading()  # aiohttp calls it for every request, and `__getattr__` is slow

    def is_closing(self) -> bool:
        return self._is_closing or self._transport.is_closing()

    def close(self) -> None:
        if self._is_closing:
            return
        self._is_closing = True
        if self._queue:
            self._close_timer = asyncio.get_running_loop().call_later(CLOSE_S, self.abort)
        else:
            self._close_transport()

    def _close_transport(self) -> None:
        # If the peer has begun to close, asyncio's TLS transport counts as closed. A second `close` breaks all its methods.
        if not self._transport.is_closing():
            self._transport.close()

    def abort(self) -> None:
        self._drop_queue()
        self._transport.abort()

    def __getattr__(self, name: str) -> Any:
        return getattr(object.__getattribute__(self, "_transport"), name)

    # ---- the queue ----

    def _send_queued(self) -> None:
        queue = self._queue
        while queue and not self._is_full and not self._transport.is_closing():
            piece = queue.popleft()
            if len(piece) > CHUNK_BYTES:
                queue.appendleft(piece[CHUNK_BYTES:])
                piece = piece[:CHUNK_BYTES]
            self._queued_bytes -= len(piece)
            self._transport.write(piece)  # may call `pause_writing`

    def _drop_queue(self) -> None:
        self._is_closing = True
        self._queue.clear()
        self._queued_bytes = 0
        self._stop_close_timer()

    def _stop_close_timer(self) -> None:
        if self._close_timer is not None:
            self._close_timer.cancel()
            self._close_timer = None
