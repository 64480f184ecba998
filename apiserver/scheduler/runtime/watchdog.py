"""Calls third-party plugins with a timeout.

A plugin that hangs would block the scheduler's event loop forever. So third-party plugins run in a separate thread, and the
scheduler blocks until they return, so that nothing changes meanwhile. After the timeout the thread is abandoned, and exits when
the plugin returns. It is not stopped with an asynchronous exception (CPython's PyThreadState_SetAsyncExc): while the plugin
is blocked, that exception stays pending, and slows down every thread of the process.
"""

from __future__ import annotations

import asyncio
import sys
from collections import Counter
from collections.abc import Callable, Hashable
from contextvars import copy_context
from queue import Empty, SimpleQueue
from threading import Thread
from types import FrameType
from typing import Any

from apiserver.scheduler.runtime.plugin_calls import PluginFailure, call_plugin, name_method
from kvcluster.support.concurrency.failed_checks import sync_callback_errors
from kvcluster.support.concurrency.user_code import is_in_debugger

DEBUGGER_CHECK_S = 0.25
"""How often a slow call is checked for a debugger. A person stays at a breakpoint for longer."""


class _Worker:
    """A thread that runs functions one after another."""

    def __init__(self) -> None:
        self.tasks: SimpleQueue[tuple[Callable[..., Any], tuple[Any, ...]] | None] = SimpleQueue()
        self.results: SimpleQueue[tuple[Any, BaseException | None]] = SimpleQueue()
        context = copy_context()  # has the scheduler's features, which built-in plugins read
        self.thread = Thread(
            target=context.run, args=(self._run, asyncio.get_running_loop()), name="scheduler plugins", daemon=True
        )
        self.thread.start()

    def _run(self, loop: asyncio.AbstractEventLoop) -> None:
        asyncio._set_running_loop(loop)  # a plugin may create a task, as it could without this thread
        while (task := self.tasks.get()) is not None:
            function, arguments = task
            try:
                self.results.put((function(*arguments), None))
            except sync_callback_errors() as error:
                self.results.put((None, error))

    def wait(self, limit_s: float) -> tuple[Any, BaseException | None]:
        """Returns the next result. Raises Empty after `limit_s`, without the time for which a debugger holds the thread."""
        remaining_s = limit_s
        while True:
            step_s = min(remaining_s, DEBUGGER_CHECK_S)
            try:
                return self.results.get(timeout=step_s)
            except Empty:
                if is_in_debugger(self._find_frame()):
                    remaining_s = max(limit_s, DEBUGGER_CHECK_S)
                elif (remaining_s := remaining_s - step_s) <= 0:
                    raise

    def _find_frame(self) -> FrameType | None:
        return sys._current_frames().get(self.thread.ident or 0)

    def abandon(self) -> str:
        """Lets the thread exit after its current function. Returns the plugin and method that it is running."""
        frame = self._find_frame()
        while frame is not None and frame.f_code is not call_plugin.__code__:
            frame = frame.f_back
        self.tasks.put(None)
        return (
            f"{frame.f_locals['name']}: {name_method(frame.f_locals['method'])}" if frame is not None else "(unknown)"
        )


class Watchdog:
    """Calls functions in a worker thread, each for at most `limit_s` seconds.

    If a plugin hangs repeatedly for a pod, the pod's timeout is halved each time.
    """

    def __init__(self, limit_s: float) -> None:
        self._limit_s = limit_s
        self._worker: _Worker | None = None
        self._hung: Counter[Hashable] = Counter()

    def call(self, pod: Hashable, function: Callable[..., Any], *arguments: Any) -> Any:
        """Returns the function's result, or raises its exception. Raises PluginFailure if it takes too long."""
        worker = self._worker = self._worker or _Worker()
        limit_s = self._limit_s / 2 ** self._hung[pod]
        worker.tasks.put((function, arguments))
        try:
            result, error = worker.wait(limit_s)
        except Empty:
            self._worker = None
            self._hung[pod] += 1
            raise PluginFailure(f"plugin {worker.abandon()} took more than {limit_s:.3g} s") from None
        self._hung.pop(pod, None)
        if error is not None:
            raise error
        return result

    def close(self) -> None:
        if self._worker is not None:
            self._worker.tasks.put(None)
