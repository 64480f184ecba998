"""Follows the files that have the output of processes (output_pipe.py). A line can be read as soon as it is written."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from apiserver.nodes.stand_ins import StandIn, StandIns
from apiserver.testing.processes.output_pipe import catch_up, listeners
from kvcluster.support.timing import unpatched

POLL_S = 0.05
"""How long a client that follows a log may wait for a line. A silent process costs nothing."""
ORDERED_POLL_S = 0.005
"""The interval while several files are followed. Within one interval, the file that was written last comes last."""
MAX_READ_BYTES = 16 * 1024 * 1024
"""The most that one read of a file takes, so that a process that writes without pause cannot stop the cluster."""


@dataclass
class _Cursor:
    on_output: Callable[[bytes], object]
    position: int = 0


class OutputFiles:
    """Passes what is appended to files on, in the order of writing."""

    def __init__(self) -> None:
        self._cursors: dict[Path, _Cursor] = {}
        self._has_grown = asyncio.Event()
        self._loop: asyncio.AbstractEventLoop | None = None  # while `follow` runs
        self._listener = self._wake  # `listeners` does not keep it alive

    def add(self, path: Path, on_output: Callable[[bytes], object]) -> None:
        """Creates an empty file, and follows it until `remove`."""
        path.touch()
        self._cursors[path] = _Cursor(on_output)
        listeners[path] = self._listener
        self._wake()

    def remove(self, path: Path) -> None:
        """Passes the rest of a file on, and deletes it. This method is idempotent."""
        if path in self._cursors:
            catch_up(path)
            while self._cursors[path].position < path.stat().st_size:
                self.collect()
            del self._cursors[path]
            listeners.pop(path, None)
            path.unlink()

    def collect(self) -> None:
        """Passes on what has been written by now."""
        for path in self._cursors:
            catch_up(path)
        statuses = {path: path.stat() for path in self._cursors}
        for path in sorted(statuses, key=lambda path: statuses[path].st_mtime_ns):
            cursor = self._cursors[path]
            if statuses[path].st_size > cursor.position:
                with path.open("rb") as file:
                    file.seek(cursor.position)
                    data = file.read(min(statuses[path].st_size - cursor.position, MAX_READ_BYTES))
                cursor.position += len(data)
                cursor.on_output(data)
                if cursor.position < statuses[path].st_size:
                    self._wake()

    async def follow(self) -> None:
        """Collects the output until it is cancelled."""
        self._loop = asyncio.get_running_loop()
        try:
            while True:
                await unpatched.sleep(ORDERED_POLL_S if len(self._cursors) > 1 else POLL_S)
                self._has_grown.clear()
                self.collect()
                await self._has_grown.wait()
        finally:
            self._loop = None

    def _wake(self) -> None:
        """Any thread may call it."""
        if (loop := self._loop) is not None and not self._has_grown.is_set():
            with suppress(RuntimeError):  # the loop has just been closed
                loop.call_soon_threadsafe(self._has_grown.set)


def send_to_node(stand_ins: StandIns, namespace: str, pod: str, stand_in: StandIn, data: bytes) -> None:
    """Makes output a part of a container's log."""
    stand_in.add_output(data)
    stand_ins.copy_output(namespace, pod)
