"""Makes a failed `assert` or `pytest.fail` in a test's callback fail that test, although the cluster calls the callback.

A cluster outlives the errors of the code that it calls: it retries a controller, and answers `kubectl exec` with an error.
So each place that calls such code catches its errors in the same way:

    try:
        await reconcile(key)
    except callback_errors() as error:
        report_failed_check(error)
        ...  # go on as after any other error

`report_failed_check` calls the exception handler of the event loop, as asyncio itself does for a timer or a task that
fails. In the loop of a LoopThread, that handler keeps the error, and the end of the test raises it
(kvcluster/testing/unused_faults.py).

A bug in one of our own tasks or timers fails the test in the same way (`report_bug`).
"""

from __future__ import annotations

import asyncio
import logging
import sys
import threading
import traceback
from typing import Any, cast
from weakref import WeakKeyDictionary, WeakSet

from kvcluster.support.concurrency.user_code import is_own_object, is_raised_by_own_callback, is_user_frame

log = logging.getLogger(__name__)

_BUG_NOTE = "This is a bug in kvcluster. Please report it, with this traceback."
_bug_collectors: WeakKeyDictionary[asyncio.AbstractEventLoop, WeakSet[FailedChecks]] = WeakKeyDictionary()
"""The checks of the clusters in each event loop. The loop may be the user's, whose exception handler is not ours to set."""


class TaskFailedError(AssertionError):
    """One of a cluster's own tasks raised an unexpected error, which is the `__cause__`."""


class InvalidResultError(AssertionError):
    """A test's callback has returned something that the cluster cannot use. It fails the test like a failed `assert`.

    Otherwise only a client would get an error. For example, a test of a command that fails would pass although its handler
    has never sent an exit code.
    """


def _check_errors() -> tuple[type[BaseException], ...]:
    pytest = sys.modules.get("pytest")
    return (AssertionError,) if pytest is None else (AssertionError, pytest.fail.Exception)


def callback_errors() -> tuple[type[Exception], ...]:
    """Returns the errors to catch from a callback that is awaited.

    `Exception` is not enough, because the errors of `pytest.fail`, `pytest.skip` and `sys.exit` do not derive from it.
    In the main thread, SystemExit is left out: there it ends the process, and may come from a signal handler.
    """
    errors = [Exception, BaseExceptionGroup, *_check_errors()]
    if (pytest := sys.modules.get("pytest")) is not None:
        errors.append(pytest.skip.Exception)
    if threading.current_thread() is not threading.main_thread():
        errors.append(SystemExit)
    return cast(tuple[type[Exception], ...], tuple(errors))


def sync_callback_errors() -> tuple[type[Exception], ...]:
    """Returns the errors to catch from a callback that is not awaited.

    Such a callback cannot be cancelled. So its CancelledError, such as that of `future.result()`, is an error like any other.
    """
    return cast(tuple[type[Exception], ...], (*callback_errors(), asyncio.CancelledError))


def _is_failed_check(error: BaseException) -> bool:
    """Returns whether the error is that of a check in code that is not the cluster's own."""
    if isinstance(error, InvalidResultError):  # the callback has already returned, so the traceback lacks its frame
        return True
    frames = (frame for frame, _ in traceback.walk_tb(error.__traceback__))
    return isinstance(error, _check_errors()) and any(map(is_user_frame, frames))


def _find_failed_check(error: BaseException | None) -> BaseException | None:
    """Returns the first failed check among the error, the members of its groups, and the errors that they have replaced.

    A `finally` block that fails or is cancelled replaces a failed check, which is then the context of the new error.
    """
    pending = [error]
    seen: set[int] = set()  # after `raise group.exceptions[0]`, a group is the context of its own member
    while pending:
        if (candidate := pending.pop()) is None or id(candidate) in seen:
            continue
        seen.add(id(candidate))
        if _is_failed_check(candidate):
            return candidate
        if not candidate.__suppress_context__:
            pending.append(candidate.__context__)
        if isinstance(candidate, BaseExceptionGroup):
            pending += reversed(candidate.exceptions)
    return None


def report_failed_check(error: BaseException) -> None:
    """Passes an error of a callback to the running loop's exception handler if it is a failed check; ignores others."""
    if _find_failed_check(error) is None:
        return
    try:
        loop = asyncio.get_running_loop()
    except RuntimeError:  # for example in a simulation of the scheduler, whose result shows the error
        return
    loop.call_exception_handler({"message": "a check failed in a callback", "exception": error})


def will_fail_test(error: BaseException) -> bool:
    """Returns whether `report_failed_check` makes this error fail the test. In the user's own event loop, it cannot."""
    handler = asyncio.get_running_loop().get_exception_handler()
    return isinstance(getattr(handler, "__self__", None), FailedChecks) and _find_failed_check(error) is not None


def report_bug(task_name: str, error: BaseException) -> None:
    """Logs an unexpected error of one of our tasks, and fails the tests of the clusters in the running event loop.

    An error is reported only once, even if it ends further tasks on its way up.
    """
    if _find_failed_check(error) is not None:
        report_failed_check(error)
        return
    if _BUG_NOTE in getattr(error, "__notes__", ()):
        return
    error.add_note(_BUG_NOTE)
    log.error("the task %r failed: %r", task_name, error, exc_info=error)
    failure = TaskFailedError(f"the task {task_name!r} failed: {error!r}. {_BUG_NOTE}")
    failure.__cause__ = error
    failure.add_note(
        "If the cluster runs a controller or plugin of yours, first check that it mutates no cached object."
    )
    try:
        loop = asyncio.get_running_loop()
    except RuntimeError:  # for example in a simulation of the scheduler
        return
    for checks in _bug_collectors.get(loop, ()):
        checks.record(failure)


class FailedChecks:
    """The first failed check in the callbacks of one cluster, or the first bug in its tasks. It can be used from any thread.

    Later ones are only logged, because a controller that is retried fails in the same way again and again.
    """

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._first: BaseException | None = None
        self._is_waived = False

    def handle_exception(self, loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
        """The exception handler for the cluster's event loop."""
        error = context.get("exception")
        # Errors of our own classes, such as StatusError, are ordinary ones.
        is_unexpected = not (isinstance(error, (OSError, EOFError)) or is_own_object(error))
        if "handle" in context and isinstance(error, Exception) and is_unexpected and is_raised_by_own_callback(error):
            report_bug("timer or callback", error)
            return
        self.record(_find_failed_check(error))
        loop.default_exception_handler(context)

    def collect_bugs(self) -> None:
        """Also records the bugs in our tasks in the running event loop, from now on."""
        _bug_collectors.setdefault(asyncio.get_running_loop(), WeakSet()).add(self)

    def record(self, error: BaseException | None) -> None:
        with self._lock:
            if self._first is None and not self._is_waived:
                self._first = error

    def _take(self) -> BaseException | None:
        with self._lock:
            error, self._first = self._first, None
        return error

    def check(self) -> None:
        """Raises the error of the failed check, once."""
        if (error := self._take()) is not None:
            if not isinstance(error, TaskFailedError):
                error.add_note("This check failed in a callback that the cluster called.")
            raise error

    def add_to(self, later_error: BaseException) -> None:
        """Adds the failed check as a note to an error that it may have caused, such as the timeout of a wait."""
        if (error := self._take()) is not None and error is not later_error:
            lines = "".join(traceback.format_exception(error)).rstrip()
            event = "a task had failed" if isinstance(error, TaskFailedError) else "a check had failed in a callback"
            later_error.add_note(f"Before this error, {event}:\n{lines}")

    def waive(self) -> None:
        """Ignores failed checks until `expect`, because their test has failed already."""
        with self._lock:
            self._first, self._is_waived = None, True

    def expect(self) -> None:
        """Ends the effect of `waive`, because the next test begins."""
        self._is_waived = False
