"""Tests of the scheduler plugin in team_quotas.py."""

from __future__ import annotations

import pytest
from team_quotas import TeamQuotas

from apiserver.scheduler import SchedulerConfig, simulate

pytestmark = pytest.mark.kube(
    nodes=1, time="manual", scheduler=SchedulerConfig(plugins=[TeamQuotas({"vision": 3, "speech": 1})])
)


def train(kube, team: str, replicas: int, priority_class: str = "") -> None:
    """Gives the team a Deployment whose pods need one GPU each."""
    kube.apply(f"""
        apiVersion: v1
        kind: Namespace
        metadata: {{name: {team}}}
    """)
    kube.apply(f"""
        apiVersion: apps/v1
        kind: Deployment
        metadata: {{name: train, namespace: {team}}}
        spec:
          replicas: {replicas}
          selector: {{matchLabels: {{app: train}}}}
          template:
            metadata: {{labels: {{app: train}}}}
            spec:
              priorityClassName: "{priority_class}"
              containers: [{{name: main, image: "train:1", resources: {{limits: {{nvidia.com/gpu: 1}}}}}}]
    """)
    kube.advance(minutes=2)


def list_running(kube, team: str) -> set[str]:
    return {pod["metadata"]["name"] for pod in kube.list("pods", namespace=team) if pod["status"]["phase"] == "Running"}


def test_a_team_borrows_until_the_owner_reclaims(kube):
    for name in ("gpu-a", "gpu-b"):
        kube.add_node(name, capacity={"nvidia.com/gpu": "2"})
    train(kube, "speech", 4)
    borrowers = list_running(kube, "speech")
    assert len(borrowers) == 4

    train(kube, "vision", 2)
    assert len(list_running(kube, "vision")) == 2
    assert len(list_running(kube, "speech") & borrowers) == 2, "more pods were preempted than necessary"

    train(kube, "vision", 4)
    assert (len(list_running(kube, "vision")), len(list_running(kube, "speech"))) == (3, 1)
    assert "team vision would exceed its guarantee" in str(kube.list("pods", namespace="vision"))


def test_a_borrower_of_a_higher_priority_stays(kube):
    kube.add_node("gpu-a", capacity={"nvidia.com/gpu": "2"})
    kube.apply(
        {"apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass", "metadata": {"name": "high"}, "value": 9}
    )
    train(kube, "speech", 2, priority_class="high")
    borrowers = list_running(kube, "speech")
    train(kube, "vision", 1)
    assert len(borrowers) == 2 and list_running(kube, "speech") == borrowers


def test_a_small_borrower_stays_if_a_large_one_must_go_anyway():
    def pod(team: str, name: str, gpus: int, node: str = "", day: int = 1) -> dict:
        containers = [{"name": "main", "resources": {"limits": {"nvidia.com/gpu": str(gpus)}}}]
        return {
            "metadata": {"namespace": team, "name": name},
            "spec": {"containers": containers, "nodeName": node},
            "status": {"startTime": f"2025-01-0{day}T00:00:00Z"},
        }

    nodes = [{"metadata": {"name": "gpu-a"}, "status": {"allocatable": {"nvidia.com/gpu": "4", "pods": "9"}}}]
    pods = [pod("speech", "large", 3, "gpu-a"), pod("speech", "small", 1, "gpu-a", day=2), pod("vision", "owner", 2)]
    placements = simulate(nodes, pods, SchedulerConfig(plugins=[TeamQuotas({"vision": 3, "speech": 1})]))
    assert placements[0].why == "preempted speech/large"
