"""During a fault, a client sees what it would see on etcd. table.py describes the recording."""

from __future__ import annotations

import asyncio
from dataclasses import replace
from random import Random

import pytest

from tests.helpers.repetitions import integration_after, slow_after
from tests.helpers.waiting import WAIT_S
from tests.kvcluster.failover import processes, virtual
from tests.kvcluster.failover.player import Caller, DisturbedError, play
from tests.kvcluster.failover.run import ATTEMPTS
from tests.kvcluster.failover.table import (
    SCENARIOS,
    Call,
    Moment,
    Recording,
    Result,
    Role,
    Row,
    Scenario,
    rows_of,
)

BY_NAME = {scenario.name: scenario for scenario in SCENARIOS}


@pytest.fixture(scope="module")
def recording() -> Recording:
    return Recording.load()


def replay(scenario: Scenario, seed: int, *, fast_elections: bool = False) -> dict[str, Result]:
    """Returns the result of each row, by its name."""

    async def run() -> dict[Row, Result]:
        async with virtual.run_cluster(seed, fast_elections=fast_elections) as cluster:
            return await play(cluster, scenario, rows_of(scenario), Random(seed))

    return {row.name: result for row, result in virtual.in_virtual_time(run()).items()}


def test_the_recording_has_exactly_the_rows_of_the_table(recording: Recording) -> None:
    assert list(recording.rows) == [row.name for scenario in SCENARIOS for row in rows_of(scenario)]


@pytest.mark.parametrize("seed", slow_after(1, range(3)))
@pytest.mark.parametrize("name", integration_after(1, BY_NAME))
def test_status_message_duration_and_effect_are_those_of_etcd(recording: Recording, name: str, seed: int) -> None:
    for row, result in replay(BY_NAME[name], seed).items():
        recorded = recording.rows[row]
        assert recorded.agrees(result), f"{row}: {result}; etcd: {recorded}"


@pytest.mark.parametrize("name", integration_after(1, [name for name in BY_NAME if not name.endswith("-briefly")]))
def test_the_fast_elections_of_the_fixture_change_only_durations(recording: Recording, name: str) -> None:
    """The brief faults are left out, because they last many of the fixture's election timeouts."""
    scenario = replace(BY_NAME[name], early_s=0.04)
    for row, result in replay(scenario, seed=0, fast_elections=True).items():
        recorded = recording.rows[row]
        assert any(outcome.matches(result) for outcome in recorded.outcomes), f"{row}: {result}; etcd: {recorded}"


@pytest.mark.integration
def test_when_the_quorum_returns_most_runs_lose_the_pending_writes_of_the_leader(recording: Recording) -> None:
    """Both results are in the recording, so the table alone would accept a store that always has the better one."""
    row = "leader-alone-briefly/leader/early/put"
    assert not max(recording.rows[row].outcomes, key=lambda outcome: outcome.runs).applied
    applied = [replay(BY_NAME["leader-alone-briefly"], seed)[row].applied for seed in range(9)]
    assert applied.count(False) > applied.count(True)


async def call_a_follower_process(scenario: Scenario) -> dict[str, Result]:
    """Makes three calls just after the fault. They have no deadline, because the host may be busy."""
    calls = (Call.PUT, Call.RANGE, Call.KEEP_ALIVE)
    rows = [Row(scenario, Role.FOLLOWER, Moment.EARLY, call, lease_id=1) for call in calls]
    async with (
        processes.run_cluster(processes.OUR_COMMAND, scenario.fault) as cluster,
        cluster.connect(Role.FOLLOWER) as follower,
    ):
        callers = [Caller(row, follower) for row in rows]
        for caller in callers:
            await caller.prepare(follower)
        await cluster.inject(scenario)
        results = await asyncio.gather(*(caller.call(WAIT_S) for caller in callers))
    return {row.name: result for row, result in zip(rows, results, strict=True)}


@pytest.mark.integration
@pytest.mark.parametrize("name", ["leader-killed", "leader-frozen"])
async def test_processes_have_the_status_and_message_of_etcd(recording: Recording, name: str) -> None:
    for _ in range(ATTEMPTS):
        try:
            results = await call_a_follower_process(BY_NAME[name])
            break
        except DisturbedError:
            continue
    else:
        pytest.fail("each cluster has had an election before the fault")
    for row, result in results.items():
        expected = [(outcome.code, outcome.message) for outcome in recording.rows[row].outcomes]
        assert (result.code, result.message) in expected, row
