"""Counts the unfinished request of an HTTP/1.1 connection toward the limits of wire/intake.py.

    socket ─▶ RequestMeter ─▶ aiohttp ─▶ handler ──finish_request──▶ RequestMeter

The meter counts bytes before aiohttp parses them, so it also sees the headers and the websocket frames that aiohttp buffers.
A connection sends one request at a time, so its flow control is that of TCP: a request waits while its socket is not read.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import cast

from kvcluster.wire import SMALL_BYTES, Grants, ServerIntake

JSON_FACTOR = 4
"""A body may be this many times as large as the largest gRPC message, to allow for base64, field names and white space."""


class RequestMeter(asyncio.Protocol):
    """A protocol that passes everything on to another one, and delays its input while the server has no room.

    Args:
        protocol: aiohttp's protocol.
        intake: The unfinished requests of the server.
        max_message_bytes: The size of the largest gRPC message, from which that of the largest body follows. A request of
            unknown size is assumed to be that large. The connection is aborted if it sends twice as much for one request.
    """

    def __init__(self, protocol: asyncio.Protocol, intake: ServerIntake, max_message_bytes: int) -> None:
        self._protocol = protocol
        self._intake = intake
        self._max_request_bytes = JSON_FACTOR * max_message_bytes
        self._transport: asyncio.Transport | None = None
        self._grants: Grants | None = None
        """It exists from the first time that a request needs a grant."""
        self._size_bytes = 0
        """The bytes that were passed on since the last complete request."""
        self._expected_bytes = self._max_request_bytes
        self._delayed = b""
        """The input that had been read when the request began to wait."""
        self._deadline: asyncio.Timeout | None = None
        self._deadline_left_s: float | None = None
        """The rest of the body's timeout, while that is suspended."""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        self._protocol.connection_made(transport)

    def data_received(self, data: bytes) -> None:
        if self._delayed or (self._size_bytes > SMALL_BYTES and not self._may_go_on()):
            self._delay(data)
        else:
            self._pass_on(data)

    def _may_go_on(self) -> bool:
        """Returns whether more of a large request may be received. Asks for a grant if it needs one."""
        grants = self._grants
        if grants is not None and grants.granted:
            return True
        if not self._intake.is_full:
            return True
        if grants is None:
            grants = self._grants = Grants(self._intake, self._max_request_bytes, self._on_grant, self._on_stall)
        grants.ask(self, self._expected_bytes)
        return bool(grants.granted)

    def _pass_on(self, data: bytes) -> None:
        assert self._transport is not None
        self._size_bytes += len(data)
        self._intake.size_bytes += len(data)
        if self._grants is not None:
            self._grants.record_progress(len(data))
        if self._size_bytes > 2 * self._max_request_bytes + SMALL_BYTES:
            self._transport.abort()
        else:
            self._protocol.data_received(data)

    def _delay(self, data: bytes) -> None:
        assert self._transport is not None
        self._delayed += data
        self._transport.pause_reading()
        self._suspend_deadline()

    def _suspend_deadline(self) -> None:
        deadline = self._deadline
        if deadline is not None and not deadline.expired() and (when_s := deadline.when()) is not None:
            self._deadline_left_s = when_s - asyncio.get_running_loop().time()
            deadline.reschedule(None)

    def _on_grant(self, request: object) -> None:
        if self._delayed:
            asyncio.get_running_loop().call_soon(self._resume)

    def _resume(self) -> None:
        if not self._delayed or self._transport is None or self._transport.is_closing():
            return
        if self._deadline is not None and self._deadline_left_s is not None:
            self._deadline.reschedule(asyncio.get_running_loop().time() + self._deadline_left_s)
            self._deadline_left_s = None
        data, self._delayed = self._delayed, b""
        self._transport.resume_reading()  # first, because aiohttp may pause the transport again
        self._pass_on(data)

    def _on_stall(self, request: object) -> None:
        if self._transport is not None:
            self._transport.abort()

    @asynccontextmanager
    async def receiving_body(self, size_bytes: int | None, timeout_s: float) -> AsyncIterator[None]:
        """Surrounds the reading of a body, whose size is None if it is unknown. The request is finished afterward.

        Raises TimeoutError after `timeout_s`, without the time in which the request has waited for the server.
        """
        if size_bytes is not None:
            self._expected_bytes = min(size_bytes, self._max_request_bytes)
            if self._grants is not None and self._grants.waiting:
                self._grants.ask(self, self._expected_bytes)
        try:
            async with asyncio.timeout(timeout_s) as self._deadline:
                if self._delayed:
                    self._suspend_deadline()
                yield
        finally:
            self._deadline = self._deadline_left_s = None
            self.finish_request()

    def finish_request(self) -> None:
        """Stops counting the input so far, because a request is complete or has failed."""
        self._intake.size_bytes -= self._size_bytes
        self._size_bytes = 0
        self._expected_bytes = self._max_request_bytes
        if self._grants is not None:
            self._grants.release(self)
        if self._delayed:  # it belongs to the next request, which is still small
            asyncio.get_running_loop().call_soon(self._resume)

    def eof_received(self) -> bool | None:
        return self._protocol.eof_received()

    def pause_writing(self) -> None:
        self._protocol.pause_writing()

    def resume_writing(self) -> None:
        self._protocol.resume_writing()

    def connection_lost(self, error: Exception | None) -> None:
        self._delayed = b""
        self.finish_request()
        self._transport = self._grants = None  # both refer back to the meter
        self._protocol.connection_lost(error)
