"""The durations on which a verdict depends, besides those that define idle (apiserver/testing/operator/durations.py).

All are measured on the clock of a run, which stands still while the operator or its cluster waits for a CPU
(`ClientHistory.now_s`). Those that stand for a timer of the operator shrink with its faster clock (`Timers`).
"""

from __future__ import annotations

from typing import NamedTuple

from apiserver.testing.operator.durations import BACKOFF_S, POLL_S, QUIET_S, SETTLED_S, SLEEP_S

START_S = 30.0
"""How long an operator may take to start. Operators start within seconds, but `go run` compiles first."""
TIMER_S = QUIET_S - 2 * POLL_S
"""The longest pause between two requests that is not taken for a timer of the operator.

A longer pause in a reference is a timer, which in another run could fire after that run has waited for QUIET_S.

A pause is measured between samples, so it can seem up to two intervals shorter than it is.
"""


class Timers(NamedTuple):
    """The waiting times of one run, in seconds on its clock, adjusted for a faster clock and for the operator's pauses.

    Attributes:
        rate: How much faster than real time the operator's clock runs.
        pause_s: The longest time for which the operator was quiet during the scenario of a reference.
    """

    rate: float = 1.0
    pause_s: float = 0.0

    def scale(self, seconds: float) -> float:
        """Returns how long an operator's timer of so many seconds takes with the faster clock, but at least QUIET_S."""
        return max(seconds / self.rate, QUIET_S)

    @property
    def settled_s(self) -> float:
        """How long the operator must be idle before a run assumes that it has finished.

        It includes the operator's longest known pause, because an operator that has paused once may do so again.
        """
        return min(self.scale(SETTLED_S) + self.pause_s, SLEEP_S)

    @property
    def late_s(self) -> float:
        """How long the operator must be idle in a wrong state before a run assumes that it is waiting for a retry timer.

        A faster clock must not shorten this to nearly QUIET_S, which every run waits.
        """
        return max(self.scale(BACKOFF_S), SETTLED_S) + 2 * self.pause_s
