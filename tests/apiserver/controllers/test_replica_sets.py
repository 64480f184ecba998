"""ReplicaSets and ReplicationControllers without a Deployment."""

from __future__ import annotations

import asyncio

import pytest

from apiserver.client import InformerFactory
from apiserver.controllers.replica_set.controller import ReplicaSetController
from apiserver.controllers.workload.ownership import claim, index_orphans
from apiserver.controllers.workload.pod_control import MAX_REQUESTS
from apiserver.errors import StatusError
from tests.apiserver.controllers.conftest import CONTAINERS
from tests.apiserver.transports import PassingTransport

RCS, SETS = "replicationcontrollers", "apps/v1/replicasets"


async def test_a_replication_controller_keeps_its_number_of_pods(world):
    await world.run("replicationcontroller-controller")
    template = {"metadata": {"labels": {"app": "web"}}, "spec": {"containers": CONTAINERS}}
    spec = {"replicas": 3, "selector": {"app": "web"}, "template": template}
    await world.client.create(RCS, {"metadata": {"name": "rc", "namespace": "default"}, "spec": spec})
    await world.settle()
    pods = await world.pods()
    assert len(pods) == 3
    assert {p["metadata"]["ownerReferences"][0]["kind"] for p in pods.values()} == {"ReplicationController"}
    await world.ready()
    await world.client.scale(RCS, "rc", "default", 1)
    await world.settle()
    assert len(await world.undeleted_pods()) == 1
    status = (await world.one(RCS, "rc"))["status"]
    assert (status["replicas"], status["readyReplicas"]) == (1, 1) and "terminatingReplicas" not in status


async def test_a_replica_set_reports_terminating_pods(world):
    await world.run("replicaset-controller")
    template = {"metadata": {"labels": {"app": "web"}}, "spec": {"containers": CONTAINERS, "nodeName": "node-0"}}
    spec = {"replicas": 2, "selector": {"matchLabels": {"app": "web"}}, "template": template}
    await world.client.create(SETS, {"metadata": {"name": "rs", "namespace": "default"}, "spec": spec})
    await world.settle()
    await world.client.scale(SETS, "rs", "default", 1)
    await world.settle()
    assert (await world.one(SETS, "rs"))["status"]["terminatingReplicas"] == 1
    await world.remove_deleted_pods()
    await world.settle()
    assert not (await world.one(SETS, "rs"))["status"].get("terminatingReplicas")


@pytest.mark.integration
async def test_while_many_pods_become_ready_the_status_is_written_once_a_second(world):
    await world.run("replicaset-controller")
    template = {"metadata": {"labels": {"app": "web"}}, "spec": {"containers": CONTAINERS}}
    spec = {"replicas": 60, "selector": {"matchLabels": {"app": "web"}}, "template": template}
    await world.client.create(SETS, {"metadata": {"name": "rs", "namespace": "default"}, "spec": spec})

    async def count_ready() -> int:
        await world.settle()
        return (await world.one(SETS, "rs"))["status"].get("readyReplicas", 0)

    assert await count_ready() == 0
    first, second, *_ = await world.pods()
    world.clock.advance(1.0)
    await world.ready(first)
    assert await count_ready() == 1
    await world.ready(second)
    assert await count_ready() == 1
    world.clock.advance(1.0)
    assert await count_ready() == 2
    await world.ready()
    assert await count_ready() == 60, "the last change waits"
    not_ready = {"type": "Ready", "status": "False"}
    await world.set_status(first, {"conditions": [not_ready]})
    assert await count_ready() == 59, "a lost pod waits"


@pytest.fixture
def counted(monkeypatch) -> list[str]:
    """Records the key of a ReplicaSet each time its pods are counted."""
    keys: list[str] = []
    reconcile = ReplicaSetController.reconcile

    async def count(controller: ReplicaSetController, key: str) -> None:
        keys.append(key)
        await reconcile(controller, key)

    monkeypatch.setattr(ReplicaSetController, "reconcile", count)
    return keys


@pytest.mark.integration
async def test_while_many_pods_terminate_they_are_not_counted_for_each(world, counted):
    await world.run("replicaset-controller")
    template = {"metadata": {"labels": {"app": "web"}}, "spec": {"containers": CONTAINERS, "nodeName": "node-0"}}
    spec = {"replicas": 60, "selector": {"matchLabels": {"app": "web"}}, "template": template}
    await world.client.create(SETS, {"metadata": {"name": "rs", "namespace": "default"}, "spec": spec})
    await world.settle()
    await world.client.scale(SETS, "rs", "default", 0)
    await world.settle()
    before = len(counted)
    await world.remove_deleted_pods()
    assert len(counted) - before <= 1
    await world.settle()
    assert not (await world.one(SETS, "rs"))["status"].get("terminatingReplicas")


async def test_a_new_status_of_many_pods_is_no_reason_to_count_them_at_once(world, counted):
    await world.run("replicaset-controller")
    await world.client.create(SETS, build_set("web", 60))
    await world.until(lambda: has_replicas(world, "web", 60), step_s=0.001)
    await world.settle()
    before = len(counted)
    await world.client.patch_status(SETS, "web", {"status": {"terminatingReplicas": 7}}, "default")
    await world.turn()
    assert len(counted) == before
    await world.settle()
    assert not (await world.one(SETS, "web"))["status"].get("terminatingReplicas")


def build_set(name: str, replicas: int) -> dict:
    template = {"metadata": {"labels": {"app": name}}, "spec": {"containers": CONTAINERS}}
    spec = {"replicas": replicas, "selector": {"matchLabels": {"app": name}}, "template": template}
    return {"metadata": {"name": name, "namespace": "default"}, "spec": spec}


async def has_replicas(world, name: str, wanted: int) -> bool:
    return (await world.one(SETS, name))["status"].get("replicas") == wanted


class StuckWebPods(PassingTransport):
    """Creates 63 pods of the ReplicaSet "web", and never responds to further creates. `attempts` counts all of them."""

    attempts = 0

    async def request(self, method, path, *, body=b"", **others):
        if method == "POST" and b'"generateName":"web-"' in body:
            self.attempts += 1
            if self.attempts > 63:
                await asyncio.Event().wait()
        return await super().request(method, path, body=body, **others)


async def test_few_pods_are_created_at_a_time_and_no_owner_waits_for_another(world):
    transport = world.connect_through(StuckWebPods)
    await world.run("replicaset-controller")
    await world.client.create(SETS, build_set("web", 200))
    await world.until(lambda: transport.attempts > 63)
    await world.client.create(SETS, build_set("blog", 3))
    await world.until(lambda: has_replicas(world, "blog", 3))
    assert transport.attempts == 63 + MAX_REQUESTS


@pytest.mark.integration
async def test_while_many_pods_become_ready_they_are_counted_once_a_second(world, counted):
    await world.run("replicaset-controller")
    template = {"metadata": {"labels": {"app": "web"}}, "spec": {"containers": CONTAINERS}}
    spec = {"replicas": 60, "selector": {"matchLabels": {"app": "web"}}, "template": template}
    await world.client.create(SETS, {"metadata": {"name": "rs", "namespace": "default"}, "spec": spec})
    await world.settle()
    world.clock.advance(1.0)
    first, *others = await world.pods()
    await world.ready(first)
    await world.settle()
    before = len(counted)
    for name in others[:20]:
        await world.ready(name)
        await world.settle()
    assert len(counted) == before


@pytest.mark.parametrize("is_replaced", [False, True])
async def test_a_deleted_owner_that_the_informer_still_shows_adopts_nothing(client, api, clock, is_replaced):
    template = {"metadata": {"labels": {"app": "web"}}, "spec": {"containers": CONTAINERS}}
    spec = {"selector": {"matchLabels": {"app": "web"}}, "template": template}
    replica_set = {"metadata": {"name": "rs", "namespace": "default"}, "spec": spec}
    old = await client.create(SETS, replica_set)
    await client.create("pods", {**template, "metadata": {**template["metadata"], "name": "p"}}, "default")
    informers = InformerFactory(client, clock)
    pods = informers.informer("pods")
    index_orphans(pods)
    async with informers:
        await informers.synced()
        sent = len(api.requests)
        assert await claim(client, "pods", old, pods, lambda pod: False) == []
        assert len(api.requests) == sent, "asked for the owner although there is nothing to adopt"
        await client.delete(SETS, "rs", "default")
        if is_replaced:
            await client.create(SETS, replica_set)
        with pytest.raises(StatusError):
            await claim(client, "pods", old, pods, lambda pod: True)
    assert "ownerReferences" not in api.one("pods", "p")["metadata"]
