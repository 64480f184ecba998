"""`apiserver scheduler` and `apiserver controllers` run against an existing API server."""

from __future__ import annotations

from pathlib import Path

import pytest

from apiserver import LocalCluster
from tests.apiserver.cli.processes import start
from tests.waiting import WAIT_S

pytestmark = pytest.mark.process


@pytest.mark.parametrize(
    ("command", "lease"), [("scheduler", "kube-scheduler"), ("controllers", "kube-controller-manager")]
)
async def test_leader_election_uses_the_lease_of_the_upstream_component(tmp_path: Path, command: str, lease: str):
    async with LocalCluster(nodes=0, controllers=None, scheduler=None) as kube:
        process = await start(tmp_path, command, "--kubeconfig", str(kube.kubeconfig_path), "--leader-elect")
        try:
            held = await kube.aio.wait(f"lease/{lease}", namespace="kube-system", timeout_s=WAIT_S)
        finally:
            process.kill()
            await process.communicate()
    assert held["spec"]["holderIdentity"]
