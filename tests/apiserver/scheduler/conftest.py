"""Fixtures for scheduler tests: the real API server, a virtual clock, and builders of nodes and pods."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from typing import Any

import pytest

from apiserver.client import Client, Object, find_condition
from apiserver.scheduler import Scheduler, SchedulerConfig
from tests.helpers import builders


@pytest.fixture
async def run(client, clock) -> AsyncIterator[Callable[..., Scheduler]]:
    """`run(plugins…)` or `run(config=…)` starts a scheduler, which stops at the end of the test."""
    tasks = []

    def start(*plugins: Any, config: SchedulerConfig | None = None) -> Scheduler:
        scheduler = Scheduler(client, config or SchedulerConfig(plugins=plugins), clock=clock)
        tasks.append(asyncio.create_task(scheduler.run()))
        return scheduler

    yield start
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)


async def add_node(client: Client, name: str, cpu: str = "1") -> None:
    """Adds a node and removes the taint that the server gives to new nodes."""
    status = {"allocatable": {"cpu": cpu, "memory": "1Gi", "pods": "10"}, "capacity": {"cpu": cpu}}
    await client.create("nodes", {"metadata": {"name": name}, "status": status})
    await client.patch("nodes", name, {"spec": {"taints": None}})


def pod_with_cpu(name: str, cpu: str = "100m", **spec: Any) -> Object:
    return builders.pod(name, **{"containers": builders.requesting(cpu=cpu), **spec})


def node_of(api, name: str) -> str:
    """Returns the node that the pod is bound to, or ""."""
    return api.one("pods", name)["spec"].get("nodeName", "")


def unscheduled_because(api, name: str) -> str:
    """Returns the message of the pod's condition PodScheduled, or ""."""
    return (find_condition(api.one("pods", name), "PodScheduled") or {}).get("message", "")
