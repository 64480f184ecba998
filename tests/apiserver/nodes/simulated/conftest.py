"""Simulated nodes with an API server, pods for them, and functions that read the status of these pods."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Sequence

import pytest

from apiserver.controllers import ControllerManager
from apiserver.nodes.simulated import Fleet
from tests.helpers.waiting import WAIT_S


@pytest.fixture
async def fleet(client, clock) -> AsyncIterator:
    """`await fleet(count)` starts this many nodes, and returns their Fleet once they are registered.

    `fleet.end()` stops all fleets.
    """
    tasks: list[asyncio.Task] = []

    async def end() -> None:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        tasks.clear()

    async def start(count: int, **options) -> Fleet:
        nodes = Fleet(client, count, clock=clock, **options)
        tasks.append(asyncio.create_task(nodes.run()))
        async with asyncio.timeout(WAIT_S):
            await nodes.registered.wait()
        return nodes

    start.end = end  # type: ignore[attr-defined]
    yield start
    await end()


@pytest.fixture
async def controllers(client, clock) -> AsyncIterator:
    """`controllers(name, …)` runs these controllers until the end of the test."""
    tasks = []

    def start(*names: str) -> None:
        tasks.append(asyncio.create_task(ControllerManager(client, clock, names).run()))

    yield start
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)


async def create_pod(
    client,
    name: str = "web-0",
    *,
    policy: str = "Always",
    image: str = "web:1",
    command: Sequence[str] = (),
    deadline_s: int | None = None,
    host_port: int | None = None,
    init: Sequence[dict] = (),
    **metadata,
) -> None:
    """Creates a pod on node-0 with one container, "c", the restartPolicy `policy` and the init containers `init`."""
    ports = [{"containerPort": host_port, "hostPort": host_port}] if host_port else []
    container = {"name": "c", "image": image, "command": list(command), "ports": ports}
    spec = {"nodeName": "node-0", "restartPolicy": policy, "containers": [container], "initContainers": list(init)}
    if deadline_s is not None:
        spec["activeDeadlineSeconds"] = deadline_s
    metadata = {"name": name, "namespace": "default", "labels": {"app": "web"}, **metadata}
    await client.create("pods", {"kind": "Pod", "metadata": metadata, "spec": spec})


@pytest.fixture
def pod(api):
    """`pod(name)` returns a pod's phase, the state of its container (or its reason), its restarts, and the condition Ready."""

    def read(name: str = "web-0") -> tuple:
        status = api.one("pods", name)["status"]
        (container,) = status.get("containerStatuses") or [{"state": {}, "restartCount": 0}]
        ((state, details),) = container["state"].items() or [("", {})]
        ready = next((c["status"] for c in status.get("conditions") or () if c["type"] == "Ready"), "")
        return status["phase"], details.get("reason", state), container["restartCount"], ready

    return read


def container_status(api, name: str = "web-0") -> dict:
    return api.one("pods", name)["status"]["containerStatuses"][0]
