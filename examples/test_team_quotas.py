"""Tests of the scheduler plugin in team_quotas.py."""

from __future__ import annotations

import pytest
from team_quotas import TeamQuotas

from apiserver.scheduler import SchedulerConfig

pytestmark = pytest.mark.kube(
    nodes=1, time="manual", scheduler=SchedulerConfig(plugins=[TeamQuotas({"vision": 3, "speech": 1})])
)


def train(kube, team: str, replicas: int) -> None:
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
