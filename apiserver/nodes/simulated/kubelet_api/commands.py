"""Serves exec requests for simulated containers.

A test callback (PodSelection.on_exec) comes first. Without one, the package `shell` interprets the command. A command
whose result would rest on an assumption is rejected, so exec never invents an output or a success. Kubernetes would
run that command, so the rejection is a failure of the simulation (failures.py), as is an error of the callback.

A command is killed when its container exits.

The callback takes and returns strings. Bytes that are not UTF-8 become surrogates, as in Python's file names.
"""

from __future__ import annotations

import asyncio
import io
import logging
import re
from collections import Counter
from collections.abc import Awaitable, Callable, Generator, Iterator
from contextlib import contextmanager
from math import inf
from typing import Any, NamedTuple, cast

from aiohttp import web

from apiserver.client import Object, TimerClock, key_of
from apiserver.nodes.reports.log_query import RejectedError
from apiserver.nodes.runtime import RuntimeFailure
from apiserver.nodes.simulated import shell
from apiserver.nodes.simulated.containers.callbacks import (
    CommandFunction,
    DialogueFunction,
    ExecFunction,
    Relay,
    call_in_thread,
    copy_for_callback,
    reject_awaitable,
)
from apiserver.nodes.simulated.containers.command_outcomes import is_command_line
from apiserver.nodes.simulated.containers.container_logs import check_started, find_container
from apiserver.nodes.simulated.failures import (
    REAL_PODS_HINT,
    RecordFailure,
    explain_callback_error,
    explain_rejected_exec,
    explain_rejection,
    name_exec,
    quote_line,
)
from apiserver.nodes.simulated.kubelet_api.processes import MAX_STDIN_BYTES, Program, SimulatedProcess, Stdin
from apiserver.nodes.streaming import is_stream_request, serve_command
from apiserver.objects import api
from kvcluster.support.concurrency.failed_checks import InvalidResultError
from kvcluster.support.predicates import is_generator_function
from kvcluster.support.timing.timers import for_step

log = logging.getLogger(__name__)

MAX_INTERPRETED_BYTES = 1024 * 1024
"""The input of a command without a callback, which is interpreted again for each chunk. With more, the command fails."""
MAX_PARTIAL_INPUT_COST = shell.MAX_COST // 4
"""The budget for interpreting a command again and again while its input arrives.

When it is used up, the command is only interpreted once its input is complete, or has been idle for STDIN_IDLE_S.
"""
_NOT_UNDERSTOOD = "a simulated pod cannot tell what this command does"
"""The reason for the ledger. The client's error says more, but it may quote the command's input or a variable."""
_UNKNOWN_DIRECTORY = "a simulated pod knows only its workingDir, its mounts and standard directories such as /tmp"
_SCRIPT_WORD = re.compile(r"""[^\s;|&()<>`"']+""")
_IMAGES_WITHOUT_PROGRAMS = re.compile(r"(?:^|/)pause(?:[:@]|$)|distroless/(?!.*debug)")

BuildEnvironment = Callable[[api.Pod, api.Container, list[str], bool], Awaitable[shell.Environment]]
"""Returns what a command knows, given the pod, the container's spec, the command, and whether it has an input."""


class ExecRequest(NamedTuple):
    """A command for a container, and the record for the failures of its simulation."""

    pod: api.Pod
    container: str
    command: list[str]
    record_failure: RecordFailure

    def record_rejection(self, reason: str) -> None:
        self.record_failure(explain_rejected_exec(self.pod, self.container, self.command, reason))

    def record_unknown_result(self, result: shell.Result, stdin: str = "") -> None:
        """Records the rejection of a command that is not understood. For a script, it names the unknown program."""
        program, command = _find_unknown_program(result), self.command
        reason = _UNKNOWN_DIRECTORY if program in ("cd", "pwd") else _NOT_UNDERSTOOD
        # Variables and the input may hold secrets. So the name must be written in the script, and no more input is shown.
        if program != command[0]:
            scripts = [argument for argument in command[1:] if program in _SCRIPT_WORD.findall(argument)]
            if scripts:
                reason += f" (it is part of {quote_line(scripts[0])})"
            if scripts or program in _SCRIPT_WORD.findall(stdin):
                command = [program]
        self.record_failure(explain_rejected_exec(self.pod, self.container, command, reason))

    def record_callback_error(self, error: BaseException) -> None:
        self.record_failure(explain_callback_error("on_exec", str(self), error))

    def __str__(self) -> str:
        return name_exec(self.pod, self.container, self.command)


async def run_command(
    request: web.BaseRequest,
    pod: api.Pod,
    container: str,
    callback: ExecFunction | None,
    clock: TimerClock,
    build_environment: BuildEnvironment,
    container_exit: asyncio.Future[None],
    record_failure: RecordFailure,
) -> web.StreamResponse:
    """Serves an exec request. `callback` is None if the container has none. Raises RejectedError."""
    if not is_running(pod, container):
        raise RejectedError(500, f'container not found ("{container}")')
    command, has_stdin = request.query.getall("command", []), request.query.get("input") == "1"
    exec_request = ExecRequest(pod, container, command, record_failure)

    def reject(reason: str, message: str) -> RejectedError:
        if is_stream_request(request):  # otherwise a kubelet rejects it too
            exec_request.record_rejection(reason)
        return RejectedError(400, message)

    if callback is not None:

        async def call() -> SimulatedProcess:
            program: Program
            if is_generator_function(callback):
                program = Dialogue(cast("DialogueFunction", callback), exec_request)
            else:
                program = CallbackCommand(cast("CommandFunction", callback), exec_request)
            return SimulatedProcess(program, container_exit, has_stdin=has_stdin)

        return await serve_command(request, call)

    if not command:
        return await _serve_start_error(request, "args must not be empty")
    spec, has_terminal = find_container(pod, container), request.query.get("tty") == "1"
    lacks_programs = _IMAGES_WITHOUT_PROGRAMS.search(spec.get("image", ""))
    if is_command_line(command[0]) or (lacks_programs and command[0] != "/pause"):
        return await _serve_start_error(request, f'exec: "{command[0]}": executable file not found in $PATH')
    try:
        environment = await build_environment(pod, spec, command, has_stdin)
    except RuntimeFailure as error:
        raise reject("the variables of the container are too large", error.message) from None
    budget = shell.Budget(MAX_PARTIAL_INPUT_COST if has_stdin else shell.MAX_COST)
    result = shell.run_command(command, environment, shell.Input(is_complete=not has_stdin), budget=budget)
    is_postponed = has_stdin and budget.is_used_up
    if not lacks_programs and not is_postponed and (problem := _find_problem(result)):
        if is_stream_request(request):
            exec_request.record_unknown_result(result)
        raise RejectedError(400, problem)
    if has_terminal and has_stdin and result.after_s == inf:
        reason = "simulated pods have no interactive terminal"
        raise reject(reason, f"{reason}; {REAL_PODS_HINT}")

    async def interpret() -> SimulatedProcess:
        program = InterpretedCommand(exec_request, environment, None if is_postponed else result, budget, clock)
        return SimulatedProcess(program, container_exit, has_stdin=has_stdin, has_terminal=has_terminal)

    return await serve_command(request, interpret)


async def _serve_start_error(request: web.BaseRequest, message: str) -> web.StreamResponse:
    """A runtime starts a command only after the upgrade, so the error arrives in the stream."""

    async def fail() -> SimulatedProcess:
        raise RuntimeFailure("", message)

    return await serve_command(request, fail)


def _find_problem(result: shell.Result) -> str:
    """Returns why the result of a command is not known; "" if it is."""
    if result.assumptions:
        reason = f"it would have to assume that {result.assumptions[0]}"
    elif any(shell.UNKNOWN in output.text for output in result.outputs):
        reason = "its output depends on files or variables that are unknown"
    else:
        return ""
    return f"a simulated pod cannot run this command without `kube.pods(…).on_exec(…)`: {reason}; {REAL_PODS_HINT}"


def _find_unknown_program(result: shell.Result) -> str:
    """Returns the program of the first command that is not understood; "" if there is none."""
    return next(iter(result.guesses), "").partition(" ")[0]


def is_running(pod: api.Pod, container: str) -> bool:
    try:
        return "running" in (check_started(pod, container, previous=False).get("state") or {})
    except RejectedError:
        return False


class InterpretedCommand:
    """A command that the package `shell` understands.

    The interpreter cannot be suspended. So when input arrives, the command is interpreted again with all input so far.
    The result starts with the same output as before, and only the rest is sent.

    Args:
        request: The command and its container.
        environment: What is known about the container.
        first_result: The result without any input, or None if `budget` was too small for it.
        budget: What is left for interpretations with partial input.
        clock: The cluster's clock.
    """

    def __init__(
        self,
        request: ExecRequest,
        environment: shell.Environment,
        first_result: shell.Result | None,
        budget: shell.Budget,
        clock: TimerClock,
    ) -> None:
        self._request = request
        self._environment = environment
        self._first_result = first_result
        self._budget = budget
        self._clock = clock
        self._sent: Counter[int] = Counter()  # the bytes of stdout and of stderr
        self._elapsed_s = 0.0

    async def run(self, process: SimulatedProcess) -> int:
        """Returns the exit code. Raises RuntimeFailure if the input leads to a command that is not understood."""
        result = self._first_result or await self._interpret(process.stdin)
        while True:
            if problem := _find_problem(result):
                self._request.record_unknown_result(result, process.stdin.data.decode("utf-8", "replace"))
                raise RuntimeFailure("", problem)
            await self._send(process, result.outputs)
            if result.after_s < inf:
                await self._sleep_until(result.after_s)
                return result.exit_code
            await process.stdin.changed.wait()
            result = await self._interpret(process.stdin)

    async def _interpret(self, stdin: Stdin) -> shell.Result:
        """Interprets the command with all input so far. Raises RuntimeFailure if the input is too long."""
        command = self._request.command
        if not stdin.is_closed and not self._budget.is_used_up:
            result = shell.run_command(command, self._environment, self._take_input(stdin), budget=self._budget)
            if not self._budget.is_used_up:
                return result
        await stdin.wait_until_complete()
        return shell.run_command(command, self._environment, self._take_input(stdin))

    def _take_input(self, stdin: Stdin) -> shell.Input:
        stdin.changed.clear()
        if len(stdin.data) > MAX_INTERPRETED_BYTES:
            reason = f"the input is longer than {MAX_INTERPRETED_BYTES} bytes"
            self._request.record_rejection(reason)
            raise RuntimeFailure("", f"{reason}; {REAL_PODS_HINT}")
        return shell.Input(stdin.data.decode("utf-8", "surrogateescape"), stdin.is_closed)

    async def _send(self, process: SimulatedProcess, outputs: list[shell.Output]) -> None:
        """Sends each output at its time, unless it was sent before."""
        skipped = self._sent.copy()
        for output in outputs:
            data = output.text.encode("utf-8", "surrogateescape")
            fresh = data[max(skipped[output.descriptor], 0) :]
            skipped[output.descriptor] -= len(data)
            self._sent[output.descriptor] += len(fresh)
            await self._sleep_until(output.after_s)
            process.send(fresh, is_error=output.descriptor != shell.STDOUT)

    async def _sleep_until(self, after_s: float) -> None:
        if after_s > self._elapsed_s:
            await for_step(self._clock, after_s).sleep(after_s - self._elapsed_s)
            self._elapsed_s = after_s


class CallbackCommand:
    """A callback that gets all of stdin, and returns all of the output."""

    def __init__(self, callback: CommandFunction, request: ExecRequest) -> None:
        self._callback = callback
        self._request = request

    async def run(self, process: SimulatedProcess) -> int:
        """Returns the exit code. Raises RuntimeFailure if the callback raises or returns an invalid result."""
        request = self._request
        await process.stdin.wait_until_complete()
        if len(process.stdin.data) > MAX_STDIN_BYTES:
            reason = f"the input is longer than {MAX_STDIN_BYTES} bytes"
            request.record_failure(explain_rejection(str(request), reason))
            raise RuntimeFailure("", reason)
        stdin = process.stdin.data.decode("utf-8", "surrogateescape")
        calling = call_in_thread(
            self._call, copy_for_callback(request.pod), stdin, on_error=request.record_callback_error
        )
        with _reporting_errors(request.pod):
            code, out, err = await calling
        process.send(out.encode("utf-8", "surrogateescape"))
        process.send(err.encode("utf-8", "surrogateescape"), is_error=True)
        return code

    def _call(self, pod: Object, stdin: str) -> tuple[int, str, str]:
        """Runs in the callback's thread. Returns (exit code, stdout, stderr)."""
        result = self._callback(pod, self._request.container, list(self._request.command), stdin)
        reject_awaitable(result)
        match result:
            case str():
                return 0, result, ""
            case (int(code), str(out), str(err)):
                return _validate_exit_code(code), out, err
            case Generator():
                raise InvalidResultError(
                    "to hold a dialogue, it must be a generator function itself, and not only return a generator"
                )
        raise InvalidResultError(f"it must return a string or (exit code, stdout, stderr), not {result!r}")


class Dialogue:
    """A generator function that reads stdin while it runs, and yields its output."""

    def __init__(self, callback: DialogueFunction, request: ExecRequest) -> None:
        self._callback = callback
        self._request = request
        self._is_over = False
        self._outputs: asyncio.Queue[tuple[bytes, bytes] | None] = asyncio.Queue()  # None after the last one
        self._relay = Relay(self._outputs.put_nowait)

    async def run(self, process: SimulatedProcess) -> int:
        """Returns the exit code. Raises RuntimeFailure if the callback raises, or yields or returns an invalid value."""
        pipe = _Pipe(process.stdin)
        calling = call_in_thread(self._call, copy_for_callback(self._request.pod), pipe, on_error=self._record_error)
        calling.add_done_callback(lambda _: self._outputs.put_nowait(None))
        try:
            while (output := await self._outputs.get()) is not None:
                process.send(output[0])
                process.send(output[1], is_error=True)
                await process.drain()
                self._relay.acknowledge()
            with _reporting_errors(self._request.pod):
                return calling.result()
        finally:
            self._is_over = True
            calling.cancel()
            self._relay.stop()
            process.stdin.close()  # The thread may be waiting for input.

    def _record_error(self, error: BaseException) -> None:
        # A real process would have been killed. It would never have seen the end of its input, which a callback may not expect.
        if not self._is_over:
            self._request.record_callback_error(error)

    def _call(self, pod: Object, pipe: _Pipe) -> int:
        """Runs in the callback's thread. Returns the exit code."""
        stdin = io.TextIOWrapper(io.BufferedReader(pipe), "utf-8", "surrogateescape", newline="\n")
        outputs = self._callback(pod, self._request.container, list(self._request.command), stdin)
        code = self._relay.run(outputs, _encode_output)
        if not isinstance(code, int | None):
            raise InvalidResultError(f"a generator must return an exit code or None, not {code!r}")
        return 0 if code is None else _validate_exit_code(code)


def _validate_exit_code(code: int) -> int:
    """Rejects what no process can return. A client would fail to parse `True`, and a shell would take 256 for success."""
    if isinstance(code, bool) or not 0 <= code <= 255:
        raise InvalidResultError(f"exit code {code!r}: it must be a number between 0 and 255")
    return code


def _encode_output(output: object) -> tuple[bytes, bytes]:
    match (output, "") if isinstance(output, str) else output:
        case (str(out), str(err)):
            return out.encode("utf-8", "surrogateescape"), err.encode("utf-8", "surrogateescape")
    raise InvalidResultError(f"it must yield a string or (stdout, stderr), not {output!r}")


class _Pipe(io.RawIOBase):
    """The input of a process as a blocking file, for a thread other than that of the event loop."""

    def __init__(self, stdin: Stdin) -> None:
        self._stdin = stdin

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        data = self._stdin.read_blocking(len(buffer))
        buffer[: len(data)] = data
        return len(data)


@contextmanager
def _reporting_errors(pod: api.Pod) -> Iterator[None]:
    """Turns an error of the callback into a RuntimeFailure, which the client gets."""
    try:
        yield
    except Exception as error:
        log.exception("the on_exec callback failed for %s", key_of(pod))
        raise RuntimeFailure("", f"the on_exec callback raised {error!r}") from error
