"""Detects HTTP/1.1 connections that have gone silent, for example because a load balancer has forgotten them.

client-go pings over HTTP/2 after 30 s of silence, and closes the connection 15 s later. HTTP/1.1 has no ping, and a proxy
acknowledges TCP keepalive itself. But a server that is alive ends a watch at its timeoutSeconds. So a short watch serves as
the ping: if it is overdue by a grace period, its connection is dead.

The other connections took the same path. Each of them is given up too, once it has been silent for the grace period. In
client-go, their requests would have shared the dead connection.

Time is counted in ticks, so that a process that was stalled does not blame the server.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Awaitable, Callable
from typing import NamedTuple

from kvcluster.support.timing.timers import TimerClock, TimerHandle

GRACE_TICKS = 15
"""The number of ticks in the grace period. By default, a tick is one second."""


class _Wait(NamedTuple):
    """A task's wait for the next bytes of a response. The times are in ticks."""

    start: int
    deadline: float
    is_reported: bool = False


class SilenceDetector:
    """Interrupts the waits for data on the silent connections of one transport.

    Args:
        clock: Times the ticks. They run only while a task waits.
        grace_s: The grace period in seconds.
        on_silence: Called once for all connections that are given up together.
    """

    def __init__(self, clock: TimerClock, grace_s: float, on_silence: Callable[[], None]) -> None:
        self._clock = clock
        self._tick_s = grace_s / GRACE_TICKS
        self._on_silence = on_silence
        self._ticks = 0
        self._timer: TimerHandle | None = None
        self._waits: dict[asyncio.Timeout, _Wait] = {}

    def tick_after(self, duration_s: float) -> float:
        """Returns the tick at which this many seconds from now have passed."""
        return self._ticks + duration_s / self._tick_s

    async def wait[T](self, receiving: Awaitable[T], due_tick: float = math.inf) -> T:
        """Waits for data, and returns the result of `receiving`.

        Args:
            receiving: It is cancelled if its connection is silent.
            due_tick: When the server has to end the response. A later wait still gets the whole grace period, because a
                slow link or a slow reader may be behind.

        Raises:
            ConnectionAbortedError: The connection is silent.
        """
        if self._timer is None:
            self._timer = self._clock.call_later(self._tick_s, self._tick)
        limit = asyncio.timeout(None)
        try:
            async with limit:
                self._waits[limit] = _Wait(self._ticks, max(due_tick, self._ticks) + GRACE_TICKS)
                return await receiving
        except TimeoutError:
            if limit.expired():
                raise ConnectionAbortedError("the connection went silent") from None
            raise
        finally:
            self._waits.pop(limit, None)

    def stop(self) -> None:
        """Stops the ticks until the next wait."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _tick(self) -> None:
        self._ticks += 1
        if any(wait.deadline <= self._ticks and not wait.is_reported for wait in self._waits.values()):
            self._on_silence()
            for limit, wait in self._waits.items():
                self._waits[limit] = _Wait(wait.start, wait.start + GRACE_TICKS, is_reported=True)

        for limit, wait in list(self._waits.items()):
            if wait.deadline <= self._ticks:
                del self._waits[limit]
                limit.reschedule(0.0)

        self._timer = None
        if self._waits:
            self._timer = self._clock.call_later(self._tick_s, self._tick)
