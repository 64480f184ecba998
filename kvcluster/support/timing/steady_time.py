"""Time since the epoch that ignores the steps of the wall clock, for code whose start times are also its timestamps.

A simulated container exits 60 s after its start, and that start is a timestamp in the pod's status. The wall clock steps
when a laptop wakes up, or when its user sets it. The 60 s must not change then, and neither must the timestamp:

    wall clock      10:00:00   10:00:30 │ 18:00:30   18:01:00
    steady time     10:00:00   10:00:30 │ 10:00:30   10:01:00
                    start          step of 8 hours   exit

So such code computes in steady time, and converts each timestamp that it reads or writes. Until the first step, both times
are equal.
"""

from __future__ import annotations

from math import floor, inf
from typing import NamedTuple

from kvcluster.support.timing.clock import Clock

MIN_STEP_S = 1.0
"""A smaller change of the wall clock is not a step. It is the precision of Kubernetes' timestamps."""


class _Period(NamedTuple):
    """The steady time between two steps, and by how much the wall clock is ahead in it.

    Both values are whole seconds, so a timestamp stays in its period when it loses its fraction.
    """

    from_s: float
    lead_s: int


class SteadyTime:
    """The steady time of a clock, in seconds since the epoch. Each step of the wall clock moves it by less than 2 s."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._periods = [_Period(-inf, 0)]
        self._latest_s = -inf  # the last result of `now_s`
        self._offset_s: float | None = None  # the wall clock minus the monotonic clock, since the last step

    def now_s(self) -> float:
        """Returns the steady time."""
        wall_s = self._clock.now_s()
        offset_s = wall_s - self._clock.monotonic_s()
        if self._offset_s is None:
            self._offset_s = offset_s
        elif abs(offset_s - self._offset_s) >= MIN_STEP_S:
            # The new period begins after every time that was returned, because those may already be timestamps.
            from_s = floor(self._latest_s) + 1
            lead_s = self._periods[-1].lead_s + round(offset_s - self._offset_s)
            self._periods.append(_Period(from_s, min(lead_s, floor(wall_s - from_s))))
            self._offset_s = offset_s
        self._latest_s = wall_s - self._periods[-1].lead_s
        return self._latest_s

    def to_wall_s(self, steady_s: float) -> float:
        """Returns what the wall clock showed at a steady time."""
        period = next(period for period in reversed(self._periods) if period.from_s <= steady_s)
        return steady_s + period.lead_s

    def from_wall_s(self, wall_s: float) -> float:
        """Returns the last steady time at which the wall clock showed this time, or else the one at which it will."""
        until_s: float = floor(self.now_s()) + 1
        for period in reversed(self._periods):
            if period.from_s <= wall_s - period.lead_s < until_s:
                return wall_s - period.lead_s
            until_s = period.from_s
        return wall_s - self._periods[-1].lead_s
