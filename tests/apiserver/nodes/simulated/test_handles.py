"""Node fault injection: failing, recovering, draining, adding and removing simulated nodes."""

from __future__ import annotations

import asyncio

import pytest

from apiserver.errors import StatusError

WEB = {
    "apiVersion": "apps/v1",
    "kind": "ReplicaSet",
    "metadata": {"name": "web", "namespace": "default"},
    "spec": {
        "replicas": 1,
        "selector": {"matchLabels": {"app": "web"}},
        "template": {
            "metadata": {"labels": {"app": "web"}},
            "spec": {"containers": [{"name": "c", "image": "i"}], "nodeName": "node-0"},
        },
    },
}


def ready(api, name: str = "node-0") -> str:
    conditions = api.one("nodes", name, "")["status"]["conditions"]
    return next(condition["status"] for condition in conditions if condition["type"] == "Ready")


def taints(api) -> list[str]:
    return [taint["key"] for taint in api.one("nodes", "node-0", "")["spec"].get("taints") or ()]


def running(api) -> list[str]:
    """Returns the names of the running pods that are not being deleted."""
    pods = api.all("pods", "default")
    live = [pod for pod in pods if "deletionTimestamp" not in pod["metadata"]]
    return [pod["metadata"]["name"] for pod in live if pod["status"].get("phase") == "Running"]


@pytest.mark.integration
async def test_a_failed_node_is_not_ready_and_its_pods_are_replaced(fleet, controllers, client, api, eventually):
    nodes = await fleet(2)
    controllers("node-lifecycle-controller", "taint-eviction-controller", "replicaset-controller")
    await client.create("apps/v1/replicasets", WEB)
    await eventually(lambda: running(api))
    (first,) = running(api)
    nodes.node("node-0").fail()
    await eventually(lambda: ready(api) == "Unknown", step_s=1.0)
    assert ready(api, "node-1") == "True"
    await eventually(lambda: "node.kubernetes.io/unreachable" in taints(api))
    await eventually(lambda: "deletionTimestamp" in api.one("pods", first)["metadata"], step_s=5.0)
    await eventually(lambda: len(api.all("pods", "default")) == 2)
    assert running(api) == [], "the replacement runs, although its node has failed"

    nodes.node("node-0").recover()
    await eventually(lambda: ready(api) == "True")
    await eventually(lambda: len(running(api)) == 1 and len(api.all("pods", "default")) == 1)
    assert running(api) != [first]


async def test_the_logs_of_a_failed_node_cannot_be_read(fleet, client, api, eventually):
    nodes = await fleet(1)
    spec = {"nodeName": "node-0", "containers": [{"name": "c", "image": "i"}]}
    await client.create("pods", {"kind": "Pod", "metadata": {"name": "p", "namespace": "default"}, "spec": spec})
    await eventually(lambda: running(api))
    nodes.node("node-0").fail()
    with pytest.raises(StatusError, match="containerLogs") as caught:
        _ = [line async for line in client.logs("p", "default")]
    assert caught.value.code == 500
    nodes.node("node-0").recover()
    assert [line async for line in client.logs("p", "default")] == ["c started"]


async def test_draining_evicts_pods_and_respects_pdbs(fleet, controllers, client, api, clock, eventually, settle):
    nodes = await fleet(1)
    controllers("replicaset-controller", "disruption-controller")
    await client.create("apps/v1/replicasets", WEB)
    budget = {"metadata": {"name": "web", "namespace": "default"}, "spec": {"minAvailable": 1}}
    budget["spec"]["selector"] = WEB["spec"]["selector"]
    await client.create("policy/v1/poddisruptionbudgets", budget)
    await eventually(lambda: running(api))
    await eventually(lambda: api.one("poddisruptionbudgets", "web")["status"].get("currentHealthy") == 1)
    (first,) = running(api)
    draining = asyncio.create_task(nodes.node("node-0").drain())
    for _ in range(20):
        clock.advance(1.0)
        await settle()
    assert running(api) == [first] and api.one("nodes", "node-0", "")["spec"]["unschedulable"]
    await client.patch("policy/v1/poddisruptionbudgets", "web", {"spec": {"minAvailable": 0}}, "default")
    await eventually(draining.done, step_s=0.5)
    await draining
    assert first not in [pod["metadata"]["name"] for pod in api.all("pods")]
    await nodes.node("node-0").uncordon()
    assert "unschedulable" not in api.one("nodes", "node-0", "")["spec"]


async def test_draining_deletes_pods_without_a_controller_only_with_force(fleet, client, api, eventually):
    nodes = await fleet(1)
    spec = {"nodeName": "node-0", "containers": [{"name": "c", "image": "i"}]}
    await client.create("pods", {"kind": "Pod", "metadata": {"name": "p", "namespace": "default"}, "spec": spec})
    await eventually(lambda: running(api))
    with pytest.raises(ValueError, match="use force=True to delete them: default/p"):
        await nodes.node("node-0").drain()
    draining = asyncio.create_task(nodes.node("node-0").drain(force=True))
    await eventually(draining.done)
    await draining
    assert not api.all("pods")


async def test_nodes_can_be_added_and_removed(fleet, api, eventually, client):
    nodes = await fleet(1)
    node = await nodes.add_node("big", labels={"disk": "ssd"}, capacity={"cpu": "64", "example.com/gpu": "2"})
    stored = api.one("nodes", "big", "")
    assert stored["metadata"]["labels"]["disk"] == "ssd"
    allocatable = stored["status"]["allocatable"]
    assert (allocatable["cpu"], allocatable["example.com/gpu"], allocatable["pods"]) == ("64", "2", "110")
    spec = {"nodeName": "big", "containers": [{"name": "c", "image": "i"}]}
    await client.create("pods", {"kind": "Pod", "metadata": {"name": "p", "namespace": "default"}, "spec": spec})
    await eventually(lambda: running(api) == ["p"])
    with pytest.raises(ValueError, match="node 'big' already exists"):
        await nodes.add_node("big")
    await node.remove()
    assert [each["metadata"]["name"] for each in api.all("nodes")] == ["node-0"]


async def test_the_error_for_an_unknown_node_names_the_known_ones(fleet):
    nodes = await fleet(2)
    with pytest.raises(ValueError, match="'node-7' is not a simulated node; available nodes: node-0, node-1"):
        nodes.node("node-7")
