"""After a bug in a task of a built-in component, the cluster recovers, and the test that owns it fails."""

from __future__ import annotations

import asyncio
from contextlib import nullcontext
from unittest.mock import Mock

import pytest

from apiserver import LocalCluster
from apiserver.client import Informer, InformerFactory, key_of
from apiserver.controllers.deployment.controller import DeploymentController
from apiserver.nodes.pods import StatusWriter
from apiserver.scheduler import Scheduler, scheduler
from kvcluster.support.concurrency.failed_checks import FailedChecks, TaskFailedError
from tests.apiserver.cluster.test_restarts import WEB
from tests.helpers.builders import container, pod
from tests.helpers.repetitions import integration_after_rows
from tests.helpers.task_failures import plant_lasting_bug

pytestmark = pytest.mark.logs_errors("planted")


@pytest.mark.parametrize(
    ("owner", "method"),
    integration_after_rows(
        1, [(DeploymentController, "reconcile"), (Scheduler, "_bind"), (StatusWriter, "_patch"), (Informer, "run")]
    ),
)
def test_a_component_recovers_from_a_bug_and_the_test_fails(monkeypatch, owner: type, method: str):
    original, errors = getattr(owner, method), [ZeroDivisionError("planted")]

    async def fail_once(*arguments: object) -> object:
        if errors:
            raise errors.pop()
        return await original(*arguments)

    monkeypatch.setattr(owner, method, fail_once)
    has_recovered = False
    with pytest.raises(TaskFailedError, match="planted.*bug in kvcluster"), LocalCluster(time="auto") as kube:
        kube.apply(WEB)
        kube.wait("deployment/web", "Available")
        has_recovered = True
    assert has_recovered


def test_a_pod_whose_binding_keeps_failing_does_not_stop_the_scheduler(monkeypatch):
    plant_lasting_bug(monkeypatch, Scheduler, "_run_binding")
    has_recovered = False
    with pytest.raises(TaskFailedError, match="planted"), LocalCluster(time="auto") as kube:
        kube.apply(
            "{apiVersion: v1, kind: Pod, metadata: {name: web}, spec: {containers: [{name: web, image: nginx}]}}"
        )
        kube.wait("pod/web", "Ready")
        has_recovered = True
    assert has_recovered


def test_a_victim_whose_eviction_keeps_failing_does_not_stop_the_scheduler(monkeypatch):
    plant_lasting_bug(monkeypatch, scheduler, "evict")
    containers = [container(ports=[{"containerPort": 80, "hostPort": 80}])]
    has_recovered = False
    with pytest.raises(TaskFailedError, match="planted"), LocalCluster(nodes=1, time="auto") as kube:
        for name, priority_class in ("victim", ""), ("preemptor", "system-node-critical"):
            kube.apply(pod(name, containers=containers, priorityClassName=priority_class))
            kube.wait(f"pod/{name}", "Ready")
        has_recovered = True
    assert has_recovered


@pytest.mark.logs_errors("informer v1/pods failed 5 times")
async def test_an_informer_that_keeps_failing_raises(monkeypatch, clock, eventually, caplog):
    async def fail(self: Informer) -> None:
        raise ZeroDivisionError("planted")

    monkeypatch.setattr(Informer, "run", fail)
    async with InformerFactory(Mock(), clock) as informers:
        pods = informers.informer("pods")
        await eventually(lambda: "failed 5 times" in caplog.text, step_s=1.0)
        with pytest.raises(ZeroDivisionError):
            await informers.wait_failed()
        with pytest.raises(RuntimeError, match="an informer failed"):
            await pods.synced()
        with pytest.raises(RuntimeError, match="an informer failed"):
            pods.list()


@pytest.mark.logs_errors("KeyError")
@pytest.mark.parametrize("callback", [key_of, lambda obj: key_of(obj) + "!", dict.popitem])
async def test_only_the_error_of_our_own_callback_is_a_bug(callback):
    loop, checks = asyncio.get_running_loop(), FailedChecks()
    checks.collect_bugs()
    loop.set_exception_handler(checks.handle_exception)
    loop.call_soon(callback, {})
    await asyncio.sleep(0)
    loop.set_exception_handler(None)
    with pytest.raises(TaskFailedError) if callback is key_of else nullcontext():
        checks.check()
