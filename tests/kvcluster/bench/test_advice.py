"""The number of workers that a report advises for a saturated generator, and when more workers cannot help."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from kvcluster.bench import Host, Plan, Result, WatchResult, build_result
from kvcluster.bench.advice import MoreWorkers, Obstacle, choose_remedy, describe_remedies
from kvcluster.bench.measurements import CpuQuota, ScenarioResult
from kvcluster.bench.recorder import Recorder
from kvcluster.bench.report import build_text
from kvcluster.bench.result import WorkerResult

PUT = Plan(workload="put", clients=64)
WATCH = Plan(workload="watch", streams=50, clients=1)
KUBE_WATCH = Plan(workload="kube-watch", informers=100)


def make_result(plan: Plan, *, idle_cores: float | None = 12, other_cores: float = 0, **worker: Any) -> Result:
    """Returns the result of a run on 16 CPUs, in which one worker used a whole core."""
    busy = WorkerResult(recording=Recorder().recording(), unit="puts", begun_s=0, finished_s=1, cpu_share=1)
    host = Host(cpus=16, usable_cpus=16, idle_cores=idle_cores, other_cores=other_cores)
    return replace(build_result(PUT, [replace(busy, **worker)], host=host), plan=plan)


@pytest.mark.parametrize(
    ("result", "workers"),
    [
        pytest.param(make_result(PUT), 2, id="put"),
        pytest.param(make_result(WATCH), 2, id="watch"),
        pytest.param(make_result(KUBE_WATCH), 2, id="kube-watch"),
        pytest.param(make_result(Plan(workload="lease", clients=1)), 2, id="lease has no callers"),
        pytest.param(make_result(replace(PUT, workers=3)), 6, id="twice as many"),
        pytest.param(make_result(replace(PUT, workers=4), idle_cores=1.7), 6, id="only the idle cores"),
        pytest.param(make_result(replace(PUT, workers=2), usable_cpus=3), 3, id="only the CPUs of taskset"),
        pytest.param(make_result(replace(WATCH, workers=2, streams=3)), 3, id="only one for each stream"),
        pytest.param(make_result(replace(PUT, workers=2, total=3)), 3, id="only one for each request"),
        pytest.param(
            replace(make_result(replace(WATCH, rate=100, duration_s=10)), duration_s=30), 4, id="a late open loop"
        ),
    ],
)
def test_a_report_names_the_number_of_workers(result: Result, workers: int):
    assert f"Use --workers {workers}." in build_text(result)
    assert result.to_json()["advised_workers"] == workers
    assert Result.from_json(result.to_json()).advised_workers == workers


@pytest.mark.parametrize(
    ("result", "obstacle"),
    [
        (make_result(PUT, idle_cores=0.4), Obstacle.NO_FREE_CORE),
        (make_result(PUT, cpu_share=0.3, waited_share=0.65), Obstacle.NO_FREE_CORE),
        (make_result(PUT, usable_cpus=1), Obstacle.NO_FREE_CORE),
        (make_result(replace(PUT, workers=16), idle_cores=None), Obstacle.NO_FREE_CORE),
        (make_result(PUT, idle_cores=0, other_cores=14), Obstacle.OTHER_PROCESSES),
        (make_result(PUT, cpu_quotas=[CpuQuota(cores=1, throttled_periods=5)]), Obstacle.CPU_QUOTA),
        (make_result(replace(PUT, clients=1)), Obstacle.INDIVISIBLE_LOAD),
        (make_result(replace(WATCH, streams=1, watch_per_stream=1000)), Obstacle.INDIVISIBLE_LOAD),
        (make_result(replace(KUBE_WATCH, watches_per_conn=100)), Obstacle.INDIVISIBLE_LOAD),
        pytest.param(make_result(WATCH, index=1), Obstacle.INDIVISIBLE_LOAD, id="the only writer is saturated"),
    ],
)
def test_no_number_is_named_if_more_workers_cannot_help(result: Result, obstacle: Obstacle):
    assert choose_remedy(result) is obstacle
    (sentence,) = describe_remedies([result])
    text = build_text(result)
    assert sentence in text and "--workers" not in text and result.advised_workers is None


def test_a_generator_that_keeps_up_gets_no_advice():
    assert describe_remedies([make_result(PUT, cpu_share=0.5)]) == []


def test_a_saturated_catch_up_gets_advice():
    watch = WatchResult(scenario=ScenarioResult(generator_saturated=True))
    result = replace(make_result(WATCH, cpu_share=0.5, index=1), watch=watch)
    assert choose_remedy(result) == MoreWorkers(2, has_free_cores=True)


def test_the_advice_has_a_condition_if_the_idle_cores_are_unknown():
    on_dask = replace(make_result(PUT), host=None)
    assert describe_remedies([on_dask]) == ["Use --workers 2, if each worker can have a free core."]


def test_several_runs_get_the_highest_number():
    runs = [make_result(replace(PUT, workers=4), idle_cores=idle_cores) for idle_cores in (0, 3, 1)]
    assert describe_remedies(runs) == ["Use --workers 7."]
