"""Latency histograms for Prometheus metrics, with etcd's buckets.

Upstream: prometheus/client_golang, prometheus/histogram.go.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable
from itertools import accumulate
from time import perf_counter

DISK_BUCKETS_S = tuple(0.001 * 2**number for number in range(14))
"""Bucket bounds from 1 ms to 8.192 s."""
REQUEST_BUCKETS_S = DISK_BUCKETS_S
"""etcd has the same bounds for the durations of requests."""
READ_BUCKETS_S = tuple(0.0001 * 2**number for number in range(20))
"""Bucket bounds from 0.1 ms to 52 s."""
NETWORK_BUCKETS_S = READ_BUCKETS_S[:16]
"""Bucket bounds from 0.1 ms to 3.3 s."""


class Histogram:
    """A histogram of the latencies of one operation. One thread may record while another reads.

    Args:
        bounds_s: The upper bounds of the buckets, in seconds.
    """

    def __init__(self, bounds_s: tuple[float, ...]) -> None:
        self._bounds_s = bounds_s
        self._counts = [0] * (len(bounds_s) + 1)
        self.sum_s = 0.0

    def measure(self, work: Callable[[], object]) -> float:
        """Calls work(), and returns how many seconds it took. Only work that succeeds is counted."""
        start_s = perf_counter()
        work()
        duration_s = perf_counter() - start_s
        self.add(duration_s)
        return duration_s

    def add(self, duration_s: float) -> None:
        self._counts[bisect_left(self._bounds_s, duration_s)] += 1
        self.sum_s += duration_s

    @property
    def count(self) -> int:
        return sum(self._counts)

    def merge(self, other: Histogram) -> None:
        """Adds the observations of a histogram with the same bounds."""
        assert other._bounds_s == self._bounds_s
        for index, count in enumerate(other._counts):
            self._counts[index] += count
        self.sum_s += other.sum_s

    def buckets(self, count: int = 0) -> list[tuple[str, float]]:
        """Returns Prometheus' cumulative buckets, as (upper bound in seconds, number of observations).

        Args:
            count: The total number of operations, if the fastest ones are not measured.
        """
        bounds = [f"{bound_s:g}" for bound_s in self._bounds_s]
        unmeasured = max(count - sum(self._counts), 0)
        return list(zip([*bounds, "+Inf"], accumulate([unmeasured + self._counts[0], *self._counts[1:]]), strict=True))
