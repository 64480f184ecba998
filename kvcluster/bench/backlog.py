"""Tells a backlog from latency in an open loop. It is pure.

A server that keeps up responds to the last requests of a run as fast as to the first, however long that takes. If it gets
R requests per second and completes only C, each second of the run adds R / C - 1 seconds to the latency.
"""

from __future__ import annotations

import statistics
from itertools import combinations

SLICES = 10
"""The number of slices of a run. A pause that delays up to three of them does not change the median slope."""
MIN_RISING_SHARE = 0.75
"""Latency grows only if it rises between this share of all pairs of slices.

Noise does so in about 2 % of the runs with ten slices (the Mann-Kendall test).
"""
MAX_GROWTH = 0.02
"""Latency that grows by more seconds per second is a backlog.

With a steady delay, a knee is therefore at most 2 % above the server's capacity. Jitter can hide a small backlog.
"""


class LatencyTrend:
    """The mean latency in each slice of an open loop that sends for `sending_s` seconds, by the requests' due time."""

    def __init__(self, sending_s: float) -> None:
        self._slice_s = sending_s / SLICES
        self._first_due_s: float | None = None
        self._sums: dict[int, list[float]] = {}
        """Slice → the number of operations, the sum of their due times, and the sum of their latencies."""

    def add(self, due_s: float, latency_s: float, count: int = 1) -> None:
        if self._first_due_s is None:
            self._first_due_s = due_s
        due_s -= self._first_due_s
        sums = self._sums.setdefault(int(due_s / self._slice_s), [0.0, 0.0, 0.0])
        sums[0] += count
        sums[1] += due_s * count
        sums[2] += latency_s * count

    def growth(self) -> float:
        """Returns the seconds that latency grew per second (the Theil-Sen estimator), or 0 if it did not rise steadily."""
        means = [(due_s / count, latency_s / count) for count, due_s, latency_s in self._sums.values()]
        slopes = [(b[1] - a[1]) / (b[0] - a[0]) for a, b in combinations(means, 2)]
        if not slopes or sum(1 for slope in slopes if slope > 0) < MIN_RISING_SHARE * len(slopes):
            return 0.0
        return statistics.median(slopes)


def open_loop_duration_s(span_s: float, *, fastest_s: float, sending_s: float) -> float:
    """Returns the seconds that the server needed for the requests of an open loop.

    Args:
        span_s: The time from the first request to the last response.
        fastest_s: The lowest latency. Every request has this delay, so it takes no capacity.
        sending_s: The number of requests, divided by their rate.
    """
    return max(span_s - fastest_s, sending_s)
