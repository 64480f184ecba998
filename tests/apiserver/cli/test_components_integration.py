"""`apiserver scheduler` and `apiserver controllers` run against an existing API server."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

from apiserver import LocalCluster
from tests.apiserver.cli.processes import start
from tests.helpers.builders import service
from tests.helpers.waiting import WAIT_S


@asynccontextmanager
async def run_component(directory: Path, *arguments: str) -> AsyncIterator[LocalCluster]:
    """Runs the command against a cluster that has only an API server."""
    async with LocalCluster(nodes=0, controllers=None, scheduler=None) as kube:
        process = await start(directory, *arguments, "--kubeconfig", str(kube.kubeconfig_path))
        try:
            yield kube
        finally:
            process.kill()
            await process.communicate()


async def test_the_scheduler_is_elected_with_the_upstream_lease(tmp_path: Path):
    async with run_component(tmp_path, "scheduler", "--leader-elect") as kube:
        await kube.aio.wait("lease/kube-scheduler", namespace="kube-system", timeout_s=WAIT_S)


async def test_the_controllers_are_elected_and_simulate_a_cloud(tmp_path: Path):
    async with run_component(tmp_path, "controllers", "--leader-elect", "--cloud=simulated") as kube:
        await kube.aio.wait("lease/kube-controller-manager", namespace="kube-system", timeout_s=WAIT_S)
        await kube.aio.apply(service("web", type="LoadBalancer"))
        await kube.aio.wait("service/web", lambda web: web["status"]["loadBalancer"].get("ingress"), timeout_s=WAIT_S)
