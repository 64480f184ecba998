"""A result passes only with evidence for each claim. Generated results lose parts of their evidence, as files may."""

from __future__ import annotations

import copy
import json
from collections.abc import Callable
from dataclasses import replace
from random import Random
from typing import Any

import pytest

from kvcluster.bench import (
    Curve,
    GroupResult,
    Latency,
    Model,
    Plan,
    Readers,
    Result,
    ServerProcess,
    Step,
    Sweep,
    Watchers,
    WatchResult,
    Writers,
)
from kvcluster.bench.measurements import STOPPED_BY_USER
from kvcluster.bench.report import compare, encode_json, find_gate_claims, parse_condition, parse_gate_condition
from kvcluster.bench.report.compare import Side
from kvcluster.bench.sweep.steps import evaluate_step
from kvcluster.harness.claims import Claim, Outcome, derive_outcome
from tests.helpers.repetitions import integration_after, slow_after

GROUPS = (Watchers(name="a"), Watchers(name="b"))
PLANS = {
    "put": Plan(workload="put"),
    "watch": Plan(workload="watch", model=Model(writers=(Writers(),), watchers=GROUPS)),
    "kube-watch": Plan(
        workload="kube-watch",
        endpoints=["127.0.0.1:1"],
        model=Model(protocol="kubernetes", writers=(Writers(),), readers=(Readers(request="list"),), watchers=GROUPS),
    ),
}
GATES = ("p99_ms > 50", "rss_mb > 500")


def make_result(workload: str) -> Result:
    """Returns the result of a run in which all is well."""
    result = Result(
        plan=PLANS[workload],
        operations=200,
        throughput=100.0,
        latency_ms=Latency(p99=2.0, max=3.0),
        servers=[ServerProcess(pid=1, cpu_s=1.0, rss_mb=100.0)],
    )
    if workload == "put":
        return result
    groups = [GroupResult(name=group.name, watchers=1, delivered=100, expected=100) for group in GROUPS]
    lists = 4 if workload == "kube-watch" else 0
    return replace(
        result, watch=WatchResult(watchers=2, puts=100, expected=200, delivered=200, lists=lists, groups=groups)
    )


Edit = Callable[[dict[str, Any]], object]
FAULTS: dict[str, Edit] = {
    "slow": lambda run: run["latency_ms"].update(p99=80.0, max=90.0),
    "large": lambda run: run["servers"][0].update(rss_mb=900.0),
    "lost": lambda run: run["watch"].update(lost=1),
    "wrong list": lambda run: run["watch"].update(wrong_lists=1),
}
REMOVALS: dict[str, Edit] = {
    "the operations": lambda run: run.update(operations=0, throughput=0.0),
    "the latencies": lambda run: run.update(latency_ms={}),
    "the server": lambda run: run.update(servers=[]),
    "the end of the run": lambda run: run.update(interrupted=STOPPED_BY_USER),
    "a worker": lambda run: run.update(interrupted="a worker exited", has_lost_worker=True),
    "the events": lambda run: run["watch"].update(delivered=0),
    "the events of a group": lambda run: run["watch"]["groups"][1].update(delivered=0),
    "a group": lambda run: run["watch"]["groups"].pop(0),
    "the check": lambda run: run["watch"].update(unchecked="the logs are missing"),
    "the lists": lambda run: run["watch"].update(lists=0),
    "the deliveries": lambda run: run.update(watch=None),
}
"""Each removes something that a claim or one of GATES needs."""


def apply_edits(result: Result, edits: list[Edit]) -> Result | None:
    """Edits the JSON of a result, and reads it. Returns None if an edit does not apply or changes nothing."""
    content = json.loads(encode_json(result))
    for edit in edits:
        before = copy.deepcopy(content)
        try:
            edit(content)
        except TypeError, AttributeError, IndexError:
            return None
        if content == before:
            return None
    return Result.from_json(content)


def with_gates(result: Result) -> Result:
    return replace(result, stated_claims=[parse_condition(gate).claim(result) for gate in GATES])


@pytest.mark.parametrize("workload", PLANS)
def test_a_result_with_all_its_evidence_passes_and_its_json_says_why(workload: str):
    result = with_gates(make_result(workload))
    content = json.loads(encode_json(result))
    assert content["outcome"] == "passed"
    assert all(claim["outcome"] == "passed" and claim["checked"] for claim in content["claims"])
    assert Result.from_json(content).claims == result.claims


@pytest.mark.parametrize("workload", integration_after(1, PLANS))
@pytest.mark.parametrize("combinations", slow_after(1, [5, 20]))
def test_no_result_passes_after_its_evidence_is_removed(workload: str, combinations: int):
    random = Random(workload)
    complete = make_result(workload)
    single_removals = [[name] for name in REMOVALS]
    several_removals = [random.sample(list(REMOVALS), random.randint(2, 4)) for _ in range(combinations)]
    tried = 0
    for fault in (None, *FAULTS):
        original = apply_edits(complete, [FAULTS[fault]] if fault else [])
        if original is None:
            continue
        assert with_gates(original).outcome is (Outcome.FAILED if fault else Outcome.PASSED)
        for names in single_removals + several_removals:
            reduced = apply_edits(original, [REMOVALS[name] for name in names])
            if reduced is None:
                continue
            tried += 1
            assert with_gates(reduced).outcome is not Outcome.PASSED, (fault, names)

            comparison = compare(Side("a", [complete, complete]), Side("b", [complete, reduced]))
            gate = find_gate_claims(comparison, [parse_gate_condition(gate) for gate in GATES])
            assert derive_outcome(gate) is not Outcome.PASSED, (fault, names)
    assert tried >= 15


def test_a_gate_does_not_pass_a_client_that_has_missed_changes():
    def find_outcome(*claims: Claim) -> Outcome:
        result = replace(make_result("put"), plan=Plan(workload="client", rate=100), stated_claims=list(claims))
        side = Side("new", [Result.from_json(json.loads(encode_json(result)))])
        return derive_outcome(find_gate_claims(compare(side, side), [parse_gate_condition("throughput < -10%")]))

    reading = Claim("the client reads each change that is sent to it", "changes", 200)
    assert find_outcome(reading) is Outcome.PASSED
    assert find_outcome(reading._replace(wrong=1)) is Outcome.FAILED
    assert find_outcome(reading._replace(right=0)) is Outcome.INCONCLUSIVE
    earlier_gate = parse_condition("p99_ms > 1").claim(make_result("put"))
    assert find_outcome(reading, earlier_gate) is Outcome.PASSED, "the comparison has conditions of its own"


def test_a_worker_that_dies_does_not_show_the_limit_of_the_server():
    plan = Plan(workload="put", rate=100, duration_s=2)
    result = replace(make_result("put"), plan=plan, interrupted="worker 1 has died", has_lost_worker=True)
    curve = Curve(sweep=Sweep(), steps=[make_step(50, "sustained"), evaluate_step(100, result, [])])
    assert curve.outcome is Outcome.INCONCLUSIVE


def make_step(load: int, verdict: Any, result: Result | None = None) -> Step:
    return Step(load=load, verdict=verdict, reasons=[], achieved_rate=load, result=result or make_result("watch"))


@pytest.mark.parametrize(
    ("steps", "interrupted", "outcome"),
    [
        ([make_step(1, "sustained"), make_step(2, "failed")], None, "passed"),
        ([make_step(1, "failed")], None, "failed"),
        ([make_step(1, "sustained"), make_step(2, "failed")], "connection refused", "failed"),
        ([], "connection refused", "error"),
        ([], None, "inconclusive"),
        ([make_step(1, "sustained")], STOPPED_BY_USER, "inconclusive"),
        ([make_step(1, "sustained"), make_step(2, "inconclusive")], None, "inconclusive"),
        ([make_step(1, "sustained", Result(plan=PLANS["watch"])), make_step(2, "failed")], None, "inconclusive"),
    ],
)
def test_the_outcome_of_a_sweep(steps: list[Step], interrupted: str | None, outcome: str):
    assert Curve(sweep=Sweep(), steps=steps, interrupted=interrupted).to_json()["outcome"] == outcome
