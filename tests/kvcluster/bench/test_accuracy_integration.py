"""Every figure of the load tester, against a stub whose delay and capacity are known. Most tests run in virtual time."""

from __future__ import annotations

from dataclasses import replace
from functools import partial
from random import Random
from typing import Any

import pytest
from pytest import approx

from kvcluster.bench import Plan, Result, Sweep, run_sweep
from kvcluster.bench.report import build_text
from tests.kvcluster.bench.stub import LocalChannel, Queue, Stub, in_virtual_time, run_workers

PLAN = Plan(workload="put", duration_s=3, warm_up_s=0.5, streams=2, watch_per_stream=2, key_space_size=2, leases=1)
WATCHERS = 4
TIMER_MS = 1.5
"""An open loop sends a request up to 1 ms late, and the histogram rounds it."""
slow = partial(pytest.param, marks=pytest.mark.slow)
PUT_AND_WATCH = pytest.mark.parametrize("workload", ["put", "watch"])
ALL_WORKLOADS = pytest.mark.parametrize("workload", ["put", "watch", "range", "txn", "mixed", "lease", "watch-latency"])


def measure(requests: Queue, events: Queue | None = None, **settings: Any) -> Result:
    return in_virtual_time(Stub(requests, events), run_workers(replace(PLAN, **settings)))


def requests_per_s(result: Result) -> float:
    if result.watch is None:
        return result.throughput
    assert result.watch["puts_per_s"] * WATCHERS == approx(result.throughput, rel=0.01)
    return result.throughput / WATCHERS


@ALL_WORKLOADS
@pytest.mark.parametrize(
    ("delay_s", "capacity", "rate", "warm_up_s"),
    [(0.4, 10, 5, 0), (2, 50, 20, 0.5), slow(0.002, 1000, 500, 1), slow(4, 100, 90, 0)],
)
def test_an_open_loop_below_the_capacity_has_its_rate_and_the_delay(
    workload: str, delay_s: float, capacity: int, rate: int, warm_up_s: float
):
    queue = Queue(delay_s, capacity)
    result = measure(queue, workload=workload, rate=rate, warm_up_s=warm_up_s)
    fan_out = WATCHERS if result.watch else 1
    assert requests_per_s(result) == approx(rate, rel=0.01)
    assert result.operations / fan_out == approx(3 * rate, abs=1) and result.duration_s == approx(3, abs=1.01 / rate)
    assert (result.errors, result.latency_growth, result.interrupted) == (0, 0, None)
    latencies = result.latency_ms.to_json()
    assert latencies.pop("stddev") < 1
    assert latencies == approx(dict.fromkeys(latencies, queue.latency_ms), rel=0.002, abs=TIMER_MS)
    assert sum(row["ops"] for row in result.timeline) == result.operations
    assert all(row["p50_ms"] == approx(queue.latency_ms, abs=TIMER_MS) for row in result.timeline if row["ops"])
    if workload in ("put", "watch"):  # the key and the value, and up to 30 bytes of other fields
        assert result.mb_per_s == approx(result.throughput * (16 + 256 + 15) / 1e6, rel=0.06, abs=0.0005)
    if result.watch:
        assert (result.watch["fan_out"], result.watch["events_per_response"], result.watch["lost"]) == (WATCHERS, 1, 0)
        assert result.watch["skew_ms"]["max"] == 0


@ALL_WORKLOADS
@pytest.mark.parametrize(("delay_s", "capacity", "rate"), [(0.4, 20, 30), slow(0, 100, 105), slow(2, 100, 300)])
def test_an_open_loop_above_the_capacity_has_the_capacity_and_a_backlog(
    workload: str, delay_s: float, capacity: int, rate: int
):
    queue = Queue(delay_s, capacity)
    result = measure(queue, workload=workload, rate=rate, warm_up_s=0)
    growth = rate / capacity - 1
    assert requests_per_s(result) == approx(capacity, rel=0.02)
    assert result.latency_growth == approx(growth, rel=0.02) and "builds a backlog" in build_text(result)
    for name, share in {"min": 0, "p50": 0.5, "mean": 0.5, "p90": 0.9, "p99": 0.99, "max": 1}.items():
        assert result.latency_ms[name] == approx(queue.latency_ms + share * 3000 * growth, rel=0.02), name


@ALL_WORKLOADS
@pytest.mark.parametrize(
    ("delay_s", "capacity", "clients"), [(0.4, 100, 4), (0.1, 20, 10), slow(0.01, 500, 1), slow(0.05, 300, 100)]
)
def test_a_closed_loop_follows_littles_law(workload: str, delay_s: float, capacity: int, clients: int):
    queue = Queue(delay_s, capacity)
    result = measure(queue, workload=workload, clients=clients, duration_s=10, warm_up_s=1)
    throughput = min(capacity, clients / queue.latency_ms * 1e3)
    assert requests_per_s(result) == approx(throughput, rel=0.04)
    assert result.latency_ms["p50"] == approx(clients / throughput * 1e3, rel=0.01)


@PUT_AND_WATCH
def test_a_total_is_measured_at_its_rate(workload: str):
    result = measure(Queue(0.4), workload=workload, rate=10, duration_s=0, total=10, put_total=10)
    assert requests_per_s(result) == approx(10, rel=0.01)


def test_the_workers_of_an_open_loop_take_turns():
    queue = Queue(0, 20)
    result = measure(queue, rate=16, workers=4)
    assert result.throughput == approx(16, rel=0.01)
    assert result.latency_ms["max"] == approx(queue.latency_ms, abs=TIMER_MS)


@PUT_AND_WATCH
@pytest.mark.parametrize("loop", [{"rate": 10}, {"clients": 2}], ids=["open", "closed"])
def test_a_stall_that_outlasts_the_run_is_measured(workload: str, loop: dict[str, int]):
    result = measure(Queue(0.1, pause=(2, 6)), workload=workload, warm_up_s=0, **loop)
    assert result.latency_ms["max"] == approx(4100, abs=110)


def test_requests_that_never_get_a_response_are_errors():
    result = measure(Queue(0.01, pause=(2.005, 1000)), rate=10, warm_up_s=0, timeout_s=5)
    assert result.interrupted or result.errors


@PUT_AND_WATCH
def test_progress_does_not_start_again_after_the_warm_up(workload: str):
    channels: list[LocalChannel] = []
    plan = replace(PLAN, workload=workload, rate=10, warm_up_s=3.55)  # no request is due just when it ends
    result = in_virtual_time(Stub(Queue(0.01)), run_workers(plan, channels))
    first, second, *_ = channels[0].progress
    assert (first["operations"], second["operations"] / 2, second["rate"]) == approx([result.throughput] * 3)


def find_knee(stub: Stub, slo_ms: float, workload: str, start: int = 10) -> int | None:
    sweep = Sweep(slo=[f"p99_ms < {slo_ms}"], start=start)
    plan = replace(PLAN, workload=workload, streams=1, watch_per_stream=1)
    curve = in_virtual_time(stub, run_sweep(plan, sweep, run=run_workers))
    assert not curve.is_lower_bound
    return curve.knee


@ALL_WORKLOADS
@pytest.mark.parametrize(
    ("delay_s", "capacity", "slo_ms"),
    [(0.4, 27, 3000), slow(0, 7, 60_000), slow(0.001, 730, 100), slow(0.09, 333, 100), slow(2, 150, 60_000)],
)
def test_the_knee_is_the_capacity_whatever_the_delay(workload: str, delay_s: float, capacity: int, slo_ms: int):
    assert find_knee(Stub(Queue(delay_s, capacity)), slo_ms, workload) == approx(capacity, rel=0.1)


def test_the_knee_of_watches_is_that_of_the_events_if_puts_are_faster():
    assert find_knee(Stub(Queue(0.001), events=Queue(0.4, 27)), 60_000, "watch") == approx(27, rel=0.1)


def test_a_delay_above_the_slo_has_no_knee():
    assert find_knee(Stub(Queue(0.4)), 300, "put", start=2) is None


@pytest.mark.parametrize("pause", [(0, 0.8), (1.2, 2), (2.2, 3), (2.9, 3.7)])
def test_a_pause_is_no_backlog(pause: tuple[float, float]):
    assert measure(Queue(0.4, 1000, pause), rate=20, warm_up_s=0).latency_growth < 0.001


@pytest.mark.parametrize("seeds", [40, slow(100)])
def test_jitter_is_rarely_taken_for_a_backlog_and_does_not_hide_one(seeds: int):
    def growth(capacity: int, seed: int) -> float:
        return measure(Queue(0.2, capacity, jitter_s=partial(Random(seed).uniform, 0, 0.4)), rate=50).latency_growth

    assert sum(growth(100, seed) > 0.02 for seed in range(seeds)) <= 0.05 * seeds
    assert all(growth(45, seed) > 0.02 for seed in range(seeds // 5))
