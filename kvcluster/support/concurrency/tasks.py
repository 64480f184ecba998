"""The owners of asyncio tasks. As in trio, the error of a task always reaches an owner.

    async with Nursery() as nursery:    # tasks that end with one function, which gets their first error
        nursery.start(asyncio.sleep(0), "short work")

    tasks = Tasks(on_failure=print)     # tasks that outlive the function that starts them
    tasks.keep_running(asyncio.Event().wait, "long work")
    await tasks.stop()

A cancellation does not always arrive as CancelledError. A callback may suppress it, a `finally` block may raise another
error, and so does a TaskGroup whose child fails at the same moment. A loop that retries after errors would then go on, and
whoever has cancelled it would wait forever. Such a loop calls `run_in_task`, or checks `track_cancellation`.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Iterator
from contextlib import suppress
from contextvars import Context
from types import TracebackType
from typing import Any, NoReturn, cast

from kvcluster.support.concurrency.failed_checks import callback_errors, report_bug, report_failed_check
from kvcluster.support.concurrency.user_code import is_user_error
from kvcluster.support.errors import KvClusterError
from kvcluster.support.timing import unpatched
from kvcluster.support.timing.clock import backoff_s
from kvcluster.support.timing.timers import LoopClock, TimerClock, for_step

log = logging.getLogger(__name__)

ErrorTypes = tuple[type[BaseException], ...]

_IO_ERRORS = (OSError, EOFError, KvClusterError)

INITIAL_BACKOFF_S = 1.0
"""The delay before the first restart; it doubles with each failure. Without it, a task that fails at once would spin."""
MAX_FAILURES = 5
"""After this many failures in a row, a task stays down.

The backoff then adds up to some seconds, which outlasts an election in the store but does not hide a bug for long.
"""
BACKOFF_RESET_S = 60.0
"""A run of this length resets the failure count.

It is longer than all backoffs together, so only unrelated failures are forgiven.
"""
MAX_BACKOFF_S = 10.0
"""The longest delay before a restart. A user who removes the cause waits that long; a shorter one would flood the log."""


class StrayCancellationError(RuntimeError):
    """Replaces a CancelledError of work that nobody has cancelled, so that it is handled like any other failure."""

    def __init__(self) -> None:
        super().__init__("a task or future was cancelled while it was awaited")


class Tasks:
    """Owns background tasks. Iterating over it yields those that still run.

    The error of a task is reported at once as a bug (`report_bug`), also if the task was being cancelled.

    Args:
        on_failure: Called with the error that ended a task, after the report. It must make the failure visible, for example
            by closing a connection or stopping a server. It may be called several times, and during the owner's stop.
        expected: The errors that are no bugs, such as those of a user's code. Only `on_failure` gets them.
    """

    __slots__ = ("_on_failure", "_expected", "_running")

    def __init__(self, on_failure: Callable[[Exception], object], *, expected: ErrorTypes = ()) -> None:
        self._on_failure = on_failure
        self._expected = expected
        self._running: dict[asyncio.Task[Any], None] = {}  # the event loop holds only weak references

    def __iter__(self) -> Iterator[asyncio.Task[Any]]:
        return iter(list(self._running))

    def __len__(self) -> int:
        return len(self._running)

    def start[T](
        self, work: Coroutine[Any, Any, T], name: str, *, context: Context | None = None, is_eager: bool = False
    ) -> asyncio.Task[T]:
        """Runs `work` in a task.

        Args:
            work: The coroutine to run.
            name: The name of the task.
            context: Its context variables. The default is a copy of those of the caller.
            is_eager: Run `work` until its first wait before this method returns, which saves a turn of the event loop.
                Until then, this owner does not know the task, so `cancel` would miss it.
        """
        if is_eager:
            task = asyncio.create_task(work, name=name, context=context, eager_start=True)
            if task.done() and not task.cancelled() and task.exception() is None:
                return task
        else:  # `eager_start=False` would override the task factory of a user's loop
            task = asyncio.create_task(work, name=name, context=context)
        self._running[task] = None
        task.add_done_callback(self._on_done)
        return task

    def keep_running(
        self,
        run: Callable[[], Awaitable[object]],
        name: str,
        *,
        clock: TimerClock | None = None,
        fatal: ErrorTypes = (),
    ) -> asyncio.Task[None]:
        """Calls `run` in a task, and again with a backoff each time it raises. Use it only if a restart is safe.

        Args:
            run: The work. The task ends when it returns.
            name: The name of the task.
            clock: Times the backoff. The default is real time.
            fatal: The errors that no restart can cure. `on_failure` gets them, and the last of MAX_FAILURES in a row.
        """
        return self.start(self._restart(run, name, clock or LoopClock(), fatal, MAX_FAILURES), name)

    def keep_trying(self, run: Callable[[], Awaitable[object]], name: str) -> asyncio.Task[None]:
        """Like `keep_running`, but it never gives up. Use it for work that one peer or one stored object can break.

        Such a cause outlasts a restart of the server, reaches all its replicas, and can be removed only while they run.
        The backoff is in real time, because a virtual clock would repeat the failure throughout an advance.
        """
        return self.start(self._restart(run, name, LoopClock(), (), None), name)

    def cancel(self) -> None:
        """Cancels all tasks, without waiting for them."""
        for task in self:
            task.cancel()

    async def wait(self) -> None:
        """Waits for the tasks that run now. A cancellation of the caller does not cancel them."""
        if self._running:
            await asyncio.wait(self._running)

    async def stop(self) -> None:
        """Cancels the tasks that run now, and waits for them. New tasks can be started afterward."""
        await cancel_tasks(self)

    async def _restart(
        self,
        run: Callable[[], Awaitable[object]],
        name: str,
        clock: TimerClock,
        fatal: ErrorTypes,
        max_failures: int | None,
    ) -> None:
        is_cancelled = track_cancellation()
        failures = 0
        while True:
            started_s = clock.monotonic_s()
            try:
                await run()
                return
            except callback_errors() as error:
                if max_failures is None and is_cancelled():  # for example, the peer was removed
                    report_bug(name, error)
                    raise asyncio.CancelledError from error
                failures = 1 if clock.monotonic_s() - started_s >= BACKOFF_RESET_S else failures + 1
                if failures == max_failures:
                    log.error("%s failed %d times in a row, and is not started again", name, failures)
                if failures == max_failures or is_cancelled() or isinstance(error, fatal):
                    raise
                delay_s = backoff_s(failures, INITIAL_BACKOFF_S, MAX_BACKOFF_S)
                if isinstance(error, self._expected) or is_user_error(error):
                    report_failed_check(error)
                    log.error("%s failed, and is started again in %g s", name, delay_s, exc_info=error)
                else:
                    report_bug(name, error)
            await for_step(clock, delay_s).sleep(delay_s)

    def _on_done(self, task: asyncio.Task[Any]) -> None:
        del self._running[task]
        if not task.cancelled() and task.exception() is None:
            return
        if task.cancelled() and task.cancelling():
            return
        try:
            _read_result(task)
        except callback_errors() as error:
            if isinstance(error, self._expected) or is_user_error(error):
                report_failed_check(error)
            else:
                report_bug(task.get_name(), error)
            self._on_failure(error)


class FirstFailure:
    """Carries the error of a background task to the function that runs its owner: `Tasks(on_failure=failure.set)`."""

    def __init__(self) -> None:
        self._errors: list[Exception] = []
        self._is_set = asyncio.Event()

    def set(self, error: Exception) -> None:
        self._errors.append(error)
        self._is_set.set()

    async def wait(self) -> NoReturn:
        """Waits for the first error, and raises it."""
        await self._is_set.wait()
        raise self._errors[0]


def _read_result[T](task: asyncio.Task[T]) -> T:
    """Returns the result of a task that nobody has cancelled, or raises its error."""
    try:
        return task.result()
    except asyncio.CancelledError as cause:
        raise StrayCancellationError from cause


class Nursery:
    """An `asyncio.TaskGroup` that raises its first error instead of an ExceptionGroup. No task's error replaces a cancellation.

    The end of the block waits for the tasks. An error of a task or of the block cancels the others.

    Args:
        expected: Errors that are no bugs, in addition to OSError, EOFError and KvClusterError. That matters only for an
            error that cannot be raised, because it follows another one or a cancellation: a bug is then reported.
    """

    def __init__(self, *, expected: ErrorTypes = ()) -> None:
        self._expected = (*_IO_ERRORS, *expected)
        self._group = asyncio.TaskGroup()
        self._running: dict[asyncio.Task[Any], bool] = {}
        """Whether each task is a daemon."""
        self._failed: list[tuple[str, BaseException]] = []
        """The name and the error of each task that failed."""

    def start[T](
        self, work: Coroutine[Any, Any, T], name: str, *, is_daemon: bool = False, context: Context | None = None
    ) -> asyncio.Task[T]:
        """Runs `work` in a task. A daemon is cancelled when the block and the other tasks have ended."""
        task = self._group.create_task(work, name=name, context=context)
        self._running[task] = is_daemon
        task.add_done_callback(self._on_done)
        return task

    def _on_done(self, task: asyncio.Task[Any]) -> None:
        del self._running[task]
        if not task.cancelled() and (error := task.exception()) is not None:
            self._failed.append((task.get_name(), error))

    async def __aenter__(self) -> Nursery:
        self._is_cancelled = track_cancellation()
        await self._group.__aenter__()
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        # The TaskGroup would wait for the daemons too, so they must be cancelled before its exit.
        if error is None:
            try:
                await self._wait_for_tasks()
            except asyncio.CancelledError as cancellation:
                kind, error = type(cancellation), cancellation
        try:
            await self._group.__aexit__(kind, error, traceback)
        except BaseExceptionGroup:  # its errors are `error` and those in `_failed`
            # The TaskGroup then repeats an earlier cancellation of the caller, which would interrupt its cleanup.
            if (caller := asyncio.current_task()) is not None and caller.cancelling():
                with suppress(asyncio.CancelledError):
                    await unpatched.sleep(0)

        # An error of the block comes first, then a cancellation from outside, and then the first error of a task.
        has_block_failed = error is not None and not isinstance(error, asyncio.CancelledError)
        if self._failed and not has_block_failed and not self._is_cancelled():
            _, error = self._failed[0]
        for name, other_error in self._failed:
            if other_error is error or isinstance(other_error, self._expected) or is_user_error(other_error):
                log.debug("the task %r failed: %r", name, other_error)
            else:
                report_bug(name, other_error)
        if error is not None:
            context = error.__context__
            try:
                raise error
            finally:
                error.__context__ = context  # not the cancellation with which the TaskGroup interrupted the block

    async def _wait_for_tasks(self) -> None:
        while self._running:
            awaited = [task for task, is_daemon in self._running.items() if not is_daemon]
            if not awaited:
                awaited = list(self._running)
                for daemon in awaited:
                    daemon.cancel()
            await asyncio.wait(awaited)


def _name_of(work: Coroutine[Any, Any, Any]) -> str:
    return getattr(work, "__qualname__", type(work).__name__)


async def run_all[T](*works: Coroutine[Any, Any, T], expected: ErrorTypes = ()) -> list[T]:
    """Like `asyncio.gather`, but the first error cancels the other coroutines. `expected` is as for a `Nursery`."""
    async with Nursery(expected=expected) as nursery:
        tasks = [nursery.start(work, _name_of(work)) for work in works]
    return [_read_result(task) for task in tasks]


async def race[T](*works: Coroutine[Any, Any, T], expected: ErrorTypes = ()) -> T:
    """Returns the result of the coroutine that ends first, or raises its error. The others are cancelled and awaited.

    If several end at once, the first argument among them counts. `expected` is as for a `Nursery`.
    """
    async with Nursery(expected=expected) as nursery:
        tasks = [nursery.start(work, _name_of(work), is_daemon=True) for work in works]
        done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
    return _read_result(next(task for task in tasks if task in done))


async def finish_all[T](*works: Coroutine[Any, Any, T], expected: ErrorTypes = ()) -> list[T]:
    """Like `run_all`, but an error cancels nothing: the first one is raised when all coroutines have ended."""
    errors: list[Exception] = []
    owner = Tasks(errors.append, expected=(*_IO_ERRORS, *expected))
    results = await asyncio.gather(*(owner.start(work, _name_of(work)) for work in works), return_exceptions=True)
    if errors:
        raise errors[0]
    return cast(list[T], results)


async def cancel_tasks(tasks: Iterable[asyncio.Future[Any]]) -> None:
    """Cancels some tasks of an owner, and waits for them. It raises none of their errors, because the owner gets them."""
    cancelled = list(tasks)
    for task in cancelled:
        task.cancel()
    await asyncio.gather(*cancelled, return_exceptions=True)


def track_cancellation() -> Callable[[], bool]:
    """Returns a function that tells whether the calling task has been cancelled since this call."""
    task = asyncio.current_task()
    assert task is not None
    earlier_requests = task.cancelling()
    return lambda: task.cancelling() > earlier_requests


async def run_in_task[T](work: Awaitable[T], context: Context | None = None) -> T:
    """Runs `work` in a task of its own, and returns its result.

    Args:
        work: The coroutine to run, or another awaitable.
        context: The context variables of a coroutine. The default is a copy of those of the caller.

    Raises:
        asyncio.CancelledError: The caller was cancelled, however `work` has ended. If `work` has raised another error,
            the exception handler of the event loop gets that error.
        StrayCancellationError: `work` has raised CancelledError, although the caller was not cancelled.
    """
    is_cancelled = track_cancellation()
    task = asyncio.create_task(work, context=context) if asyncio.iscoroutine(work) else asyncio.ensure_future(work)
    try:
        await task
    except asyncio.CancelledError as cause:
        report_failed_check(cause)
        if not is_cancelled():
            raise StrayCancellationError from cause
    except callback_errors():
        if not is_cancelled():
            raise
    if not is_cancelled():
        return task.result()
    if not task.cancelled() and (error := task.exception()) is not None:
        message = "a task failed while it was being cancelled"
        task.get_loop().call_exception_handler({"message": message, "exception": error})
    raise asyncio.CancelledError
