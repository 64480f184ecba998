"""Decides whether the timings of a result measure the server. Every report and gate takes its doubts from here."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any

BUSY_HOST = "the host is busy"
SATURATED_GENERATOR = "the generator is saturated"
STALLED_GENERATOR = "the generator stalled"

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


def find_doubts(result: Mapping[str, Any]) -> list[str]:
    """Returns the reasons to doubt the throughput and the latencies of a result (as JSON)."""
    generator = result.get("generator") or {}
    scenario = (result.get("watch") or {}).get("scenario") or {}
    applies = {
        BUSY_HOST: _is_host_busy(result),
        SATURATED_GENERATOR: generator.get("saturated") or scenario.get("generator_saturated"),
        STALLED_GENERATOR: min(generator.get("longest_delay_ms", 0), result["latency_ms"]["max"]) > MAX_STALL_MS,
    }
    return [doubt for doubt, is_true in applies.items() if is_true]


def collect_doubts(results: Iterable[Mapping[str, Any]]) -> list[str]:
    """Returns the doubts about any of the results, each once."""
    return list(dict.fromkeys(doubt for result in results for doubt in find_doubts(result)))


def explain_doubts(result: Mapping[str, Any]) -> list[str]:
    """Returns a warning with a remedy for each doubt."""
    doubts = find_doubts(result)
    other_cores = (result.get("host") or {}).get("other_cores")
    cause = f"other processes used {other_cores:.1f} cores" if other_cores else "the generator often waited for a CPU"
    # More workers need free cores, and a worker that waits for a CPU shows that there are none.
    remedy = "an idle host" if BUSY_HOST in doubts else "more cores" if _has_waited(result) else "more --workers"
    warnings = {
        BUSY_HOST: f"The host is busy: {cause}. Use an idle host.",
        SATURATED_GENERATOR: f"The generator is saturated: the server may be faster than this. Use {remedy}.",
        STALLED_GENERATOR: "The generator stalled: the highest latencies may be its own. Repeat the run.",
    }
    return [warnings[doubt] for doubt in doubts]


def _is_host_busy(result: Mapping[str, Any]) -> bool:
    """Whether processes other than the server and the generator used much CPU time, while it was scarce."""
    host = result.get("host") or {}
    if "other_cores" not in host:
        return _has_waited(result)  # there is no better evidence in old files and with Dask
    is_scarce = _has_waited(result) or host["idle_cores"] < MIN_IDLE_CORES
    return bool(is_scarce and host["other_cores"] > MAX_OTHER_SHARE * host["usable_cpus"])


def _has_waited(result: Mapping[str, Any]) -> bool:
    return bool((result.get("generator") or {}).get("waited_share", 0.0) > MAX_WAITED_SHARE)
