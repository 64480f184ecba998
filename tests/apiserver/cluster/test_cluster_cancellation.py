"""A cluster stops whatever its callbacks do with their cancellation, and a stray CancelledError ends no component."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Any

import pytest

from apiserver import AsyncLocalCluster
from apiserver.cluster.components import keep_running
from apiserver.controllers import Controller
from apiserver.scheduler import SUCCESS, SchedulerConfig
from tests.waiting import WAIT_S

Callback = Callable[[], Awaitable[None]]

PLACES = ["reconcile", "prepare", "pre_bind"]
POD = """
apiVersion: v1
kind: Pod
metadata: {name: web}
spec: {containers: [{name: web, image: web}]}
"""


async def suppress_cancellation() -> None:
    with suppress(asyncio.CancelledError):
        await asyncio.Event().wait()


async def fail_in_cleanup() -> None:
    try:
        await asyncio.Event().wait()
    finally:
        raise OSError("the cleanup has failed")


async def fail_in_task_group() -> None:
    async with asyncio.TaskGroup() as group:
        group.create_task(fail_in_cleanup())


async def await_a_cancelled_task() -> None:
    helper = asyncio.create_task(asyncio.Event().wait())
    helper.cancel()
    await helper


async def run_a_failing_child() -> None:
    """Before Python 3.13, this leaves the calling task marked as cancelled."""

    async def fail() -> None:
        raise OSError("the child has failed")

    async with asyncio.TaskGroup() as group:
        group.create_task(fail())


def build_cluster(place: str, callback: Callback) -> AsyncLocalCluster:
    """Returns a cluster that awaits the callback for each pod, in a controller or in a method of a scheduler plugin."""

    class Caller(Controller):
        workers = 1

        def __init__(self, context: Any) -> None:
            super().__init__(context)
            context.informers.informer("pods").add_handler(on_add=self.enqueue)

        async def reconcile(self, key: str) -> None:
            await callback()

    async def plugin_method(*_: object) -> object:
        await callback()
        return SUCCESS

    if place == "reconcile":
        return AsyncLocalCluster(controllers=["*", Caller])
    plugin = type("Caller", (), {"name": "Caller", place: plugin_method})
    return AsyncLocalCluster(nodes=1, scheduler=SchedulerConfig(plugins=[plugin()]))


@pytest.mark.parametrize("wait", [suppress_cancellation, fail_in_cleanup, fail_in_task_group])
@pytest.mark.parametrize("place", PLACES)
async def test_a_cluster_stops_while_a_callback_waits(place: str, wait: Callback):
    is_waiting, calls = asyncio.Event(), 0

    async def callback() -> None:
        nonlocal calls
        calls += 1
        asyncio.get_running_loop().call_soon(is_waiting.set)  # after the child of a task group has started
        await wait()

    earlier_tasks = asyncio.all_tasks()
    async with asyncio.timeout(WAIT_S), build_cluster(place, callback) as kube:
        await kube.apply(POD)
        await is_waiting.wait()
    assert calls == 1
    assert asyncio.all_tasks() == earlier_tasks


@pytest.mark.parametrize("fail", [await_a_cancelled_task, run_a_failing_child])
@pytest.mark.parametrize("place", PLACES)
async def test_a_failure_that_looks_like_a_cancellation_is_retried(place: str, fail: Callback):
    failures, is_retried = [fail], asyncio.Event()

    async def callback() -> None:
        if failures:
            await failures.pop()()
        is_retried.set()

    async with asyncio.timeout(WAIT_S), build_cluster(place, callback) as kube:
        await kube.apply(POD)
        await is_retried.wait()


async def test_a_pod_is_unschedulable_if_a_preempt_plugin_awaits_a_cancelled_task():
    def build_pod(name: str, **spec: str) -> dict[str, Any]:
        containers = [{"name": "web", "image": "web", "ports": [{"containerPort": 80, "hostPort": 80}]}]
        return {
            "apiVersion": "v1",
            "kind": "Pod",
            "metadata": {"name": name},
            "spec": {"containers": containers} | spec,
        }

    async with build_cluster("preempt", await_a_cancelled_task) as kube:
        await kube.apply(build_pod("victim"))
        await kube.wait("pod/victim", "PodScheduled", timeout_s=WAIT_S)
        await kube.apply(build_pod("preemptor", priorityClassName="system-node-critical"))
        await kube.wait("pod/preemptor", "PodScheduled=False", timeout_s=WAIT_S)
        assert "deletionTimestamp" not in (await kube.get("pod/victim"))["metadata"]


@pytest.mark.parametrize("run", [fail_in_cleanup, fail_in_task_group])
async def test_a_component_that_fails_while_it_is_stopped_is_not_restarted(clock, settle, caplog, run: Callback):
    running = asyncio.create_task(keep_running("scheduler", run, clock))
    await settle()
    running.cancel()
    await settle()
    assert running.cancelled()
    assert "the cleanup has failed" in caplog.text
