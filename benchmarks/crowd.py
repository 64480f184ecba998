"""A client with thousands of HTTP/2 connections, and a probe that shows for how long a server ignores another client."""

from __future__ import annotations

import asyncio
import multiprocessing
import ssl
from collections.abc import Awaitable, Callable, Sequence
from multiprocessing.connection import Connection as Pipe
from typing import Any, NamedTuple, Self, cast

from benchmarks.meters import cpu_s
from kvcluster.support.concurrency.event_loop import new_fastest_loop
from kvcluster.wire import WireLimits
from kvcluster.wire.blocks import encode_block
from kvcluster.wire.http2 import Http2
from kvcluster.wire.plain_requests import RequestStream, ResponseHandler

CONNECTS_AT_ONCE = 100
"""With more, this client would exceed the 10 s of a TLS handshake on a busy host."""
PROBE_INTERVAL_S = 0.02
TIMEOUT_S = 900.0
LIMITS = WireLimits(connection_window_bytes=2**30, stream_window_bytes=2**30)

Headers = Sequence[tuple[bytes, bytes]]


class Stream:
    """A request. It counts the messages of its response for its crowd: those of gRPC, or else lines."""

    def __init__(self, connection: Connection, block: bytes, *, is_grpc: bool) -> None:
        self._connection = connection
        self._is_grpc = is_grpc
        self._unread = b""
        self.ended: asyncio.Future[None] | None = None
        """Set for a request that is expected to end."""
        http2 = connection.http2
        self._stream = RequestStream(connection.next_id, http2.outbox.stream_window, http2.initial_receive_window)
        self._stream.receiver = self
        connection.next_id += 2
        http2.open(self._stream)
        http2.outbox.headers(self._stream, block)

    def send(self, data: bytes, *, is_last: bool = False) -> None:
        self._connection.http2.outbox.data(self._stream, data, end_stream=is_last)

    def send_and_forget(self, data: bytes) -> None:
        """Ends the request, and ignores its response."""
        self.send(data, is_last=True)
        self._connection.http2.forget(self._stream)

    def on_headers(self, headers: dict[bytes, bytes], end_stream: bool) -> None:
        if not headers.get(b":status", b"200").startswith(b"20") or headers.get(b"grpc-status", b"0") != b"0":
            self._connection.crowd.fail(f"a request has failed: {headers}")
        elif end_stream:
            self._end()
        elif not self._is_grpc and self.ended is None:
            self._connection.crowd.count(1)

    def on_data(self, data: bytes, end_stream: bool) -> None:
        if end_stream:
            self._end()
        elif self.ended is not None:
            return
        elif self._is_grpc:
            data, at, count = self._unread + data, 0, 0
            while len(data) - at >= 5 and (end := at + 5 + int.from_bytes(data[at + 1 : at + 5])) <= len(data):
                at, count = end, count + 1
            self._unread = data[at:]
            self._connection.crowd.count(count)
        else:
            self._connection.crowd.count(data.count(b"\n"))

    def on_reset(self, code: int) -> None:
        self._connection.crowd.fail(f"a stream was reset with code {code}")

    def _end(self) -> None:
        self._connection.http2.forget(self._stream)
        if self.ended is None:
            self._connection.crowd.fail("a watch has ended")
        else:
            self.ended.set_result(None)


class Connection(asyncio.Protocol):
    def __init__(self, crowd: Crowd) -> None:
        self.crowd = crowd
        self.next_id = 1
        self._is_new = True
        handler = ResponseHandler(lambda last_id: crowd.fail("the server has sent GOAWAY"))
        self.http2 = Http2(handler, is_client=True, limits=LIMITS, on_output=self._schedule_flush)

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast(asyncio.Transport, transport)
        self._flush()

    def data_received(self, data: bytes) -> None:
        self.http2.receive(data)
        if self._is_new:
            self._is_new = False
            self.crowd.count(1)

    def connection_lost(self, error: Exception | None) -> None:
        self.crowd.fail(f"a connection was lost: {error}")

    def _schedule_flush(self) -> None:
        asyncio.get_running_loop().call_soon(self._flush)

    def _flush(self) -> None:
        if not self.transport.is_closing():
            self.transport.write(b"".join(self.http2.take_output()))


class Crowd:
    """Connections to one server. Its waits raise RuntimeError if any request or connection has failed."""

    def __init__(self, endpoint: str, tls: ssl.SSLContext | None = None, headers: Headers = ()) -> None:
        self.connections: list[Connection] = []
        self._endpoint = endpoint
        self._tls = tls
        self._headers = headers
        self._missing = 0
        self._changed = asyncio.Event()
        self._problem = ""
        if tls is not None:
            tls.set_alpn_protocols(["h2"])

    def count(self, responses: int) -> None:
        self._missing -= responses
        if self._missing <= 0:
            self._changed.set()

    def fail(self, problem: str) -> None:
        self._problem = self._problem or problem
        self._changed.set()

    async def expect(self, responses: int) -> None:
        """Waits for this many further messages of streams. The head of a response that is not gRPC counts as one."""
        self._missing += responses
        async with asyncio.timeout(TIMEOUT_S):
            while self._missing > 0 and not self._problem:
                self._changed.clear()
                await self._changed.wait()
        if self._problem:
            raise RuntimeError(self._problem)

    async def connect(self, count: int) -> None:
        loop = asyncio.get_running_loop()
        host, _, port = self._endpoint.rpartition(":")
        while batch := min(count - len(self.connections), CONNECTS_AT_ONCE):
            opening = [
                loop.create_connection(lambda: Connection(self), host, int(port), ssl=self._tls) for _ in range(batch)
            ]
            self.connections += [connection for _, connection in await asyncio.gather(*opening)]
            await self.expect(batch)

    def open(self, number: int, method: str, path: str, content_type: str = "application/grpc") -> Stream:
        """Begins a request on the connection with this number, modulo the number of connections."""
        head = {
            ":method": method,
            ":scheme": "https" if self._tls else "http",
            ":path": path,
            ":authority": "localhost",
        }
        head |= {"content-type": content_type, "te": "trailers"}
        block = encode_block([*((name.encode(), value.encode()) for name, value in head.items()), *self._headers])
        connection = self.connections[number % len(self.connections)]
        return Stream(connection, block, is_grpc=content_type == "application/grpc")

    async def call(self, method: str, path: str, body: bytes, content_type: str = "application/grpc") -> None:
        """Makes a request, and waits for its end."""
        stream = self.open(0, method, path, content_type)
        stream.ended = asyncio.get_running_loop().create_future()
        stream.ended.add_done_callback(lambda _: self.count(1))
        stream.send(body, is_last=True)
        await self.expect(1)

    def close(self) -> None:
        for connection in self.connections:
            connection.transport.abort()


def frame_message(message: Any) -> bytes:
    """Returns a protobuf message with the prefix of gRPC."""
    payload: bytes = message.SerializeToString()
    return len(payload).to_bytes(5) + payload


def run[T](main: Awaitable[T]) -> T:
    return asyncio.run(main, loop_factory=new_fastest_loop)


Request = Callable[[], Awaitable[None]]


class Phase(NamedTuple):
    """The CPU time of a server during a phase, and the most that it has used while one request of the probe waited."""

    cpu_s: float
    stall_s: float


class Probe:
    """Repeats a small request during each `measure`. It has a process of its own, so that the crowd does not delay it.

    Args:
        pid: The process of the server.
        connect: Connects to the server, and returns the function that makes the request. It must be picklable.
    """

    def __init__(self, pid: int, connect: Callable[[], Awaitable[Request]]) -> None:
        self._pid = pid
        self._pipe, other_end = multiprocessing.Pipe()
        self._process = multiprocessing.get_context("spawn").Process(target=_probe, args=(pid, connect, other_end))
        self._process.start()
        other_end.close()

    def __enter__(self) -> Self:
        self._pipe.recv()
        return self

    def __exit__(self, *error: object) -> None:
        self._process.kill()
        self._process.join()
        self._pipe.close()

    async def measure(self, work: Awaitable[object]) -> Phase:
        self._pipe.send("begin")
        before_s = cpu_s([self._pid])
        await work
        used_s = cpu_s([self._pid]) - before_s
        self._pipe.send("end")
        return Phase(used_s, self._pipe.recv())


def _probe(pid: int, connect: Callable[[], Awaitable[Request]], pipe: Pipe) -> None:
    async def main() -> None:
        request = await connect()
        await request()
        pipe.send("ready")
        while pipe.recv():
            stall_s = 0.0
            while not stall_s or not pipe.poll(PROBE_INTERVAL_S):
                before_s = cpu_s([pid])
                await request()
                stall_s = max(stall_s, cpu_s([pid]) - before_s, 1e-6)
            pipe.recv()
            pipe.send(stall_s)

    run(main())
