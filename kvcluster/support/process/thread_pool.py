"""A thread pool that has threads only while it has work, so that a stopped cluster leaves none in its host process."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextvars import copy_context
from threading import Lock
from typing import TypeVar

T = TypeVar("T")


class TransientThreadPool:
    """Runs functions in at most `max_threads` threads, which exit when no call is left. All event loops may share one."""

    def __init__(self, max_threads: int, name: str) -> None:
        self._max_threads = max_threads
        self._name = name
        self._lock = Lock()
        self._executor: ThreadPoolExecutor | None = None
        self._calls = 0

    async def run(self, function: Callable[[], T]) -> T:
        """Calls the function with the caller's context variables, and returns its result.

        A cancelled call leaves the queue, or keeps its thread until the function returns.
        """
        with self._lock:
            self._executor = self._executor or ThreadPoolExecutor(self._max_threads, self._name)
            call = self._executor.submit(copy_context().run, function)
            self._calls += 1
        call.add_done_callback(self._finish)
        return await asyncio.wrap_future(call)

    def _finish(self, _: object) -> None:
        with self._lock:
            self._calls -= 1
            if self._calls == 0 and self._executor is not None:
                self._executor.shutdown(wait=False)
                self._executor = None
