"""Fixtures for controller tests: the real API server in process, and a virtual clock.

There are no nodes. The test reports the status of pods and completes deletions as a kubelet would: `world.ready(…)`,
`world.finish(…)`, `world.remove_deleted_pods()`.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Iterable
from typing import Any

import pytest

from apiserver.client import Client, Object, Transport
from apiserver.config import ApiServerConfig
from apiserver.controllers import ControllerManager
from apiserver.errors import StatusError
from apiserver.objects.meta import format_time
from apiserver.server import ApiServer
from kvcluster.cluster import AsyncCluster
from tests.apiserver.sharing import assert_unchanged
from tests.helpers.clocks import ManualTimerClock

CONTAINERS = [{"name": "c", "image": "i", "ports": [{"name": "web", "containerPort": 8080}]}]


def owned_by(*owners: Object, **flags: bool) -> Object:
    """Returns metadata with owner references. `flags` may set `controller` or `blockOwnerDeletion`."""
    references = [
        {
            "apiVersion": owner["apiVersion"],
            "kind": owner["kind"],
            "name": owner["metadata"]["name"],
            "uid": owner["metadata"]["uid"],
            **flags,
        }
        for owner in owners
    ]
    return {"ownerReferences": references}


async def cancel(tasks: list[asyncio.Task[None]]) -> None:
    """Stops controllers. Fails if one of them had already crashed."""
    for task in tasks:
        task.cancel()
    results = await asyncio.gather(*tasks, return_exceptions=True)
    assert all(isinstance(result, asyncio.CancelledError) for result in results), f"controllers failed: {results}"


class World:
    """Runs controllers, reads objects and sets the status of pods. Namespaces default to "default"."""

    def __init__(self, client: Client, clock: ManualTimerClock) -> None:
        self.client, self.clock = client, clock
        self.managers: list[ControllerManager] = []
        self._tasks: list[asyncio.Task[None]] = []

    async def run(self, *names: str, **options: Any) -> ControllerManager:
        """Runs these controllers until the end of the test."""
        manager = ControllerManager(self.client, self.clock, names, **options)
        self.managers.append(manager)
        self._tasks.append(asyncio.create_task(manager.run()))
        return manager

    async def stop(self) -> None:
        await cancel(self._tasks)

    def connect_through[T: Transport](self, transport: Callable[[Transport], T]) -> T:
        """Puts a transport, such as a PassingTransport, between the server and all later requests."""
        found = transport(self.client.transport)
        self.client = Client(found, clock=self.clock)
        return found

    async def until(self, holds: Callable[[], Any], *, step_s: float = 0.0, turns: int = 400) -> Any:
        """Lets tasks run, and moves time by steps, until `holds()` (may be async) is true. Returns its result."""
        found = None
        for _ in range(turns):
            found = holds()
            if asyncio.iscoroutine(found):
                found = await found
            if found:
                return found
            await self.turn()
            self.clock.advance(step_s)
        raise AssertionError(f"the condition did not become true: {found!r}")

    async def turn(self, count: int = 30) -> None:
        """Lets tasks run for `count` turns of the event loop, without moving time."""
        for _ in range(count):
            await asyncio.sleep(0)

    async def settle(self) -> None:
        """Waits until no controller has work. Moves time far enough for the first retry after a conflict."""
        for _ in range(20):
            await self.turn(60)
            self.clock.advance(0.006)
            if all(manager.is_idle() for manager in self.managers):
                await self.turn(60)
                if all(manager.is_idle() for manager in self.managers):
                    return

    # ---- reading

    async def all(self, resource: str, namespace: str | None = "default", selector: str = "") -> list[Object]:
        return (await self.client.list_all(resource, namespace, label_selector=selector))[0]

    async def names(self, resource: str, namespace: str | None = "default") -> list[str]:
        return sorted(obj["metadata"]["name"] for obj in await self.all(resource, namespace))

    async def one(self, resource: str, name: str, namespace: str | None = "default") -> Object:
        return await self.client.get(resource, name, namespace)

    async def pods(self) -> dict[str, Object]:
        """Returns all pods by name, including those being deleted."""
        return {pod["metadata"]["name"]: pod for pod in await self.all("pods")}

    async def undeleted_pods(self) -> dict[str, Object]:
        return {name: pod for name, pod in (await self.pods()).items() if "deletionTimestamp" not in pod["metadata"]}

    async def events(self, namespace: str = "default") -> list[tuple[str, str]]:
        """Returns (reason, message) of each Event that the controllers have recorded."""
        for manager in self.managers:
            for recorder in manager.recorders:
                await recorder.flushed()
        return [(event["reason"], event["message"]) for event in await self.all("events", namespace)]

    # ---- nodes and pods, as reported by a kubelet

    async def add_node(self, name: str, labels: dict[str, str] | None = None) -> None:
        """Adds a node and removes the taint that the server gives to new nodes."""
        await self.client.create("nodes", {"metadata": {"name": name, "labels": labels or {}}})
        await self.client.patch("nodes", name, {"spec": {"taints": None}})

    async def add_pod(
        self, name: str, *, ip: str = "", ready: bool = True, metadata: Object | None = None, **spec: Any
    ) -> None:
        """Adds a running pod with the label app=web. One with an address is on node-0 unless `nodeName` is given."""
        if ip:
            spec.setdefault("nodeName", "node-0")
        metadata = {"name": name, "namespace": "default", "labels": {"app": "web"}, **(metadata or {})}
        await self.client.create("pods", {"metadata": metadata, "spec": {"containers": CONTAINERS, **spec}})
        status = {"phase": "Running", "podIP": ip, "podIPs": [{"ip": ip}] if ip else []}
        await self.set_status(name, {**status, "conditions": [self._ready_condition("True")] if ready else []})

    async def ready(self, *names: str) -> None:
        """Sets these pods (default: all) to running and ready."""
        for name in names or tuple(await self.undeleted_pods()):
            await self.set_status(name, {"phase": "Running", "conditions": [self._ready_condition("True")]})

    def _ready_condition(self, status: str) -> Object:
        return {"type": "Ready", "status": status, "lastTransitionTime": format_time(self.clock.now_s())}

    async def finish(self, *names: str, code: int = 0, conditions: Iterable[Object] = ()) -> None:
        """Terminates the containers of these pods with this exit code."""
        for name in names:
            pod = await self.one("pods", name)
            container = pod["spec"]["containers"][0]["name"]
            finished_at = format_time(self.clock.now_s())
            ended = {"exitCode": code, "reason": "Error" if code else "Completed", "finishedAt": finished_at}
            container_status = {"name": container, "image": "i", "imageID": "", "ready": False, "restartCount": 0}
            status = {
                "phase": "Failed" if code else "Succeeded",
                "containerStatuses": [{**container_status, "state": {"terminated": ended}}],
                "conditions": [self._ready_condition("False"), *conditions],
            }
            await self.set_status(name, status)

    async def set_status(self, name: str, status: Object) -> None:
        try:
            await self.client.patch_status("pods", name, {"status": status}, "default")
        except StatusError as error:
            assert error.reason == "NotFound"  # a controller has deleted it

    async def remove_deleted_pods(self) -> None:
        """Completes the deletion of pods, as a kubelet does once their containers have stopped."""
        for name, pod in (await self.pods()).items():
            if "deletionTimestamp" in pod["metadata"]:
                await self.client.delete("pods", name, "default", grace_period_s=0)


@pytest.fixture
async def world(clock: ManualTimerClock) -> AsyncIterator[World]:
    cluster = AsyncCluster(members=1)
    await cluster.start()
    server = ApiServer(ApiServerConfig(port=0, compaction_interval_s=0), cluster.client(), clock)
    try:
        await server.start()
        world = World(Client(server.in_process_transport(shares_objects=True), clock=clock), clock)
        yield world
        await world.stop()
        assert_unchanged(server)
    finally:
        await server.stop()
        await cluster.stop()


@pytest.fixture
async def run(client, clock) -> AsyncIterator:
    """`run(*names)` runs these controllers until the end of the test."""
    tasks = []

    def start(*names: str, **options) -> ControllerManager:
        manager = ControllerManager(client, clock, names, **options)
        tasks.append(asyncio.create_task(manager.run()))
        return manager

    yield start
    await cancel(tasks)
