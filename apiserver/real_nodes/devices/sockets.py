"""gRPC over unix sockets: a client for drivers, and a server for the kubelet's own services."""

from __future__ import annotations

import asyncio
import os
import socket
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import ExitStack, asynccontextmanager, contextmanager, suppress
from dataclasses import replace
from pathlib import Path
from typing import Protocol, cast

from apiserver.client import TimerClock
from apiserver.sandbox.safe_open import open_beneath, path_of, resolve_beneath
from kvcluster.client import Channel, Endpoint, open_channel
from kvcluster.errors import ConnectionLostError, RequestTooLargeError, UnimplementedError
from kvcluster.support.concurrency.failed_checks import report_bug
from kvcluster.support.errors import KvClusterError
from kvcluster.support.sockets.listening import BACKLOG
from kvcluster.wire import CLIENT_LIMITS, Methods, ServerConnection, codes

MAX_CONNECTIONS = 100
"""The maximum number of connections to one service.

Further ones are closed at once. A plugin or monitor needs one, so this only protects the kubelet's file descriptors.
"""
RECONNECT_S = 1.0
"""The delay between attempts to reach a driver: gRPC's initial backoff.

A restarted driver is noticed this much later.
"""
LIMITS = replace(CLIENT_LIMITS, max_message_bytes=4 * 1024 * 1024)
"""The maximum message size, as in Kubernetes. A larger message fails the call with RESOURCE_EXHAUSTED."""
_CODES: dict[type[Exception], int] = {
    UnimplementedError: codes.UNIMPLEMENTED,
    RequestTooLargeError: codes.RESOURCE_EXHAUSTED,
}
"""The gRPC status codes for errors that carry none."""


class DriverError(Exception):
    """A driver rejected a call, did not respond, or sent an invalid response. The message is used in events."""


class PluginRequest(Protocol):
    def SerializeToString(self) -> bytes: ...


class DriverSocket:
    """A gRPC client of one driver.

    Args:
        path: The path of its unix socket.
        clock: The clock for timeouts.
        on_change: Called when the connection is established or lost.
    """

    def __init__(self, path: Path, clock: TimerClock, on_change: Callable[[], object] = lambda: None) -> None:
        self.path = path
        self._clock = clock
        self._on_change = on_change
        self._channel: Channel | None = None
        self._opening = asyncio.Lock()
        self._is_closed = False

    @property
    def is_connected(self) -> bool:
        return self._channel is not None and self._channel.is_usable

    async def call[Response](
        self, method: str, request: PluginRequest, response_type: type[Response], timeout_s: float
    ) -> Response:
        """Makes a unary call. `method` is "/SERVICE/METHOD". Raises DriverError."""
        try:
            async with _timeout(self._clock, timeout_s):
                channel = await self._connect()
                response = await channel.call(method, request.SerializeToString())
            return response_type.FromString(response)  # type: ignore[attr-defined]
        except TimeoutError:
            raise DriverError(f"rpc error: code = DeadlineExceeded desc = no response within {timeout_s:g} s") from None
        except KvClusterError as error:
            code: int = getattr(error, "code", None) or _CODES.get(type(error), codes.UNAVAILABLE)
            name = codes.NAMES[code] if code < len(codes.NAMES) else f"Code({code})"
            raise DriverError(f"rpc error: code = {name} desc = {error}") from error
        except Exception as error:  # protobuf's errors have no common class
            raise DriverError(f"the response to {method} cannot be decoded: {error}") from error

    async def call_stream[Response](
        self, method: str, request: PluginRequest, response_type: type[Response]
    ) -> AsyncIterator[Response]:
        """Yields the messages of a server stream until the driver closes it. Only the newest message is buffered.

        Raises DriverError.
        """
        newest = _LatestMessage()
        try:
            stream = (await self._connect()).open_stream(method, newest, {})
        except KvClusterError as error:
            raise DriverError(str(error)) from error
        stream.send(request.SerializeToString())
        stream.half_close()
        try:
            while (message := await newest.get()) is not None:
                try:
                    decoded = response_type.FromString(message)  # type: ignore[attr-defined]
                except Exception as error:  # protobuf's errors have no common class
                    raise DriverError(f"a message of {method} cannot be decoded: {error}") from error
                yield decoded
        finally:
            stream.cancel()

    async def wait(self, timeout_s: float) -> None:
        """Connects, and waits up to `timeout_s` for the driver to listen. Raises DriverError."""
        deadline_s = self._clock.monotonic_s() + timeout_s
        while True:
            try:
                await self._connect()
                return
            except KvClusterError as error:
                if self._clock.monotonic_s() >= deadline_s:
                    raise DriverError(str(error)) from error
            await self._clock.routine.sleep(RECONNECT_S)

    async def keep_connected(self) -> None:
        """Connects, and reconnects after each disconnect, until cancelled."""
        while True:
            with suppress(KvClusterError):
                await self._connect()
            await self._clock.routine.sleep(RECONNECT_S)

    def close(self) -> None:
        """Closes the connection. Later calls fail."""
        self._is_closed = True
        if self._channel is not None:
            self._channel.close()

    async def _connect(self) -> Channel:
        async with self._opening:
            if self._is_closed:
                raise ConnectionLostError(f"endpoint {self.path} has been stopped")  # the kubelet's message
            if self._channel is None or not self._channel.is_usable:
                with _open_socket(self.path) as path:
                    try:
                        channel = await open_channel(Endpoint("", 0, path=path), limits=LIMITS)
                    except ConnectionLostError as error:
                        raise ConnectionLostError(str(error).replace(path, str(self.path))) from error
                channel.endpoint = Endpoint("", 0, path=str(self.path))  # Error messages show this path.
                channel.on_lost = lambda reason: self._on_change()
                self._channel = channel
                self._on_change()
            return self._channel


class _LatestMessage:
    """A buffer for the newest unread message of a stream."""

    def __init__(self) -> None:
        self._message: bytes | None = None
        self._error: Exception | None = None
        self._is_finished = False
        self._changed = asyncio.Event()

    def on_message(self, payload: bytes) -> None:
        self._message = payload
        self._changed.set()

    def on_end(self, error: Exception | None) -> None:
        self._error, self._is_finished = error, True
        self._changed.set()

    async def get(self) -> bytes | None:
        """Returns the next message, or None at the end of the stream. Raises DriverError if the stream has failed."""
        await self._changed.wait()
        message, self._message = self._message, None
        if message is None and self._error is not None:
            raise DriverError(str(self._error))
        if not self._is_finished:
            self._changed.clear()
        return message


@asynccontextmanager
async def _timeout(clock: TimerClock, timeout_s: float) -> AsyncIterator[None]:
    """Raises TimeoutError when the clock has advanced by `timeout_s`."""
    async with asyncio.timeout(None) as limit:
        timer = clock.call_later(timeout_s, lambda: limit.reschedule(asyncio.get_running_loop().time()))
        try:
            yield
        finally:
            timer.cancel()


@contextmanager
def _open_socket(path: Path) -> Iterator[str]:
    """Yields a short path to an existing socket. Symlinks are confined to the socket's directory."""
    if not os.path.exists("/proc/self/fd"):
        yield str(path)
        return
    directory = str(path.parent)
    with ExitStack() as opened:
        try:
            descriptor = opened.enter_context(open_beneath(directory, resolve_beneath(directory, path.name)))
        except OSError as error:
            raise ConnectionLostError(f"unix://{path}: {error.strerror}") from error
        yield path_of(descriptor)


@contextmanager
def open_socket_dir(directory: Path) -> Iterator[Path]:
    """Creates a directory for sockets, and yields a path that leads to it even if it is replaced. Raises OSError.

    A pod that has the parent directory as a volume may have put a symlink to the user's files there, which is not
    followed. The yielded path is short, as that of a unix socket must be (103 bytes).
    """
    directory.parent.mkdir(parents=True, exist_ok=True)
    if not os.path.exists("/proc/self/fd"):  # No pods run on such a system.
        directory.mkdir(exist_ok=True)
        yield directory
        return
    with open_beneath(str(directory.parent), directory.name, make="directory") as descriptor:
        yield Path(path_of(descriptor))


# Services -------------------------------------------------------------------------------------------------------------


@asynccontextmanager
async def serve(path: Path, methods: Methods) -> AsyncIterator[None]:
    """Serves the methods at a new socket, which replaces an old one. Raises OSError."""
    connections: set[_Connection] = set()
    with open_socket_dir(path.parent) as directory:
        server = await asyncio.get_running_loop().create_unix_server(
            lambda: _Connection(methods, connections), sock=_bind(directory / path.name), backlog=BACKLOG
        )
        try:
            yield
        finally:
            server.close()
            for connection in [*connections]:
                connection.abort()
            with suppress(OSError):
                os.unlink(directory / path.name)


def _bind(path: Path) -> socket.socket:
    path.unlink(missing_ok=True)
    listener = socket.socket(socket.AF_UNIX)
    listener.bind(str(path))
    return listener


class _Connection(asyncio.Protocol):
    """The server side of one gRPC connection."""

    def __init__(self, methods: Methods, connections: set[_Connection]) -> None:
        self._connections = connections
        self._wire = ServerConnection(methods, on_output=self._flush_later, on_bug=_report_bug)
        self._is_flushing = False
        self._transport: asyncio.Transport | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        self._connections.add(self)
        if len(self._connections) > MAX_CONNECTIONS:
            self.abort()

    def data_received(self, data: bytes) -> None:
        self._wire.receive(data)
        self._flush()

    def connection_lost(self, error: Exception | None) -> None:
        self._connections.discard(self)
        self._transport = None
        self._wire.connection_lost()

    def pause_writing(self) -> None:
        self._wire.http2.set_writable(False)

    def resume_writing(self) -> None:
        self._wire.http2.set_writable(True)
        self._flush()

    def abort(self) -> None:
        if self._transport is not None:
            self._transport.abort()

    def _flush_later(self) -> None:
        if not self._is_flushing:
            self._is_flushing = True
            asyncio.get_running_loop().call_soon(self._flush)

    def _flush(self) -> None:
        self._is_flushing = False
        if self._transport is not None:
            self._transport.write(b"".join(self._wire.take_output()))
            if self._wire.is_closed:
                self._transport.close()


def _report_bug(error: Exception) -> None:
    report_bug("gRPC service of a kubelet", error)
