"""Records one worker's latencies and errors in a histogram and a per-second timeline.

    begin (after the warm-up) ─▶ count, count, …  ─▶ tick (about once a second) ─▶ …  ─▶ partial_result

Each tick records its real time, because a worker on a busy host ticks late. `merge` assigns the operations to whole seconds.

Adding a value to the histogram costs far more than counting it in a dict, so equal values of one second are added together.
Partial results are plain JSON; `merge` adds them.

Upstream: etcd's pkg/report.
"""

from __future__ import annotations

import time
from bisect import bisect_right
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from typing import Any

from kvcluster.bench.backlog import LatencyTrend
from kvcluster.bench.histogram import Histogram

HIGHEST_US = 60_000_000
"""Twice the default timeout of a run. Longer latencies are recorded as this value."""
PRECISION_BITS = 11
"""The leading bits of a latency that are kept. Callers clear the other bits, which lowers a latency by at most 0.1 %.

Otherwise a second could have as many different values as operations, and its tick would stall the worker.
"""
MAX_ERROR_MESSAGES = 100
"""Messages may contain keys or IDs, so their number is unbounded. Further ones are counted together."""
EARLY_S = 0.02
"""The tolerance for a tick that fires just before a whole second: timers have a resolution of a millisecond."""
MIN_ROW_S = 0.5
"""The minimum duration of a timeline's last row. The rate of a shorter row would be noise.

Half of a usual row; a shorter remainder joins the row before it.
"""
MIN_OVERLAP_S = 0.1
"""If a worker's row overlaps the next second by less than this, its maximum latency is not counted in that second.

It is well above the jitter of ticks (EARLY_S), so that one spike does not show in two seconds.
"""
OTHER_ERRORS = "(other errors)"
PERCENTILES = (("p50", 50.0), ("p90", 90.0), ("p99", 99.0), ("p99.9", 99.9), ("p99.99", 99.99))

PartialResult = Mapping[str, Any]


class Recorder:
    """Counts the operations of one worker. `now` returns seconds. For speed, callers update attributes directly.

    Attributes:
        counts: The operations of the current second, by latency in µs.
        moved_bytes: The bytes transferred by all operations.
        trend: The latencies over time of an open loop, which sends for `sending_s`. None for a closed loop.
    """

    def __init__(self, now: Callable[[], float] = time.perf_counter, *, sending_s: float = 0.0) -> None:
        self._now = now
        self._sending_s = sending_s
        self.begin()

    def begin(self) -> None:
        """Resets all counts at the end of the warm-up."""
        self.counts: Counter[int] = Counter()
        self.moved_bytes = 0
        self.trend = LatencyTrend(self._sending_s) if self._sending_s else None
        self.operations = 0
        """Operations in completed seconds."""
        self.errors = 0
        self.error_messages: Counter[str] = Counter()
        self.timeline: list[dict[str, Any]] = []
        """A row for each tick, with its start (`s`) and its duration (`span_s`) in seconds."""
        self._begun_s = self._ticked_s = self._now()
        self._histogram = Histogram()
        self._second_errors = 0

    def fail(self, message: str) -> None:
        """Counts a failed operation. At most MAX_ERROR_MESSAGES different messages are counted separately."""
        self.errors += 1
        self._second_errors += 1
        if message not in self.error_messages and len(self.error_messages) >= MAX_ERROR_MESSAGES:
            message = OTHER_ERRORS
        self.error_messages[message] += 1

    def slowest_s(self) -> float:
        """Returns the highest latency so far."""
        return float(max(self._histogram.percentile_us(100), *self.counts, 0)) / 1e6

    def tick(self) -> None:
        """Flushes the counts since the last call to the histogram and the timeline. Call it once a second."""
        counts, self.counts = self.counts, Counter()
        since_s, self._ticked_s = self._ticked_s, self._now()
        second = {
            "s": round(since_s - self._begun_s, 3),
            "span_s": round(self._ticked_s - since_s, 3),
            "ops": 0,
            "errors": self._second_errors,
        }
        self._second_errors = 0
        record = self._histogram.add
        for latency_us, frequency in counts.items():
            record(min(max(latency_us, 1), HIGHEST_US), frequency)
        second["ops"] = operations = sum(counts.values())
        self.operations += operations
        spread = {f"{name}_ms": latency_us / 1e3 for name, latency_us in percentiles_of(counts).items()}
        self.timeline.append({**second, **spread})

    def partial_result(self) -> dict[str, Any]:
        """Flushes the current second and returns the recorded data, for `merge`."""
        if self.counts or self._second_errors:
            self.tick()
        return {
            "operations": self.operations,
            "errors": self.errors,
            "error_messages": dict(self.error_messages),
            "moved_bytes": self.moved_bytes,
            "timeline": self.timeline,
            "latency_growth": self.trend.growth() if self.trend else 0.0,
            "histogram": self._histogram.encode(),
        }


def percentiles_of(counts: Mapping[Any, int]) -> dict[str, float]:
    """Returns p50 and p99 (nearest rank) and max. `counts` maps each value to its frequency."""
    total, seen = sum(counts.values()), 0
    percentiles = {"p50": 0.0, "p99": 0.0, "max": max(counts, default=0.0)}
    wanted = [("p50", 0.5 * total), ("p99", 0.99 * total)]
    for value in sorted(counts):
        seen += counts[value]
        while wanted and seen >= wanted[0][1]:
            percentiles[wanted.pop(0)[0]] = value
    return percentiles


def merge(partial_results: Sequence[PartialResult]) -> dict[str, Any]:
    """Merges the partial results of workers that ran at the same time into one, and adds `latency_ms`."""
    histogram = Histogram()
    messages: Counter[str] = Counter()
    for partial_result in partial_results:
        histogram.merge(Histogram.decode(partial_result["histogram"]))
        messages.update(partial_result["error_messages"])
    return {
        "operations": sum(partial_result["operations"] for partial_result in partial_results),
        "errors": sum(partial_result["errors"] for partial_result in partial_results),
        "error_messages": dict(messages),
        "moved_bytes": sum(partial_result["moved_bytes"] for partial_result in partial_results),
        "timeline": _merge_timelines([partial_result["timeline"] for partial_result in partial_results]),
        "histogram": histogram.encode(),
        "latency_ms": latencies_ms(histogram),
    }


def _merge_timelines(timelines: Sequence[Sequence[Mapping[str, Any]]]) -> list[dict[str, Any]]:
    """Adds up the rows of all workers, in rows that begin at whole seconds.

    The operations of a worker's row are spread evenly over its time. If no worker ticked in a second, that second has no row of
    its own: the one before it is longer (span_s). So is the last row, if only a remainder of less than MIN_ROW_S follows it.
    Percentiles are averaged, weighted by operations; the histogram has exact ones.
    """
    rows = [row for timeline in timelines for row in timeline]
    starts = sorted({int(row["s"] + EARLY_S) for row in rows})
    end_s = max((row["s"] + row["span_s"] for row in rows), default=0.0)
    if len(starts) > 1 and end_s - starts[-1] < MIN_ROW_S:
        starts.pop()
    ends = [*starts[1:], max(end_s, starts[-1])] if starts else []
    merged = [
        {
            "s": start,
            "span_s": round(end - start, 3),
            "ops": 0,
            "errors": 0,
            "p50_ms": 0.0,
            "p99_ms": 0.0,
            "max_ms": 0.0,
        }
        for start, end in zip(starts, ends, strict=True)
    ]
    for row in rows:
        index = bisect_right(starts, row["s"] + EARLY_S) - 1
        assigned = dict.fromkeys(("ops", "errors"), 0)
        row_end_s = row["s"] + row["span_s"]
        while True:
            is_last = index == len(starts) - 1 or ends[index] >= row_end_s
            fraction = 1.0 if is_last else (ends[index] - row["s"]) / row["span_s"]
            now = {name: round(row[name] * fraction) - assigned[name] for name in assigned}
            # A tick that is a little late must not repeat a spike in the next second.
            is_short_overlap = row["s"] < starts[index] - EARLY_S and row_end_s - starts[index] < MIN_OVERLAP_S
            _add(merged[index], {**row, "max_ms": row["p50_ms"]} if is_short_overlap else row, **now)
            assigned = {name: assigned[name] + now[name] for name in assigned}
            if is_last:
                break
            index += 1
    return [{**row, **{name: round(row[name], 3) for name in ("p50_ms", "p99_ms", "max_ms")}} for row in merged]


def _add(total: dict[str, Any], row: Mapping[str, Any], ops: int, errors: int) -> None:
    """Adds a portion of a worker's row to a merged row."""
    both = total["ops"] + ops
    if ops:
        for name in ("p50_ms", "p99_ms"):
            total[name] = (total[name] * total["ops"] + row[name] * ops) / both
        total["max_ms"] = max(total["max_ms"], row["max_ms"])
    total["ops"] = both
    total["errors"] += errors


def latencies_ms(histogram: Histogram) -> dict[str, float]:
    """Returns the mean, min, stddev, percentiles and max of a histogram in ms, or zeros if it is empty."""
    if not histogram.count:
        return dict.fromkeys(("mean", "min", "stddev", *(name for name, _ in PERCENTILES), "max"), 0.0)
    buckets = list(histogram.buckets())
    mean = sum(latency_us * count for latency_us, count in buckets) / histogram.count
    variance = sum((latency_us - mean) ** 2 * count for latency_us, count in buckets) / histogram.count
    latencies_us = {"mean": mean, "min": histogram.percentile_us(0), "stddev": variance**0.5}
    for name, percent in PERCENTILES:
        latencies_us[name] = histogram.percentile_us(percent)
    latencies_us["max"] = histogram.percentile_us(100)
    return {name: round(value / 1e3, 4) for name, value in latencies_us.items()}
