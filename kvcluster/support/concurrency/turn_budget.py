"""One budget for the work that all clients of a server cause in a turn of the event loop.

A limit for each connection is not enough: 5,000 connections that stay within theirs would stop the server's timers for seconds.
Work begins while `left` is above 0, and reports its cost with `spend`. Otherwise it calls `wait`.

Small work, such as one request, overtakes large work. But a part of each turn is for large work, so that neither starves.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable


class TurnBudget:
    """Counts work, and runs the callbacks of the work that has to wait in later turns.

    The budget is renewed only when it is spent or work waits. So a server with little work schedules almost no callbacks.

    Args:
        limit: The work of one turn. The last piece of work may exceed it.
        call_soon: The event loop's method of that name.

    Attributes:
        left: Work may begin while this is above 0.
    """

    __slots__ = ("left", "_limit", "_call_soon", "_is_scheduled", "_small", "_large")

    def __init__(self, limit: int, call_soon: Callable[[Callable[[], None]], object]) -> None:
        self.left = limit
        self._limit = limit
        self._call_soon = call_soon
        self._is_scheduled = False
        self._small: deque[Callable[[], object]] = deque()
        self._large: deque[Callable[[], object]] = deque()

    def spend(self, cost: int) -> None:
        self.left -= cost
        if self.left <= 0:
            self._schedule()

    def wait(self, callback: Callable[[], object], *, is_small: bool) -> None:
        """Calls `callback` in a later turn, while `left` is above 0. It must spend what its work costs."""
        (self._small if is_small else self._large).append(callback)
        self._schedule()

    async def take(self, cost: int, *, is_small: bool = False) -> None:
        """Spends the cost of the work that a task is about to do, and first waits if the budget is spent."""
        if self.left > 0:
            self.spend(cost)
            return
        granted = asyncio.get_running_loop().create_future()

        def grant() -> None:
            if not granted.done():
                self.spend(cost)
                granted.set_result(None)

        self.wait(grant, is_small=is_small)
        await granted

    def _schedule(self) -> None:
        if not self._is_scheduled:
            self._is_scheduled = True
            self._call_soon(self._begin_turn)

    def _begin_turn(self) -> None:
        self._is_scheduled = False
        # A callback that waits again belongs to the next turn.
        small_count, large_count = len(self._small), len(self._large)
        reserved = self._limit // 4 if large_count else 0
        try:
            self.left = self._limit - reserved
            self._run(self._small, small_count)
            self.left = max(self.left, 0) + reserved
            self._run(self._large, large_count)
        finally:
            if self._small or self._large:
                self._schedule()

    def _run(self, callbacks: deque[Callable[[], object]], count: int) -> None:
        while count and self.left > 0:
            count -= 1
            callbacks.popleft()()
