"""A slow host leaves a limit undecided only if it could have changed the result. All commands follow this one rule."""

from __future__ import annotations

from dataclasses import replace

import pytest

from apiserver.load.client.claims import judge_condition
from apiserver.load.client.results import OUR_SIDE
from kvcluster.bench import (
    CpuQuota,
    GeneratorUsage,
    Host,
    Latency,
    Model,
    Plan,
    Readers,
    Result,
    Series,
    ServerProcess,
    WatchResult,
    Writers,
    evaluate_step,
    parse_slo,
)
from kvcluster.bench.doubts import MOVED_CLOCK
from kvcluster.bench.measurements import READS
from kvcluster.bench.plan import CLIENT_WORKLOAD
from kvcluster.bench.report import compare, parse_condition, parse_gate_condition
from kvcluster.bench.report.compare import Side

IDLE = Result(
    plan=Plan(workload="put", rate=100, duration_s=2),
    operations=200,
    throughput=100.0,
    latency_ms=Latency(p99=26.0, max=600.0),
    servers=[ServerProcess(pid=1, cpu_s=1.0, rss_mb=100.0, cpu_us_per_op=5.0)],
    metrics={"peak_rss_mb": 100, "kb_per_object": 100, "reaction_p99_ms": 26, "unanswered": 0, "busy_after_ms": 0},
)
BUSY = replace(IDLE, host=Host(load=[0, 0], cpus=2, usable_cpus=2, idle_cores=0, other_cores=1))
RUNS = {
    "idle": IDLE,
    "busy": BUSY,
    "busy, 95% completed": replace(BUSY, operations=190),
    "busy, 94% completed": replace(BUSY, operations=188),
    "throttled": replace(IDLE, cpu_quota=CpuQuota(cores=1, throttled_periods=5)),
    "stalled": replace(IDLE, generator=GeneratorUsage(longest_delay_ms=550)),
    "saturated": replace(BUSY, generator=GeneratorUsage(saturated=True)),
    "moved clock": replace(BUSY, stated_doubts=[MOVED_CLOCK]),
    "slow fake cluster": replace(IDLE, stated_doubts=[OUR_SIDE]),
}


def judge_in_compare(expression: str, run: Result) -> str:
    comparison = compare(Side("a", [run, run]), Side("b", [run, run]))
    return parse_gate_condition(expression).claims(comparison)[0].outcome


@pytest.mark.parametrize(
    ("run_name", "metric", "limit", "outcome"),
    [
        ("idle", "p99_ms", 5000, "passed"),
        ("idle", "p99_ms", 20, "failed"),
        ("busy", "p99_ms", 5000, "passed"),
        ("busy", "p99_ms", 20, "inconclusive"),
        ("busy", "reaction_p99_ms", 5000, "passed"),
        ("busy", "reaction_p99_ms", 20, "inconclusive"),
        ("busy, 95% completed", "p99_ms", 5000, "passed"),
        ("busy, 94% completed", "p99_ms", 5000, "inconclusive"),
        ("throttled", "p99_ms", 5000, "passed"),
        ("throttled", "p99_ms", 20, "inconclusive"),
        ("stalled", "p99_ms", 5000, "passed"),
        ("stalled", "p99_ms", 20, "inconclusive"),
        ("throttled", "rss_mb", 500, "inconclusive"),
        ("stalled", "rss_mb", 500, "inconclusive"),
        ("throttled", "reaction_p99_ms", 5000, "inconclusive"),
        ("stalled", "reaction_p99_ms", 5000, "inconclusive"),
        ("slow fake cluster", "peak_rss_mb", 500, "inconclusive"),
        ("saturated", "p99_ms", 5000, "inconclusive"),
        ("saturated", "rss_mb", 500, "inconclusive"),
        ("moved clock", "p99_ms", 5000, "inconclusive"),
        ("busy", "rss_mb", 500, "passed"),
        ("busy", "rss_mb", 50, "failed"),
        ("busy", "peak_rss_mb", 500, "passed"),
        ("busy", "peak_rss_mb", 50, "failed"),
        ("busy", "kb_per_object", 50, "failed"),
        ("busy", "cpu_us_per_op", 50, "inconclusive"),
        ("busy", "cpu_us_per_op", 1, "inconclusive"),
        ("busy", "errors", 1, "passed"),
    ],
)
def test_all_commands_agree_on_a_limit(run_name: str, metric: str, limit: int, outcome: str):
    run = RUNS[run_name]
    condition = parse_condition(f"{metric} > {limit}")
    assert condition.claim(run).outcome == outcome
    assert judge_condition(condition, run).outcome == outcome
    assert judge_in_compare(str(condition), run) == outcome
    step = evaluate_step(100, run, [parse_slo(f"{metric} <= {limit}")])
    assert step.verdict == ("sustained" if outcome == "passed" else outcome)


@pytest.mark.parametrize("run_name", ["throttled", "stalled", "slow fake cluster"])
def test_the_memory_of_a_clients_first_pass_does_not_depend_on_speed(run_name: str):
    assert judge_condition(parse_condition("kb_per_object > 500"), RUNS[run_name]).outcome == "passed"


@pytest.mark.parametrize(
    ("run_name", "outcome"), [("busy", "passed"), ("throttled", "inconclusive"), ("stalled", "inconclusive")]
)
def test_a_clients_lag_does_not_include_the_delay_of_a_write(run_name: str, outcome: str):
    run = replace(RUNS[run_name], plan=Plan(workload=CLIENT_WORKLOAD, rate=100, duration_s=2))
    assert judge_condition(parse_condition("p99_ms > 5000"), run).outcome == outcome


@pytest.mark.parametrize("expression", ["p99_ms > +25%", "p99_ms < 1", "p99_ms == 1", "throughput < 1"])
def test_a_relative_condition_and_a_lower_limit_stay_undecided(expression: str):
    assert judge_in_compare(expression, BUSY) == "inconclusive"


def plan_with_readers(rate: float) -> Plan:
    return Plan(
        workload="watch", duration_s=2, model=Model(writers=(Writers(rate=100),), readers=(Readers(rate=rate),))
    )


@pytest.mark.parametrize(
    ("plan", "writes", "reads", "outcome"),
    [
        (Plan(workload="put", duration_s=2), 0, 0, "inconclusive"),
        (Plan(workload="put", rate=100, total=200), 0, 0, "passed"),
        (Plan(workload="watch", duration_s=2), 200, 0, "inconclusive"),
        (Plan(workload="watch", rate=100, duration_s=2), 200, 0, "passed"),
        (Plan(workload="watch", rate=100, duration_s=2), 100, 0, "inconclusive"),
        (Plan(workload="watch", rate=100, put_total=200), 200, 0, "passed"),
        (plan_with_readers(rate=10), 200, 20, "passed"),
        (plan_with_readers(rate=10), 200, 10, "inconclusive"),
        (plan_with_readers(rate=0), 200, 20, "inconclusive"),
    ],
)
def test_each_kind_of_client_must_keep_a_fixed_rate(plan: Plan, writes: int, reads: int, outcome: str):
    run = replace(BUSY, plan=plan, watch=WatchResult(puts=writes), series={READS: Series(operations=reads)})
    assert parse_condition("p99_ms > 5000").claim(run).outcome == outcome
