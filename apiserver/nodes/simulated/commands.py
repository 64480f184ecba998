"""Serves exec requests for simulated containers.

A test callback (PodSelection.on_exec) comes first. Without one, the package `shell` interprets the command. A command
whose result would rest on an assumption is rejected, so exec never invents an output or a success.

The callback takes and returns strings. Bytes that are not UTF-8 become surrogates, as in Python's file names.
"""

from __future__ import annotations

import asyncio
import logging
import re
from collections import Counter
from collections.abc import Awaitable, Callable
from contextlib import suppress
from copy import deepcopy
from math import inf

from aiohttp import web

from apiserver.client import Object, TimerClock, key_of
from apiserver.nodes.reports.log_query import RejectedError
from apiserver.nodes.runtime import RuntimeFailure
from apiserver.nodes.simulated import shell
from apiserver.nodes.simulated.callbacks import ExecFunction, call_in_thread
from apiserver.nodes.simulated.container_logs import check_started, find_container
from apiserver.nodes.streaming import serve_command

log = logging.getLogger(__name__)

MAX_STDIN_BYTES = 16 * 1024 * 1024
"""The callback gets all input at once, in memory.

It allows for `kubectl cp` of small files; with more, the command fails.
"""
MAX_INTERPRETED_BYTES = 1024 * 1024
"""The input of a command without a callback, which is interpreted again for each chunk. With more, the command fails."""
STDIN_IDLE_S = 1.0
"""The idle time after which stdin counts as complete, because some clients cannot close it.

Such a command takes this much longer; a client that pauses for longer loses the rest.
"""
MAX_PARTIAL_INPUT_COST = shell.MAX_COST // 4
"""The budget for interpreting a command again and again while its input arrives.

When it is used up, the command is only interpreted once its input is complete, or has been idle for STDIN_IDLE_S.
"""
REAL_PODS_HINT = 'pods really run with `--runtime process`, or with runtime="process" in Python'
_IMAGES_WITHOUT_PROGRAMS = re.compile(r"(?:^|/)pause(?:[:@]|$)|distroless/(?!.*debug)")

BuildEnvironment = Callable[[Object, Object, list[str], bool], Awaitable[shell.Environment]]
"""Returns what a command knows, given the pod, the container's spec, the command, and whether it has an input."""


async def run_command(
    request: web.BaseRequest,
    pod: Object,
    container: str,
    callback: ExecFunction | None,
    clock: TimerClock,
    build_environment: BuildEnvironment,
) -> web.StreamResponse:
    """Serves an exec request. `callback` is None if the container has none. Raises RejectedError."""
    if not is_running(pod, container):
        raise RejectedError(500, f'container not found ("{container}")')
    command, has_stdin = request.query.getall("command", []), request.query.get("input") == "1"
    if callback is not None:

        async def call() -> CallbackCommand:
            return CallbackCommand(callback, pod, container, command, has_stdin=has_stdin)

        return await serve_command(request, call)

    if not command:
        raise RejectedError(400, "you must specify at least one command for the container")
    spec, has_terminal = find_container(pod, container), request.query.get("tty") == "1"
    try:
        environment = await build_environment(pod, spec, command, has_stdin)
    except RuntimeFailure as error:
        raise RejectedError(400, error.message) from None
    budget = shell.Budget(MAX_PARTIAL_INPUT_COST if has_stdin else shell.MAX_COST)
    result = shell.run_command(command, environment, shell.Input(is_complete=not has_stdin), budget=budget)
    has_programs = not _IMAGES_WITHOUT_PROGRAMS.search(spec.get("image", ""))
    is_postponed = has_stdin and budget.is_used_up
    if has_programs and not is_postponed and (problem := _find_problem(result)):
        raise RejectedError(400, problem)
    if has_terminal and has_stdin and result.after_s == inf:
        raise RejectedError(400, f"simulated pods have no interactive terminal; {REAL_PODS_HINT}")

    async def interpret() -> InterpretedCommand:
        if not has_programs and command[0] != "/pause":
            raise RuntimeFailure("", f'exec: "{command[0]}": executable file not found in $PATH')
        return InterpretedCommand(
            command, environment, None if is_postponed else result, budget, clock, has_terminal=has_terminal
        )

    return await serve_command(request, interpret)


def _find_problem(result: shell.Result) -> str:
    """Returns why the result of a command is not known; "" if it is."""
    if result.assumptions:
        reason = f"it would have to assume that {result.assumptions[0]}"
    elif any(shell.UNKNOWN in output.text for output in result.outputs):
        reason = "its output depends on files or variables that are unknown"
    else:
        return ""
    return (
        f"a simulated pod cannot run this command without a callback (PodSelection.on_exec): {reason}; {REAL_PODS_HINT}"
    )


def is_running(pod: Object, container: str) -> bool:
    try:
        return "running" in (check_started(pod, container, previous=False).get("state") or {})
    except RejectedError:
        return False


class InterpretedCommand:
    """Presents a command that the package `shell` understands as a process.

    The interpreter cannot be suspended. So when input arrives, the command is interpreted again with all input so far.
    The result starts with the same output as before, and only the rest is sent.

    Args:
        command: The program and its arguments.
        environment: What is known about the container.
        first_result: The result without any input, or None if `budget` was too small for it.
        budget: What is left for interpretations with partial input.
        clock: The cluster's clock.
        has_terminal: Whether the client has asked for a terminal.
    """

    def __init__(
        self, command: list[str], environment: shell.Environment, first_result: shell.Result | None, budget: shell.Budget,
        clock: TimerClock, *, has_terminal: bool,
    ) -> None:  # fmt: skip
        self.stdout = asyncio.StreamReader()
        self.stderr = None if has_terminal else asyncio.StreamReader()
        self._command = command
        self._environment = environment
        self._budget = budget
        self._clock = clock
        self._stdin = bytearray()
        self._is_complete = False
        self._changed = asyncio.Event()
        self._sent: Counter[int] = Counter()  # the bytes of stdout and of stderr
        self._elapsed_s = 0.0
        self._running = asyncio.ensure_future(self._run(first_result))

    async def write(self, data: bytes) -> None:
        if len(self._stdin) <= MAX_INTERPRETED_BYTES:
            self._stdin += data
            self._changed.set()

    def close_stdin(self) -> None:
        self._is_complete = True
        self._changed.set()

    def resize(self, columns: int, rows: int) -> None:
        """Does nothing, because no command that is understood reads the size of the terminal."""

    async def wait(self) -> int:
        """Returns the exit code. Raises RuntimeFailure if the input leads to a command that is not understood."""
        return await self._running

    async def close(self) -> None:
        self._running.cancel()
        await asyncio.wait({self._running})

    async def _run(self, first_result: shell.Result | None) -> int:
        try:
            result = first_result or await self._interpret()
            while True:
                if problem := _find_problem(result):
                    raise RuntimeFailure("", problem)
                await self._send(result.outputs)
                if result.after_s < inf:
                    await self._sleep_until(result.after_s)
                    return result.exit_code
                await self._changed.wait()
                result = await self._interpret()
        finally:
            self.stdout.feed_eof()
            if self.stderr is not None:
                self.stderr.feed_eof()

    async def _interpret(self) -> shell.Result:
        """Interprets the command with all input so far. Raises RuntimeFailure if the input is too long."""
        if not self._is_complete and not self._budget.is_used_up:
            result = shell.run_command(self._command, self._environment, self._take_input(), budget=self._budget)
            if not self._budget.is_used_up:
                return result
        with suppress(TimeoutError):
            while not self._is_complete:
                self._changed.clear()
                async with asyncio.timeout(STDIN_IDLE_S):
                    await self._changed.wait()
        return shell.run_command(self._command, self._environment, self._take_input())

    def _take_input(self) -> shell.Input:
        self._changed.clear()
        if len(self._stdin) > MAX_INTERPRETED_BYTES:
            raise RuntimeFailure("", f"the input is longer than {MAX_INTERPRETED_BYTES} bytes; {REAL_PODS_HINT}")
        return shell.Input(self._stdin.decode("utf-8", "surrogateescape"), self._is_complete)

    async def _send(self, outputs: list[shell.Output]) -> None:
        """Sends each output at its time, unless it was sent before."""
        skipped = self._sent.copy()
        for output in outputs:
            data = output.text.encode("utf-8", "surrogateescape")
            fresh = data[max(skipped[output.descriptor], 0) :]
            skipped[output.descriptor] -= len(data)
            self._sent[output.descriptor] += len(fresh)
            await self._sleep_until(output.after_s)
            if self.stderr is None:  # A terminal has one stream, and translates newlines.
                self.stdout.feed_data(fresh.replace(b"\n", b"\r\n"))
            elif output.descriptor == shell.STDOUT:
                self.stdout.feed_data(fresh)
            else:
                self.stderr.feed_data(fresh)

    async def _sleep_until(self, after_s: float) -> None:
        if after_s > self._elapsed_s:
            await self._clock.sleep(after_s - self._elapsed_s)
            self._elapsed_s = after_s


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
