"""Decides whether the timings of a result measure the server. Every report and gate takes its doubts from here."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Protocol

from kvcluster.bench.measurements import CpuQuota, GeneratorUsage, Host, Latency, WatchResult

BUSY_HOST = "the host is busy"
SATURATED_GENERATOR = "the generator is saturated"
STALLED_GENERATOR = "the generator stalled"
THROTTLED = "a CPU quota throttled the run"
NEGATIVE_LATENCY = "a latency is negative, so the clocks of the workers disagree"
MOVED_CLOCK = "a clock jumped or drifted during the run"

SLOW_HOST = (BUSY_HOST, THROTTLED, STALLED_GENERATOR)
"""The doubts that say only that the host withheld CPU time. At a given load, that can only make an operation slower."""

MAX_WAITED_SHARE = 0.1
"""The generator competes for a CPU if it waited for one for more than this fraction of the time.

Such waits count as latency, and at this share they can decide the high percentiles.
"""
MAX_OTHER_SHARE = 0.15
"""The fraction of the CPUs that other processes may use. It leaves room for a desktop and the kernel's threads."""
MIN_IDLE_CORES = 0.5
"""With less idle time, other processes take CPU time from the server even if the generator rarely waits."""
MAX_STALL_MS = 500
"""Far above the time slices of a scheduler: the generator was suspended, or its host was swapping."""


class Evidence(Protocol):
    """The fields of a Result from which its doubts follow."""

    @property
    def generator(self) -> GeneratorUsage: ...
    @property
    def host(self) -> Host | None: ...
    @property
    def cpu_quota(self) -> CpuQuota | None: ...
    @property
    def latency_ms(self) -> Latency: ...
    @property
    def watch(self) -> WatchResult | None: ...
    @property
    def stated_doubts(self) -> list[str]: ...


def find_doubts(result: Evidence) -> list[str]:
    """Returns the reasons to doubt the throughput and the latencies of a result."""
    doubts = []
    scenario = result.watch.scenario if result.watch else None
    if result.cpu_quota is not None and result.cpu_quota.throttled_periods:
        doubts.append(THROTTLED)
    if _is_host_busy(result):
        doubts.append(BUSY_HOST)
    if result.generator.saturated or (scenario is not None and scenario.generator_saturated):
        doubts.append(SATURATED_GENERATOR)
    if min(result.generator.longest_delay_ms, result.latency_ms.max) > MAX_STALL_MS:
        doubts.append(STALLED_GENERATOR)
    return doubts + result.stated_doubts


def collect_doubts(results: Iterable[Evidence]) -> list[str]:
    """Returns the doubts about any of the results, each once."""
    return list(dict.fromkeys(doubt for result in results for doubt in find_doubts(result)))


def _is_host_busy(result: Evidence) -> bool:
    """Whether processes other than the server and the generator used much CPU time, while it was scarce."""
    host = result.host
    if host is None or host.other_cores is None or host.idle_cores is None or host.usable_cpus is None:
        return has_waited(result)  # there is no better evidence without Linux, and with Dask
    is_scarce = has_waited(result) or host.idle_cores < MIN_IDLE_CORES
    return is_scarce and host.other_cores > MAX_OTHER_SHARE * host.usable_cpus


def has_waited(result: Evidence) -> bool:
    """Whether the busiest worker had to compete for a CPU."""
    return result.generator.waited_share > MAX_WAITED_SHARE
