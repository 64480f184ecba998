"""The scheduler's caches never change a decision.

Each test changes one field at a time: of the pending pod, of a node, or of a bound pod. A scheduler that has just decided for
the unchanged objects must then decide like a new one. So a signature or an invalidation that ignores a field fails here.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import pytest

from apiserver.scheduler import PodInfo
from apiserver.scheduler.cache.cache import Cache
from apiserver.scheduler.cache.pod_info import key_of
from apiserver.scheduler.cycle.cycle import SchedulingCycle
from apiserver.scheduler.plugins import default_plugins
from apiserver.scheduler.runtime.profile import SchedulingProfile
from tests.apiserver.scheduler.reference import HOSTNAME, PREFERRED, REQUIRED, ZONE
from tests.helpers import builders

pytestmark = pytest.mark.usefixtures("default_version")

Object = dict[str, Any]
ABSENT = sentinel("ABSENT")
OTHER_VALUES: dict[str, list[Any]] = {
    **dict.fromkeys(
        ["tolerations", "nodeSelector", "nodeAffinity", "taints", "unschedulable", "images", "ownerReferences"],
        [ABSENT],
    ),
    **dict.fromkeys(["matchLabelKeys", "namespaces", "minDomains", "initContainers", "overhead", "ports"], [ABSENT]),
    **dict.fromkeys(["nodeAffinityPolicy", "nodeTaintsPolicy"], ["Ignore"]),
    "color": ["blue"],
    "cpu": ["100m", "3"],
    "deletionTimestamp": ["2023-11-14T22:13:20Z"],
    "effect": ["NoExecute", "PreferNoSchedule"],
    "example.com/gpu": ["2"],
    "hostIP": ["10.0.0.2"],
    "hostPort": [81],
    "image": ["small"],
    "key": ["other"],
    "maxSkew": [3],
    "memory": ["3Gi"],
    "namespace": ["other"],
    "operator": ["Exists"],
    "pods": ["1"],
    "protocol": ["UDP"],
    "sizeBytes": [500 << 20],
    "topologyKey": [HOSTNAME],
    "uid": ["other"],
    "value": ["other"],
    "values": [["b"]],
    "weight": [90],
    "whenUnsatisfiable": ["ScheduleAnyway"],
    ZONE: ["c"],
}
"""For each name of a field, the values that replace its value."""


def vary(value: Any) -> Iterator[Any]:
    """Yields copies of a value that each differ from it in one field."""
    if isinstance(value, list):
        for index, item in enumerate(value):
            if len(value) > 1:
                yield [*value[:index], *value[index + 1 :]]
            for other in vary(item):
                yield [*value[:index], other, *value[index + 1 :]]
    elif isinstance(value, dict):
        for name, field in value.items():
            for other in (*OTHER_VALUES.get(name, ()), *vary(field)):
                if other is ABSENT:
                    yield {kept: value[kept] for kept in value if kept != name}
                elif other != field:
                    yield {**value, name: other}


def make_node(name: str, zone: str, **spec: Any) -> Object:
    allocatable = {"cpu": "4", "memory": "4Gi", "pods": "10", "example.com/gpu": "1"}
    status: Object = {"allocatable": allocatable}
    if zone == "a":
        status["images"] = [{"names": ["large:latest"], "sizeBytes": 2000 << 20}]
    return builders.node(
        name, metadata={"labels": {HOSTNAME: name, ZONE: zone, "is-busy": str(name == "busy")}}, status=status, **spec
    )


def make_pod(name: str, *, metadata: Object | None = None, **spec: Any) -> Object:
    metadata = {"labels": {"color": "red"}, "deletionTimestamp": None, **(metadata or {})}
    return builders.pod(name, metadata=metadata, **{"containers": [{"name": "c", "image": "large"}], **spec})


TAINT = {"key": "k", "value": "v", "effect": "NoSchedule"}
TOLERATIONS = [
    {"operator": "Equal", **TAINT},
    {"key": "node.kubernetes.io/unschedulable", "operator": "Exists", "effect": "NoSchedule"},
]
PORT = {"containerPort": 80, "hostPort": 80, "hostIP": "10.0.0.1", "protocol": "TCP"}
OWNED = {"ownerReferences": [{"kind": "ReplicaSet", "uid": "rs", "controller": True}]}
IN_A = {"matchExpressions": [{"key": ZONE, "operator": "In", "values": ["a"]}]}
NODE_AFFINITY = {"nodeAffinity": {REQUIRED: {"nodeSelectorTerms": [IN_A]}}}
RED = {"topologyKey": ZONE, "labelSelector": {"matchLabels": {"color": "red"}}}
PREFERENCES = [
    {"weight": 10, "podAffinityTerm": RED},
    {"weight": 20, "podAffinityTerm": {**RED, "topologyKey": HOSTNAME}},
]
SPREAD = {
    "maxSkew": 1,
    "whenUnsatisfiable": "DoNotSchedule",
    "nodeAffinityPolicy": "Honor",
    "nodeTaintsPolicy": "Honor",
}
BY_COLOR = {"topologyKey": ZONE, "labelSelector": {}, "matchLabelKeys": ["color"]}

NODES = [
    make_node("busy", "a"),
    make_node("free", "a"),
    make_node("tainted", "b", taints=[TAINT]),
    make_node("cordoned", "c", unschedulable=True, taints=[TAINT]),
]
BOUND = make_pod(
    "bound",
    metadata=OWNED,
    nodeName="busy",
    containers=[{"name": "c", "ports": [PORT], "resources": {"requests": {"cpu": "2", "memory": "1Gi"}}}],
    affinity={"podAntiAffinity": {PREFERRED: PREFERENCES[1:]}},
)
PENDING = {
    "tolerations": make_pod("p", tolerations=TOLERATIONS),
    "ports": make_pod("p", containers=[{"name": "c", "ports": [PORT]}]),
    "requests": make_pod(
        "p",
        containers=builders.requesting(**{"cpu": "1", "memory": "1Gi", "example.com/gpu": "1"}),
        initContainers=builders.requesting(cpu="1500m"),
        overhead={"memory": "1Gi"},
    ),
    "default requests": make_pod("p", containers=[*builders.requesting(cpu="1"), {"name": "without"}]),
    "node selector": make_pod("p", tolerations=[{"operator": "Exists"}], nodeSelector={ZONE: "a"}),
    "node affinity": make_pod("p", tolerations=[{"operator": "Exists"}], affinity=NODE_AFFINITY),
    "preferred nodes": make_pod(
        "p",
        tolerations=[{"operator": "Exists"}],
        affinity={"nodeAffinity": {PREFERRED: [{"weight": 10, "preference": IN_A}]}},
    ),
    "pod affinity": make_pod("p", affinity={"podAffinity": {REQUIRED: [{**RED, "namespaces": ["default"]}]}}),
    "pod anti-affinity": make_pod("p", affinity={"podAntiAffinity": {REQUIRED: [RED]}}),
    "preferred pods": make_pod("p", tolerations=TOLERATIONS, affinity={"podAffinity": {PREFERRED: PREFERENCES}}),
    "spread over tainted nodes": make_pod("p", tolerations=TOLERATIONS, topologySpreadConstraints=[SPREAD | RED]),
    "spread over selected nodes": make_pod(
        "p", tolerations=TOLERATIONS, affinity=NODE_AFFINITY, topologySpreadConstraints=[SPREAD | BY_COLOR]
    ),
    "spread over enough domains": make_pod("p", topologySpreadConstraints=[SPREAD | RED | {"minDomains": 2}]),
    "default spread": make_pod("p", metadata=OWNED, tolerations=TOLERATIONS, nodeSelector={"is-busy": "False"}),
}


class Decider:
    def __init__(self, nodes: list[Object], bound: Object) -> None:
        self.cache = Cache()
        for node in nodes:
            self.cache.set_node(node)
        self.cache.set_pod(PodInfo(bound))
        self._cycle = SchedulingCycle(SchedulingProfile(default_plugins(None)), self.cache, lambda count: 0)

    def decide(self, pod: Object) -> dict[str, dict[str, int]] | str:
        """Returns the scores of all feasible nodes, or the reason why there is none."""
        info = PodInfo(pod)
        result = self._cycle.schedule_pod(info)
        assert not result.failed, result.reason
        if result.node_name is None:
            return result.reason
        return self._cycle.explain(info, result.node_name, runners_up=len(NODES))

    def replace_bound_pod(self, old: Object, new: Object) -> None:
        """Does what the scheduler does with an event of its informer."""
        if key_of(old) != key_of(new):
            self.cache.remove_pod(key_of(old))
        if not self.cache.refresh(key_of(new), new):
            self.cache.set_pod(PodInfo(new))


@pytest.mark.parametrize("name", PENDING)
def test_a_pod_that_differs_in_one_field_gets_its_own_results(name: str):
    pod, warm = PENDING[name], Decider(NODES, BOUND)
    original = warm.decide(pod)
    decisions = []
    for other in vary(pod):
        decisions.append(Decider(NODES, BOUND).decide(other))
        assert warm.decide(other) == decisions[-1], other
    assert any(decision != original for decision in decisions), "no field matters in this cluster"


READERS = [
    PENDING[name] for name in ("ports", "requests", "preferred pods", "spread over tainted nodes", "default spread")
]
"""Pods that together read all fields of the cluster."""


@pytest.mark.parametrize("index", [0, 3])
def test_a_change_of_one_field_of_a_node_invalidates_the_results(index: int):
    warm = Decider(NODES, BOUND)
    for node in vary(NODES[index]):
        warm.cache.set_node(NODES[index])
        for pod in READERS:
            warm.decide(pod)
        warm.cache.set_node(node)
        cold = Decider([*NODES[:index], node, *NODES[index + 1 :]], BOUND)
        assert list(map(warm.decide, READERS)) == list(map(cold.decide, READERS)), node


def test_a_change_of_one_field_of_a_bound_pod_invalidates_the_results():
    warm = Decider(NODES, BOUND)
    for bound in vary(BOUND):
        for pod in READERS:
            warm.decide(pod)
        warm.replace_bound_pod(BOUND, bound)
        cold = Decider(NODES, bound)
        assert list(map(warm.decide, READERS)) == list(map(cold.decide, READERS)), bound
        warm.replace_bound_pod(bound, BOUND)
