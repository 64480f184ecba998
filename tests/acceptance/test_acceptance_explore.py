"""`explore` raises no false alarm, with its default settings, for controllers that others have written."""

from __future__ import annotations

import sys
from pathlib import Path

import pytest

from apiserver import LocalCluster
from tests.builders import job, pvc, workload
from tests.processes import find_binary

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1800)]  # each test starts its controller about a hundred times

KOPF_EXAMPLE = Path(__file__).resolve().parents[2] / "examples" / "kopf_operator"
CONTROLLER_MANAGER = find_binary("kube-controller-manager")
needs_controller_manager = pytest.mark.skipif(
    not CONTROLLER_MANAGER, reason="not installed: python tools/binaries kube-controller-manager"
)


def site(servers: int) -> dict:
    spec = {"image": "nginx", "servers": servers}
    return {"apiVersion": "example.com/v1", "kind": "Site", "metadata": {"name": "blog"}, "spec": spec}


def create_and_scale_a_site(kube: LocalCluster) -> None:
    for servers in (1, 2):
        kube.apply(site(servers))
        kube.wait("site/blog", lambda found, servers=servers: found.get("status", {}).get("servers") == servers)


def create_and_shrink_a_stateful_set(kube: LocalCluster) -> None:
    claims = [pvc("data", namespace=None)]
    retention = {"whenScaled": "Delete"}
    kube.apply(
        workload(
            "StatefulSet", "db", replicas=2, volumeClaimTemplates=claims, persistentVolumeClaimRetentionPolicy=retention
        )
    )
    kube.wait("statefulset/db", lambda found: found["status"].get("readyReplicas") == 2)
    kube.scale("statefulset/db", 1)
    kube.wait("pod/db-1", "deleted")


def complete_a_job(kube: LocalCluster) -> None:
    kube.apply(job(completions=2))
    kube.wait("job/work", "Complete")


def test_the_kopf_example():
    command = [sys.executable, "-m", "kopf", "run", "--standalone", "--namespace=default", KOPF_EXAMPLE / "sites.py"]
    with LocalCluster(nodes=1, apply=[KOPF_EXAMPLE / "site-crd.yaml"]) as kube:
        kube.explore(create_and_scale_a_site, operator=command)


@needs_controller_manager
@pytest.mark.parametrize(
    ("controller", "scenario"),
    [("statefulset-controller", create_and_shrink_a_stateful_set), ("job-controller", complete_a_job)],
)
def test_a_controller_of_kubernetes(controller: str, scenario):
    command = [CONTROLLER_MANAGER, "--kubeconfig={kubeconfig}", f"--controllers={controller}", "--secure-port=0"]
    with LocalCluster(nodes=1, controllers=["*", f"-{controller}"]) as kube:
        kube.explore(scenario, operator=command)
