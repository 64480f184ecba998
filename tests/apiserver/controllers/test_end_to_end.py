"""All controllers together with simulated nodes and the API server. `bind_pods` takes the place of the scheduler."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable

import pytest

from apiserver.client import Client, InformerFactory, LoopClock
from apiserver.config import ApiServerConfig
from apiserver.controllers import ControllerManager
from apiserver.errors import StatusError
from apiserver.nodes.simulated import Fleet
from apiserver.server import ApiServer
from kvcluster import AsyncCluster
from tests.apiserver.changes import until
from tests.apiserver.controllers.conftest import cancel
from tests.helpers.builders import deployment
from tests.helpers.waiting import WAIT_S

LABELS = {"app": "web"}


@pytest.fixture
async def client() -> AsyncIterator[Client]:
    async with AsyncCluster(members=1) as store:
        server = ApiServer(ApiServerConfig(port=0), store.client())
        await server.start()
        yield Client(server.in_process_transport())
        await server.stop()


async def bind_pods(client: Client) -> None:
    """Assigns pods to node-0 and node-1 in turn."""
    added: asyncio.Queue[dict] = asyncio.Queue()
    async with InformerFactory(client) as informers:
        informers.informer("pods").add_handler(on_add=added.put_nowait)
        turn = 0
        while True:
            pod = await added.get()
            if pod["spec"].get("nodeName") or pod["metadata"].get("deletionTimestamp"):
                continue
            try:
                await client.bind(pod["metadata"]["name"], pod["metadata"]["namespace"], f"node-{turn % 2}")
                turn += 1
            except StatusError as error:
                assert error.reason in ("NotFound", "Conflict")


@pytest.fixture
async def cluster(client) -> AsyncIterator[Client]:
    fleet = Fleet(client, 2)
    manager = ControllerManager(client, LoopClock(), ["*"])
    tasks = [asyncio.create_task(component) for component in (fleet.run(), manager.run(), bind_pods(client))]
    async with asyncio.timeout(WAIT_S):
        await fleet.registered.wait()
    yield client
    await cancel(tasks)


def is_ready(pod: dict) -> bool:
    conditions = pod.get("status", {}).get("conditions") or []
    return any(condition["type"] == "Ready" and condition["status"] == "True" for condition in conditions)


def running(count: int, image: str = "web:1") -> Callable[[list[dict]], bool]:
    """Returns a predicate for `until`: exactly `count` pods of the Deployment exist, all ready and of this image."""

    def holds(pods: list[dict]) -> bool:
        ours = [pod for pod in pods if pod["metadata"].get("labels", {}).get("app") == "web"]
        good = [pod for pod in ours if is_ready(pod) and pod["spec"]["containers"][0]["image"] == image]
        return len(ours) == len(good) == count

    return holds


def rolled_out(replicas: int) -> Callable[[list[dict]], bool]:
    """Returns a predicate for `until`: the Deployment reports this many pods, all updated and available."""

    def holds(deployments: list[dict]) -> bool:
        (current,) = deployments
        status = current.get("status") or {}
        counts = [status.get(field) for field in ("replicas", "updatedReplicas", "readyReplicas", "availableReplicas")]
        return status.get("observedGeneration") == current["metadata"]["generation"] and counts == [replicas] * 4

    return holds


@pytest.mark.integration
async def test_a_deployment_is_scaled_and_updated(cluster):
    await cluster.create("apps/v1/deployments", deployment(replicas=3))
    await until(cluster, "pods", running(3))
    await cluster.patch("apps/v1/deployments", "web", {"spec": {"replicas": 10}}, "default")
    await until(cluster, "pods", running(10))
    await until(cluster, "apps/v1/deployments", rolled_out(10))
    template = {"spec": {"containers": [{"name": "web", "image": "web:2"}]}}
    await cluster.patch(
        "apps/v1/deployments", "web", {"spec": {"template": template}}, "default", patch_type="strategic"
    )
    await until(cluster, "apps/v1/deployments", rolled_out(10))
    await until(cluster, "pods", running(10, "web:2"))
    await cluster.patch("apps/v1/deployments", "web", {"spec": {"replicas": 2}}, "default")
    await until(cluster, "pods", running(2, "web:2"))
    addresses = [pod["status"]["podIP"] for pod in (await cluster.list_all("pods"))[0]]
    assert len(set(addresses)) == 2


@pytest.mark.integration
async def test_a_deleted_deployment_deletes_its_replica_sets_and_pods(cluster):
    await cluster.create("apps/v1/deployments", deployment(replicas=3))
    await until(cluster, "pods", running(3))
    await cluster.delete("apps/v1/deployments", "web", "default")
    await until(cluster, "pods", lambda pods: not pods)
    await until(cluster, "apps/v1/replicasets", lambda sets: not sets)


@pytest.mark.integration
async def test_a_deleted_namespace_is_emptied_and_removed(cluster):
    await cluster.create("namespaces", {"metadata": {"name": "team"}})
    await until(cluster, "serviceaccounts", lambda found: bool(found), "team")
    await cluster.create("apps/v1/deployments", deployment(replicas=3, namespace="team"))
    await until(cluster, "pods", running(3), "team")
    await cluster.delete("namespaces", "team")
    await until(cluster, "namespaces", lambda found: "team" not in [n["metadata"]["name"] for n in found])
    for resource in ("pods", "apps/v1/deployments", "apps/v1/replicasets", "configmaps", "serviceaccounts"):
        assert not (await cluster.list_all(resource, "team"))[0], resource


async def test_a_service_finds_its_pods(cluster):
    spec = {"selector": LABELS, "ports": [{"port": 80, "targetPort": 8080}]}
    metadata = {"name": "web", "namespace": "default"}
    await cluster.create("services", {"metadata": metadata, "spec": spec})
    await cluster.create("apps/v1/deployments", deployment(replicas=3))

    def serves_three(slices: list[dict]) -> bool:
        ours = [s for s in slices if s["metadata"].get("labels", {}).get("kubernetes.io/service-name") == "web"]
        return sum(e["conditions"]["ready"] for s in ours for e in s.get("endpoints") or []) == 3

    await until(cluster, "discovery.k8s.io/v1/endpointslices", serves_three, "default")
