"""The timers of a virtual clock, in one heap for each kind."""

from __future__ import annotations

import asyncio
import heapq
import math
from collections.abc import Callable
from contextvars import Context, copy_context
from typing import Any, Protocol

from kvcluster.support.timing import unpatched
from kvcluster.support.timing.clock import TimeMode
from kvcluster.virtual_time.callees import waiting_for_clock

MIN_PURGE = 64
"""The minimum heap size for a purge. Cancelled timers are purged whenever the heap has doubled.

A smaller heap would be purged often, to free next to nothing.
"""


class VirtualTimer:
    __slots__ = ("args", "callback", "context", "is_cancelled", "is_lag")

    def __init__(self, callback: Callable[..., object], args: tuple[Any, ...]) -> None:
        self.callback = callback
        self.context = copy_context()
        self.args = args
        self.is_cancelled = False
        self.is_lag = False

    def cancel(self) -> None:
        """Cancels the timer and releases its callback at once, because the timer may stay in its heap for a long time."""
        self.is_cancelled = True
        self.callback, self.args = _do_nothing, ()
        self.context = Context()  # a context variable may refer to a whole cluster that has stopped

    def run(self) -> None:
        """Runs the callback in the context of `call_later`, as asyncio does. The timer may be cancelled by now."""
        self.context.run(self.callback, *self.args)


def _do_nothing() -> None:
    """Replaces the callback of a cancelled timer."""


Heap = list[tuple[float, int, VirtualTimer]]


class HeapOwner(Protocol):
    """What a heap needs of its virtual clock."""

    routine_timers: TimerHeap
    _mode: TimeMode

    def now_s(self) -> float: ...

    def monotonic_s(self) -> float: ...

    def push(self, heap: Heap, delay_s: float, timer: VirtualTimer) -> None: ...


class TimerHeap:
    """A heap with one kind of a clock's timers."""

    def __init__(self, clock: HeapOwner) -> None:
        self._clock = clock
        self.heap: Heap = []
        self._purge_at = MIN_PURGE

    @property
    def routine(self) -> TimerHeap:
        """The same clock, for periodic or distant timers that the clock never skips ahead to."""
        return self._clock.routine_timers

    @property
    def mode(self) -> TimeMode:
        """How the time passes: "real", "manual" or "auto"."""
        return self._clock._mode

    def now_s(self) -> float:
        return self._clock.now_s()

    def monotonic_s(self) -> float:
        return self._clock.monotonic_s()

    def call_later(self, delay_s: float, callback: Callable[..., object], *args: Any) -> VirtualTimer:
        if len(self.heap) >= self._purge_at:
            self._purge()
        timer = VirtualTimer(callback, args)
        self._clock.push(self.heap, delay_s, timer)
        return timer

    def _purge(self) -> None:
        """Removes cancelled timers. While the clock is frozen, they would pile up in the heap behind a pending timer."""
        self.heap[:] = [entry for entry in self.heap if not entry[2].is_cancelled]
        heapq.heapify(self.heap)
        self._purge_at = max(2 * len(self.heap), MIN_PURGE)

    async def sleep(self, delay_s: float) -> None:
        if delay_s <= 0:
            await unpatched.sleep(0)
            return
        woken: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        timer = self.call_later(delay_s, wake, woken)
        try:
            with waiting_for_clock():
                await woken
        finally:
            timer.cancel()

    def _find_first_s(self) -> float:
        """Returns the monotonic due time of the earliest timer in this heap, or inf if there is none."""
        while self.heap and self.heap[0][2].is_cancelled:
            heapq.heappop(self.heap)
        return self.heap[0][0] if self.heap else math.inf

    def next_due_s(self) -> float | None:
        """Returns the monotonic due time of the earliest timer, or None if there is none."""
        first_s = self._find_first_s()
        return first_s if self.heap else None


class LagTimers(TimerHeap):
    """The brief steps that may end early (`for_lag`). They share the heap of all brief steps."""

    def __init__(self, clock: HeapOwner, brief_timers: TimerHeap) -> None:
        super().__init__(clock)
        self.heap = brief_timers.heap

    def call_later(self, delay_s: float, callback: Callable[..., object], *args: Any) -> VirtualTimer:
        timer = super().call_later(delay_s, callback, *args)
        timer.is_lag = True
        return timer


def wake(future: asyncio.Future[None]) -> None:
    if not future.done():
        future.set_result(None)
