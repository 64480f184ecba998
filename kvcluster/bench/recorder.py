"""Records one worker's latencies and errors in a histogram and a per-second timeline.

    begin (after the warm-up) ─▶ count, count, …  ─▶ tick (about once a second) ─▶ …  ─▶ recording

Each tick records its real time, because a worker on a busy host ticks late. `merge` assigns the operations to whole seconds.

Adding a value to the histogram costs far more than counting it in a dict, so equal values of one second are added together.
Percentiles cannot be added or averaged, so a Recording has only histograms: one for the run, and a coarser one for each row.

Upstream: etcd's pkg/report.
"""

from __future__ import annotations

import math
import time
from array import array
from bisect import bisect_right
from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, field
from itertools import accumulate
from typing import NamedTuple

from kvcluster.bench.backlog import LatencyTrend
from kvcluster.bench.histogram import Histogram
from kvcluster.bench.measurements import HEALTHY_EVENTS, SLOW_EVENTS, Latency, Percentiles, Series, TimelineRow

PRECISION_BITS = 11
"""The leading bits of a latency that are kept. Callers clear the other bits, which lowers a latency by at most 0.1 %.

Otherwise a second could have as many different values as operations, and its tick would stall the worker.
"""
LATENCY_MASKS = tuple(-1 << max(bits - PRECISION_BITS, 0) for bits in range(65))
"""The mask that keeps PRECISION_BITS of a latency, by its `bit_length()`."""
ROW_PRECISION_BITS = 8
"""The leading bits that distinguish the buckets of a row: a bucket is at most 0.8 % wide, and a row needs about 10 KB."""
MAX_ERROR_MESSAGES = 100
"""Messages may contain keys or IDs, so their number is unbounded. Further ones are counted together."""
EARLY_S = 0.02
"""The tolerance for a tick that fires just before a whole second: timers have a resolution of a millisecond."""
MIN_ROW_S = 0.5
"""The minimum duration of a timeline's last row. The rate of a shorter row would be noise.

Half of a usual row; a shorter remainder joins the row before it.
"""
MIN_OVERLAP_S = 0.1
"""If a worker's row overlaps the next second by less than this, only its median latency is counted in that second.

It is well above the jitter of ticks (EARLY_S), so that one spike does not show in two seconds.
"""
OTHER_ERRORS = "(other errors)"
EVENT_SERIES = (HEALTHY_EVENTS, SLOW_EVENTS)
"""The series that also count in their parent, because the operations of a watch test are its events."""


class Row(NamedTuple):
    """What one worker recorded between two ticks. `counts[i]` operations had a latency of at most `latencies_us[i]`.

    `ops` also has the operations without a latency.
    """

    s: float
    span_s: float
    ops: int
    errors: int
    latencies_us: Sequence[int]
    counts: Sequence[int]


@dataclass(frozen=True, kw_only=True)
class Recording:
    """What one worker has recorded, for `merge`. `histogram` is encoded (histogram.py).

    The histogram and the rows begin at 1 µs. `lowest_us` is the lowest latency as it was measured, which may be negative.
    """

    operations: int
    errors: int
    error_messages: dict[str, int]
    moved_bytes: int
    latency_growth: float
    histogram: str
    rows: list[Row]
    final_errors: int = 0
    lowest_us: int = 0
    series: dict[str, Recording] = field(default_factory=dict)


class Recorder:
    """Counts the operations of one worker. `now` returns seconds. For speed, callers update attributes directly.

    Attributes:
        counts: The operations of the current second, by latency in µs. Each tick replaces the object.
        untimed: The operations of the current second that have no latency, such as events from the history. They count only
            in the timeline and in `finished`.
        last_success: When the request of the last success was due, on the caller's clock.
        final_errors: The failures since that success, of requests that were due after it. A success sets it to 0.
        moved_bytes: The bytes transferred by all operations.
        trend: The latencies over time of an open loop, which sends for `sending_s`. None for a closed loop.
        headline: The series that also count in this recorder.
    """

    def __init__(self, now: Callable[[], float] = time.perf_counter, *, sending_s: float = 0.0) -> None:
        self._now = now
        self._sending_s = sending_s
        self.headline: Collection[str] = EVENT_SERIES
        self._parent: Recorder | None = None
        self._series: dict[str, Recorder] = {}
        self.begin()

    def begin(self) -> None:
        """Resets all counts at the end of the warm-up."""
        self.counts: defaultdict[int, int] = defaultdict(int)
        self.untimed = 0
        self.moved_bytes = 0
        self.trend = LatencyTrend(self._sending_s) if self._sending_s else None
        self.operations = 0
        """The operations of completed seconds that have a latency."""
        self.finished = 0
        """All operations of completed seconds, including the untimed ones."""
        self.errors = 0
        self.last_success = -math.inf
        self.final_errors = 0
        self.error_messages: Counter[str] = Counter()
        self.timeline: list[Row] = []
        self._begun_s = self._ticked_s = self._now()
        self._totals: defaultdict[int, int] = defaultdict(int)
        """All completed seconds. Rounded latencies have at most 1,024 values for each power of two, which bounds it."""
        self._second_errors = 0
        for series in self._series.values():
            series.begin()

    def series(self, name: str) -> Recorder:
        """Returns the recorder for one kind of operation, such as WRITES. It begins and ticks with this recorder.

        Its failures also count in this recorder. Its latencies do so only if it is in `headline`.
        """
        if name not in self._series:
            series = self._series[name] = Recorder(self._now)
            series._parent = self
            series._begun_s = self._begun_s
            series._ticked_s = self._ticked_s
        return self._series[name]

    def record(self, latency_s: float, count: int = 1) -> None:
        """Counts `count` operations that had this latency."""
        latency_us = int(latency_s * 1e6)
        if latency_us >> PRECISION_BITS > 0:
            latency_us &= -1 << (latency_us.bit_length() - PRECISION_BITS)
        self.counts[latency_us] += count

    def fail(self, message: str, due: float | None = None) -> None:
        """Counts a failed operation. At most MAX_ERROR_MESSAGES different messages are counted separately.

        Args:
            due: For a request that the server has rejected or ignored: when it was due, on the clock of `last_success`.
        """
        # A request that was lost in a failover may time out long after later requests have succeeded.
        if due is not None and due >= self.last_success:
            self.final_errors += 1
        if self._parent is not None:
            self._parent.fail(message)
        self.errors += 1
        self._second_errors += 1
        if message not in self.error_messages and len(self.error_messages) >= MAX_ERROR_MESSAGES:
            message = OTHER_ERRORS
        self.error_messages[message] += 1

    def ends_with_errors(self) -> bool:
        """Returns whether this recorder or one of its series has `final_errors`."""
        return any(recorder.final_errors for recorder in (self, *self._series.values()))

    def tick(self) -> None:
        """Flushes the counts since the last call to the totals and the timeline. Call it once a second."""
        for name, series in self._series.items():
            if name in self.headline:
                _add_counts(self.counts, series.counts)
                self.untimed += series.untimed
            series.tick()

        counts, self.counts = self.counts, defaultdict(int)
        _add_counts(self._totals, counts)
        ascending_us = sorted(counts)
        sums = [0, *accumulate(map(counts.__getitem__, ascending_us))]
        latencies_us = array("Q")
        bucket_counts = array("Q")
        start = 0
        while start < len(ascending_us):
            lowest_us = max(ascending_us[start], 1)
            low_bits = max(lowest_us.bit_length() - ROW_PRECISION_BITS, 0)
            stop = bisect_right(ascending_us, lowest_us | ((1 << low_bits) - 1), start)
            # A bucket of the row is represented by its highest latency, so the maximum of the row is exact.
            latencies_us.append(max(ascending_us[stop - 1], 1))
            bucket_counts.append(sums[stop] - sums[start])
            start = stop

        since_s, self._ticked_s = self._ticked_s, self._now()
        row = Row(
            s=round(since_s - self._begun_s, 3),
            span_s=round(self._ticked_s - since_s, 3),
            ops=sum(bucket_counts) + self.untimed,
            errors=self._second_errors,
            latencies_us=latencies_us,
            counts=bucket_counts,
        )
        self.timeline.append(row)
        self.operations += sum(bucket_counts)
        self.finished += row.ops
        self.untimed = 0
        self._second_errors = 0

    def recording(self) -> Recording:
        """Flushes the current second, and returns the recorded data."""
        recorders = (self, *self._series.values())
        if self._second_errors or any(recorder.counts or recorder.untimed for recorder in recorders):
            self.tick()
        histogram = Histogram()
        for latency_us, count in self._totals.items():
            histogram.add(max(latency_us, 1), count)
        return Recording(
            operations=self.operations,
            errors=self.errors,
            final_errors=self.final_errors,
            error_messages=dict(self.error_messages),
            moved_bytes=self.moved_bytes,
            latency_growth=self.trend.growth() if self.trend else 0.0,
            histogram=histogram.encode(),
            lowest_us=min(self._totals, default=0),
            rows=self.timeline,
            series={name: series.recording() for name, series in self._series.items()},
        )


def _add_counts(total: defaultdict[int, int], counts: dict[int, int]) -> None:
    """Adds counts. A Counter would do it, but each of its updates on the hot path takes three times as long."""
    if not total:
        total.update(counts)
        return
    for latency_us, count in counts.items():
        total[latency_us] += count


def merge(recordings: Sequence[Recording]) -> Series:
    """Merges the recordings of workers that ran at the same time, without their series."""
    final_errors = 0
    if all(recording.final_errors for recording in recordings if recording.operations):
        final_errors = sum(recording.final_errors for recording in recordings)
    return Series(
        operations=sum(recording.operations for recording in recordings),
        errors=sum(recording.errors for recording in recordings),
        final_errors=final_errors,
        latency_ms=Latency.of(merge_histograms(recordings)),
        timeline=_merge_rows([row for recording in recordings for row in recording.rows]),
    )


def merge_histograms(recordings: Sequence[Recording]) -> Histogram:
    histogram = Histogram()
    for recording in recordings:
        histogram.merge(Histogram.decode(recording.histogram))
    return histogram


def merge_series(recordings: Sequence[Recording]) -> dict[str, Series]:
    """Merges the series of the same name. A series in which nothing happened is left out."""
    by_name: dict[str, list[Recording]] = {}
    for recording in recordings:
        for name, series in recording.series.items():
            by_name.setdefault(name, []).append(series)
    merged = {name: merge(series) for name, series in by_name.items()}
    return {name: series for name, series in merged.items() if series.operations or series.errors}


class _Second:
    """A row of the merged timeline, while the rows of the workers are added to it."""

    def __init__(self, start_s: float, end_s: float) -> None:
        self.start_s = start_s
        self.end_s = end_s
        self._ops = 0
        self._errors = 0
        self._counts: dict[int, float] = {}

    def add(self, row: Row, ops: int, errors: int) -> None:
        """Adds a portion of a worker's row: `ops` of its operations, with the latencies of the whole row."""
        self._ops += ops
        self._errors += errors
        if not ops or not row.counts:
            return
        counts: dict[int, float] = dict(zip(row.latencies_us, row.counts, strict=True))
        share = ops / row.ops
        # A tick that is a little late must not repeat a spike in the next second.
        if row.s < self.start_s - EARLY_S and row.s + row.span_s - self.start_s < MIN_OVERLAP_S:
            counts = {int(Percentiles.of(counts).p50): sum(row.counts)}
        for latency_us, count in counts.items():
            self._counts[latency_us] = self._counts.get(latency_us, 0.0) + count * share

    def summarize(self) -> TimelineRow:
        latency_us = Percentiles.of(self._counts)
        return TimelineRow(
            s=self.start_s,
            span_s=round(self.end_s - self.start_s, 3),
            ops=self._ops,
            errors=self._errors,
            p50_ms=latency_us.p50 / 1e3,
            p99_ms=latency_us.p99 / 1e3,
            max_ms=latency_us.max / 1e3,
        )


def _merge_rows(rows: Sequence[Row]) -> list[TimelineRow]:
    """Adds up the rows of all workers, in rows that begin at whole seconds.

    The operations of a worker's row are spread evenly over its time. If no worker ticked in a second, that second has no row of
    its own: the one before it is longer (span_s). So is the last row, if only a remainder of less than MIN_ROW_S follows it.
    """
    if not rows:
        return []
    starts = sorted({int(row.s + EARLY_S) for row in rows})
    end_s = max(row.s + row.span_s for row in rows)
    if len(starts) > 1 and end_s - starts[-1] < MIN_ROW_S:
        starts.pop()
    ends = [*starts[1:], max(end_s, starts[-1])]
    seconds = [_Second(start, end) for start, end in zip(starts, ends, strict=True)]

    for row in rows:
        index = bisect_right(starts, row.s + EARLY_S) - 1
        ops = errors = 0  # what the earlier seconds have received
        while seconds[index] is not seconds[-1] and seconds[index].end_s < row.s + row.span_s:
            fraction = (seconds[index].end_s - row.s) / row.span_s
            ops_so_far = round(row.ops * fraction)
            errors_so_far = round(row.errors * fraction)
            seconds[index].add(row, ops_so_far - ops, errors_so_far - errors)
            ops, errors = ops_so_far, errors_so_far
            index += 1
        seconds[index].add(row, row.ops - ops, row.errors - errors)
    return [second.summarize() for second in seconds]
