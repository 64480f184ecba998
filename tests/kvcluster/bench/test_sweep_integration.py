"""Sweeps against a model of a server, without load: the search, the verdict on a step, and the report."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from typing import Any

import pytest

from kvcluster.bench import (
    Curve,
    Host,
    LoadError,
    Plan,
    PlanError,
    Result,
    Sweep,
    run_sweep,
)
from kvcluster.bench.engine.phases import NOT_SENT
from kvcluster.bench.model_file import read_model_file
from kvcluster.bench.report import SweepReport, build_sweep_csv, build_sweep_html, build_sweep_text, draw_knee_svg
from tests.kvcluster.bench.sweep_results import make_result

WATCH = Plan(workload="watch")
BUSY = Host(load=[0, 0], cpus=2, usable_cpus=2, idle_cores=0, other_cores=1)
Model = Callable[[Plan], Result]


def server_with_capacity(capacity: int, load_of: Callable[[Plan], float] = lambda plan: plan.rate) -> Model:
    return lambda plan: make_result(plan, p99_ms=5 if load_of(plan) <= capacity else 500)


async def sweep_model(model: Model, plan: Plan = WATCH, **settings: Any) -> Curve:
    async def run(step_plan: Plan) -> Result:
        return model(step_plan)

    return await run_sweep(plan, Sweep(**settings), run=run)


async def test_the_load_is_doubled_and_then_bisected():
    curve = await sweep_model(server_with_capacity(1050))
    assert [step.load for step in curve.steps] == [100, 200, 400, 800, 1600, 1200, 1000, 1100]
    assert (curve.knee, curve.is_lower_bound, curve.interrupted) == (1000, False, None)
    assert curve.limit is not None and (curve.limit.load, curve.limit.reasons) == (1100, ["p99_ms is 500"])


@pytest.mark.parametrize("capacity", [1, 2, 7, 99, 100, 101, 3333, 250_000])
@pytest.mark.parametrize("precision", [0.02, 0.1, 1])
async def test_the_knee_is_within_the_precision_and_never_above_the_capacity(capacity: int, precision: float):
    curve = await sweep_model(server_with_capacity(capacity), precision=precision)
    assert curve.knee is not None and curve.knee <= capacity <= curve.knee * (1 + precision)
    assert not curve.is_lower_bound


async def test_a_server_that_sustains_nothing_has_no_knee():
    assert (await sweep_model(server_with_capacity(0))).knee is None


@pytest.mark.parametrize(
    ("settings", "knee"), [({"maximum": 300}, 300), ({"maximum": 30}, 30), ({"max_steps": 2}, 200)]
)
async def test_a_search_that_reaches_its_limits_gives_a_lower_bound(settings: dict[str, int], knee: int):
    curve = await sweep_model(server_with_capacity(10_000), **settings)
    assert (curve.knee, curve.is_lower_bound) == (knee, True)


@pytest.mark.parametrize(
    ("plan", "vary", "load_of"),
    [
        (Plan(workload="put", total=5), "rate", lambda plan: plan.rate),
        (Plan(workload="put"), "val-size", lambda plan: plan.val_size),
        (Plan(workload="watch", watch_per_stream=7), "watchers", lambda plan: plan.streams * 7),
        (Plan(workload="watch-latency"), "watchers", lambda plan: plan.streams * 10),
        (Plan(workload="kube-watch"), "watchers", lambda plan: plan.informers),
    ],
)
async def test_each_step_runs_the_load_that_it_reports(plan: Plan, vary: str, load_of: Callable[[Plan], float]):
    curve = await sweep_model(server_with_capacity(1000, load_of), plan, vary=vary)
    assert curve.knee is not None and 900 < curve.knee <= 1000
    assert all(step.load == load_of(step.result.plan) and not step.result.plan.total for step in curve.steps)


@pytest.mark.parametrize(
    ("changes", "verdict", "reason"),
    [
        ({"latency_growth": 0.1}, "failed", "backlog: latency grew by 100 ms per second"),
        ({"achieved": 0.9}, "inconclusive", "the generator sent only 90% of the requests"),
        (
            {"errors": 1, "error_messages": {NOT_SENT: 1}},
            "inconclusive",
            "the generator cannot keep this many requests in flight",
        ),
        ({"p99_ms": 900, "host": BUSY}, "inconclusive", "the host is busy"),
        ({"lost": 2, "host": BUSY}, "failed", "2 lost events"),
        ({"lost": 2, "saturated": True}, "failed", "2 lost events"),
        ({"errors": 1, "error_messages": {"no space": 1}}, "failed", "1 error: no space"),
        ({"lost": 2}, "failed", "2 lost events"),
        ({"duplicates": 2}, "failed", "2 duplicate events"),
        ({"out_of_order": 2}, "failed", "2 events out of order"),
        ({"interrupted": "connection lost"}, "failed", "connection lost"),
        ({"p99_ms": 100}, "failed", "p99_ms is 100"),
        ({"p99_ms": 900, "longest_delay_ms": 150}, "failed", "p99_ms is 900"),
        ({"p99_ms": 140, "longest_delay_ms": 150}, "inconclusive", "generator stalled for 150 ms"),
        (
            {"p99_ms": 428, "longest_delay_ms": 390, "errors": 17, "error_messages": {NOT_SENT: 17}},
            "inconclusive",
            "generator stalled for 390 ms",
        ),
        ({"saturated": True}, "inconclusive", "generator saturated"),
        ({"operations": 0}, "inconclusive", "no watched key was written: lower --watched-keys"),
    ],
)
async def test_a_step_that_is_not_sustained_says_why(changes: dict[str, Any], verdict: str, reason: str):
    curve = await sweep_model(lambda plan: make_result(plan, **changes), max_steps=1)
    assert (curve.steps[0].verdict, curve.steps[0].reasons[0], curve.knee) == (verdict, reason, None)


async def test_a_file_whose_watchers_get_no_event_is_not_told_to_change_a_flag(tmp_path):
    file = tmp_path / "load.yaml"
    file.write_text("{parts: {a: {}, b: {}}, writers: [{part: a, rate: 100}], watchers: [{part: b}]}")
    curve = await sweep_model(lambda plan: make_result(plan, operations=0), Plan(**read_model_file(file)), max_steps=1)
    assert curve.steps[0].reasons[0] == "no watched key was written: let the watchers watch keys that a writer writes"


async def test_a_saturated_generator_gives_only_a_lower_bound():
    curve = await sweep_model(lambda plan: make_result(plan, saturated=plan.rate > 300))
    assert (curve.knee, curve.is_lower_bound) == (300, True)


async def test_an_inconclusive_step_is_repeated():
    is_saturated = iter([False, True])
    server = server_with_capacity(1050)
    curve = await sweep_model(lambda plan: make_result(plan, saturated=True) if next(is_saturated, 0) else server(plan))
    assert [step.load for step in curve.steps[:4]] == [100, 200, 200, 400]
    assert (curve.knee, curve.is_lower_bound) == (1000, False)


async def test_a_sweep_whose_server_disappears_keeps_its_finished_steps():
    def model(plan: Plan) -> Result:
        if plan.rate > 200:
            raise LoadError("unreachable")
        return make_result(plan)

    curve = await sweep_model(model)
    assert (len(curve.steps), curve.knee, curve.is_lower_bound, curve.interrupted) == (2, 200, True, "unreachable")


async def test_every_report_of_a_sweep_names_the_number_of_workers():
    host = replace(BUSY, idle_cores=1, other_cores=0)
    curve = await sweep_model(lambda plan: make_result(plan, saturated=plan.rate > 300, host=host))
    report = SweepReport(workload="watch", vary="rate", slo=["p99_ms < 100"], curves=[("a", curve)])
    for text in (
        build_sweep_text(report),
        build_sweep_csv(report),
        build_sweep_html(report, ""),
        draw_knee_svg(report),
    ):
        assert "Use --workers 2." in text


async def test_a_busy_host_gives_only_a_lower_bound_and_every_report_says_why():
    curve = await sweep_model(lambda plan: make_result(plan, p99_ms=plan.rate / 3, host=BUSY))
    assert (curve.knee, curve.is_lower_bound, curve.doubts) == (275, True, ["the host is busy"])
    report = SweepReport(workload="watch", vary="rate", slo=["p99_ms < 100"], curves=[("a", curve)])
    assert all(row.endswith(",the host is busy") for row in build_sweep_csv(report).splitlines()[1:])
    for text in (build_sweep_text(report), draw_knee_svg(report)):
        assert "Doubtful: the host is busy" in text


@pytest.mark.parametrize(
    ("settings", "message"),
    [
        ({"slo": ["p99_ms > 100"]}, "expected an upper limit"),
        ({"slo": ["throughput < 100"]}, "expected an upper limit"),
        ({"slo": ["p98_ms < 100"]}, "--slo 'p98_ms < 100': unknown metric"),
        ({"slo": ["rss_mb < 100"]}, "this run has no rss_mb"),
        ({"slo": "p99_ms < 100"}, "slo must be a list"),
        ({"vary": "watchers"}, "the workload put has no watchers"),
        ({"vary": "val-size", "maximum": 2**30}, "val_size must be at most"),
        ({"start": 10, "maximum": 5}, "maximum must be at least"),
        ({"precision": 0}, "precision must be above 0"),
    ],
)
async def test_invalid_settings_are_rejected(settings: dict[str, Any], message: str):
    with pytest.raises(PlanError, match=message):
        await sweep_model(make_result, Plan(workload="put"), **settings)


async def test_the_reports_have_the_knee_of_each_curve():
    curves = {
        "fast": await sweep_model(lambda plan: make_result(plan, saturated=plan.rate > 300)),
        "<slow>": await sweep_model(server_with_capacity(50)),
        "down": Curve(sweep=Sweep(), steps=[], interrupted="Connection refused"),
    }
    report = SweepReport(workload="watch", vary="rate", slo=["p99_ms < 100"], curves=list(curves.items()))
    text = build_sweep_text(report)
    assert "fast: at least 300 writes/s" in text and "325 writes/s is inconclusive: generator saturated." in text
    assert "<slow>: 50 writes/s" in text and "53 writes/s failed: p99_ms is 500." in text
    assert "down: no step was sustained\n    The sweep was interrupted: Connection refused." in text
    _, *step_rows, last_row = build_sweep_csv(report).splitlines()
    assert len(step_rows) == sum(len(curve.steps) for curve in curves.values())
    assert last_row == "down,,,,,,,,,interrupted: Connection refused"
    assert "down: The sweep was interrupted: Connection refused." in draw_knee_svg(report)
    page = build_sweep_html(report, draw_knee_svg(report))
    assert "knee ≥ 300" in page and "knee 50" in page and ">inconclusive<" in page and "<slow>" not in page


async def test_a_lost_event_fails_the_sweep_although_it_has_a_knee():
    """The events are lost at 1,600 writes/s, but the step that decides the knee is the one at 1,100."""

    def server(plan: Plan) -> Result:
        return make_result(plan, p99_ms=5 if plan.rate <= 1050 else 500, lost=7 if plan.rate > 1500 else 0)

    curve = await sweep_model(server)
    assert (curve.knee, curve.outcome.exit_code) == (1000, 1)
    text = build_sweep_text(SweepReport(workload="watch", vary="rate", slo=[], curves=[("server", curve)]))
    assert "At 1,600 writes/s: The events break the guarantees of a watch: 7 lost." in text
    assert (await sweep_model(server_with_capacity(1050))).outcome.exit_code == 0
