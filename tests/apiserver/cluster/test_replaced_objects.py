"""A component's write does not change another object that has taken the name while the request was in flight."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from functools import partial
from typing import Any

import pytest

from apiserver.client import Client, Object, Transport, TransportResponse
from apiserver.controllers import ControllerManager
from apiserver.nodes.simulated import Fleet
from apiserver.scheduler import Scheduler, SchedulerConfig
from tests.apiserver.controllers.conftest import cancel
from tests.apiserver.scheduler.conftest import add_node, pod_with_cpu
from tests.apiserver.transports import PassingTransport
from tests.helpers import builders
from tests.helpers.waiting import WAIT_S

PODS = "/api/v1/namespaces/default/pods"
# No component has a reason to write to this pod: it has no node, no labels and no scheduler.
UNRELATED_POD = builders.pod(schedulerName="none")


class HeldWrite(PassingTransport):
    """Holds the first request whose "METHOD path" begins with `prefix`, until `deliver`."""

    def __init__(self, transport: Transport, prefix: str) -> None:
        super().__init__(transport)
        self._prefix = prefix
        self._send: Callable[[], Awaitable[TransportResponse]] | None = None
        self._response: asyncio.Future[TransportResponse] = asyncio.get_running_loop().create_future()

    def has_request(self) -> bool:
        return self._send is not None

    async def deliver(self) -> TransportResponse:
        """Sends the request even if its component has cancelled it, because it could already be on the network."""
        assert self._send is not None
        response = await self._send()
        self._response.set_result(response)
        return response

    async def request(self, method: str, path: str, **options: Any) -> TransportResponse:
        send = partial(super().request, method, path, **options)
        if self.has_request() or not f"{method} {path}".startswith(self._prefix):
            return await send()
        self._send = send
        return await asyncio.shield(self._response)


@pytest.fixture
async def run_with_held_write(api, clock) -> AsyncIterator[Callable[[str, str], Awaitable[HeldWrite]]]:
    """Runs "scheduler", "node" or a controller until the end of the test, through a HeldWrite."""
    tasks = []

    async def run(component: str, prefix: str) -> HeldWrite:
        held = HeldWrite(api, prefix)
        client = Client(held, clock=clock)
        if component == "scheduler":
            tasks.append(asyncio.create_task(Scheduler(client, SchedulerConfig(), clock=clock).run()))
        elif component == "node":
            fleet = Fleet(client, 1, clock=clock)
            tasks.append(asyncio.create_task(fleet.run()))
            await asyncio.wait_for(fleet.registered.wait(), WAIT_S)
        else:
            tasks.append(asyncio.create_task(ControllerManager(client, clock, [component]).run()))
        return held

    yield run
    await cancel(tasks)


@pytest.fixture
def assert_spares(client, eventually) -> Callable[..., Awaitable[None]]:
    """Waits for the held write, replaces its object, and checks that the write is rejected and changes nothing."""

    async def check(held: HeldWrite, resource: str, name: str, replacement: Object) -> None:
        await eventually(held.has_request, step_s=1)
        namespace = replacement["metadata"].get("namespace")
        await client.patch(resource, name, {"metadata": {"finalizers": None}}, namespace)
        await client.delete(resource, name, namespace, grace_period_s=0, propagation_policy="Background")
        created = await client.create(resource, {**replacement, "metadata": {**replacement["metadata"], "name": name}})

        response = await held.deliver()
        assert await client.get(resource, name, namespace) == created
        assert response.status in (409, 422), response.body

    return check


async def test_a_binding(client, run_with_held_write, assert_spares):
    await add_node(client, "a")
    await client.create("pods", builders.pod("p"))
    held = await run_with_held_write("scheduler", f"POST {PODS}/p/binding")
    await assert_spares(held, "pods", "p", UNRELATED_POD)


async def test_a_preemption(client, run_with_held_write, assert_spares):
    await add_node(client, "a")
    await client.create("scheduling.k8s.io/v1/priorityclasses", {"metadata": {"name": "high"}, "value": 1000})
    await client.create("pods", pod_with_cpu("low", cpu="800m", nodeName="a"))
    await client.create("pods", pod_with_cpu("high", cpu="800m", priorityClassName="high"))
    held = await run_with_held_write("scheduler", f"DELETE {PODS}/low")
    await assert_spares(held, "pods", "low", UNRELATED_POD)


async def add_pod_with_unbound_pvc(client: Client) -> None:
    await add_node(client, "a")
    storage_class = {"metadata": {"name": "disks"}, "provisioner": "x/y", "volumeBindingMode": "WaitForFirstConsumer"}
    await client.create("storage.k8s.io/v1/storageclasses", storage_class)
    await client.create("persistentvolumeclaims", builders.pvc("data", storageClassName="disks"))
    await client.create("pods", builders.pod(volumes=[{"name": "v", "persistentVolumeClaim": {"claimName": "data"}}]))


async def test_the_selected_node_of_a_pvc(client, run_with_held_write, assert_spares):
    await add_pod_with_unbound_pvc(client)
    held = await run_with_held_write("scheduler", "PATCH /api/v1/namespaces/default/persistentvolumeclaims/data")
    await assert_spares(held, "persistentvolumeclaims", "data", builders.pvc("data"))


async def test_the_reservation_of_a_pv(client, run_with_held_write, assert_spares):
    await add_pod_with_unbound_pvc(client)
    volume = builders.pv("disk", storageClassName="disks", hostPath={"path": "/disk"})
    await client.create("persistentvolumes", volume)
    await client.patch_status("persistentvolumes", "disk", {"status": {"phase": "Available"}})
    held = await run_with_held_write("scheduler", "PATCH /api/v1/persistentvolumes/disk")
    await assert_spares(held, "persistentvolumes", "disk", builders.pv("disk", hostPath={"path": "/other"}))


@pytest.mark.parametrize("kind", ["ReplicaSet", "StatefulSet"])
async def test_a_scale_down(api, client, eventually, run_with_held_write, assert_spares, kind: str):
    resource = f"apps/v1/{kind.lower()}s"
    await client.create(resource, builders.workload(kind, "web", replicas=1))
    held = await run_with_held_write(f"{kind.lower()}-controller", f"DELETE {PODS}/")
    await eventually(lambda: api.all("pods"))
    (pod,) = api.all("pods")
    await client.patch(resource, "web", {"spec": {"replicas": 0}}, "default")
    await assert_spares(held, "pods", pod["metadata"]["name"], UNRELATED_POD)


async def test_a_cron_job_that_replaces_its_job(api, client, eventually, run_with_held_write, assert_spares):
    spec = {"schedule": "* * * * *", "concurrencyPolicy": "Replace", "jobTemplate": {"spec": builders.job()["spec"]}}
    await client.create("batch/v1/cronjobs", {"metadata": {"name": "tick"}, "spec": spec}, "default")
    held = await run_with_held_write("cronjob-controller", "DELETE /apis/batch/v1/namespaces/default/jobs/")
    await eventually(lambda: api.all("jobs"), step_s=1)
    (job,) = api.all("jobs")
    await assert_spares(held, "batch/v1/jobs", job["metadata"]["name"], builders.job())


@pytest.mark.parametrize("method", ["PATCH", "DELETE"])
async def test_the_collection_of_a_pod_whose_node_is_gone(client, run_with_held_write, assert_spares, method: str):
    await client.create("pods", builders.pod("p", nodeName="gone"))
    held = await run_with_held_write("pod-garbage-collector-controller", f"{method} {PODS}/p")
    await assert_spares(held, "pods", "p", UNRELATED_POD)


@pytest.mark.logs_errors("metadata.uid: Invalid value")
async def test_the_status_that_a_node_reports(client, run_with_held_write, assert_spares):
    await client.create("pods", builders.pod("p", nodeName="node-0"))
    held = await run_with_held_write("node", f"PATCH {PODS}/p/status")
    await assert_spares(held, "pods", "p", UNRELATED_POD)


async def test_the_removal_of_a_stopped_pod(client, run_with_held_write, assert_spares):
    await client.create("pods", builders.pod("p", nodeName="node-0"))
    await client.delete("pods", "p", "default")
    held = await run_with_held_write("node", f"DELETE {PODS}/p")
    await assert_spares(held, "pods", "p", UNRELATED_POD)
