"""The kubelet of a node "n1" that runs no processes, and functions that read what it reports."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import suppress
from typing import Any

import pytest

from apiserver.client import Object
from apiserver.nodes.pods.hosts import ClusterDns
from apiserver.real_nodes.kubelet import Kubelet, NodeIdentity
from tests.apiserver.real_nodes.kubelet.fake_runtime import FakeRuntime
from tests.helpers import builders
from tests.helpers.waiting import WAIT_S


@pytest.fixture
def runtime(clock) -> FakeRuntime:
    return FakeRuntime(clock)


async def call_directly(function: Callable[..., Any], *arguments: Any, **named: Any) -> Any:
    """Replaces asyncio.to_thread, because `eventually` counts turns of the event loop and does not wait for threads."""
    return function(*arguments, **named)


@pytest.fixture
async def start_kubelet(client, clock, runtime, tmp_path, monkeypatch) -> AsyncIterator:
    """`await start_kubelet()` starts or restarts the kubelet. `await start_kubelet.end()` stops it."""
    tasks: list[asyncio.Task] = []
    monkeypatch.setattr(asyncio, "to_thread", call_directly)

    async def end() -> None:
        for task in tasks:
            task.cancel()
            with suppress(asyncio.CancelledError):
                await task
        tasks.clear()

    async def start(**options) -> Kubelet:
        await end()
        identity = NodeIdentity("n1", "192.0.2.1", labels={"disk": "fast"})
        kubelet = Kubelet(client, runtime, identity, tmp_path / "node", clock, dns=ClusterDns("10.96.0.10"), **options)
        tasks.append(asyncio.create_task(kubelet.run()))
        async with asyncio.timeout(WAIT_S):
            await kubelet.registered.wait()
        return kubelet

    start.end = end  # type: ignore[attr-defined]
    yield start
    await end()


def bound_pod(name: str = "shop", container: Object | None = None, **spec: object) -> Object:
    """Returns a pod on node n1 with one container, "web", which gets the additional fields in `container`."""
    containers = [builders.container("web", "web:1") | (container or {})]
    return builders.pod(
        name, **{"nodeName": "n1", "automountServiceAccountToken": False, "containers": containers, **spec}
    )


def state_of(api, name: str = "shop") -> Object:
    """Returns the state of the pod's first container."""
    return api.one("pods", name).get("status", {}).get("containerStatuses", [{}])[0].get("state", {})


def event_messages(api) -> list[str]:
    """Returns the events as "REASON: message"."""
    return [f"{event['reason']}: {event['message']}" for event in api.all("events")]
