"""An event loop in a background thread. callers.py builds the blocking and the asynchronous calls of clusters on it.

thread = LoopThread("etcd for tests")
thread.run(cluster.start)                      # blocks until the coroutine returns; callable from every other thread
await thread.run_from_loop(cluster.status)     # the same from a coroutine of another event loop
thread.stop(cluster.stop)
"""

from __future__ import annotations

import asyncio
import concurrent.futures
import functools
import inspect
import os
import sys
import threading
from collections.abc import Awaitable, Callable, Mapping
from concurrent.futures import Future
from contextlib import suppress
from types import FrameType
from typing import Any, NamedTuple, Protocol

from kvcluster.support.concurrency.failed_checks import FailedChecks
from kvcluster.support.concurrency.lifecycle import (
    RELEASE_S,
    STOP_TIMEOUT_S,
    build_stop_timeout,
    note_callbacks,
    wait_until,
)
from kvcluster.support.concurrency.thread_pool import DaemonExecutor
from kvcluster.support.concurrency.thread_results import wrap_in_order
from kvcluster.support.concurrency.unstarted_calls import UnstartedCalls
from kvcluster.support.concurrency.user_code import is_in_debugger, name_calling_callback, name_cancelled_callbacks
from kvcluster.support.timing import unpatched

LAST_TASKS_S = 0.5
"""How long the remaining tasks get to end if the deadline of the stop has already passed. They need a few turns of the loop."""
BLOCKED_S = RELEASE_S + 2 * LAST_TASKS_S
"""If the thread has not reported its stop this long after the deadline, its loop is blocked: it would have given up by then."""
PROBE_S = 1.0
"""How often a call that waits checks whether a callback blocks the loop. It is rare enough to cost nothing."""

LastCall = Callable[[], Awaitable[object]]


class Call(NamedTuple):
    """A call into an event loop.

    `is_creator_blocked` is true for a blocking call of the thread that has created the LoopThread, such as a test. That caller
    cannot be a webhook or a client that the loop is waiting for.
    """

    function: Callable[..., Any]
    arguments: tuple[Any, ...]
    options: Mapping[str, Any]
    is_creator_blocked: bool = False


class CallHooks(Protocol):
    """What surrounds each call, in the loop that serves it."""

    async def before_call(self, call: Call) -> None: ...

    def after_call(self) -> None: ...


class _BlockedCaller:
    """A thread that waits in `LoopThread.run`. A Future would do the same, but add an eighth to the cost of a small request.

    Attributes:
        task: The call, once the loop has started it.
        gate: A lock that is released when the call has ended, or the loop's thread has died.
    """

    __slots__ = ("task", "gate")

    def __init__(self) -> None:
        self.task: asyncio.Task[Any] | None = None
        self.gate = threading.Lock()
        self.gate.acquire()

    def follow(self, task: asyncio.Task[Any]) -> None:
        self.task = task
        task.add_done_callback(self._wake)

    def _wake(self, task: asyncio.Task[Any]) -> None:
        self.gate.release()


class LoopThread:
    """A daemon thread that runs an event loop. The first call starts it.

    It cannot be used in a process that was forked after its start. If the thread dies, all calls raise RuntimeError.

    Args:
        name: The name of the thread, which also appears in error messages.
        loop_factory: Creates the event loop.
        stop_timeout_s: The deadline of `stop`, in seconds. A call raises TimeoutError if a callback blocks the loop that long.
        on_blocked: Called in the stopping thread if the loop is blocked at that deadline or has died, to release what it can.
        hooks: What the loop does before and after each call.
        build_stopped_error: Builds the error of a call during or after the stop, from a message.
        is_eager: Whether a call begins as soon as it reaches the loop. That saves a turn of the loop, but the call may
            overtake input that the loop's sockets have received before it.

    Attributes:
        unstarted_calls: The calls whose results are still to be entered or awaited, of all objects that use this thread.
        failed_checks: The failed assertions of the callbacks that the loop has called. The loop keeps the one it started with.
    """

    def __init__(
        self,
        name: str,
        loop_factory: Callable[[], asyncio.AbstractEventLoop] = unpatched.EventLoop,
        stop_timeout_s: float = STOP_TIMEOUT_S,
        on_blocked: Callable[[], object] = lambda: None,
        hooks: CallHooks | None = None,
        build_stopped_error: Callable[[str], Exception] = RuntimeError,
        is_eager: bool = False,
    ) -> None:
        self.name = name
        self.stop_timeout_s = stop_timeout_s
        self.unstarted_calls = UnstartedCalls()
        self.failed_checks = FailedChecks()
        self.loop: asyncio.AbstractEventLoop | None = None
        self._loop_factory = loop_factory
        self._on_blocked = on_blocked
        self._hooks = hooks
        self._is_eager = is_eager
        self._creator_id = threading.get_ident()
        self._build_stopped_error = build_stopped_error
        self._executor = DaemonExecutor(name)
        self._thread: threading.Thread | None = None
        self._pid = 0
        self._calls: dict[asyncio.Task[Any], Exception | None] = {}  # those in progress, with the error of `interrupt`
        self._outcomes: set[Future[Any]] = set()  # what other threads wait for
        self._blocked_callers: set[_BlockedCaller] = set()
        self._fatal_error: BaseException | None = None  # why the thread died
        self._probed_s: float | None = None  # when a probe was sent that the loop has not answered

        self._lock = threading.Lock()  # so that each accepted call reaches the loop before the stop does
        self._stopped: Future[BaseException | None] | None = None  # from the beginning of the stop; it gets the error
        self._stopping: asyncio.Task[None] | None = None
        self._is_stop_reported = False
        self._is_abandoned = False  # the thread outlives the stop, because a callback is still running

    @property
    def is_running(self) -> bool:
        """Whether the thread accepts calls."""
        return self._thread is not None and self._pid == os.getpid() and self._stopped is None

    @property
    def is_current(self) -> bool:
        """Whether the caller runs in this thread."""
        return threading.current_thread() is self._thread

    def start(self) -> asyncio.AbstractEventLoop:
        """Starts the thread if necessary and returns its loop. Raises RuntimeError in a forked process and after `stop`."""
        if self.loop is None:
            self._pid = os.getpid()
            self.loop = self._loop_factory()
            self.loop.set_exception_handler(self.failed_checks.handle_exception)
            self.loop.set_default_executor(self._executor)
            self._thread = threading.Thread(target=self._run_loop, args=(self.loop,), name=self.name, daemon=True)
            self._thread.start()
        elif self._pid != os.getpid():
            raise RuntimeError(f"{self.name} was started before this process was forked; start another one here")
        elif self._fatal_error is not None:
            raise self._build_death_error()
        elif self._stopped is not None:
            raise self._build_stopped_error(f"{self.name} was stopped; start another one")
        return self.loop

    def _run_loop(self, loop: asyncio.AbstractEventLoop) -> None:
        """Runs the loop until the stop has ended, and closes it.

        asyncio leaves `run_forever` if a task or a timer calls `sys.exit`. All calls into this thread would then hang.
        """
        while self._stopping is None or not self._stopping.done():
            try:
                loop.run_forever()
            except (SystemExit, KeyboardInterrupt) as error:
                loop.call_exception_handler({"message": "a callback tried to exit", "exception": error})
            except BaseException as error:
                self._report_death(error)
                break
        loop.close()

    def _report_death(self, error: BaseException) -> None:
        """Ends all waits for a loop that cannot run: those of calls, of the stop, and of connected clients."""
        with self._lock:
            self._fatal_error = error
            self._stopped = self._stopped or Future()
        if isinstance(self.loop, unpatched.EventLoop):
            self.loop.shut_down_sockets()
        for outcome in self._outcomes.copy():
            with suppress(concurrent.futures.InvalidStateError):  # its caller has just cancelled it
                outcome.set_exception(self._build_death_error())
        for caller in self._blocked_callers.copy():
            with suppress(RuntimeError):  # its call has just ended
                caller.gate.release()
        if not self._stopped.done():
            self._stopped.set_result(self._build_death_error())

    def _build_death_error(self) -> RuntimeError:
        error = RuntimeError(f"the thread of {self.name} died: {self._fatal_error!r}")
        error.__cause__ = self._fatal_error
        monkey = sys.modules.get("gevent.monkey")
        if monkey is not None and monkey.is_module_patched("threading"):
            error.add_note("gevent has patched threading, so only one cluster or blocking client can run at a time")
        return error

    # -- calls ----------------------------------------------------------------------------------------------------------

    def create_future(self) -> Future[Any]:
        """Returns a future that the loop is to complete, and that fails if the thread dies first."""
        outcome: Future[Any] = Future()
        self._outcomes.add(outcome)
        outcome.add_done_callback(self._outcomes.discard)
        return outcome

    def submit(self, function: Callable[..., Any], /, *arguments: Any, **options: Any) -> Future[Any]:
        """Calls a function or coroutine function in the loop."""
        loop = self.start()
        outcome = self.create_future()

        def follow(task: asyncio.Task[Any]) -> None:
            task.add_done_callback(functools.partial(copy_outcome, outcome))
            outcome.add_done_callback(lambda _: None if task.done() else loop.call_soon_threadsafe(task.cancel))

        self._send_call(loop, function, arguments, options, follow)
        return outcome

    def _send_call(
        self,
        loop: asyncio.AbstractEventLoop,
        function: Callable[..., Any],
        arguments: tuple[Any, ...],
        options: Mapping[str, Any],
        follow: Callable[[asyncio.Task[Any]], None],
    ) -> None:
        """Lets the loop run a call in a new task, and pass that task to `follow`."""
        # If the calling thread runs an event loop, its other tasks may serve anything.
        is_creator_blocked = threading.get_ident() == self._creator_id and asyncio._get_running_loop() is None

        async def call() -> Any:
            task = asyncio.current_task()
            assert task is not None
            if self._is_eager:  # `create_task` does not return if the first step raises SystemExit
                follow(task)
            self._calls[task] = None
            try:
                if self._hooks is not None:
                    await self._hooks.before_call(Call(function, arguments, options, is_creator_blocked))
                result = function(*arguments, **options)
                return await result if inspect.isawaitable(result) else result
            except asyncio.CancelledError:
                if (error := self._calls[task]) is not None:
                    raise error from None
                raise
            finally:
                del self._calls[task]
                if self._hooks is not None:
                    self._hooks.after_call()

        def begin() -> None:
            task = loop.create_task(call(), eager_start=self._is_eager)
            if not self._is_eager:
                follow(task)

        with self._lock:
            self.start()  # raises if another thread has begun the stop meanwhile
            # asyncio.run_coroutine_threadsafe is not used: Ctrl-C just before that call would leave a coroutine that is
            # never awaited.
            loop.call_soon_threadsafe(begin)

    def interrupt(self, error: Exception) -> bool:
        """Cancels the calls in progress, which then raise `error`. Returns whether there are any. Call it in the loop."""
        for task in self._calls:
            self._calls[task] = error
            task.cancel()
        return bool(self._calls)

    def run(self, function: Callable[..., Any], /, *arguments: Any, **options: Any) -> Any:
        """Calls a function in the loop and waits for the result. An interrupt (Ctrl-C) cancels the call.

        Propagates its exceptions. Raises RuntimeError in the loop's own thread, which would wait for itself.
        """
        self._check_other_thread()
        loop = self.start()
        caller = _BlockedCaller()
        self._blocked_callers.add(caller)
        try:
            self._send_call(loop, function, arguments, options, caller.follow)
            while not caller.gate.acquire(timeout=PROBE_S):
                self._check_not_blocked()
        except BaseException:
            with suppress(RuntimeError):  # the loop has just closed
                loop.call_soon_threadsafe(self._cancel_call, caller)
            raise
        finally:
            self._blocked_callers.discard(caller)

        task = caller.task
        if task is None or not task.done():
            raise self._build_death_error()
        if task.cancelled():
            raise concurrent.futures.CancelledError  # that of asyncio would pass for a cancellation of the caller
        return task.result()

    def _cancel_call(self, caller: _BlockedCaller) -> None:
        task = caller.task
        if task is None:  # the interrupt came before the call was sent
            return
        if task in self._calls:
            task.cancel()
        else:  # after its first step, so that a call that cleans up has at least begun
            task.get_loop().call_soon(task.cancel)

    async def run_from_loop(self, function: Callable[..., Any], /, *arguments: Any, **options: Any) -> Any:
        """Calls a function in the loop and awaits its result, without blocking the caller's event loop."""
        future = wrap_in_order(self.submit(function, *arguments, **options))
        try:
            await asyncio.wait([future], timeout=PROBE_S)
            while not future.done():
                self._check_not_blocked()
                await asyncio.wait([future], timeout=PROBE_S)
            return future.result()
        finally:
            future.cancel()

    def _check_not_blocked(self) -> None:
        """Raises TimeoutError if a callback has blocked the loop for `stop_timeout_s`.

        The timeouts of calls cannot expire in such a loop. So without this check, the test would never get to the stop.
        """
        assert self.loop is not None
        probed_s = self._probed_s
        if probed_s is None:
            self._probed_s = unpatched.monotonic()
            with suppress(RuntimeError):  # the loop has just closed
                self.loop.call_soon_threadsafe(self._answer_probe)
        elif unpatched.monotonic() - probed_s >= self.stop_timeout_s:
            frame = self._find_frame()
            callback = name_calling_callback(frame)
            if callback and not is_in_debugger(frame):
                raise TimeoutError(f"the callback {callback} blocked {self.name} for {self.stop_timeout_s:g} s")

    def _answer_probe(self) -> None:
        self._probed_s = None

    def _check_other_thread(self) -> None:
        if self.is_current:
            raise RuntimeError(f"{self.name}: a blocking call in its own event loop would wait forever")

    def _find_frame(self) -> FrameType | None:
        """Returns the frame that the thread is executing now."""
        assert self._thread is not None and self._thread.ident is not None
        return sys._current_frames().get(self._thread.ident)

    # -- the stop -------------------------------------------------------------------------------------------------------

    def stop(self, last_call: LastCall | None = None) -> None:
        """Awaits `last_call` in the loop, cancels the remaining tasks, and ends the thread.

        The thread does all of this by itself, so the stop goes on if the caller is interrupted (Ctrl-C). This method does
        nothing before the start, after a stop, and in a process that was forked after the start.

        Args:
            last_call: Stops what runs in the loop. It must keep the deadline by itself, as a Lifecycle does.

        Raises:
            TimeoutError: A callback is still running at the deadline. The thread exits when that callback has returned.
            RuntimeError: The thread died.
            Exception: The error of `last_call`.
        """
        if (stopped := self._begin_stop(last_call)) is not None:
            concurrent.futures.wait([stopped], self.stop_timeout_s + BLOCKED_S)
            self._end_stop(stopped)

    async def stop_from_loop(self, last_call: LastCall | None = None) -> None:
        """Stops like `stop`, without blocking the caller's event loop. A cancellation is raised after the stop has ended."""
        if (stopped := self._begin_stop(last_call)) is None:
            return
        deadline_s = asyncio.get_running_loop().time() + self.stop_timeout_s + BLOCKED_S
        cancellation = await wait_until(wrap_in_order(stopped), deadline_s)
        try:
            self._end_stop(stopped)
        finally:
            if cancellation is not None:
                raise cancellation  # an error of the stop becomes its context

    def _begin_stop(self, last_call: LastCall | None) -> Future[BaseException | None] | None:
        """Begins the stop, unless it has begun. Returns the future of its outcome, or None if there is nothing to wait for."""
        loop = self.loop
        if loop is None or self._pid != os.getpid() or self._is_stop_reported:
            return None
        self._check_other_thread()
        stopped: Future[BaseException | None] = Future()

        def begin() -> None:
            self._stopping = loop.create_task(self._stop(last_call, stopped))
            self._stopping.add_done_callback(lambda _: loop.stop())

        with self._lock:
            if self._stopped is None:
                loop.call_soon_threadsafe(begin)
                self._stopped = stopped
        return self._stopped

    async def _stop(self, last_call: LastCall | None, stopped: Future[BaseException | None]) -> None:
        """The stop, as the thread runs it."""
        loop = asyncio.get_running_loop()
        deadline_s = loop.time() + self.stop_timeout_s
        error: BaseException | None = None
        try:
            if last_call is not None:
                await last_call()
        except BaseException as failure:
            error = failure

        self.interrupt(self._build_stopped_error(f"{self.name} was stopped during this call"))
        tasks = asyncio.all_tasks() - {asyncio.current_task()}
        for task in tasks.difference(self._calls):
            task.cancel()
        ending = loop.create_task(self._wait_for_leftovers(tasks))
        await asyncio.wait([ending], timeout=max(deadline_s - loop.time(), LAST_TASKS_S))

        if not ending.done():
            self._is_abandoned = True
            callbacks = [*name_cancelled_callbacks(), *self._executor.name_callbacks()]
            if error is None:
                error = build_stop_timeout(self.name, self.stop_timeout_s, callbacks, "a task is still running")
            else:
                note_callbacks(error, callbacks)
        stopped.set_result(error)
        await ending  # a closed loop would destroy the task of the callback, with warnings in some later test

    async def _wait_for_leftovers(self, tasks: set[asyncio.Task[Any]]) -> None:
        await asyncio.gather(*tasks, return_exceptions=True)
        await asyncio.get_running_loop().shutdown_asyncgens()
        await self._executor.wait_idle()

    def _end_stop(self, stopped: Future[BaseException | None]) -> None:
        """Raises the error of the stop, when the caller has waited for it."""
        assert self._thread is not None and self.loop is not None
        self._is_stop_reported = True
        if not stopped.done():
            # Nothing in the loop can run. The stop stays in its queue, and does the rest if the callback ever returns.
            callback = name_calling_callback(self._find_frame())
            if isinstance(self.loop, unpatched.EventLoop):
                self.loop.shut_down_sockets()
            self._on_blocked()
            callbacks = [callback] if callback else []
            raise build_stop_timeout(self.name, self.stop_timeout_s, callbacks, "its event loop is blocked")
        if not self._is_abandoned:
            self._thread.join()  # it only has to close its loop
        if self._fatal_error is not None:
            self._on_blocked()
        if (error := stopped.result()) is not None:
            raise error


def copy_outcome(outcome: Future[Any], source: asyncio.Future[Any]) -> None:
    """Passes the result or the exception of a task to the future that other threads wait for."""
    if source.cancelled():
        outcome.cancel()
    if not outcome.set_running_or_notify_cancel():
        return
    error = source.exception()
    if error is None:
        outcome.set_result(source.result())
    else:
        outcome.set_exception(error)
