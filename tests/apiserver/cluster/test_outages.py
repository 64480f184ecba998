"""A cluster recovers after a component or the store has been down (outages.py).

tests/apiserver/explore/test_single_faults_integration.py also compares the final states, for which it needs `explore`.
"""

from __future__ import annotations

import asyncio

import pytest

from apiserver.testing.local_backend import LocalBackend
from tests.apiserver.cluster.manual_cluster import RECOVERY_S
from tests.apiserver.cluster.manual_cluster import cluster as cluster
from tests.apiserver.cluster.manual_cluster import runner as runner
from tests.apiserver.cluster.outages import OUTAGES
from tests.apiserver.cluster.scenarios import (
    DEPLOYMENT,
    World,
    cron_job,
    running,
)
from tests.helpers.repetitions import integration_after


@pytest.mark.parametrize("outage", integration_after(1, OUTAGES))
def test_running_pods_are_ready_after_an_outage(runner: asyncio.Runner, cluster: LocalBackend, outage: str):
    """Only an outage of the nodes themselves may make them unready for a while."""

    async def check() -> None:
        await cluster.snapshots.reset()
        world = World(cluster)
        await world.apply(DEPLOYMENT)
        await world.until("pods", running(3))
        async with OUTAGES[outage](cluster):
            await cluster.clock.advance(65)
        await cluster.clock.advance(RECOVERY_S)
        assert running(3)(await cluster.objects.list("pods"))
        reasons = {event["reason"] for event in await cluster.objects.list("events")}
        assert ("NodeNotReady" in reasons) == outage.startswith("nodes")

    runner.run(check())


@pytest.mark.integration
@pytest.mark.parametrize("code", [404, 409])
def test_nodes_retry_writes_that_fail_as_if_the_object_were_gone(
    runner: asyncio.Runner, cluster: LocalBackend, code: int
):
    async def check() -> None:
        await cluster.snapshots.reset()
        faults = cluster.fault_injector.faults
        with faults.fail(code, user_agent="kubelet", resource="pods/status"):
            await World(cluster).apply(DEPLOYMENT)
            await cluster.clock.advance(5)
        await cluster.clock.advance(RECOVERY_S)
        assert running(3)(await cluster.objects.list("pods"))

        with faults.fail(code, user_agent="kubelet"):  # Leases and the status of nodes too
            await cluster.clock.advance(120)
        await cluster.clock.advance(RECOVERY_S)
        pods = await cluster.objects.list("pods")
        assert running(3)(pods)

        deleted = pods[0]["metadata"]
        with faults.fail(code, user_agent="kubelet", resource="pods"):
            await World(cluster).delete("pods", deleted["name"])
            await cluster.clock.advance(5)
        await cluster.clock.advance(RECOVERY_S)
        assert deleted["uid"] not in {pod["metadata"]["uid"] for pod in await cluster.objects.list("pods")}

    runner.run(check())


@pytest.mark.integration
def test_controllers_resume_soon_however_long_their_backoff_has_grown(runner: asyncio.Runner, cluster: LocalBackend):
    async def check() -> None:
        await cluster.snapshots.reset()
        await cluster.clock.advance(1)
        async with OUTAGES["controllers failing"](cluster):
            await World(cluster).apply(DEPLOYMENT)
            await cluster.clock.advance(minutes=11)  # an exponential backoff would retry after 655 s and after 1,310 s
        await cluster.clock.advance(RECOVERY_S)
        assert running(3)(await cluster.objects.list("pods"))

    runner.run(check())


@pytest.mark.integration
def test_a_pod_that_finishes_at_once_has_an_address(runner: asyncio.Runner, cluster: LocalBackend):
    async def check() -> None:
        await cluster.snapshots.reset()
        await cron_job(World(cluster))
        (status,) = [pod["status"] for pod in await cluster.objects.list("pods")]
        assert status["phase"] == "Succeeded" and status["podIP"]

    runner.run(check())
