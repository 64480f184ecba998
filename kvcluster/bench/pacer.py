"""Decides when the operations of an open loop are due, for `kvcluster bench` and `apiserver load`. It reads no clock.

pacer = Pacer(rate=100, start_ns=now_ns(), duration_s=10)
while not pacer.is_over:
    send(pacer.take_due(now_ns()))
    await asyncio.sleep(pacer.find_delay_s(now_ns()))
"""

from __future__ import annotations

import math

MAX_PER_TURN = 256
"""The most requests that an open loop sends in one turn of the event loop. They take about a millisecond.

A loop that is behind sends the others in the next turns. In between, it reads responses and runs its timers.
"""
MIN_TIMER_S = 0.001
"""The shortest timer delay. Requests that become due within it are sent together; their latencies include that wait.

It is the resolution of the event loop's timers.
"""


class Pacer:
    """Operation i is due at start + offset + i / rate, whether or not the earlier ones have completed.

    A caller that cannot keep the rate does not prolong the run. Its first turn after the duration is its last one.

    Args:
        rate: The operations per second.
        start_ns: The present time, on the caller's clock.
        duration_s: No operation is due after this time.
        total: The most operations.
        offset_s: The first operation is due after this time, so that workers take turns.

    Attributes:
        taken: The number of operations that `take_due` has returned.
        is_over: Whether no operation will follow.
    """

    def __init__(
        self,
        *,
        rate: float,
        start_ns: int,
        duration_s: float = math.inf,
        total: float = math.inf,
        offset_s: float = 0.0,
    ) -> None:
        assert rate > 0
        self.taken = 0
        self.is_over = False
        self._interval_ns = 1e9 / rate
        self._first_ns = start_ns + round(offset_s * 1e9)
        self._end_ns = start_ns + duration_s * 1e9
        self._total = total
        planned = (duration_s - offset_s) * rate
        if planned < total:
            # Without `round`, 0.03 s at 1,000 per second would be 30.000000000000004 operations, and so 31.
            self._total = math.ceil(round(planned, 6))

    def take_due(self, now_ns: int, most: int = MAX_PER_TURN) -> range:
        """Returns the due times, in nanoseconds, of at most `most` operations that the caller must start now."""
        if self.is_over:
            return range(0)
        first_ns = self._find_next_ns()
        due = (now_ns - first_ns) / self._interval_ns + 1
        count = math.floor(max(min(due, most, self._total - self.taken), 0))
        step_ns = max(int(self._interval_ns), 1)
        self.taken += count
        self.is_over = self.taken >= self._total or now_ns >= self._end_ns
        return range(first_ns, first_ns + count * step_ns, step_ns)

    def find_delay_s(self, now_ns: int) -> float:
        """Returns the seconds until the next turn. With 0, the caller is behind, and should only yield to its event loop."""
        delay_ns = self._find_next_ns() - now_ns
        if delay_ns <= 0 or self.is_over:
            return 0.0
        return max(delay_ns / 1e9, MIN_TIMER_S)

    def _find_next_ns(self) -> int:
        return self._first_ns + math.ceil(self.taken * self._interval_ns)
