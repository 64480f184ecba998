"""An interruption says whose it is, and the server is blamed only for its own."""

from __future__ import annotations

import asyncio
from dataclasses import replace

import pytest

from kvcluster.bench import (
    STOPPED_BY_USER,
    Plan,
    PlanError,
    Recorder,
    Result,
    Sweep,
    Writers,
    build_result,
    evaluate_step,
    run_plan,
    run_sweep,
)
from kvcluster.bench.driver import make_tasks
from kvcluster.bench.engine import clients
from kvcluster.bench.interruptions import Cause, Interruption
from kvcluster.bench.result import WorkerResult
from kvcluster.bench.workload import WorkerContext
from tests.kvcluster.bench.sweep_results import make_result

PLAN = Plan(workload="put", rate=100, duration_s=1)
LIMIT = Interruption("too many writes", Cause.WRITE_LIMIT)
SERVER = Interruption("no response for 30 s", Cause.SERVER)
LOST = Interruption("a worker exited", Cause.LOST_WORKER)
USER = Interruption(STOPPED_BY_USER, Cause.USER)


def make_context() -> WorkerContext:
    return WorkerContext(PLAN, 0, 1, Recorder(lambda: 0.0), lambda data: None)


def merge_workers(*interruptions: Interruption | None) -> Result:
    recording = make_context().recorder.recording()
    worker = WorkerResult(recording=recording, unit="puts", begun_s=0, finished_s=1)
    return build_result(PLAN, [replace(worker, interruption=interruption) for interruption in interruptions])


@pytest.mark.parametrize(
    ("interruptions", "party", "exit_code"),
    [
        ([SERVER], "server", 1),
        ([USER], "user", 3),
        ([LIMIT, None], "load tester", 3),
        ([None, LOST], "load tester", 2),
        ([LIMIT, SERVER], "server", 1),
        ([SERVER, LIMIT], "server", 1),
        ([LIMIT, LOST], "load tester", 2),
    ],
)
def test_the_outcome_depends_on_whose_interruption_it_is(interruptions: list, party: str, exit_code: int):
    result = Result.from_json(merge_workers(*interruptions).to_json())
    assert (result.interrupted_by, result.outcome.exit_code) == (party, exit_code)
    if party != "user":  # Ctrl-C cancels a sweep, so it gives no step
        assert evaluate_step(100, result, []).verdict == ("failed" if party == "server" else "inconclusive")


async def test_a_failed_task_of_the_load_tester_is_an_error():
    async def fail() -> None:
        raise OSError("too many open files")

    context = make_context()
    tasks = make_tasks(context.interrupt)
    tasks.start(fail(), "a task")
    await context.stop.wait()
    await tasks.stop()
    assert merge_workers(context.interruption).outcome.exit_code == 2


async def test_a_writer_that_reaches_its_limit_does_not_blame_the_server(monkeypatch: pytest.MonkeyPatch):
    class AcceptingDriver:
        async def open_putter(self, settings, done, failed):
            loop = asyncio.get_running_loop()
            return lambda tickets, keys, stamps: loop.call_soon(done, tickets, [ticket + 1 for ticket in tickets])

    monkeypatch.setattr(clients, "MAX_WRITES", 5)
    context = make_context()
    writer = clients.PutWriter(context, context.recorder, Writers(), range(10))
    await writer.connect(AcceptingDriver(), writer.log)
    await writer.runner.run(total=10)
    await writer.close()
    assert merge_workers(context.interruption).outcome.exit_code == 3


@pytest.mark.parametrize(
    ("settings", "is_rejected"),
    [
        ({"rate": 10_000, "duration_s": 999}, False),
        ({"rate": 10_000, "duration_s": 1000}, True),  # the warm-up counts
        ({"rate": 10_000, "duration_s": 1000, "workers": 2}, False),
        ({"rate": 10_000, "duration_s": 1000, "workload": "kube-watch"}, True),
        ({"rate": 10_000, "duration_s": 1000, "workload": "put"}, False),  # it keeps no log of its writes
        ({"put_total": 10**9}, False),  # the user will stop this run
        ({"duration_s": 100_000}, False),
    ],
)
async def test_a_run_with_too_many_writes_is_rejected_before_it_connects(settings: dict, is_rejected: bool):
    plan = Plan(**{"workload": "watch", "endpoints": ["127.0.0.1:1"], **settings})
    if is_rejected:
        with pytest.raises(PlanError, match="can check at most 10,000,000"):
            await run_plan(plan)
    else:
        assert clients.explain_excess_writes(plan) is None


async def test_a_sweep_ends_before_a_step_with_too_many_writes_and_keeps_its_steps():
    async def run(plan: Plan) -> Result:
        return make_result(plan)

    plan = Plan(workload="watch", duration_s=1000)
    curve = await run_sweep(plan, Sweep(start=4000), run=run)
    assert (curve.knee, curve.is_lower_bound, curve.outcome.exit_code) == (8000, True, 3)
    with pytest.raises(PlanError, match="can check at most"):
        await run_sweep(plan, Sweep(start=16_000), run=run)
