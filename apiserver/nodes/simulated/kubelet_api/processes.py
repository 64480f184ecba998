"""The process of an exec in a simulated container: its streams, and its end with the container.

commands.py has the programs that such a process runs.
"""

from __future__ import annotations

import asyncio
import threading
from contextlib import suppress
from typing import Any, Protocol

from apiserver.nodes.runtime import RuntimeFailure
from apiserver.nodes.simulated.pods.pod_runtime import KILLED
from kvcluster.support.concurrency.tasks import Nursery, Tasks, cancel_tasks

MAX_STDIN_BYTES = 16 * 1024 * 1024
"""The unread input that is kept in memory. It allows for `kubectl cp` of small files; with more, the command fails."""
STDIN_IDLE_S = 1.0
"""The idle time after which stdin counts as complete, because some clients cannot close it.

A command that needs all of its input takes this much longer; a client that pauses for longer loses the rest.
"""


class Stdin:
    """The input of a process. A program either looks at all of `data`, or consumes it with `read_blocking`.

    Attributes:
        data: The unread input. It stops growing once it is longer than MAX_STDIN_BYTES.
        is_closed: Whether no more input will come.
        changed: Set when input arrives or ends. The program clears it.
    """

    def __init__(self, *, is_closed: bool) -> None:
        self.data = bytearray()
        self.is_closed = is_closed
        self.changed = asyncio.Event()
        self._has_overflowed = False
        self._readable = threading.Condition()

    def write(self, data: bytes) -> None:
        if self.is_closed:
            return
        with self._readable:
            self.data += data
            self._has_overflowed = len(self.data) > MAX_STDIN_BYTES
            self.is_closed = self._has_overflowed
            self._readable.notify_all()
        self.changed.set()

    def close(self) -> None:
        with self._readable:
            self.is_closed = True
            self._readable.notify_all()
        self.changed.set()

    async def wait_until_complete(self) -> None:
        """Waits until the input has ended, or has been idle for STDIN_IDLE_S."""
        with suppress(TimeoutError):
            while not self.is_closed:
                self.changed.clear()
                async with asyncio.timeout(STDIN_IDLE_S):
                    await self.changed.wait()

    def read_blocking(self, size: int) -> bytes:
        """Waits for input, in another thread. Returns b"" at its end. Raises OSError if input was lost."""
        with self._readable:
            self._readable.wait_for(lambda: self.data or self.is_closed)
            if self._has_overflowed:
                raise OSError(f"more than {MAX_STDIN_BYTES} bytes of input are unread")
            return self.data.take_bytes(min(size, len(self.data)))


class Program(Protocol):
    """What a SimulatedProcess runs."""

    async def run(self, process: SimulatedProcess) -> int:
        """Returns the exit code, or raises RuntimeFailure. It is cancelled when the process is killed."""


class _Backpressure(asyncio.ReadTransport):
    """Learns from a StreamReader whether its buffer is full."""

    def __init__(self, reader: asyncio.StreamReader) -> None:
        super().__init__()
        self.has_room = asyncio.Event()
        self.has_room.set()
        reader.set_transport(self)

    def pause_reading(self) -> None:
        self.has_room.clear()

    def resume_reading(self) -> None:
        self.has_room.set()


class SimulatedProcess:
    """Runs a program, and presents it as AttachedStreams (nodes/runtime.py).

    Args:
        program: What the process does.
        container_exit: Done when the container has exited. That kills the process, as the end of PID 1 does.
        has_stdin: Whether the client sends input.
        has_terminal: Whether the client has asked for a terminal.
    """

    def __init__(
        self, program: Program, container_exit: asyncio.Future[None], *, has_stdin: bool, has_terminal: bool = False
    ) -> None:
        self.stdin = Stdin(is_closed=not has_stdin)
        self.stdout = asyncio.StreamReader()
        self.stderr = None if has_terminal else asyncio.StreamReader()
        self._outputs = [output for output in (self.stdout, self.stderr) if output is not None]
        self._backpressures = [_Backpressure(output) for output in self._outputs]
        tasks = Tasks(on_failure=lambda error: None, expected=(RuntimeFailure,))  # `wait` raises the error
        self._running = tasks.start(self._run(program, container_exit), "command in a container")

    async def _run(self, program: Program, container_exit: asyncio.Future[None]) -> int:
        try:
            if container_exit.done():
                return KILLED
            async with Nursery(expected=(RuntimeFailure,)) as nursery:
                running = nursery.start(program.run(self), "program of a command", is_daemon=True)
                ends: list[asyncio.Future[Any]] = [running, container_exit]
                await asyncio.wait(ends, return_when=asyncio.FIRST_COMPLETED)
                return running.result() if running.done() else KILLED
        finally:
            for output in self._outputs:
                output.feed_eof()

    # ------------------------------------------------------------------------------------------------ for the program

    def send(self, data: bytes, *, is_error: bool = False) -> None:
        """Writes to stdout, or to stderr."""
        if self.stderr is None:  # A terminal has one stream, and translates newlines.
            self.stdout.feed_data(data.replace(b"\n", b"\r\n"))
        elif is_error:
            self.stderr.feed_data(data)
        else:
            self.stdout.feed_data(data)

    async def drain(self) -> None:
        """Waits until the client has read most of the output."""
        for backpressure in self._backpressures:
            await backpressure.has_room.wait()

    # ------------------------------------------------------------------------------------------------ for the client

    async def write(self, data: bytes) -> None:
        self.stdin.write(data)

    def close_stdin(self) -> None:
        self.stdin.close()

    def resize(self, columns: int, rows: int) -> None:
        """Does nothing, because no program reads the size of the terminal."""

    async def wait(self) -> int:
        """Returns the exit code. Raises the program's RuntimeFailure."""
        return await self._running

    async def close(self) -> None:
        await cancel_tasks((self._running,))
