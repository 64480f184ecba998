"""The plan of an exploration: which requests are points, and which faults can happen at them."""

from __future__ import annotations

from collections.abc import AsyncIterator

import pytest

from apiserver import AsyncLocalCluster, Client
from apiserver.client import ResourceName
from apiserver.explore.plan import Trace, order_for_execution, plan_faults


@pytest.fixture
async def cluster() -> AsyncIterator[AsyncLocalCluster]:
    async with AsyncLocalCluster(nodes=0, controllers=None, scheduler=None) as cluster:
        _ = cluster.fault_injector  # starts the request log
        yield cluster


@pytest.fixture
def operator(cluster: AsyncLocalCluster) -> Client:
    return cluster.client(user_agent="operator")


def take_trace(cluster: AsyncLocalCluster) -> Trace:
    log = cluster.fault_injector.requests
    trace = Trace(list(log), lambda request: request.client == "operator")
    log.clear()
    return trace


def plan(kind: str, *traces: Trace) -> list[str]:
    return [fault.id for fault in plan_faults(traces, [kind])]


def named(name: str) -> dict:
    return {"metadata": {"name": name, "namespace": "default"}}


async def test_a_conflict_is_planned_only_where_it_can_happen(cluster: AsyncLocalCluster, operator: Client):
    created = await operator.create("configmaps", named("a"))
    await operator.update("configmaps", {**created, "data": {"step": "1"}})
    patched = await operator.patch("configmaps", "a", {"data": {"step": "2"}}, "default")
    version = {"resourceVersion": patched["metadata"]["resourceVersion"]}
    await operator.patch("configmaps", "a", {"metadata": version, "data": {"step": "3"}}, "default")
    await operator.delete("configmaps", "a", "default")
    assert plan("409", take_trace(cluster)) == ["409:update:configmaps:a:1", "409:patch:configmaps:a:2"]


async def test_reads_leases_and_repeated_writes_without_effect_are_no_points(
    cluster: AsyncLocalCluster, operator: Client
):
    await operator.create(ResourceName("coordination.k8s.io", "v1", "leases"), named("leader"))
    await operator.create("configmaps", named("a"))
    await operator.get("configmaps", "a", "default")
    for value in "xxxxy":
        await operator.patch("configmaps", "a", {"data": {"key": value}}, "default")
    points = ["create:configmaps:a:1", "patch:configmaps:a:1", "patch:configmaps:a:2", "patch:configmaps:a:5"]
    assert plan("kill", take_trace(cluster)) == [f"kill:{point}" for point in points]


async def test_random_names_give_the_same_points_in_all_references(cluster: AsyncLocalCluster, operator: Client):
    traces = []
    for chosen in ("key-x7", "key-q2"):
        await operator.create("configmaps", {"metadata": {"generateName": "web-", "namespace": "default"}})
        await operator.create("secrets", named(chosen))
        traces.append(take_trace(cluster))
    assert plan("kill", *traces) == ["kill:create:configmaps:web-%:1", "kill:create:secrets:%:1"]


async def test_faults_that_may_start_a_retry_timer_run_first(cluster: AsyncLocalCluster, operator: Client):
    for name in "ab":
        await operator.create("configmaps", named(name))
    faults = order_for_execution(plan_faults([take_trace(cluster)], ["kill", "429"]))
    expected = [f"{kind}:create:configmaps:{name}:1" for kind in ("429", "kill") for name in "ab"]
    assert [fault.id for fault in faults] == expected
