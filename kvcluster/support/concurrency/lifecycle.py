"""The start and the stop of everything that `async with` runs, such as a cluster or a server.

    class Server:
        def __init__(self) -> None:
            self._lifecycle = Lifecycle("the server", [self._close_connections, self._close_wal, self._unlock])

        async def start(self) -> None:
            await self._lifecycle.start(self._open)

        async def stop(self) -> None:
            await self._lifecycle.stop()

The stop runs in a task of its own, which callers only await. So a cancellation, such as that of an `asyncio.timeout`
around the `async with` block, cannot end the stop halfway. The cancelled caller still waits for the end of the stop,
because `asyncio.run` would otherwise cancel the stop next. That wait is bounded, because the stop has a deadline.

At the deadline, the step that hangs is left behind, and the other steps still release the ports and files (decision 0056).
"""

from __future__ import annotations

import asyncio
import inspect
import math
import os
import sys
from collections import deque
from collections.abc import Awaitable, Callable, Collection, Coroutine, Sequence
from contextlib import AbstractContextManager, nullcontext
from typing import Any

from kvcluster.support.concurrency.tasks import StrayCancellationError, cancel_tasks
from kvcluster.support.concurrency.user_code import name_cancelled_callbacks

STOP_TIMEOUT_S = 25.0
"""The default deadline of a stop. With RELEASE_S, a stop ends within 30 s, the grace period that Kubernetes gives a pod."""
RELEASE_S = 3.0
"""How long the remaining steps may take together after the deadline. Closing connections takes up to a second."""
EXIT_S = STOP_TIMEOUT_S + RELEASE_S + 1.0
"""How long a command that runs a cluster may take to exit after a signal: the whole stop, and a second for the rest."""
MAX_REPEATED_STEPS = 2
"""How often a stop repeats a step that was cancelled. `asyncio.run` cancels all tasks once, and so may a test runner."""

Step = Callable[[], object]
"""One part of a stop: a function or a coroutine function.

It must work after a start that has ended at any point, and do the rest of its work if it is called again after a cancellation.
"""


def check_stop_timeout(stop_timeout_s: float) -> None:
    """Raises ValueError unless the argument `stop_timeout_s` is a deadline."""
    if not 0 < stop_timeout_s < math.inf:
        raise ValueError(f"stop_timeout_s {stop_timeout_s!r}: it must be a number of seconds above 0")


def build_stop_timeout(name: str, timeout_s: float, callbacks: Sequence[str], fallback: str) -> TimeoutError:
    """Returns the error of a stop whose deadline has passed. `fallback` is the reason if no callback is to blame."""
    if not callbacks:
        reason = fallback
    elif len(callbacks) == 1:
        reason = f"the callback {callbacks[0]} is still running"
    else:
        reason = f"these callbacks are still running: {', '.join(callbacks)}"
    return TimeoutError(f"{name} did not stop within {timeout_s:g} s: {reason}")


def note_callbacks(error: BaseException, callbacks: Sequence[str]) -> None:
    """Adds the callbacks that are still running to an earlier error of the same stop, unless that error names them."""
    known = "".join([str(error), *getattr(error, "__notes__", ())])
    for callback in callbacks:
        if callback not in known:
            error.add_note(f"Later in the stop: the callback {callback} is still running")


class Lifecycle:
    """Starts an object once, and stops it once, whatever happens to the tasks that ask for it.

    Args:
        name: What is started, for error messages, such as "the cluster".
        steps: The parts of the stop, in their order. Each runs even if an earlier one has failed or has not ended.
        timeout_s: The deadline of the stop, in seconds from its beginning.

    Attributes:
        steps: The steps. More can be added until the stop begins.

    Raises:
        ValueError: `timeout_s` is not above 0.
    """

    def __init__(self, name: str, steps: Sequence[Step], timeout_s: float = STOP_TIMEOUT_S) -> None:
        check_stop_timeout(timeout_s)
        self.name = name
        self.steps = list(steps)
        self.timeout_s = timeout_s
        self._pid = 0  # of the process that called `start`
        self._starting: asyncio.Task[None] | None = None
        self._stopping: asyncio.Task[None] | None = None
        self._waiting: set[asyncio.Task[Any]] = set()  # the tasks that await the stop

    @property
    def was_started(self) -> bool:
        """Whether `start` has been called."""
        return self._starting is not None

    @property
    def is_stopped(self) -> bool:
        """Whether the stop has begun."""
        return self._stopping is not None

    @property
    def has_ended(self) -> bool:
        """Whether the stop has ended."""
        return self._stopping is not None and self._stopping.done()

    def check_new(self) -> None:
        """Raises RuntimeError if the object has been started or stopped before."""
        if self.was_started or self.is_stopped:
            raise RuntimeError(f"{self.name} can be started only once; create another one")

    async def start(self, begin: Callable[[], Coroutine[Any, Any, None]]) -> None:
        """Calls `begin`. If that fails or is cancelled, the object is stopped before the error is raised.

        Raises:
            RuntimeError: The object has been started before, or another task has stopped it during the start.
        """
        self.check_new()
        self._pid = os.getpid()
        starting = self._starting = asyncio.create_task(begin(), name=f"start {self.name}")
        try:
            await asyncio.wait([starting])
            if self.is_stopped:
                raise RuntimeError(f"{self.name} was stopped during its start")
            starting.result()
        except BaseException:
            await self.stop()
            raise

    async def stop(self) -> None:
        """Stops the object, or waits for the stop that has already begun. Returns at once if that stop has ended.

        Raises:
            asyncio.CancelledError: The caller was cancelled. The stop has ended nevertheless.
            TimeoutError: The deadline has passed. The remaining steps have run nevertheless.
            Exception: The first error of a step. The other steps have run nevertheless.
        """
        if self.was_started and self._pid != os.getpid():
            return  # a forked child leaves the `async with` block, but the files and processes are its parent's
        # `asyncio.run` cancels all tasks at its end. A task that had not begun by then has done nothing.
        if self._stopping is None or self._stopping.cancelled():
            steps = [self._cancel_start, *self.steps]
            stop = run_stop_steps(self.name, steps, self.timeout_s, self._waiting)
            self._stopping = asyncio.create_task(stop, name=f"stop {self.name}")
        elif self._stopping.done():
            return
        caller = asyncio.current_task()
        assert caller is not None
        self._waiting.add(caller)
        try:
            await finish(self._stopping)
        finally:
            self._waiting.discard(caller)
            if self._stopping.cancelled():
                await self.stop()

    async def _cancel_start(self) -> None:
        """Ends a start that is in progress, because that start would open what the other steps close."""
        if self._starting is not None and not self._starting.done():
            await cancel_tasks([self._starting])


async def finish[T](work: Awaitable[T]) -> T:
    """Runs `work` to its end and returns its result, even if the caller is cancelled meanwhile.

    Raises:
        asyncio.CancelledError: The caller was cancelled, and `work` has ended since. If `work` has failed, the exception
            handler of the event loop gets its error.
    """
    future = asyncio.ensure_future(work)
    cancellation = await wait_until(future, deadline_s=None)
    if cancellation is None:
        return future.result()
    if not future.cancelled() and (error := future.exception()) is not None:
        context = {"message": "a task failed while its caller was being cancelled", "exception": error}
        future.get_loop().call_exception_handler(context)
    raise cancellation


async def wait_until(future: asyncio.Future[Any], deadline_s: float | None) -> asyncio.CancelledError | None:
    """Waits until a future is done, or the time of the loop is `deadline_s`. Returns a cancellation instead of raising it."""
    loop = future.get_loop()
    cancellation = None
    while not future.done():
        timeout_s = None if deadline_s is None else deadline_s - loop.time()
        if cancellation is not None and timeout_s is not None and timeout_s <= 0:
            break
        try:
            with nullcontext() if cancellation is None else _shield_from_anyio():
                await asyncio.wait([future], timeout=timeout_s)
            break
        except asyncio.CancelledError as error:
            cancellation = error
    return cancellation


def _shield_from_anyio() -> AbstractContextManager[object]:
    """Keeps a cancel scope of anyio from cancelling the task again in each turn of the loop, which would occupy a core.

    We do not depend on anyio. If the process has not imported it, there is no such scope.
    """
    cancel_scope = getattr(sys.modules.get("anyio"), "CancelScope", None)
    return nullcontext() if cancel_scope is None else cancel_scope(shield=True)


async def run_stop_steps(
    name: str, steps: Sequence[Step], timeout_s: float, waiting: Collection[asyncio.Task[Any]] = ()
) -> None:
    """Runs the steps of a stop in their order, and then raises the first error. Cancellations are ignored.

    The step that is running at the deadline is cancelled and left behind, because it may never end.

    Args:
        name: What is stopped, for the error message.
        steps: The steps.
        timeout_s: The deadline, in seconds from now.
        waiting: The tasks that await this stop. The error message does not blame them.

    Raises:
        TimeoutError: The deadline has passed. The message names the user's callbacks that were running then.
            If there were none, a note names those that have begun since.
    """
    loop = asyncio.get_running_loop()
    deadline_s = loop.time() + timeout_s
    is_overdue = False
    is_unexplained = False  # whether the deadline has passed while no callback was to blame
    errors: list[BaseException] = []
    cancellations = 0
    remaining = deque(steps)
    while remaining:
        # One task runs all steps. Another task takes over only if that one is cancelled, or hangs.
        limit_s = deadline_s
        if is_overdue:
            # It gets half of the time that is left, so that another hang leaves some time for the later steps.
            limit_s = (loop.time() + deadline_s) / 2
        worker = loop.create_task(_run_steps(remaining, errors))
        await wait_until(worker, limit_s)
        if worker.cancelled():
            cancellations += 1
            if cancellations > MAX_REPEATED_STEPS:
                errors.append(StrayCancellationError())
                remaining.popleft()
        if worker.done():
            continue

        hanging_step, *later_steps = remaining
        callbacks = name_cancelled_callbacks(waiting)
        if is_overdue:
            note_callbacks(errors[0], callbacks)
        else:
            is_overdue = True
            is_unexplained = not callbacks
            fallback = f"its step {getattr(hanging_step, '__qualname__', hanging_step)} is still running"
            if not callbacks and (suspects := name_cancelled_callbacks()):
                fallback += f", perhaps because it waits for {', '.join(suspects)}, which awaits this stop"
            errors.append(build_stop_timeout(name, timeout_s, callbacks, fallback))
            deadline_s = loop.time() + RELEASE_S
        remaining.clear()  # so that the hanging task runs no further step
        worker.cancel()
        remaining = deque(later_steps)

    if is_unexplained:
        # The step that was left behind goes on, and may have called a callback since the deadline.
        note_callbacks(errors[0], name_cancelled_callbacks(waiting))
    if errors:
        for later_error in errors[1:]:
            errors[0].add_note(f"Later in the stop: {later_error!r}")
        raise errors[0]


async def _run_steps(remaining: deque[Step], errors: list[BaseException]) -> None:
    """Runs the steps, and collects their errors. A step stays the first of `remaining` until it has ended."""
    while remaining:
        try:
            result = remaining[0]()
            if inspect.isawaitable(result):
                await result
        except asyncio.CancelledError, GeneratorExit:
            raise
        except BaseException as error:  # such as that of `pytest.fail`
            errors.append(error)
        if remaining:
            remaining.popleft()
