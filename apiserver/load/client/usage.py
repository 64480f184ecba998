"""Samples the CPU time and the memory of the client, and tells from them whether it is working."""

from __future__ import annotations

from collections import deque
from time import perf_counter

from apiserver.testing.operator.pod.process import OperatorProcess, ProcessUsage

SAMPLE_S = 0.1
"""The interval of the samples. One sample reads a few files of /proc for each thread."""
QUIET_S = 0.5
IDLE_SHARE = 0.1
"""A client is idle if it has used at most this share of a core for QUIET_S. The share allows for timers and metrics."""


class ClientUsage:
    """The usage of one process of the client, with its descendants.

    Attributes:
        latest: The last sample. After the process has exited, it is the last one before the exit.
        peak_rss_bytes: The most resident memory of any sample.
    """

    def __init__(self, process: OperatorProcess) -> None:
        self.latest = ProcessUsage()
        self.peak_rss_bytes = 0
        self._process = process
        self._recent: deque[tuple[float, float]] = deque()  # times with their CPU times, for at least QUIET_S

    def sample(self) -> ProcessUsage:
        usage = self._process.read_usage()
        if usage.rss_bytes:
            self.latest = usage
            self.peak_rss_bytes = max(self.peak_rss_bytes, usage.rss_bytes)
        now_s = perf_counter()
        self._recent.append((now_s, self.latest.cpu_s))
        while len(self._recent) > 1 and now_s - self._recent[1][0] >= QUIET_S:
            self._recent.popleft()
        return self.latest

    def sample_if_due(self) -> None:
        if not self._recent or perf_counter() - self._recent[-1][0] >= SAMPLE_S:
            self.sample()

    @property
    def is_computing(self) -> bool:
        """Whether the client has used more than IDLE_SHARE of a core recently."""
        if not self._recent:
            return True
        (first_s, first_cpu_s), (last_s, last_cpu_s) = self._recent[0], self._recent[-1]
        return last_s - first_s < QUIET_S or last_cpu_s - first_cpu_s > IDLE_SHARE * (last_s - first_s)
