"""Latency histograms for Prometheus metrics, with etcd's buckets.

Upstream: prometheus/client_golang, prometheus/histogram.go.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable
from itertools import accumulate
from time import perf_counter

DISK_LIMITS_S = tuple(0.001 * 2**number for number in range(14))
"""Bucket bounds from 1 ms to 8.192 s."""
READ_LIMITS_S = tuple(0.0001 * 2**number for number in range(20))
"""Bucket bounds from 0.1 ms to 52 s."""
NETWORK_LIMITS_S = READ_LIMITS_S[:16]
"""Bucket bounds from 0.1 ms to 3.3 s."""


class Histogram:
    """A histogram of the latencies of one operation. One thread may record while another reads.

    Args:
        limits_s: The upper bounds of the buckets, in seconds.
    """

    def __init__(self, limits_s: tuple[float, ...]) -> None:
        self._limits_s = limits_s
        self._counts = [0] * (len(limits_s) + 1)
        self.sum_s = 0.0

    def measure(self, work: Callable[[], object]) -> float:
        """Calls work(), and returns how many seconds it took. Only work that succeeds is counted."""
        start_s = perf_counter()
        work()
        taken_s = perf_counter() - start_s
        self.add(taken_s)
        return taken_s

    def add(self, taken_s: float) -> None:
        self._counts[bisect_left(self._limits_s, taken_s)] += 1
        self.sum_s += taken_s

    def buckets(self, count: int = 0) -> list[tuple[str, float]]:
        """Returns Prometheus' cumulative buckets, as (upper bound in seconds, number of observations).

        Args:
            count: The total number of operations, if the fastest ones are not measured.
        """
        limits = [f"{limit_s:g}" for limit_s in self._limits_s]
        unmeasured = max(count - sum(self._counts), 0)
        return list(zip([*limits, "+Inf"], accumulate([unmeasured + self._counts[0], *self._counts[1:]]), strict=True))
