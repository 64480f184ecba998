"""Background asyncio tasks that their owner cancels together, and cancellations that cannot get lost.

A cancellation does not always arrive as CancelledError. A callback may suppress it, a `finally` block may raise another
error, and so does a TaskGroup whose child fails at the same moment. A loop that retries after errors would then go on, and
whoever has cancelled it would wait forever. Such a loop calls `run_in_task`, or checks `track_cancellation`.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Coroutine, Iterable
from contextvars import Context
from typing import Any, TypeVar

from kvcluster.support.process.failed_checks import callback_errors, report_failed_check

T = TypeVar("T")


class StrayCancellationError(RuntimeError):
    """Replaces a CancelledError of work that nobody has cancelled, so that it is handled like any other failure."""

    def __init__(self) -> None:
        super().__init__("a task or future was cancelled while it was awaited")


class Tasks(set[asyncio.Task[Any]]):
    """Strong references to running tasks. The event loop holds only weak ones, so a task could be garbage collected."""

    def start(self, work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        task = asyncio.get_running_loop().create_task(work)
        self.add(task)
        task.add_done_callback(self.discard)
        return task


async def cancel_tasks(tasks: Iterable[asyncio.Future[Any]]) -> None:
    """Cancels tasks and waits for all of them. Their exceptions are ignored."""
    cancelled = list(tasks)
    for task in cancelled:
        task.cancel()
    await asyncio.gather(*cancelled, return_exceptions=True)


def track_cancellation() -> Callable[[], bool]:
    """Returns a function that tells whether the calling task has been cancelled since this call.

    Run the work that may fail in another task. Before Python 3.13, a TaskGroup whose child has failed can leave the task
    that has entered it marked as cancelled.
    """
    task = asyncio.current_task()
    assert task is not None
    earlier_requests = task.cancelling()
    return lambda: task.cancelling() > earlier_requests


async def run_in_task(work: Awaitable[T], context: Context | None = None) -> T:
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
        message = "a task has failed while it was being cancelled"
        task.get_loop().call_exception_handler({"message": message, "exception": error})
    raise asyncio.CancelledError
