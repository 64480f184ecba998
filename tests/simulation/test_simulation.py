"""Simulated clusters with random faults, one run per seed, and seeds that have found bugs.

`make sim SEEDS=500` runs more seeds. test_planted_bugs.py checks that the simulator finds bugs.
"""

from __future__ import annotations

import os
import subprocess
import sys
from dataclasses import replace
from functools import partial

import pytest

from kvcluster.member import LeaseRequest, Member, MemberConfig, MemberRecord
from kvcluster.raft import Config, MemoryStorage, Message, MessageType
from tests.helpers.repetitions import divide_seeds, integration_after
from tests.simulation import (
    RESTARTS,
    FaultOptions,
    Simulation,
    SimulationOptions,
    SimulationReport,
    Violation,
    draw_options,
)
from tests.simulation.__main__ import main
from tests.simulation.host import Wait

pytestmark = pytest.mark.logs_errors("the disk is full", "cannot be written")

SEEDS, SLOW_SEEDS = 15, 600
"""How many seeds `make test` and `make integration` run together, and `make slow` after them."""
STEPS = 600


def run(seed: int, *, steps: int = STEPS, members: int = 3) -> SimulationReport:
    return Simulation(seed, draw_options(seed, steps=steps, members=members)).run()


@pytest.mark.parametrize("seed", divide_seeds(test=5, ci=SEEDS, total=SLOW_SEEDS))
def test_three_members_survive_random_faults(seed: int):
    report = run(seed, steps=300)
    assert report.acknowledged > 20
    assert report.elections >= 1


@pytest.mark.integration
@pytest.mark.parametrize("members", [1, 5])
def test_clusters_of_other_sizes_survive_random_faults(members: int):
    assert run(100 + members, members=members).acknowledged > 20


def test_members_can_be_replaced():
    """New members join with an empty disk, are promoted, and replace the first ones, without losing data."""
    faults = FaultOptions(rate=0.1, max_steps=20, names=("change members",))
    simulation = Simulation(4, SimulationOptions(steps=STEPS, faults=faults))
    simulation.run()
    assert len(simulation.hosts) > 5
    assert not {1, 2, 3} & set(simulation.ids)


def test_a_cluster_survives_a_second_fault_in_each_kind_of_wait():
    faults = FaultOptions(rate=0.05, max_steps=30, second_fault=0.5)
    options = SimulationOptions(
        steps=300, election_ticks=3, snapshot_entries=5, catch_up_entries=1, step_records=1, turn_cost=1, faults=faults
    )
    missing = set(Wait)
    for seed in [0, 3, *range(4, 50)]:  # the first two are enough, unless a change of the store alters their runs
        simulation = Simulation(seed, options)
        simulation.run()
        missing -= set(simulation.faults.interrupted_waits)
        if not missing:
            break
    assert not missing


def test_without_faults_almost_all_calls_succeed():
    options = SimulationOptions(steps=STEPS, faults=FaultOptions(rate=0.0))
    report = Simulation(1, options).run()
    assert report.faults == 0
    assert report.elections <= 3
    assert report.unknown < report.acknowledged / 10


@pytest.mark.integration
def test_a_seed_gives_the_same_run_again():
    lines: list[str] = []
    first = Simulation(8, draw_options(8, steps=300), trace=lines.append).run()
    assert run(8, steps=300) == first
    assert run(7, steps=300).trace_hash != first.trace_hash
    assert any("fault: " in line for line in lines)


@pytest.mark.integration
def test_a_seed_gives_the_same_run_in_other_processes():
    def output(hash_seed: str) -> str:
        command = [sys.executable, "-m", "tests.simulation", "--seed", "6", "--seeds", "2", "--steps", "300"]
        environment = {**os.environ, "PYTHONHASHSEED": hash_seed}
        return subprocess.run(command, env=environment, capture_output=True, text=True, check=True).stdout

    first = output("1")
    assert first == output("2")
    assert first.startswith(f"{run(6, steps=300)}\n")


def test_the_command_prints_one_line_per_seed_and_a_table_of_the_mistakes(capsys):
    assert main(["--seeds", "2", "--seed", "3", "--steps", "100"]) == 0
    printed = capsys.readouterr().out.splitlines()
    assert [line.split(":")[0] for line in printed[:2]] == ["seed 3", "seed 4"]
    assert printed[2].split()[-4:] == ["stopped", "rejected", "tolerated", "excluded"]
    assert printed[-1].startswith("total")


def test_the_command_prints_how_to_repeat_a_violation(capsys, monkeypatch):
    def run(self) -> SimulationReport:
        raise Violation("wrong data")

    monkeypatch.setattr(Simulation, "run", run)
    assert main(["--seed", "8", "--steps", "100"]) == 1
    printed = capsys.readouterr().out
    assert "Violation: wrong data" in printed
    assert "python -m tests.simulation --seed 8 --steps 100 --members 3 --trace" in printed


@pytest.mark.parametrize("arguments", [["--seeds", "0"], ["--members", "0"], ["--steps", "-1"], ["--seed", "x"]])
def test_the_command_rejects_invalid_arguments(arguments):
    with pytest.raises(SystemExit) as exit:
        main(arguments)
    assert exit.value.code == 2


# Seeds that found bugs. Each docstring has the reported error and its cause.


@pytest.mark.parametrize("seed", integration_after(1, range(1, 6)))
def test_bug_late_response_after_a_restart(seed: int):
    """Seed 1, November 2026: "stale: READ b'r0' … at member 3, revision 42, floor 43".

    Member 3 requested a read index with context b"1", and was restarted. Meanwhile a write was acknowledged. After the restart
    it counted its requests from 1 again, sent another one with context b"1", and mistook the late response to the first request
    for the response to the second. So it returned data without the write. Now the context contains the incarnation.

    Only one in some hundred seeds finds this, so tests/kvcluster/member/test_requests.py repeats it step by step.
    """
    assert Simulation(seed, replace(RESTARTS, steps=500)).run().acknowledged > 0


@pytest.mark.parametrize("seed", integration_after(1, range(5)))
def test_bug_endless_loop_of_a_leader_with_too_many_entries(seed: int, monkeypatch):
    """Seeds 0 to 3, November 2026: "member 1 has always more to do".

    Raft dropped a proposal because too many entries were uncommitted. The member put it back into its queue, so `has_ready`
    stayed true, and the loop of this turn never ended. Small limits in Raft's settings cause this situation often.
    """
    small = partial(
        Config,
        max_uncommitted_size_bytes=100,
        max_pending_reads=2,
        max_inflight_messages=2,
        snapshot_timeout_ticks=10,
    )
    monkeypatch.setattr("kvcluster.member.member.Config", small)
    assert Simulation(seed, replace(draw_options(seed), max_append_bytes=64)).run().acknowledged > 0


def test_bug_snapshot_of_a_state_that_is_being_replaced():
    """Seed 4744, December 2026: "LogCompacted: entry 171 is compacted, the first is 198".

    Member 1 had received a snapshot. It had replaced the log, but not yet the state, because the disk was slow. Then the member
    created a snapshot of its old state, whose last entry was no longer in the log, and stopped with an error.
    """
    assert run(4744, steps=1500).acknowledged > 0


def test_bug_lease_requests_with_the_same_number_after_a_restart():
    """Lease requests were also counted from 1 after each restart. Found by reading the code after the first bug above."""
    numbers = []
    for incarnation in (1, 2):
        member = build_follower(incarnation)
        member.leader_requests.renew(7, lambda response: None)
        numbers.append(next(m.number for m in member.ready().messages if isinstance(m, LeaseRequest)))
    assert numbers[0] != numbers[1]


def build_follower(incarnation: int) -> Member:
    """Member 1 of three, with member 2 as its leader."""
    records = tuple(MemberRecord(id, f"m{id}", (f"peer://{id}",)) for id in (1, 2, 3))
    config = MemberConfig(id=1, members=records, incarnation=incarnation)
    member = Member(config, MemoryStorage(voters=[1, 2, 3]))
    member.receive(Message(MessageType.HEARTBEAT, 1, 2, 1))
    return member
