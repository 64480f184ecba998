"""The injectable clock with timers that the API server, clients and controllers use.

Every wait (backoff, delayed work, heartbeats) goes through a `TimerClock`. A running cluster passes a `LoopClock`. A
test passes a virtual clock, so that an hour of heartbeats takes no time. Neither is thread-safe.

If a manual clock should pass a wait of our own code by itself, the wait must be declared: with `for_step`, or with `is_brief` in
a work queue.

Upstream: k8s.io/utils/clock.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any, Protocol

from kvcluster.support.timing import unpatched
from kvcluster.support.timing.clock import Clock, SystemClock

BRIEF_S = 1.0
"""The longest brief step. It covers a pod's start and a batch, but no long backoff or grace period, which a test may observe."""


class TimerHandle(Protocol):
    """The handle of a scheduled callback. `cancel` is idempotent, and may be called after the callback has run."""

    def cancel(self) -> None:
        """Cancels the call, unless it has already run."""


class TimerClock(Clock, Protocol):
    """A `Clock` with timers. Tests use the implementation in kvcluster/virtual_time."""

    @property
    def routine(self) -> TimerClock:
        """The same clock, for background timers that no caller waits for: heartbeats, schedules and distant events."""
        ...

    def call_later(self, delay_s: float, callback: Callable[..., object], *args: Any) -> TimerHandle:
        """Calls `callback` once, `delay_s` seconds from now, on the event loop."""
        ...

    async def sleep(self, delay_s: float) -> None:
        """Returns after `delay_s` seconds; for 0 or less, after one turn of the event loop."""
        ...


class LoopClock(SystemClock):
    """The system clock, with the timers of the running event loop. It is the default `TimerClock`.

    Example:

        clock = LoopClock()
        timer = clock.call_later(30, print, "timed out")
        timer.cancel()
    """

    __slots__ = ()

    @property
    def routine(self) -> LoopClock:
        """This clock itself: the event loop treats background timers like all others."""
        return self

    def call_later(self, delay_s: float, callback: Callable[..., object], *args: Any) -> TimerHandle:
        """Schedules `callback(*args)` in `delay_s` seconds, and returns a handle that cancels it."""
        return asyncio.get_running_loop().call_later(delay_s, callback, *args)

    async def sleep(self, delay_s: float) -> None:
        """Waits for `delay_s` seconds."""
        await unpatched.sleep(delay_s)


def for_step(clock: TimerClock, duration_s: float) -> TimerClock:
    """Returns the clock for a wait of our own code, such as a pod's start, a batch or a retry.

    If the wait lasts at most BRIEF_S, it is a *brief step*, which a manual clock passes without an `advance`. Every other timer
    is a deadline, however near it is (docs/reference/clock.md). Declare no wait that can repeat itself forever.

    Args:
        clock: The clock of the component.
        duration_s: The whole duration of the wait in seconds, also if the timer is set only for its rest.
    """
    if duration_s > BRIEF_S:
        return clock
    brief_timers: TimerClock = getattr(clock, "brief_timers", clock)
    return brief_timers


def for_lag(clock: TimerClock, duration_s: float) -> TimerClock:
    """Works like `for_step`, for the latency of a delivery. A manual clock ends it early instead of passing a deadline.

    So the callback must not depend on the time.
    """
    lag_timers: TimerClock = getattr(clock, "lag_timers", for_step(clock, duration_s))
    return lag_timers if duration_s <= BRIEF_S else clock
