"""Recorded latencies and errors, and their sums over all workers."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvcluster.bench.measurements import HEALTHY_EVENTS, SLOW_EVENTS, WRITES
from kvcluster.bench.recorder import (
    MAX_ERROR_MESSAGES,
    OTHER_ERRORS,
    Recorder,
    merge,
    merge_histograms,
    merge_series,
)

LATENCIES = st.lists(st.integers(1, 60_000_000), max_size=200)


def record(seconds: list[list[int]], ticks_s: list[float] | None = None) -> Recorder:
    """Records the latencies in µs of each second. `ticks_s` gives the times of the ticks, if they are late."""
    times_s = iter((0.0, *(ticks_s or range(1, len(seconds) + 1)), 1000.0))
    recorder = Recorder(lambda: next(times_s))
    for second in seconds:
        for latency_us in second:
            recorder.counts[latency_us] += 1
        recorder.tick()
    return recorder


def is_close(value: float, expected: float) -> bool:
    """Whether three significant digits are equal: the precision of the histogram."""
    return abs(value - expected) <= expected / 1000 + 1e-6


@given(st.lists(st.lists(LATENCIES, max_size=4), min_size=1, max_size=3))
def test_merged_results_have_the_percentiles_of_all_operations(workers: list[list[list[int]]]):
    everything = sorted(us for worker in workers for second in worker for us in second)
    recordings = [record(worker).recording() for worker in workers]
    merged = merge(recordings)
    assert merged.operations == len(everything)
    assert sum(row.ops for row in merged.timeline) == len(everything)
    assert len(merged.timeline) == max(map(len, workers))
    latency = merged.latency_ms
    if everything:
        assert is_close(latency["max"], everything[-1] / 1e3)
        assert is_close(latency["p50"], everything[(len(everything) - 1) // 2] / 1e3)
        percentiles = [latency[name] for name in ("p50", "p90", "p99", "p99.9", "p99.99", "max")]
        assert percentiles == sorted(percentiles)
    assert merge_histograms(recordings).count == len(everything)


@given(st.lists(LATENCIES.filter(bool), min_size=1, max_size=3))
def test_a_second_has_the_percentiles_of_all_workers_and_not_their_average(workers: list[list[int]]):
    everything = sorted(us for worker in workers for us in worker)
    (row,) = merge([record([worker]).recording() for worker in workers]).timeline
    for percent, found_ms in ((50, row.p50_ms), (99, row.p99_ms), (100, row.max_ms)):
        exact_ms = everything[-(-len(everything) * percent // 100) - 1] / 1e3
        assert exact_ms <= found_ms <= exact_ms * 1.008


def test_series_are_merged_apart_and_only_events_count_in_the_total():
    recorders = [Recorder(), Recorder()]
    for recorder in recorders:
        recorder.series(HEALTHY_EVENTS).record(0.001, count=3)
        recorder.series(WRITES).record(0.002)
    recorders[0].series(SLOW_EVENTS).record(0.0015)
    recorders[1].series(WRITES).fail("timeout")
    recordings = [recorder.recording() for recorder in recorders]
    total = merge(recordings)
    assert (total.operations, total.errors, total.latency_ms.max) == (7, 1, pytest.approx(1.5, rel=0.001))
    found = {
        name: (each.operations, each.errors, each.timeline[0].max_ms) for name, each in merge_series(recordings).items()
    }
    assert found == {HEALTHY_EVENTS: (6, 0, 1), WRITES: (2, 1, 2), SLOW_EVENTS: (1, 0, 1.5)}


def test_each_second_has_its_own_percentiles():
    (row,) = merge([record([[*range(1, 101)]]).recording()]).timeline
    assert row.to_json() == {
        "s": 0,
        "span_s": 1,
        "ops": 100,
        "errors": 0,
        "p50_ms": 0.05,
        "p99_ms": 0.099,
        "max_ms": 0.1,
    }


def test_late_tick_leaves_no_empty_seconds():
    """A worker that got no CPU for three seconds has measured one long row, not a fast second and three without operations."""
    late = record([[1] * 100, [1] * 400, [1] * 100], [1, 5, 6]).recording()
    rows = [(row.s, row.span_s, row.ops) for row in merge([late]).timeline]
    assert rows == [(0, 1, 100), (1, 4, 400), (5, 1, 100)]


def test_remainder_of_a_second_is_part_of_the_last_row():
    """As a row of its own, it would be drawn as a collapse."""
    worker = record([[1] * 100, [1] * 100, []], [1, 2, 2.004]).recording()
    assert [(row.span_s, row.ops) for row in merge([worker]).timeline] == [(1, 100), (1.004, 100)]


def test_whole_second_without_operations_stays_in_the_timeline():
    worker = record([[1] * 100, [1] * 100, []]).recording()
    assert [row.ops for row in merge([worker]).timeline] == [100, 100, 0]


def test_late_tick_does_not_repeat_a_spike_in_the_next_second():
    worker = record([[1000] * 999 + [90_000], [1000] * 1000], [1.03, 2]).recording()
    assert [row.max_ms for row in merge([worker]).timeline] == [90, 1]


def test_tick_just_before_a_whole_second_belongs_to_it():
    early = record([[1] * 100] * 3, [1.001, 1.999, 3.001]).recording()
    assert [(row.s, row.ops) for row in merge([early]).timeline][:3] == [(0, 100), (1, 100), (2, 100)]


def test_operations_of_a_late_worker_are_spread_over_the_seconds_of_other_workers():
    late = record([[1] * 100, [1] * 400, [1] * 100], [1, 5, 6]).recording()
    punctual = record([[1] * 10] * 6).recording()
    timeline = merge([late, punctual]).timeline
    assert [row.ops for row in timeline] == [110] * 6


def test_warm_up_is_not_counted():
    recorder = Recorder()
    recorder.counts[5] += 1
    recorder.tick()
    recorder.fail("too early")
    recorder.begin()
    recorder.counts[9] += 1
    recording = recorder.recording()
    assert recording.operations == 1 and recording.errors == 0 and len(recording.rows) == 1


def test_number_of_different_error_messages_is_limited():
    recorder = Recorder()
    for number in range(MAX_ERROR_MESSAGES + 50):
        recorder.fail(f"error {number}")
    assert recorder.errors == MAX_ERROR_MESSAGES + 50
    assert recorder.error_messages[OTHER_ERRORS] == 50


def test_a_latency_of_hours_is_not_capped():
    merged = merge([record([[0, 10**10]]).recording()])
    assert merged.operations == 2 and is_close(merged.latency_ms.max, 10**7) and merged.timeline[0].max_ms == 10**7
