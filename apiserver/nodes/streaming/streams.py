"""Multiplexed streams and the server's side of a session, common to WebSocket and SPDY.

Upstream: k8s.io/apimachinery/pkg/util/httpstream.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Coroutine, Mapping
from typing import Any, Protocol

from apiserver.errors import ORDINARY_ERRORS
from apiserver.protocols.spdy import SpdyError
from apiserver.protocols.web_sockets import WebSocket
from kvcluster.support.concurrency.failed_checks import report_bug
from kvcluster.support.concurrency.tasks import Nursery, finish_all

log = logging.getLogger(__name__)

MAX_CHUNKS, CHUNK_BYTES = 64, 64 * 1024
"""The number of queued chunks at which backpressure stops reading from the client, and the maximum chunk size.

A stream thus buffers at most 4 MiB, while the other streams of its connection keep flowing.
"""


class Stream:
    """One bidirectional stream. `async for` yields the client's data until the client half-closes or disconnects.

    Args:
        headers: The stream's headers, by lower-case name.
        send: Sends (data, is_last) to the client, and waits under backpressure.
        disconnected: Set when the client has disconnected and all its data is in its streams.
    """

    def __init__(
        self, headers: Mapping[str, str], send: Callable[[bytes, bool], Awaitable[None]], disconnected: asyncio.Event
    ) -> None:
        self.headers = headers
        self.disconnected = disconnected
        self._send = send
        self._received: asyncio.Queue[bytes] = asyncio.Queue(MAX_CHUNKS)
        self._is_remote_closed = self._is_closed = False

    async def receive(self, data: bytes, *, is_last: bool = False) -> None:
        """Queues data that the session has received. Waits while the queue is full."""
        if self._is_remote_closed:
            return
        for start in range(0, len(data), CHUNK_BYTES):
            await self._received.put(data[start : start + CHUNK_BYTES])
        if is_last:
            self._is_remote_closed = True
            await self._received.put(b"")

    @property
    def is_over(self) -> bool:
        """Whether both sides have closed the stream."""
        return self._is_remote_closed and self._is_closed

    async def __aiter__(self) -> AsyncIterator[bytes]:
        while data := await self._received.get():
            yield data

    async def write(self, data: bytes) -> None:
        """Sends data to the client, or drops it if the client has disconnected."""
        if data:
            await self._try_send(data, False)

    async def close(self) -> None:
        """Closes the server's side. Idempotent."""
        if not self._is_closed:
            self._is_closed = True
            await self._try_send(b"", True)

    async def _try_send(self, data: bytes, is_last: bool) -> None:
        try:
            await self._send(data, is_last)
        except OSError:
            pass


class Link(Protocol):
    """A connection that carries the bytes of a SPDY session: a WebSocket (SocketLink), or an upgraded HTTP connection."""

    async def read(self) -> bytes:
        """Returns the next bytes, or b"" at EOF."""

    async def write(self, data: bytes) -> None:
        """Writes data, and waits under backpressure. Raises ConnectionError if the client has disconnected."""


class SocketLink:
    """A Link over a WebSocket. Message boundaries are ignored."""

    def __init__(self, socket: WebSocket) -> None:
        self._socket = socket

    async def read(self) -> bytes:
        while (message := await self._socket.read()) == b"":
            pass
        return message or b""

    async def write(self, data: bytes) -> None:
        await self._socket.write(data)


class StreamSession(Protocol):
    """A multiplexed connection. `streams` are those that the client has opened; see Stream for `disconnected`."""

    disconnected: asyncio.Event

    @property
    def streams(self) -> Collection[Stream]: ...

    async def run(self) -> None:
        """Reads from the client until it disconnects."""


async def run_while_reading(session: StreamSession, work: Coroutine[Any, Any, None]) -> None:
    """Runs `work` while reading from the session, and returns when it is done.

    The work is cancelled if the client sends invalid data, but not if it disconnects. After a disconnect, the work gets
    the buffered data and then EOF on each stream, and what it writes is dropped.
    """
    try:
        async with Nursery(expected=(SpdyError,)) as nursery:
            nursery.start(work, "streaming session with a pod")
            nursery.start(_read(session), "input of a streaming session", is_daemon=True)
    except (SpdyError, TimeoutError) as error:
        log.info("a client was disconnected: %s", error)
    except ORDINARY_ERRORS as error:
        log.warning("a streaming session with a pod failed: %r", error)
    except Exception as error:
        report_bug("streaming session with a pod", error)


async def _read(session: StreamSession) -> None:
    try:
        await session.run()
    except OSError:
        pass  # the client has disconnected
    session.disconnected.set()
    await finish_all(*(stream.receive(b"", is_last=True) for stream in session.streams))
