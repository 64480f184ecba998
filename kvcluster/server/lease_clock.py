"""Measures the time of leases for a member, which reads no clock.

Raft's ticks cannot serve for that. They are too coarse, because etcd rejects a renewal a millisecond after the TTL. And those
that a busy or frozen process has missed are skipped, whereas a lease of etcd ends on time.
"""

from __future__ import annotations

from collections.abc import Callable


class LeaseClock:
    """Splits the time since its creation into the whole ticks that the member has been given, and the rest.

    It counts whole microseconds, so a test that advances its clock by exactly one TTL reaches the deadline without a float error.

    Args:
        monotonic_s: Returns the time in seconds. It may jump ahead.
        tick_ms: The length of a tick.
    """

    def __init__(self, monotonic_s: Callable[[], float], tick_ms: int) -> None:
        self._monotonic_s = monotonic_s
        self._began_s = monotonic_s()
        self._tick_us = tick_ms * 1000
        self._taken_ticks = 0

    def take_ticks(self) -> int:
        """Returns the number of ticks that have ended since the last call. The caller must pass them to the member."""
        ticks = self.since_tick_us() // self._tick_us
        self._taken_ticks += ticks
        return ticks

    def since_tick_us(self) -> int:
        """Returns the microseconds since the end of the last tick that was taken. After a stall, that is more than a tick."""
        elapsed_us = round((self._monotonic_s() - self._began_s) * 1_000_000)
        return elapsed_us - self._taken_ticks * self._tick_us
