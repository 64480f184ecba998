"""A cluster stops whatever its callbacks do with their cancellation, and no error of a callback ends a component."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Awaitable, Callable
from contextlib import suppress
from contextvars import ContextVar
from types import SimpleNamespace
from typing import Any

import pytest

from apiserver import AsyncLocalCluster, LocalCluster
from apiserver.cluster.components import Components
from apiserver.controllers import Controller
from apiserver.scheduler import SUCCESS, SchedulerConfig
from tests.helpers.repetitions import integration_after
from tests.helpers.waiting import WAIT_S

Callback = Callable[[], Awaitable[None]]

PLACES = ["reconcile", "prepare", "pre_bind"]
POD = """
apiVersion: v1
kind: Pod
metadata: {name: web}
spec: {containers: [{name: web, image: web}]}
"""
DEPLOYMENT = """
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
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
    """The group cancels the calling task, and then takes that cancellation back."""

    async def fail() -> None:
        raise OSError("the child has failed")

    async with asyncio.TaskGroup() as group:
        group.create_task(fail())


async def unwrap_a_failing_child() -> None:
    """The error and its group then refer to each other."""
    try:
        await run_a_failing_child()
    except ExceptionGroup as group:
        raise group.exceptions[0]  # noqa: B904 - the implicit context is the point


def build_scheduler(**methods: Callable[..., object]) -> SchedulerConfig:
    """Returns a scheduler with a plugin that has these methods."""
    return SchedulerConfig(plugins=[type("Caller", (), {"name": "Caller"} | methods)()])


def build_controller(callback: Callback, on_add: Callable[[], None] = lambda: None) -> type[Controller]:
    """Returns a controller that calls `on_add` in its event handler for each pod, and then `callback` in its reconcile."""

    class Caller(Controller):
        workers = 1

        def __init__(self, context: Any) -> None:
            super().__init__(context)
            context.informers.informer("pods").add_handler(on_add=lambda pod: (self.enqueue(pod), on_add()))

        async def reconcile(self, key: str) -> None:
            await callback()

    return Caller


def build_options(place: str, callback: Callback) -> dict[str, Any]:
    """Returns the options of a cluster that awaits the callback for each pod, in a controller or a scheduler plugin."""

    async def plugin_method(*_: object) -> object:
        await callback()
        return SUCCESS

    if place == "reconcile":
        return {"controllers": ["*", build_controller(callback)]}
    return {"scheduler": build_scheduler(**{place: plugin_method})}


@pytest.mark.parametrize("wait", integration_after(1, [suppress_cancellation, fail_in_cleanup, fail_in_task_group]))
@pytest.mark.parametrize("place", PLACES)
@pytest.mark.logs_errors("the cleanup has failed")
async def test_a_cluster_stops_while_a_callback_waits(place: str, wait: Callback):
    is_waiting, calls = asyncio.Event(), 0

    async def callback() -> None:
        nonlocal calls
        calls += 1
        asyncio.get_running_loop().call_soon(is_waiting.set)  # after the child of a task group has started
        await wait()

    earlier_tasks = asyncio.all_tasks()
    async with asyncio.timeout(WAIT_S), AsyncLocalCluster(**build_options(place, callback)) as kube:
        await kube.apply(POD)
        await is_waiting.wait()
    assert calls == 1
    assert asyncio.all_tasks() == earlier_tasks


@pytest.mark.parametrize("fail", [await_a_cancelled_task, run_a_failing_child, unwrap_a_failing_child])
@pytest.mark.parametrize("place", integration_after(1, PLACES))
@pytest.mark.logs_errors("StrayCancellationError", "the child has failed")
async def test_a_failure_that_looks_like_a_cancellation_is_retried(place: str, fail: Callback):
    failures, is_retried = [fail], asyncio.Event()

    async def callback() -> None:
        if failures:
            await failures.pop()()
        is_retried.set()

    async with asyncio.timeout(WAIT_S), AsyncLocalCluster(**build_options(place, callback)) as kube:
        await kube.apply(POD)
        await is_retried.wait()


def build_pod(name: str, **spec: str) -> dict[str, Any]:
    """Returns a pod with a host port, so that only one such pod fits on a node."""
    containers = [{"name": "web", "image": "web", "ports": [{"containerPort": 80, "hostPort": 80}]}]
    return {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": {"containers": containers} | spec}


@pytest.mark.integration
def test_a_preempt_plugin_may_return_a_future():
    def preempt(plugin: object, pod: object, candidates: object) -> Awaitable[object]:
        return asyncio.get_running_loop().run_in_executor(None, lambda: candidates)

    with LocalCluster(nodes=1, scheduler=build_scheduler(preempt=preempt)) as kube:
        kube.apply(build_pod("victim"))
        kube.wait("pod/victim", "PodScheduled", timeout_s=WAIT_S)
        kube.apply(build_pod("preemptor", priorityClassName="system-node-critical"))
        kube.wait("pod/preemptor", "PodScheduled", timeout_s=WAIT_S)


@pytest.mark.integration
async def test_a_pod_is_unschedulable_if_a_preempt_plugin_awaits_a_cancelled_task():
    async with AsyncLocalCluster(nodes=1, **build_options("preempt", await_a_cancelled_task)) as kube:
        await kube.apply(build_pod("victim"))
        await kube.wait("pod/victim", "PodScheduled", timeout_s=WAIT_S)
        await kube.apply(build_pod("preemptor", priorityClassName="system-node-critical"))
        await kube.wait("pod/preemptor", "PodScheduled=False", timeout_s=WAIT_S)
        assert "deletionTimestamp" not in (await kube.get("pod/victim"))["metadata"]


@pytest.mark.integration
@pytest.mark.parametrize("error_type", [SystemExit, asyncio.CancelledError, pytest.skip.Exception])
@pytest.mark.parametrize("place", ["reconcile", "pre_bind", "handler", "timer", "filter"])
@pytest.mark.logs_errors("the first call fails")
def test_the_cluster_outlives_an_error_that_is_no_exception(place: str, error_type: type[BaseException], caplog):
    errors = [error_type("the first call fails")]

    def fail_once(*_: object) -> Any:
        if errors:
            raise errors.pop()
        return SUCCESS

    async def callback() -> None:
        if place == "timer":
            asyncio.get_running_loop().call_soon(fail_once)
        elif place != "handler":
            fail_once()

    if place == "filter":
        options = {"scheduler": build_scheduler(filter=fail_once)}
    elif place == "handler":
        options = {"controllers": ["*", build_controller(callback, on_add=fail_once)]}
    else:
        options = build_options("reconcile" if place == "timer" else place, callback)
    with LocalCluster(time="auto", **options) as kube:
        kube.apply(DEPLOYMENT)
        kube.wait("deployment/web", "Available", timeout_s=WAIT_S)
    assert not errors
    assert "the first call fails" in caplog.text


async def fail_at_once() -> None:
    raise OSError("the cleanup has failed")


async def wait_forever() -> None:
    await asyncio.Event().wait()


@pytest.mark.parametrize("clean_up", [fail_at_once, wait_forever])
@pytest.mark.parametrize("place", integration_after(1, ["reconcile", "pre_bind"]))
@pytest.mark.logs_errors("the check of the test")
def test_stop_raises_a_failed_check_that_a_finally_block_has_replaced(place: str, clean_up: Callback):
    has_failed = threading.Event()

    async def callback() -> None:
        try:
            raise AssertionError("the check of the test")
        finally:
            has_failed.set()
            await clean_up()

    kube = LocalCluster(**build_options(place, callback))
    kube.start()
    kube.apply(POD)
    has_failed.wait(WAIT_S)
    with pytest.raises(AssertionError, match="the check of the test"):
        kube.stop()


async def test_the_methods_of_a_binding_share_their_context_variables():
    span, spans = ContextVar("span", default="none"), asyncio.Queue[str]()

    async def pre_bind(*_: object) -> object:
        span.set("binding")
        return SUCCESS

    async def post_bind(*_: object) -> object:
        spans.put_nowait(span.get())
        return SUCCESS

    scheduler = build_scheduler(pre_bind=pre_bind, post_bind=post_bind)
    async with asyncio.timeout(WAIT_S), AsyncLocalCluster(scheduler=scheduler) as kube:
        await kube.apply(POD)
        assert await spans.get() == "binding"


async def test_stop_waits_for_the_cleanup_of_a_killed_component(clock, settle):
    class SlowToClose:
        async def run(self) -> None:
            try:
                await asyncio.Event().wait()
            finally:
                await may_close.wait()

    may_close, components = asyncio.Event(), Components(clock, on_fail=print)
    components.start({"scheduler": SlowToClose})
    await settle()
    components.kill_one("scheduler")
    stopping = asyncio.create_task(components.stop())
    await settle()
    assert not stopping.done()
    may_close.set()
    await stopping


async def test_a_paused_component_can_send_requests_in_its_cleanup(clock, settle):
    class Releasing:
        async def run(self) -> None:
            try:
                await asyncio.Event().wait()
            finally:
                await components.running["scheduler"].wait()  # as the transport does before each request

    components = Components(clock, on_fail=print)
    components.start({"scheduler": Releasing})
    await settle()
    components.pause_one("scheduler")
    await asyncio.wait_for(components.stop(), WAIT_S)


@pytest.mark.logs_errors("the last failure")
async def test_a_failure_just_before_the_cancellation_is_logged(clock, settle, caplog):
    async def fail() -> None:
        asyncio.get_running_loop().call_soon(components.kill_one, "scheduler")
        raise OSError("the last failure")

    components = Components(clock, on_fail=print)
    components.start({"scheduler": lambda: SimpleNamespace(run=fail)})
    await settle()
    await components.stop()
    assert "the last failure" in caplog.text


@pytest.mark.parametrize("run", [fail_in_cleanup, fail_in_task_group])
@pytest.mark.logs_errors("the cleanup has failed")
async def test_a_component_that_fails_while_it_is_stopped_is_not_restarted(clock, settle, caplog, run: Callback):
    failures: list[Exception] = []
    components = Components(clock, failures.append)
    components.start({"scheduler": lambda: SimpleNamespace(run=run)})
    await settle()
    await asyncio.wait_for(components.stop(), WAIT_S)  # a restart would wait for the clock
    assert not failures
    assert "the cleanup has failed" in caplog.text
