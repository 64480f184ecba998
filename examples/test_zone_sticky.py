"""Tests of the scheduler plugin in zone_sticky.py."""

from __future__ import annotations

from pathlib import Path

import pytest
from zone_sticky import ZoneSticky

from apiserver.scheduler import SchedulerConfig, WeightedPlugin

WEB = Path(__file__).parent / "web.yaml"
pytestmark = pytest.mark.kube(
    nodes=3, time="manual", scheduler=SchedulerConfig(plugins=[WeightedPlugin(ZoneSticky("zone-a"), 100)])
)


@pytest.fixture
def zones(kube) -> None:
    """Puts node-0 into zone-a and the other nodes into zone-b."""
    for node, zone in {"node-0": "a", "node-1": "b", "node-2": "b"}.items():
        labels = {"topology.kubernetes.io/zone": f"zone-{zone}"}
        kube.apply({"apiVersion": "v1", "kind": "Node", "metadata": {"name": node, "labels": labels}})


def list_placements(kube) -> list[str]:
    """Returns the node of each pod that is not being deleted."""
    return [pod["spec"]["nodeName"] for pod in kube.list("pods") if "deletionTimestamp" not in pod["metadata"]]


def test_pods_run_in_the_preferred_zone(kube, zones):
    kube.apply(WEB)
    kube.wait("deployment/web", "Available")
    assert list_placements(kube) == ["node-0"] * 3


def test_pods_move_when_the_preferred_zone_is_lost(kube, zones):
    kube.apply(WEB)
    kube.wait("deployment/web", "Available")
    kube.node("node-0").fail()
    kube.advance(minutes=7)
    kube.wait("deployment/web", "Available")
    assert set(list_placements(kube)) <= {"node-1", "node-2"}
