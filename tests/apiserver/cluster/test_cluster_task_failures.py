"""After a bug in a task of a built-in component, the cluster recovers, and the test that owns it fails."""

from __future__ import annotations

from unittest.mock import Mock

import pytest

from apiserver import LocalCluster
from apiserver.client import Informer, InformerFactory
from apiserver.controllers.deployment.controller import DeploymentController
from apiserver.nodes.pods import StatusWriter
from apiserver.scheduler import Scheduler
from kvcluster.support.process.failed_checks import TaskFailedError
from tests.apiserver.cluster.test_cluster_restarts import WEB

pytestmark = pytest.mark.logs_errors("planted")


@pytest.mark.parametrize(
    ("owner", "method"),
    [(DeploymentController, "reconcile"), (Scheduler, "_bind"), (StatusWriter, "_patch"), (Informer, "run")],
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
