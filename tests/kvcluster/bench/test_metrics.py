"""Which metrics a result has, and what a --fail-if condition says about them."""

from __future__ import annotations

from dataclasses import replace

import pytest

from kvcluster.bench import Latency, Plan, Result, ServerProcess, WatchResult
from kvcluster.bench.measurements import READS, WRITES, Percentiles, ScenarioResult, Series
from kvcluster.bench.metrics import FailConditionError, format_number, is_latency, judge, metrics_of, parse_condition
from kvcluster.bench.plan import CLIENT_WORKLOAD

GOOD = Result(plan=Plan(workload="put"), operations=200, throughput=100.0, latency_ms=Latency(p99=2.0, max=3.0))
DOUBTFUL = replace(GOOD, stated_doubts=["the host is busy"])
INTERRUPTED = replace(GOOD, interrupted="stopped")
WITH_ERRORS = replace(GOOD, errors=1)
EMPTY = Result(plan=GOOD.plan)
WITH_SERVER = replace(GOOD, servers=[ServerProcess(pid=1, cpu_s=1.0, rss_mb=100.0, cpu_us_per_op=5.0)])


def find_added_metrics(**fields) -> dict[str, float]:
    """Returns the metrics that these fields add to a result."""
    usual = metrics_of(GOOD)
    return {name: value for name, value in metrics_of(replace(GOOD, **fields)).items() if name not in usual}


def test_the_metrics_of_servers_are_summed():
    assert find_added_metrics(servers=WITH_SERVER.servers * 2) == {"cpu_us_per_op": 10.0, "rss_mb": 200.0}


def test_only_a_known_series_with_operations_has_metrics():
    writes = Series(operations=1, latency_ms=Latency(p50=1.0, p99=2.0))
    series = {WRITES: writes, READS: Series(), "other": writes}
    assert find_added_metrics(series=series) == {"write_p50_ms": 1.0, "write_p99_ms": 2.0}


@pytest.mark.parametrize("workload", ["put", "watch", CLIENT_WORKLOAD])
def test_only_a_real_server_has_incidents(workload: str):
    result = replace(GOOD, plan=Plan(workload=workload, rate=100))
    assert ("incidents" in metrics_of(result)) == (workload != CLIENT_WORKLOAD)


@pytest.mark.parametrize(
    ("metric", "unmeasured", "measured", "value"),
    [
        ("lost", {}, {"watchers": 1, "lost": 3}, 3),
        ("wrong_lists", {"watchers": 1}, {"lists": 4}, 0),
        ("wrong_lists", {}, {"lists": 4, "wrong_lists": 3}, 3),
        ("skew_p99_ms", {"watchers": 1}, {"watchers": 2, "skew_ms": Percentiles(p99=3)}, 3),
        ("skew_p99_ms", {}, {"watchers": 3}, 0),
        ("backlog", {"scenario": ScenarioResult()}, {"scenario": ScenarioResult(watchers=1, backlog=3)}, 3),
        ("not_caught_up", {"scenario": ScenarioResult()}, {"scenario": ScenarioResult(watchers=1)}, 0),
        ("sync_ms", {"watchers": 1}, {"sync_ms": Percentiles(p50=1, p99=2, max=3)}, 3),
        ("expiry_p99_ms", {"watchers": 1}, {"expiry_ms": Percentiles(p50=1, p99=2, max=3)}, 2),
    ],
)
def test_a_watch_test_has_only_the_metrics_that_it_measured(metric: str, unmeasured: dict, measured: dict, value: int):
    assert metric not in find_added_metrics(watch=WatchResult(**unmeasured))
    assert find_added_metrics(watch=WatchResult(**measured))[metric] == value


def test_only_the_statistics_of_completed_operations_are_latencies():
    for metric in ("mean_ms", "p99.9_ms", "write_p99_ms", "watch_open_p50_ms"):
        assert is_latency(metric), metric
    for metric in ("throughput", "sync_ms", "sync_p50_ms", "skew_p99_ms", "open_watches_max"):
        assert not is_latency(metric), metric


def test_a_larger_number_has_fewer_decimals():
    strings = {
        0.0: "0", 0.1234: "0.123", 1.234: "1.23", 99.126: "99.13", 100.26: "100.3", 999.26: "999.3", 1000.26: "1,000",
        -1.234: "-1.23", -100.26: "-100.3", -1000.26: "-1,000", 5.0: "5", 1234567.0: "1,234,567",
    }  # fmt: skip
    assert {number: format_number(number) for number in strings} == strings


@pytest.mark.parametrize(
    ("condition", "result", "outcome", "explanation"),
    [
        ("p99_ms > 2", GOOD, "passed", ""),
        ("p99_ms >= 2", GOOD, "failed", "p99_ms >= 2: it is 2"),
        ("rss_mb > 1", GOOD, "inconclusive", "a run has no rss_mb"),
        ("p99_ms > 5", DOUBTFUL, "inconclusive", "is false, but the host is busy"),
        ("p99_ms > 1", DOUBTFUL, "inconclusive", "is true, but the host is busy"),
        ("p99_ms > 1", replace(DOUBTFUL, interrupted="stopped", errors=1), "inconclusive", "is true, but the host"),
        ("errors > 0", DOUBTFUL, "passed", ""),
        ("errors > 0", replace(DOUBTFUL, errors=1), "failed", "it is 1"),
        ("throughput < 1", replace(DOUBTFUL, throughput=0.0), "failed", "it is 0"),
        ("errors > 0", EMPTY, "inconclusive", "completed no operation"),
        ("p99_ms < 1", EMPTY, "inconclusive", "a run has no p99_ms"),
        ("p99_ms < 1", replace(GOOD, latency_ms=Latency()), "inconclusive", "a run has no p99_ms"),
        ("p99_ms > 5", INTERRUPTED, "inconclusive", "was interrupted"),
        ("p99_ms > 1", INTERRUPTED, "failed", "it is 2"),
        ("p99_ms > 5", WITH_ERRORS, "inconclusive", "some operations failed"),
        ("throughput < 1", WITH_ERRORS, "passed", ""),
    ],
)
def test_the_claim_of_a_condition(condition: str, result: Result, outcome: str, explanation: str):
    claim = parse_condition(condition).claim(result)
    assert claim.outcome == outcome
    assert explanation in str(claim)


@pytest.mark.parametrize(
    ("metric", "good", "flawed"),
    [
        ("rss_mb", WITH_SERVER, GOOD),
        ("errors", GOOD, EMPTY),
        ("p99_ms", GOOD, INTERRUPTED),
        ("p99_ms", GOOD, WITH_ERRORS),
        ("p99_ms", GOOD, DOUBTFUL),
    ],
)
def test_one_flawed_run_of_several_keeps_a_condition_from_passing(metric: str, good: Result, flawed: Result):
    condition = f"{metric} > 500"
    assert judge(condition, metric, None, [good, good]).outcome == "passed"
    assert judge(condition, metric, None, [good, flawed, good]).outcome == "inconclusive"


@pytest.mark.parametrize(
    ("comparison", "true_for"), [("<", [1]), ("<=", [1, 2]), ("==", [2]), ("!=", [1, 3]), (">=", [2, 3]), (">", [3])]
)
def test_each_comparison(comparison: str, true_for: list[int]):
    condition = parse_condition(f"errors{comparison}2")
    assert [value for value in (1, 2, 3) if condition.is_true(value)] == true_for


def test_a_relative_condition_may_be_negative():
    assert parse_condition("throughput <= -100% ", is_relative=True) == ("throughput", "<=", -100)


@pytest.mark.parametrize(
    ("expression", "is_relative", "message"),
    [
        ("p99_ms", False, "expected a metric, a comparison and a number"),
        ("p99_ms > 10%", False, "expected a metric, a comparison and a number"),
        ("p98_ms > 10", False, "unknown metric 'p98_ms'"),
        ("throughput < -0.5", False, "no metric is negative"),
        ("throughput < -200", False, "no metric is negative"),
        ("throughput < -100.5%", True, "no metric can fall by more than 100%"),
    ],
)
def test_an_invalid_condition_is_rejected(expression: str, is_relative: bool, message: str):
    with pytest.raises(FailConditionError, match=message):
        parse_condition(expression, is_relative=is_relative)


def test_a_condition_is_absolute_by_default():
    with pytest.raises(FailConditionError, match="no metric is negative"):
        parse_condition("throughput < -10")
