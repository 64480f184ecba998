"""Thread pools that have threads only while they have work, so that a stopped cluster leaves none in its host process."""

from __future__ import annotations

import asyncio
import sys
from collections import deque
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from contextvars import copy_context
from functools import partial
from threading import Lock, Thread
from typing import Any

from kvcluster.support.concurrency.computations import counting_as_busy
from kvcluster.support.concurrency.thread_results import wrap_in_order
from kvcluster.support.concurrency.user_code import name_calling_callback

MAX_DAEMON_THREADS = 32
"""The upper limit of Python's default executor. Further calls wait in a queue."""


class TransientThreadPool:
    """Runs functions in at most `max_threads` threads, which exit when no call is left. All event loops may share one."""

    def __init__(self, max_threads: int, name: str) -> None:
        self._max_threads = max_threads
        self._name = name
        self._lock = Lock()
        self._executor: ThreadPoolExecutor | None = None
        self._calls = 0

    async def run[T](self, function: Callable[[], T]) -> T:
        """Calls the function with the caller's context variables, and returns its result.

        A cancelled call leaves the queue, or keeps its thread until the function returns. A virtual clock waits for the call.
        """
        with self._lock:
            self._executor = self._executor or ThreadPoolExecutor(self._max_threads, self._name)
            call = self._executor.submit(copy_context().run, function)
            self._calls += 1
        call.add_done_callback(self._finish)
        with counting_as_busy():
            return await wrap_in_order(call)

    def _finish(self, _: object) -> None:
        with self._lock:
            self._calls -= 1
            if self._calls == 0 and self._executor is not None:
                self._executor.shutdown(wait=False)
                self._executor = None


class DaemonExecutor(ThreadPoolExecutor):
    """The default executor of a cluster's own event loop, which runs the calls of `asyncio.to_thread`.

    Python waits at its exit for the threads of an ordinary ThreadPoolExecutor. So a callback whose call never returns
    would keep a failed test run from ending. This class has daemon threads, which exit when no call is left. It derives
    from ThreadPoolExecutor only because asyncio accepts no other default executor.
    """

    def __init__(self, name: str) -> None:
        super().__init__()
        self._name = name
        self._lock = Lock()
        self._queue: deque[tuple[Future[Any], Callable[[], object]]] = deque()
        self._thread_count = 0
        self._started: list[Thread] = []
        self._callers: dict[Future[Any], str] = {}  # for each unfinished call, the user's callback that has made it

    def submit[T](self, function: Callable[..., T], /, *arguments: Any, **options: Any) -> Future[T]:
        future: Future[T] = Future()
        caller = name_calling_callback(sys._getframe())
        with self._lock:
            self._callers[future] = caller
            self._queue.append((future, partial(function, *arguments, **options)))
            if self._thread_count < MAX_DAEMON_THREADS:
                thread = Thread(target=self._work, name=f"a worker of {self._name}", daemon=True)
                thread.start()
                self._thread_count += 1
                self._started = [*filter(Thread.is_alive, self._started), thread]
        return future

    def _work(self) -> None:
        while True:
            with self._lock:
                if not self._queue:
                    self._thread_count -= 1
                    return
                future, function = self._queue.popleft()
            if future.set_running_or_notify_cancel():
                try:
                    future.set_result(function())
                except BaseException as error:
                    future.set_exception(error)
            with self._lock:
                del self._callers[future]

    def name_callbacks(self) -> list[str]:
        """Names the user's callbacks whose calls have not returned."""
        with self._lock:
            return sorted(set(filter(None, self._callers.values())))

    async def wait_idle(self) -> None:
        """Waits until all calls have returned, and their threads have exited."""
        with self._lock:
            calls = list(self._callers)
        await asyncio.gather(*map(wrap_in_order, calls), return_exceptions=True)
        for thread in self._started:
            thread.join()
