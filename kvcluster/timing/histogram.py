"""Counts durations by size, for metrics, in etcd's buckets."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable
from itertools import accumulate
from time import perf_counter

DISK_LIMITS_S = tuple(0.001 * 2**number for number in range(14))
"""1 ms to 8.192 s."""
READ_LIMITS_S = tuple(0.0001 * 2**number for number in range(20))
"""0.1 ms to 52 s."""
NETWORK_LIMITS_S = READ_LIMITS_S[:16]
"""0.1 ms to 3.3 s."""


class Durations:
    """The durations of one kind of work. They may be measured on one thread and read on another. limits_s: of the buckets."""

    def __init__(self, limits_s: tuple[float, ...]) -> None:
        self._limits_s = limits_s
        self._counts = [0] * (len(limits_s) + 1)
        self.sum_s = 0.0

    def measure(self, work: Callable[[], object]) -> float:
        """Calls work(), and returns how many seconds it took. Only work that succeeds is counted."""
        begun = perf_counter()
        work()
        taken_s = perf_counter() - begun
        self.add(taken_s)
        return taken_s

    def add(self, taken_s: float) -> None:
        self._counts[bisect_left(self._limits_s, taken_s)] += 1
        self.sum_s += taken_s

    def buckets(self, count: int = 0) -> list[tuple[str, float]]:
        """(upper limit in seconds, number of durations up to it), as in Prometheus' histograms. count: of all durations, if the
        shortest are not measured."""
        limits = [f"{limit_s:g}" for limit_s in self._limits_s]
        unmeasured = max(count - sum(self._counts), 0)
        return list(zip([*limits, "+Inf"], accumulate([unmeasured + self._counts[0], *self._counts[1:]]), strict=True))
