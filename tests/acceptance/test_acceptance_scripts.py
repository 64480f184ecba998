"""The real kubectl runs scripts/*.txt: the newest one on every kind of store, version 1.20 on a store with one member.

`make integration` runs the scripts on three members. `make slow` also runs them on one member and on a real etcd.
"""

from __future__ import annotations

import asyncio

import pytest

from tests.acceptance.conftest import Kubectl
from tests.acceptance.player import ONLY, CommandCounter, play_all
from tests.acceptance.script import load_scenarios
from tests.processes import find_binary

pytestmark = pytest.mark.integration


SCENARIOS = load_scenarios()


@pytest.mark.slow
@pytest.mark.timeout(900)
@pytest.mark.parametrize("store", ["one", "etcd"])
async def test_kubectl_runs_every_scenario(open_cluster, tmp_path, store):
    async with open_cluster(store, nodes=3) as cluster:
        commands = await play_all(Kubectl(tmp_path, cluster.url), SCENARIOS)
    assert ONLY or commands >= 120, "scenarios are missing"


@pytest.mark.timeout(900)
async def test_kubectl_does_not_notice_new_leaders(open_cluster, tmp_path):
    """The leader of the store is stopped twice while the scenarios run."""
    async with open_cluster("three", nodes=3) as cluster:
        store, progress = cluster.store, CommandCounter()
        async with asyncio.TaskGroup() as group:
            group.create_task(play_all(Kubectl(tmp_path, cluster.url), SCENARIOS, progress))
            for commands in (30, 60):
                await progress.wait_for(commands)
                leader = await store.wait_leader()
                await store.stop_member(leader)
                await store.wait_leader(other_than=leader)
                await store.restart_member(leader)


@pytest.mark.timeout(900)
async def test_kubectl_1_20_runs_the_old_scenarios(open_cluster, tmp_path):
    if find_binary("kubectl-1.20") is None:
        pytest.skip("kubectl-1.20 is missing; .ci/run takes it from Debian's package kubernetes-client")
    old = {name: scenario for name, scenario in SCENARIOS.items() if "old" in scenario.options}
    async with open_cluster("one", nodes=3) as cluster:
        commands = await play_all(Kubectl(tmp_path, cluster.url, binary="kubectl-1.20"), old)
    assert ONLY or commands >= 40, "scenarios are missing"
