"""ResourceQuotas: which requests they reject, and that their status counts all objects, also with concurrent writers."""

from __future__ import annotations

import asyncio

import pytest

from apiserver.client import Client
from apiserver.config import ApiServerConfig
from apiserver.errors import StatusError, ignoring
from apiserver.server import ApiServer
from kvcluster.cluster import AsyncCluster
from tests.apiserver.controllers.conftest import World
from tests.helpers import builders
from tests.helpers.builders import config_map

QUOTAS = "resourcequotas"
CRDS = "apiextensions.k8s.io/v1/customresourcedefinitions"


def pod_with_resources(name: str, resources: dict | None = None, **spec) -> dict:
    return builders.pod(name, **{"containers": [builders.container(resources=resources or {})], **spec})


async def add_quota(world, hard: dict[str, str], name: str = "q", **spec) -> None:
    metadata = {"name": name, "namespace": "default"}
    quota = {"metadata": metadata, "spec": {"hard": hard, **spec}}
    await world.client.create(QUOTAS, quota)
    await world.until(lambda: has_used(world, name))


async def has_used(world, name: str = "q", **used: str) -> bool:
    found = (await world.one(QUOTAS, name)).get("status", {}).get("used")
    return found is not None and {**found, **used} == found


async def rejection(world, resource: str, obj: dict) -> str:
    """Returns the message with which the server rejects the creation of this object."""
    with pytest.raises(StatusError) as caught:
        await world.client.create(resource, obj)
    assert caught.value.code == 403
    return caught.value.message


async def test_a_full_quota_rejects_pods_until_one_finishes_or_is_deleted(world):
    await world.run("resourcequota-controller")
    await add_quota(world, {"pods": "1", "requests.cpu": "1", "count/pods": "5"})
    assert (
        await rejection(world, "pods", pod_with_resources("a"))
        == 'pods "a" is forbidden: failed quota: q: must specify requests.cpu for: c'
    )
    half = {"requests": {"cpu": "500m"}}
    assert await rejection(world, "pods", pod_with_resources("a", resources={"requests": {"cpu": "2"}})) == (
        'pods "a" is forbidden: exceeded quota: q, requested: requests.cpu=2, used: requests.cpu=0, limited: requests.cpu=1'
    )
    await world.client.create("pods", pod_with_resources("a", resources=half))
    assert await has_used(world, **{"pods": "1", "requests.cpu": "500m"})
    assert "requested: pods=1, used: pods=1, limited: pods=1" in await rejection(
        world, "pods", pod_with_resources("b", resources=half)
    )
    await world.finish("a")
    before_s = world.clock.monotonic_s()
    await world.until(lambda: has_used(world, **{"pods": "0", "requests.cpu": "0", "count/pods": "1"}), step_s=0.02)
    await world.client.create("pods", pod_with_resources("b", resources=half))
    await world.client.delete("pods", "b", "default", grace_period_s=0)
    await world.until(lambda: has_used(world, pods="0"), step_s=0.02)
    assert world.clock.monotonic_s() - before_s < 2, "freed quota was not available within 2 s"


async def test_a_replica_set_reports_once_why_it_cannot_create_pods(world):
    await world.run("resourcequota-controller", "replicaset-controller")
    await add_quota(world, {"pods": "1"})
    template = {"metadata": {"labels": {"app": "a"}}, "spec": pod_with_resources("")["spec"]}
    spec = {"replicas": 3, "selector": {"matchLabels": {"app": "a"}}, "template": template}
    await world.client.create("apps/v1/replicasets", {"metadata": {"name": "a", "namespace": "default"}, "spec": spec})

    async def failure() -> dict | None:
        found = await world.one("apps/v1/replicasets", "a")
        conditions = found.get("status", {}).get("conditions") or [None]
        return conditions[0]

    first = await world.until(failure, step_s=0.01)
    assert (first["type"], first["reason"]) == ("ReplicaFailure", "FailedCreate")
    assert first["message"].endswith("exceeded quota: q, requested: pods=1, used: pods=1, limited: pods=1")
    for _ in range(20):  # further attempts, each with another name for the pod
        await world.turn()
        world.clock.advance(1.0)
    assert await failure() == first


async def test_a_status_overwritten_by_users_is_corrected(world):
    await world.run("resourcequota-controller")
    await add_quota(world, {"configmaps": "9"})
    before = (await world.one(QUOTAS, "q"))["status"]
    wrong = {"status": {"hard": {"configmaps": "9"}, "used": {"configmaps": "7"}}}
    await world.client.patch_status(QUOTAS, "q", wrong, "default")
    await world.until(lambda: has_used(world, **before["used"]), step_s=0.05)


async def test_any_resource_can_be_counted(world):
    await world.run("resourcequota-controller")
    await add_quota(world, {"count/leases.coordination.k8s.io": "1", "services.nodeports": "1"})

    def lease(name: str) -> dict:
        return {
            "metadata": {"name": name, "namespace": "default"},
        }

    await world.client.create("coordination.k8s.io/v1/leases", lease("a"))
    assert "exceeded quota: q" in await rejection(world, "coordination.k8s.io/v1/leases", lease("b"))
    ports = [{"name": f"p{port}", "port": port} for port in (1, 2)]
    metadata = {"name": "s", "namespace": "default"}
    service = {"metadata": metadata, "spec": {"ports": ports}}
    created = await world.client.create("services", service)
    created["spec"]["type"] = "NodePort"
    with pytest.raises(StatusError, match="requested: services.nodeports=2"):
        await world.client.update("services", created)


async def test_a_custom_resource_is_counted_after_its_version_has_changed(world):
    def version(name: str, is_served: bool) -> dict:
        schema = {"openAPIV3Schema": {"type": "object"}}
        return {"name": name, "served": is_served, "storage": name == "v1", "schema": schema}

    names = {"plural": "shirts", "kind": "Shirt"}
    spec = {"group": "example.com", "scope": "Namespaced", "names": names, "versions": [version("v1", True)]}
    await world.client.create(CRDS, {"metadata": {"name": "shirts.example.com"}, "spec": spec})

    async def is_served(resource: str) -> bool:
        with ignoring("NotFound"):
            await world.all(resource)
            return True
        return False

    await world.until(lambda: is_served("example.com/v1/shirts"))
    await world.run("resourcequota-controller", "garbage-collector-controller")
    await add_quota(world, {"count/shirts.example.com": "1"})
    shirt = {"apiVersion": "example.com/v1", "kind": "Shirt", "metadata": {"name": "a"}}
    await world.client.create("example.com/v1/shirts", shirt, "default")
    versions = [version("v1", False), version("v2", True)]
    await world.client.patch(CRDS, "shirts.example.com", {"spec": {"versions": versions}})
    await world.until(lambda: is_served("example.com/v2/shirts"))
    await world.until(lambda: has_used(world, **{"count/shirts.example.com": "1"}), step_s=0.02)
    await world.client.delete("example.com/v2/shirts", "a", "default")
    await world.until(lambda: has_used(world, **{"count/shirts.example.com": "0"}), step_s=0.02)


@pytest.mark.parametrize(
    ("scope", "inside", "outside"),
    [
        ({"scopes": ["Terminating"]}, {"activeDeadlineSeconds": 9}, {}),
        ({"scopes": ["BestEffort"]}, {}, {"resources": {"requests": {"cpu": "1"}}}),
        (
            {"scopeSelector": {"matchExpressions": [
                {"scopeName": "PriorityClass", "operator": "In", "values": ["system-node-critical"]}]}},
            {"priorityClassName": "system-node-critical"},
            {},
        ),
        (
            {"scopes": ["CrossNamespacePodAffinity"]},
            {"affinity": {"podAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [
                {"topologyKey": "zone", "namespaces": ["other"]}]}}},
            {},
        ),
    ],
    ids=lambda value: "",
)  # fmt: skip
async def test_a_quota_counts_the_pods_of_its_scope(world, scope, inside, outside):
    await world.run("resourcequota-controller")
    await add_quota(world, {"pods": "0"}, **scope)
    await world.client.create("pods", pod_with_resources("outside", **outside))
    assert "exceeded quota: q" in await rejection(world, "pods", pod_with_resources("inside", **inside))


async def test_a_change_that_moves_an_object_into_the_scope_of_a_full_quota_is_rejected(world):
    await world.run("resourcequota-controller")
    await add_quota(world, {"pods": "0"}, scopes=["Terminating"])
    await add_quota(world, {"requests.cpu": "1"}, "other")
    await world.client.create("pods", pod_with_resources("p", resources={"requests": {"cpu": "1"}}))
    with pytest.raises(StatusError, match="exceeded quota: q, requested: pods=1, used: pods=0, limited: pods=0"):
        await world.client.patch("pods", "p", {"spec": {"activeDeadlineSeconds": 1000}}, "default")
    await world.client.patch("pods", "p", {"metadata": {"labels": {"a": "b"}}}, "default")


async def test_concurrent_writers_on_two_servers_never_exceed_a_quota(clock):
    """Ten writers create and delete. The limit is reached but never exceeded, and all freed quota can be used again."""
    limit = 5
    async with AsyncCluster(members=1) as store:
        servers = [ApiServer(ApiServerConfig(port=0, compaction_interval_s=0), store.client(), clock) for _ in range(2)]
        for server in servers:
            await server.start()
        clients = [Client(server.in_process_transport(), clock=clock) for server in servers]
        world = World(clients[0], clock)
        await world.run("resourcequota-controller")
        existing = len(await world.all("configmaps"))
        await add_quota(world, {"configmaps": str(existing + limit)})
        created: list[str] = []
        most = 0

        async def write(number: int) -> None:
            nonlocal most
            for turn in range(6):
                name = f"c-{number}-{turn}"
                try:
                    await clients[number % 2].create("configmaps", config_map(name))
                except StatusError as error:
                    assert "exceeded quota: q" in error.message, error.message
                    await world.turn()
                    continue
                created.append(name)
                most = max(most, len(await world.all("configmaps")) - existing)
                if turn % 2:
                    await clients[number % 2].delete("configmaps", created.pop(), "default")

        await asyncio.gather(*(write(number) for number in range(10)))
        assert most == limit
        used = {"configmaps": str(existing + len(created))}
        await world.until(lambda: has_used(world, **used), step_s=0.02)
        for number in range(limit - len(created)):
            await clients[1].create("configmaps", config_map(f"free-{number}"))
        assert "exceeded quota: q" in await rejection(world, "configmaps", config_map("more"))
        await world.stop()
        for server in servers:
            await server.stop()
