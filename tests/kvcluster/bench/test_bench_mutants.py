"""Each claim of `kvcluster bench` catches a server that violates it in a few units (tests/claim_mutants.py)."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace

import pytest

from kvcluster.bench import LoadError, Plan
from kvcluster.bench.claims import BenchStatement, claim_starts
from kvcluster.bench.measurements import ScenarioResult
from kvcluster.bench.recorder import Recorder
from kvcluster.bench.report import parse_condition
from kvcluster.support.claims import Claim, Outcome, Statement
from tests.claim_mutants import Mutant, check_mutants, each_claim
from tests.kvcluster.bench.faulty_stub import LISTS, PUTS, WATCHES, Bug, FaultyStub, run_once, sweep
from tests.kvcluster.bench.stub import in_virtual_time

GATE = "max_ms > 100"
RUNS = 3
FOR_EVER = 10_000


def claims_of_run(plan: Plan, bug: Bug) -> list[Claim]:
    result = run_once(plan, bug)
    return [*result.claims, parse_condition(GATE).claim(result)]


def claims_of_sweep(plan: Plan, bug: Bug) -> list[Claim]:
    return sweep(plan, bug).claims


def claims_of_repetitions(plan: Plan, bug: Bug) -> list[Claim]:
    stub = FaultyStub(bug)
    for started in range(RUNS):
        try:
            in_virtual_time(stub, stub.run(plan))
        except LoadError as error:
            return [claim_starts(RUNS, started, str(error), is_stopped=False)]
    return [claim_starts(RUNS, RUNS, "", is_stopped=False)]


def plant(
    statement: Statement, plan: Plan, bug: Bug, run: Callable[[Plan, Bug], Sequence[Claim]] = claims_of_run
) -> Mutant:
    return Mutant(statement, f"{plan.workload}: {bug}", lambda is_mutant: run(plan, bug if is_mutant else Bug()))


FILLS_UP = Bug(rejected_puts=range(96, FOR_EVER))
FAILS_MOST = Bug(rejected_puts=range(20, 75))
MUTANTS = [
    plant(BenchStatement.COMPLETES, PUTS, FILLS_UP),
    plant(BenchStatement.COMPLETES, PUTS, FAILS_MOST),
    plant(BenchStatement.COMPLETES, WATCHES, FILLS_UP),
    plant(BenchStatement.COMPLETES, WATCHES, FAILS_MOST),
    plant(BenchStatement.COMPLETES, LISTS, Bug(rejected_puts=range(16, FOR_EVER))),  # the reads go on
    plant(BenchStatement.DELIVERS, WATCHES, Bug(lost_revision=50)),
    plant(BenchStatement.DELIVERS, WATCHES, Bug(repeated_revision=50)),
    plant(BenchStatement.DELIVERS, WATCHES, Bug(starves=True))._replace(outcome=Outcome.INCONCLUSIVE),
    plant(BenchStatement.LISTS, LISTS, Bug(short_list=50)),
    plant(BenchStatement.CONDITION_IS_FALSE, PUTS, Bug(pause=(1.0, 1.2)))._replace(subject=GATE),
    plant(BenchStatement.STARTS, PUTS, Bug(lifetime_runs=2), claims_of_repetitions)._replace(subject=str(RUNS)),
    plant(BenchStatement.SUSTAINS, PUTS, Bug(rejected_puts=range(2, FOR_EVER, 2)), claims_of_sweep),
    plant(BenchStatement.SEARCH_ENDS, PUTS, Bug(lifetime_runs=1), claims_of_sweep),
    plant(BenchStatement.KEEPS_GUARANTEES, WATCHES, Bug(lost_revision=150), claims_of_sweep),
]


@each_claim(BenchStatement)
def test_each_claim_catches_its_mutant(statement: Statement, subject: str):
    check_mutants(MUTANTS, statement, subject)


def test_a_claim_without_a_mutant_fails_that_test():
    with pytest.raises(AssertionError, match="has no mutant: each list"):
        check_mutants(MUTANTS[:1], BenchStatement.LISTS)


@pytest.mark.parametrize("plan", [PUTS, WATCHES], ids=["put", "watch"])
@pytest.mark.parametrize("rejected", [[7, 100], range(40, 60), [*range(3, 97, 3), 98, 99, 100]])
def test_single_errors_and_an_outage_that_ends_are_printed_and_pass(plan: Plan, rejected: Sequence[int]):
    result = run_once(plan, Bug(rejected_puts=rejected))
    assert result.outcome is Outcome.PASSED
    assert f"errors that were tolerated: {len(rejected)}" in str(result.claims[0])
    assert parse_condition("errors > 0").claim(result).outcome is Outcome.FAILED


def test_errors_during_an_incident_fail_no_run_but_too_many_pass_none():
    result = run_once(WATCHES, FAILS_MOST)
    assert replace(result, watch=replace(result.watch, scenario=ScenarioResult())).outcome is Outcome.INCONCLUSIVE


def test_a_late_timeout_of_an_early_request_is_no_final_error():
    recorder = Recorder()
    recorder.last_success = 5.0
    recorder.fail("request timed out", due=1.0)
    assert (recorder.errors, recorder.final_errors) == (1, 0)


def test_the_units_of_the_deliveries_are_watchers():
    assert "(4 of 5 watchers right, 1 wrong)" in str(run_once(WATCHES, Bug(lost_revision=50)).claims[1])


def test_a_sweep_may_overload_the_server():
    assert sweep(PUTS, Bug(rejected_puts=range(110, FOR_EVER))).outcome is Outcome.PASSED
