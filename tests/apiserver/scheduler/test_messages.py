"""The messages for unschedulable pods equal kube-scheduler's, for each filter of the default profile."""

from __future__ import annotations

from typing import Any

import pytest

from apiserver.scheduler import PodInfo
from apiserver.scheduler.cache.cache import Cache
from apiserver.scheduler.cycle.cycle import SchedulingCycle
from apiserver.scheduler.plugins import default_plugins
from apiserver.scheduler.runtime.profile import SchedulingProfile
from tests.helpers import builders

pytestmark = pytest.mark.usefixtures("default_version")

ZONE, HOSTNAME = "topology.kubernetes.io/zone", "kubernetes.io/hostname"
REQUIRED = "requiredDuringSchedulingIgnoredDuringExecution"
TAINT = {"key": "gpu", "value": "yes", "effect": "NoSchedule"}
WEB = {"matchLabels": {"app": "web"}}
NOT_HELPFUL = "preemption: 0/2 nodes are available: 2 Preemption is not helpful for scheduling."
NO_VICTIMS = "preemption: 0/2 nodes are available: 2 No preemption victims found for incoming pod."


def web_pod(name: str, node: str = "", port: int = 0, requests: dict[str, str] | None = None, **spec: Any) -> PodInfo:
    """Builds a pod with the label app=web."""
    ports = [{"containerPort": port, "hostPort": port}] if port else []
    containers = [builders.container(ports=ports, resources={"requests": requests or {}})]
    metadata = {"uid": name, "labels": {"app": "web"}}
    return PodInfo(builders.pod(name, namespace="d", metadata=metadata, containers=containers, nodeName=node, **spec))


def affinity(kind: str, **labels: str) -> dict[str, Any]:
    return {kind: {REQUIRED: [{"topologyKey": HOSTNAME, "labelSelector": {"matchLabels": labels}}]}}


def spread(key: str) -> dict[str, Any]:
    return {
        "maxSkew": 1,
        "topologyKey": key,
        "whenUnsatisfiable": "DoNotSchedule",
        "labelSelector": WEB,
        "minDomains": 3,
    }


@pytest.mark.parametrize(
    ("incoming", "nodes", "message"),
    [
        ({}, {"unschedulable": True}, f"2 node(s) were unschedulable. {NOT_HELPFUL}"),
        ({}, {"taints": [TAINT]}, f"2 node(s) had untolerated taint(s). {NOT_HELPFUL}"),
        ({"node": "gone"}, {}, f"2 node(s) didn't match the requested node name. {NOT_HELPFUL}"),
        ({"nodeSelector": {"disk": "ssd"}}, {}, f"2 node(s) didn't match Pod's node affinity/selector. {NOT_HELPFUL}"),
        ({"port": 80}, {}, f"2 node(s) didn't have free ports for the requested pod ports. {NO_VICTIMS}"),
        ({"requests": {"cpu": "2"}}, {}, f"2 Insufficient cpu. {NOT_HELPFUL}"),
        ({"requests": {"cpu": "2", "example.com/gpu": "1"}}, {},
         f"2 Insufficient cpu, 2 Insufficient example.com/gpu. {NOT_HELPFUL}"),
        ({}, {"pods": "1"}, f"2 Too many pods. {NO_VICTIMS}"),
        ({"topologySpreadConstraints": [spread(HOSTNAME)]}, {},
         f"2 node(s) didn't match pod topology spread constraints. {NO_VICTIMS}"),
        ({"topologySpreadConstraints": [spread(ZONE)]}, {},
         f"2 node(s) didn't match pod topology spread constraints (missing required label). {NOT_HELPFUL}"),
        ({"affinity": affinity("podAffinity", app="db")}, {}, f"2 node(s) didn't match pod affinity rules. {NOT_HELPFUL}"),
        ({"affinity": affinity("podAntiAffinity", app="web")}, {},
         f"2 node(s) didn't match pod anti-affinity rules. {NO_VICTIMS}"),
        ({"preemptionPolicy": "Never", "port": 80}, {},
         "2 node(s) didn't have free ports for the requested pod ports. "
         "preemption: not eligible due to preemptionPolicy=Never."),
    ],
    ids=["unschedulable", "taint", "node name", "node selector", "port", "cpu", "two resources", "pods", "spread",
         "spread without label", "affinity", "anti-affinity", "never preempts"],
)  # fmt: skip
def test_messages_equal_those_of_kube_scheduler(incoming: dict[str, Any], nodes: dict[str, Any], message: str):
    """There are two nodes, each with a pod that uses port 80."""
    cache, allocatable = Cache(), {"cpu": "1", "memory": "1Gi", "pods": nodes.pop("pods", "9")}
    for name in ("a", "b"):
        metadata = {"name": name, "labels": {HOSTNAME: name}}
        cache.set_node({"metadata": metadata, "spec": nodes, "status": {"allocatable": allocatable}})
        cache.set_pod(web_pod(f"on-{name}", name, port=80))
    decision = SchedulingCycle(SchedulingProfile(default_plugins(None)), cache, lambda count: 0).schedule_pod(
        web_pod("p", **incoming)
    )
    assert decision.reason == f"0/2 nodes are available: {message}"


def test_the_node_affinity_of_a_profile_has_its_own_message():
    terms = {"nodeSelectorTerms": [{"matchExpressions": [{"key": ZONE, "operator": "Exists"}]}]}
    cache, arguments = Cache(), {"NodeAffinity": {"added_affinity": {REQUIRED: terms}}}
    cache.set_node({"metadata": {"name": "a"}, "status": {"allocatable": {"pods": "9"}}})
    decision = SchedulingCycle(
        SchedulingProfile(default_plugins(None, arguments)), cache, lambda count: 0
    ).schedule_pod(web_pod("p"))
    assert decision.reason.startswith(
        "0/1 nodes are available: 1 node(s) didn't match scheduler-enforced node affinity. "
    )
