"""The standard streams of container processes: pipes and pseudo-terminals."""

from __future__ import annotations

import asyncio
import contextlib
import errno
import os
import socket
import termios
from collections.abc import Awaitable, Callable
from typing import NamedTuple, Protocol

from apiserver.protocols.descriptors import DescriptorTransport

_END_OF_INPUT = b"\x04"
"""Ctrl-D, which means EOF on a terminal."""

_WRITE_BYTES = 65536
"""The capacity of a Linux pipe. A larger write would only copy bytes that the pipe cannot take."""


class StdioFds(NamedTuple):
    """The descriptors for the standard streams of a new process. The caller closes them after the start."""

    stdin: int
    stdout: int
    stderr: int


class ContainerLog(Protocol):
    """Gets the output of a container's main process."""

    def write(self, stream: bytes, data: bytes) -> None: ...

    def end(self, stream: bytes) -> None: ...


class Output(asyncio.Protocol):
    """One output stream of a process. The data goes to the log, if there is one, and to all attached readers.

    A slow reader applies backpressure to the process.
    """

    def __init__(self, stream: bytes, log: ContainerLog | None) -> None:
        self._stream, self._log = stream, log
        self._readers: list[asyncio.StreamReader] = []
        self._transport: asyncio.BaseTransport | None = None
        self.closed = asyncio.get_running_loop().create_future()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = transport
        for reader in self._readers:
            reader.set_transport(transport)

    def data_received(self, data: bytes) -> None:
        if self._log is not None:
            self._log.write(self._stream, data)
        for reader in self._readers:
            reader.feed_data(data)

    def connection_lost(self, error: Exception | None) -> None:
        """Ignores the error, because a terminal reports EIO when its last process has exited."""
        if self._log is not None:
            self._log.end(self._stream)
        for reader in self._readers:
            reader.feed_eof()
        if not self.closed.done():
            self.closed.set_result(None)

    def attach(self) -> asyncio.StreamReader:
        reader = asyncio.StreamReader()
        if self.closed.done():
            reader.feed_eof()
        else:
            if self._transport is not None:
                reader.set_transport(self._transport)
            self._readers.append(reader)
        return reader

    def detach(self, reader: asyncio.StreamReader) -> None:
        if reader in self._readers:
            self._readers.remove(reader)
            reader.feed_eof()
            if self._transport is not None and not self.closed.done():
                self._transport.resume_reading()  # type: ignore[attr-defined]

    def close(self) -> None:
        if self._transport is not None:
            self._transport.close()


class Input:
    """Writes to the stdin of a process: to a pipe or a terminal."""

    def __init__(self, descriptor: int) -> None:
        self._descriptor = descriptor
        self._lock = asyncio.Lock()
        self._writable: asyncio.Future[None] | None = None
        os.set_blocking(descriptor, False)

    async def write(self, data: bytes) -> None:
        """Writes all data, and waits under backpressure. Raises BrokenPipeError if the reader has closed its end."""
        async with self._lock:
            while data:
                if self._descriptor < 0:
                    raise BrokenPipeError("the process's input is closed")
                try:
                    data = data[os.write(self._descriptor, data[:_WRITE_BYTES]) :]
                except BlockingIOError:
                    await self._wait_writable()

    async def _wait_writable(self) -> None:
        loop, self._writable = asyncio.get_running_loop(), asyncio.get_running_loop().create_future()
        loop.add_writer(self._descriptor, self._wake)
        try:
            await self._writable
        finally:
            self._wake()

    def _wake(self) -> None:
        if self._writable is not None:
            asyncio.get_running_loop().remove_writer(self._descriptor)
            if not self._writable.done():
                self._writable.set_result(None)
            self._writable = None

    def close(self) -> None:
        if self._descriptor >= 0:
            self._wake()
            os.close(self._descriptor)
            self._descriptor = -1


class Readers(NamedTuple):
    """Readers for the output of a process. With a terminal, `stderr` is None."""

    stdout: asyncio.StreamReader
    stderr: asyncio.StreamReader | None


class ParentStdio:
    """The parent's ends of a child's standard streams. With a terminal, there is always stdin and never stderr.

    The child opens the terminal, because it must belong to the container. Call `receive_terminal` after its start.
    """

    def __init__(self, *, terminal: bool, stdin: bool, log: ContainerLog | None = None) -> None:
        self.stdout = Output(b"stdout", log)
        self.stderr = None if terminal else Output(b"stderr", log)
        self.stdin: Input | None = None
        self.terminal = -1
        self._new_terminal: socket.socket | None = None
        self._has_stdin = stdin

    async def open(self) -> StdioFds:
        """Returns the process's ends of the streams. Close them when it has started."""
        if self.stderr is None:
            self._new_terminal, child_socket = socket.socketpair()
            end = child_socket.detach()
            return StdioFds(end, end, end)
        if self._has_stdin:
            stdin, end = os.pipe()
            self.stdin = Input(end)
        else:
            stdin = os.open(os.devnull, os.O_RDONLY)
        child_fds = []
        for output in (self.stdout, self.stderr):
            end, child_end = os.pipe()
            DescriptorTransport(end, output)
            os.fchmod(child_end, 0o622)  # so that any user of the process can open it as /dev/stdout
            child_fds.append(child_end)
        return StdioFds(stdin, *child_fds)

    def receive_terminal(self) -> None:
        """Receives the terminal from the child, if it has one. Raises ProcessLookupError if it was killed first."""
        if self._new_terminal is not None:
            with self._new_terminal:
                self._new_terminal.setblocking(False)
                try:
                    _, (self.terminal,), _, _ = socket.recv_fds(self._new_terminal, 100, 1)
                except BlockingIOError:
                    raise ProcessLookupError(errno.ESRCH, "the process was killed during startup") from None
            os.set_inheritable(self.terminal, False)
            self.stdin = Input(os.dup(self.terminal))
            DescriptorTransport(os.dup(self.terminal), self.stdout)

    def attach(self) -> Readers:
        """Returns readers for the output from now on."""
        return Readers(self.stdout.attach(), None if self.stderr is None else self.stderr.attach())

    def detach(self, readers: Readers) -> None:
        """Ends the readers of `attach`. They still return the output that they have received."""
        self.stdout.detach(readers.stdout)
        if self.stderr is not None and readers.stderr is not None:
            self.stderr.detach(readers.stderr)

    def resize(self, columns: int, rows: int) -> None:
        """Changes the size of the terminal, if there is one."""
        if self.terminal >= 0:
            termios.tcsetwinsize(self.terminal, (rows, columns))

    async def wait_closed(self, timeout_s: float | None = None) -> None:
        """Waits until the process, and everything that it has started, has closed its output, or the timeout expires."""
        await asyncio.wait([output.closed for output in self._outputs()], timeout=timeout_s)

    async def write(self, data: bytes) -> None:
        """Writes to stdin. Raises BrokenPipeError if there is none, or the reader has closed it."""
        if self.stdin is None:
            raise BrokenPipeError("the process has no input")
        await self.stdin.write(data)

    def close_stdin(self) -> None:
        if self.terminal >= 0:
            with contextlib.suppress(OSError):  # The reader has closed it.
                os.write(self.terminal, _END_OF_INPUT)
        elif self.stdin is not None:
            self.stdin.close()

    def close(self) -> None:
        for output in self._outputs():
            output.close()
        if self.stdin is not None:
            self.stdin.close()
        if self.terminal >= 0:
            os.close(self.terminal)
            self.terminal = -1

    def _outputs(self) -> list[Output]:
        return [self.stdout] if self.stderr is None else [self.stdout, self.stderr]


class ProcessStreams:
    """Implements `AttachedStreams` for an exec command. `close` is called when the streams are closed."""

    def __init__(
        self,
        stdio: ParentStdio,
        readers: Readers,
        exited: asyncio.Future[int],
        close: Callable[[], Awaitable[None]],
    ) -> None:
        self._stdio = stdio
        self._exited = exited
        self._close = close
        self.stdout, self.stderr = readers

    async def write(self, data: bytes) -> None:
        await self._stdio.write(data)

    def close_stdin(self) -> None:
        self._stdio.close_stdin()

    def resize(self, columns: int, rows: int) -> None:
        self._stdio.resize(columns, rows)

    async def wait(self) -> int:
        return await asyncio.shield(self._exited)

    async def close(self) -> None:
        self._stdio.detach(Readers(self.stdout, self.stderr))
        await self._close()


class ContainerStreams:
    """Implements `AttachedStreams` for the main process of a container.

    With `closes_stdin`, the end of the input is passed on to the process. Otherwise, it ends the attachment.
    """

    def __init__(self, stdio: ParentStdio, exited: asyncio.Future[int], *, closes_stdin: bool) -> None:
        self._stdio = stdio
        self._exited = exited
        self._closes_stdin = closes_stdin
        self._detached: asyncio.Future[int] = asyncio.get_running_loop().create_future()
        self.stdout, self.stderr = stdio.attach()

    async def write(self, data: bytes) -> None:
        await self._stdio.write(data)

    def close_stdin(self) -> None:
        if self._closes_stdin:
            self._stdio.close_stdin()
        elif self._stdio.stdin is not None:  # A container without stdin ignores the client's input, and also its end.
            self._detach()

    def resize(self, columns: int, rows: int) -> None:
        self._stdio.resize(columns, rows)

    async def wait(self) -> int:
        await asyncio.wait([self._exited, self._detached], return_when=asyncio.FIRST_COMPLETED)
        return 0

    async def close(self) -> None:
        self.close_stdin()
        self._detach()

    def _detach(self) -> None:
        self._stdio.detach(Readers(self.stdout, self.stderr))
        if not self._detached.done():
            self._detached.set_result(0)
