"""Runs the user's scenario in a thread of its own, pauses it before each step, and gives its waits the patience."""

from __future__ import annotations

import asyncio
import inspect
import threading
import traceback
from collections.abc import Callable
from concurrent.futures import Future
from contextlib import suppress
from typing import Any, Protocol

from apiserver.errors import StatusError
from apiserver.explore.cluster_copy import RESTART, Call, ClusterCopy
from apiserver.explore.results import Step
from apiserver.testing.operator.durations import QUIET_S
from kvcluster.support.process.loop_thread import Effect
from kvcluster.support.timing import unpatched


class Director(Protocol):
    """What a scenario needs of its run. All methods are called in the cluster's event loop."""

    @property
    def patience_s(self) -> float:
        """The shortest timeout of a wait."""

    async def has_webhooks(self) -> bool:
        """Returns whether the cluster calls webhooks of the operator."""

    def find_time_left_s(self, timeout_s: float) -> float:
        """Returns how much remains of the timeout of the present call. Faults and a busy host prolong it."""

    def wake(self) -> None:
        """Called when the scenario is paused or has ended."""

    async def restart_operator(self) -> None:
        """Kills the operator, and starts it again."""

    async def before_call(self, effect: Effect) -> None:
        """Called right before each call, which waits for it."""

    async def before_step(self, number: int) -> None:
        """Called right before each step, once it may start."""


class Scenario:
    """One execution of the scenario. Use it in the cluster's event loop.

    Attributes:
        steps: The steps that have begun.
        has_step_failed: Whether the last step has raised an error other than a timeout.
    """

    def __init__(self, cluster: ClusterCopy, director: Director) -> None:
        self.steps: list[Step] = []
        self.has_step_failed = False
        self._cluster = cluster
        self._director = director
        self._outcome: Future[BaseException | None] = Future()
        self._calls: dict[asyncio.Task[object], Effect] = {}
        self._gate: asyncio.Event | None = None
        self._is_closed = False

    def start(self, function: Callable[[Any], object]) -> None:
        """Starts the thread, which calls the function."""
        loop = asyncio.get_running_loop()

        def run() -> None:
            try:
                self._cluster.play(function, self._intercept)
            except BaseException as error:  # pytest.fail does not raise an Exception
                self._outcome.set_result(error)
            else:
                self._outcome.set_result(None)
            with suppress(RuntimeError):  # the thread has outlived the cluster
                loop.call_soon_threadsafe(self._director.wake)

        threading.Thread(target=run, name="scenario", daemon=True).start()

    def resume(self) -> None:
        """Lets the step begin before which the scenario is paused."""
        assert self._gate is not None
        self._gate.set()
        self._gate = None

    def close(self) -> None:
        """Cancels the present calls, and all later ones."""
        self._is_closed = True
        for call in self._calls:
            call.cancel()

    @property
    def is_paused(self) -> bool:
        """Whether a step waits for `resume`."""
        return self._gate is not None

    @property
    def has_ended(self) -> bool:
        """Whether the function has returned or raised an error."""
        return self._outcome.done()

    @property
    def error(self) -> BaseException | None:
        """The error that the function has raised."""
        return self._outcome.result() if self.has_ended else None

    @property
    def is_in_call(self) -> bool:
        """Whether a call of the cluster is in progress. Otherwise the function computes, sleeps, or has ended."""
        return bool(self._calls)

    @property
    def is_in_step(self) -> bool:
        """Whether a step is in progress."""
        return not self.is_paused and any(Effect.WRITES in effect for effect in self._calls.values())

    async def _intercept(self, call: Call) -> object:
        if self._is_closed:
            raise asyncio.CancelledError
        task = asyncio.current_task()
        assert task is not None
        self._calls[task] = call.effect
        try:
            return await (self._execute_step(call) if Effect.WRITES in call.effect else self._execute(call))
        finally:
            del self._calls[task]

    async def _execute_step(self, call: Call) -> object:
        gate = self._gate = self._gate or asyncio.Event()  # the scenario may have threads of its own
        self._director.wake()
        await gate.wait()
        number = len(self.steps) + 1
        self.steps.append(Step(number, call.describe(None), call.method))
        self.has_step_failed = False
        await self._director.before_step(number)
        try:
            result = await self._execute(call)
        except Exception as error:
            self.has_step_failed = not isinstance(error, TimeoutError)
            raise
        self.steps[number - 1] = Step(number, call.describe(result), call.method)
        return result

    async def _execute(self, call: Call) -> object:
        """Executes a call, without letting it fail merely because the operator is slow or down."""
        await self._director.before_call(call.effect)
        if call.method == RESTART:
            await self._director.restart_operator()
            return None
        invoke = self._wait if Effect.WAITS in call.effect else _invoke
        while True:
            try:
                return await invoke(call)
            except StatusError as error:
                # The server responds with 500 while it cannot reach a webhook, for example during a restart.
                may_be_webhook = error.code == 500 and await self._director.has_webhooks()
                if not may_be_webhook or self._director.find_time_left_s(self._director.patience_s) <= 0:
                    raise
            await unpatched.sleep(QUIET_S)

    async def _wait(self, call: Call) -> object:
        """Repeats a wait until its timeout is over on the clock of the run. The first error names the whole timeout."""
        timeout_s = max(call.options.get("timeout_s", 0), self._director.patience_s)
        try:
            return await _invoke(call, timeout_s=timeout_s)
        except TimeoutError:
            while (left_s := self._director.find_time_left_s(timeout_s)) > 0:
                with suppress(TimeoutError):
                    return await _invoke(call, timeout_s=max(left_s, QUIET_S))
            raise


async def _invoke(call: Call, **options: object) -> object:
    result = call.invoke(**{**call.options, **options})
    return await result if inspect.isawaitable(result) else result


def describe_error(error: BaseException) -> str:
    """Describes the error of a scenario in one line. A bare `assert` is described by its source."""
    message = str(error).strip().partition("\n")[0] or traceback.extract_tb(error.__traceback__)[-1].line
    return f"{type(error).__name__}: {message}"
