"""Serves exec requests for simulated containers by calling a test callback (PodSelection.on_exec).

The callback takes and returns strings. Bytes that are not UTF-8 become surrogates, as in Python's file names.
"""

from __future__ import annotations

import asyncio
import logging
from copy import deepcopy

from aiohttp import web

from apiserver.client import Object, key_of
from apiserver.nodes.reports import RejectedError
from apiserver.nodes.runtime import RuntimeFailure
from apiserver.nodes.simulated.callbacks import ExecFunction, call_in_thread
from apiserver.nodes.simulated.container_logs import check_started
from apiserver.nodes.streaming import serve_command

log = logging.getLogger(__name__)

MAX_STDIN_BYTES = 16 * 1024 * 1024
"""The callback gets all input at once, in memory.

It allows for `kubectl cp` of small files; with more, the command fails.
"""
STDIN_IDLE_S = 1.0
"""The idle time after which stdin counts as complete, because some clients cannot close it.

Such a command takes this much longer; a client that pauses for longer loses the rest.
"""
REAL_PODS_HINT = 'pods really run with `apiserver up --runtime process`, or with runtime="process" in Python'


async def run_command(
    request: web.BaseRequest, pod: Object, container: str, callback: ExecFunction | None
) -> web.StreamResponse:
    """Serves an exec request. `callback` is None if the container has none. Raises RejectedError."""
    if callback is None:
        message = "simulated pods cannot run commands without a callback (PodSelection.on_exec)"
        raise RejectedError(400, f"{message}; {REAL_PODS_HINT}")
    if not _is_running(pod, container):
        raise RejectedError(500, f'container not found ("{container}")')
    command, has_stdin = request.query.getall("command", []), request.query.get("input") == "1"

    async def start() -> CallbackCommand:
        return CallbackCommand(callback, pod, container, command, has_stdin=has_stdin)

    return await serve_command(request, start)


def _is_running(pod: Object, container: str) -> bool:
    try:
        return "running" in (check_started(pod, container, previous=False).get("state") or {})
    except RejectedError:
        return False


class CallbackCommand:
    """Presents a callback as a process. It reads all of stdin before the call."""

    def __init__(
        self, callback: ExecFunction, pod: Object, container: str, command: list[str], *, has_stdin: bool
    ) -> None:
        self.stdout = asyncio.StreamReader()
        self._errors = asyncio.StreamReader()
        self.stderr: asyncio.StreamReader | None = self._errors
        self._callback = callback
        self._pod = pod
        self._container = container
        self._command = command
        self._stdin = bytearray()
        self._is_complete = not has_stdin
        self._changed = asyncio.Event()
        self._running = asyncio.ensure_future(self._run())

    async def write(self, data: bytes) -> None:
        if not self._is_complete:  # Otherwise the callback has already been called.
            self._stdin += data
            self._changed.set()

    def close_stdin(self) -> None:
        self._is_complete = True
        self._changed.set()

    def resize(self, columns: int, rows: int) -> None:
        """Does nothing, because there is no terminal."""

    async def wait(self) -> int:
        """Returns the exit code. Raises RuntimeFailure if the callback raises or returns an invalid result."""
        return await self._running

    async def close(self) -> None:
        self._running.cancel()
        await asyncio.wait({self._running})

    async def _run(self) -> int:
        try:
            await self._read_stdin()
            code, out, err = await self._call()
            self.stdout.feed_data(out.encode("utf-8", "surrogateescape"))
            self._errors.feed_data(err.encode("utf-8", "surrogateescape"))
            return code
        finally:
            self.stdout.feed_eof()
            self._errors.feed_eof()

    async def _read_stdin(self) -> None:
        try:
            while not self._is_complete:
                if len(self._stdin) > MAX_STDIN_BYTES:
                    raise RuntimeFailure("", f"the input is longer than {MAX_STDIN_BYTES} bytes")
                self._changed.clear()
                async with asyncio.timeout(STDIN_IDLE_S):
                    await self._changed.wait()
        except TimeoutError:
            pass
        finally:
            self._is_complete = True

    async def _call(self) -> tuple[int, str, str]:
        """Calls the callback. Returns (exit code, stdout, stderr). Raises RuntimeFailure."""
        stdin = self._stdin.decode("utf-8", "surrogateescape")
        try:
            result = await call_in_thread(self._callback, deepcopy(self._pod), self._container, self._command, stdin)
            match result:
                case str():
                    return 0, result, ""
                case (int(), str(), str()):
                    return result
            raise TypeError(f"it must return a string or (exit code, stdout, stderr), not {result!r}")
        except Exception as error:
            log.exception("the on_exec callback failed for %s", key_of(self._pod))
            raise RuntimeFailure("", f"the on_exec callback raised {error!r}") from error
