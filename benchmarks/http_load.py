"""A low-overhead HTTP/1.1 load generator: it sends prepared bytes, and parses as little as possible.

It understands only the responses in these benchmarks: bodies with Content-Length, chunked lists, and watches.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Iterator
from ssl import SSLContext
from typing import cast

LAST_CHUNK = b"\r\n0\r\n\r\n"


def request(method: str, path: str, body: bytes = b"", content_type: str = "application/json") -> bytes:
    """Encodes an HTTP request."""
    head = f"{method} {path} HTTP/1.1\r\nHost: bench\r\nUser-Agent: bench/1.0\r\nAccept: application/json\r\n"
    if body:
        head += f"Content-Type: {content_type}\r\nContent-Length: {len(body)}\r\n"
    return f"{head}\r\n".encode() + body


class Caller(asyncio.Protocol):
    """A connection that sends `requests` one at a time. `body_bytes` counts the received bytes without headers."""

    def __init__(self, requests: Iterator[bytes], latencies: list[float], expected: bytes) -> None:
        self.done: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self.body_bytes = 0
        self._requests = requests
        self._latencies = latencies
        self._expected = b"HTTP/1.1 " + expected
        self._chunks: list[bytes] = []
        self._missing = -1  # the missing bytes of the current body; -1 while the headers are incomplete
        self._last: bytes | None = None  # the last bytes received of a chunked body
        self._sent_s = 0.0

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        self._next()

    def _next(self) -> None:
        following = next(self._requests, None)
        if following is None:
            if not self.done.done():
                self.done.set_result(None)
            self._transport.close()
            return
        self._sent_s = time.perf_counter()
        self._transport.write(following)

    def data_received(self, data: bytes) -> None:
        if self._last is not None:
            self._take_chunked(data)
            return
        if self._missing < 0:
            if self._chunks:
                data = b"".join([*self._chunks, data])
                self._chunks.clear()
            end = data.find(b"\r\n\r\n")
            if end < 0:
                self._chunks.append(data)
                return
            head = data[:end]
            if not head.startswith(self._expected):
                self.fail(RuntimeError(data[:400]))
                return
            if b"transfer-encoding: chunked" in head.lower():
                self._last = b""
                self._take_chunked(data[end + 4 :])
                return
            at = head.lower().index(b"content-length:") + 15
            self._missing = length = int(head[at:].split(b"\r\n", 1)[0])
            self.body_bytes += length
            data = data[end + 4 :]
        self._missing -= len(data)
        if self._missing == 0:
            self._finish()

    def _take_chunked(self, data: bytes) -> None:
        self.body_bytes += len(data)
        self._last = (self._last or b"")[-len(LAST_CHUNK) :] + data[-len(LAST_CHUNK) :]
        if self._last.endswith(LAST_CHUNK):
            self._last = None
            self._finish()

    def _finish(self) -> None:
        self._missing = -1
        self._latencies.append(time.perf_counter() - self._sent_s)
        self._next()

    def fail(self, error: Exception) -> None:
        if not self.done.done():
            self.done.set_exception(error)
        self._transport.abort()

    def connection_lost(self, error: Exception | None) -> None:
        if not self.done.done():
            self.done.set_exception(error or ConnectionError("the server closed the connection"))


async def call_all(
    port: int, requests: Iterator[bytes], callers: int, expected: bytes = b"200", ssl: SSLContext | None = None
) -> tuple[float, list[float], int]:
    """Sends all requests over `callers` connections. Returns the seconds, the latencies, and the bytes of all bodies."""
    loop = asyncio.get_running_loop()
    latencies: list[float] = []
    began_s = time.perf_counter()
    connections = [
        (await loop.create_connection(lambda: Caller(requests, latencies, expected), "127.0.0.1", port, ssl=ssl))[1]
        for _ in range(callers)
    ]
    await asyncio.gather(*(connection.done for connection in connections))
    return time.perf_counter() - began_s, latencies, sum(connection.body_bytes for connection in connections)


EVENT = b'{"type":"'
"""The beginning of each event."""


class WatchCounter(asyncio.Protocol):
    """One watch, which counts its events. The future `reached` is done at the count that was passed to `expect`."""

    def __init__(self, request: bytes) -> None:
        self.events = 0
        self.bytes = 0
        self.opened: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self.reached: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self.expected = 0
        self._request = request
        self._tail = b""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast(asyncio.Transport, transport)
        self.transport.write(self._request)

    def data_received(self, data: bytes) -> None:
        self.bytes += len(data)
        if not self.opened.done():
            self.opened.set_result(None)
            assert data.startswith(b"HTTP/1.1 200"), data[:300]
        data = self._tail + data  # the beginning of an event may be split over two reads
        self._tail = data[-len(EVENT) + 1 :]
        self.events += data.count(EVENT)
        if self.expected and self.events >= self.expected and not self.reached.done():
            self.reached.set_result(None)

    def expect(self, events: int, *, include_received: bool = False) -> None:
        """Sets the expected number of events, counted from now or, with `include_received`, from the watch's start."""
        self.reached = asyncio.get_running_loop().create_future()
        self.events, self.expected = self.events if include_received else 0, events
        if self.events >= events:
            self.reached.set_result(None)

    def connection_lost(self, error: Exception | None) -> None:
        for future in (self.opened, self.reached):
            if not future.done():
                future.set_exception(error or ConnectionError("the watch was closed"))
                future.exception()


async def open_watches(port: int, path: str, count: int) -> list[WatchCounter]:
    """Opens watches, and returns them when the server has accepted them all."""
    loop = asyncio.get_running_loop()
    opening = request("GET", path)
    watches = []
    for _ in range(count):
        watches.append((await loop.create_connection(lambda: WatchCounter(opening), "127.0.0.1", port))[1])
        await watches[-1].opened
    return watches
