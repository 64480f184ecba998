"""The scheduler makes the same decisions as reference.py while nodes and pods are added, changed and removed."""

from __future__ import annotations

from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from apiserver.scheduler import PodInfo
from apiserver.scheduler.cache.cache import Cache
from apiserver.scheduler.cache.pod_info import key_of
from apiserver.scheduler.cycle.cycle import SchedulingCycle
from apiserver.scheduler.node_to_status import Nomination
from apiserver.scheduler.plugins import default_plugins
from apiserver.scheduler.runtime.profile import SchedulingProfile
from tests.apiserver.scheduler.reference import HOSTNAME, PREFERRED, REQUIRED, ZONE, decide, preempt
from tests.helpers.repetitions import more_examples

pytestmark = pytest.mark.usefixtures("default_version")

Object = dict[str, Any]


def optional(field: str, *values: Any) -> st.SearchStrategy[Object]:
    """Generates {field: one of the values}, but {} in three of four cases, so that most pods fit on most nodes."""
    return st.sampled_from([{}] * 3 * len(values) + [{field: value} for value in values])


def merge(*strategies: st.SearchStrategy[Object]) -> st.SearchStrategy[Object]:
    return st.tuples(*strategies).map(lambda found: {key: value for fields in found for key, value in fields.items()})


ZONE_A = {"matchExpressions": [{"key": ZONE, "operator": "In", "values": ["a"]}]}
NOT_B = {"matchExpressions": [{"key": ZONE, "operator": "NotIn", "values": ["b"]}]}
PREFERENCES = [{"weight": 7, "preference": ZONE_A}, {"weight": 3, "preference": NOT_B}]
KEYS = st.sampled_from([ZONE, ZONE, HOSTNAME])
COLORS = st.sampled_from(
    [
        {"matchLabels": {"color": "red"}},
        {"matchLabels": {"color": "blue"}},
        {},
        {"matchExpressions": [{"key": "color", "operator": "In", "values": ["blue", "red"]}]},
        {"matchExpressions": [{"key": "color", "operator": "NotIn", "values": ["red"]}]},
    ]
)
TERMS = st.fixed_dictionaries(
    {"topologyKey": KEYS, "labelSelector": COLORS}, optional={"namespaces": st.just(["d", "e"])}
)
RULES = st.fixed_dictionaries(
    {},
    optional={
        REQUIRED: st.lists(TERMS, min_size=1, max_size=2),
        PREFERRED: st.lists(
            st.fixed_dictionaries({"weight": st.sampled_from([1, 50]), "podAffinityTerm": TERMS}),
            min_size=1,
            max_size=2,
        ),
    },
)
NODE_RULES = {REQUIRED: {"nodeSelectorTerms": [NOT_B]}, PREFERRED: PREFERENCES}
AFFINITY = st.fixed_dictionaries(
    {},
    optional={
        "nodeAffinity": st.sampled_from([NODE_RULES, {PREFERRED: PREFERENCES}]),
        "podAffinity": RULES,
        "podAntiAffinity": RULES,
    },
)
SPREADS = st.fixed_dictionaries(
    {
        "maxSkew": st.sampled_from([1, 1, 2]),
        "topologyKey": KEYS,
        "whenUnsatisfiable": st.sampled_from(["DoNotSchedule", "ScheduleAnyway"]),
        "labelSelector": COLORS,
    },
    optional={
        "minDomains": st.just(3),
        "nodeAffinityPolicy": st.sampled_from(["Honor", "Ignore"]),
        "nodeTaintsPolicy": st.sampled_from(["Honor", "Ignore"]),
    },
)

LABELS = st.sampled_from([{}, {ZONE: "a"}, {ZONE: "b"}, {ZONE: "c"}])
NODE_SPECS = merge(
    optional("unschedulable", True),
    optional("taints", [{"key": "k", "effect": "NoSchedule"}], [{"key": "s", "effect": "PreferNoSchedule"}]),
)
ALLOCATABLE = st.sampled_from(
    [{"cpu": "1", "memory": "2Gi", "pods": "3"}, {"cpu": "4", "memory": "4Gi", "pods": "110"}]
)
IMAGES = [{"names": ["large:latest"], "sizeBytes": 1200 << 20}, {"names": ["small:latest"], "sizeBytes": 90 << 20}]
STATUS = merge(
    ALLOCATABLE.map(lambda allocatable: {"allocatable": allocatable}), optional("images", IMAGES, IMAGES[:1])
)
POD_SPECS = merge(
    optional("tolerations", [{"operator": "Exists"}], [{"key": "s", "operator": "Exists"}]),
    optional("nodeSelector", {ZONE: "a"}),
    st.sampled_from([{}, {}, {"priority": 5}, {"priority": 9}]),
    st.fixed_dictionaries(
        {}, optional={"affinity": AFFINITY, "topologySpreadConstraints": st.lists(SPREADS, min_size=1, max_size=2)}
    ),
)
CONTAINERS = merge(
    st.sampled_from([{"resources": {"requests": r}} for r in ({}, {"cpu": "300m"}, {"cpu": "1", "memory": "1Gi"})]),
    optional("image", "large", "small"),
    optional("ports", [{"hostPort": 80, "containerPort": 80}]),
)
NODES = st.tuples(LABELS, NODE_SPECS, STATUS)
METADATA = merge(
    st.sampled_from([{}, {"labels": {"color": "red"}}, {"labels": {"color": "blue"}}]),
    optional("namespace", "e"),
    optional("ownerReferences", *([{"kind": "ReplicaSet", "uid": uid, "controller": True}] for uid in ("rs", "other"))),
)


class Comparison:
    """Holds the same cluster twice: as plain objects for the reference, and in the scheduler's cache."""

    def __init__(self) -> None:
        self.nodes: dict[str, Object] = {}
        self.pods: list[Object] = []
        self.cache = Cache()
        self.decider = SchedulingCycle(SchedulingProfile(default_plugins(None)), self.cache, self.pick)
        self.best_count = 1
        self.created = 0

    def set_node(self, number: int, node: tuple[Object, Object, Object]) -> None:
        name, (labels, spec, status) = f"n{number}", node
        labels = {HOSTNAME: name, **labels}
        self.nodes[name] = {"metadata": {"name": name, "labels": labels}, "spec": spec, "status": status}
        self.cache.set_node(self.nodes[name])

    def remove_node(self, number: int) -> None:
        if self.nodes.pop(f"n{number}", None):
            self.cache.remove_node(f"n{number}")

    def remove_pod(self, number: int) -> None:
        if self.pods:
            self.cache.remove_pod(key_of(self.pods.pop(number % len(self.pods))))

    def add_pods(self, count: int, metadata: Object, container: Object, spec: Object) -> None:
        for _ in range(count):
            self.created += 1
            named = {"namespace": "d", "name": f"p{self.created}", "uid": f"u{self.created}", **metadata}
            self.place({"metadata": named, "spec": {"containers": [container], **spec}})

    def check_victims(self, pod: Object, nomination: Nomination) -> None:
        """Compares the victims of preemption, and removes them at once."""
        possible = preempt(pod, list(self.nodes.values()), self.pods)
        if not nomination.node_name:
            assert not possible
            return
        names = [victim.key.name for victim in nomination.victims]
        assert names == possible[nomination.node_name]
        for victim in nomination.victims:
            self.cache.remove_pod(victim.key)
        self.pods = [other for other in self.pods if other["metadata"]["name"] not in names]

    def pick(self, count: int) -> int:
        """Chooses one of `count` equally good nodes for the scheduler."""
        self.best_count = count
        return self.created % count

    def place(self, pod: Object) -> None:
        """Lets both decide, compares the results, and places the pod on the scheduler's node."""
        expected = decide(pod, list(self.nodes.values()), self.pods)
        info = PodInfo(pod)
        decision = self.decider.schedule_pod(info)
        if decision.node_name is None:
            assert expected.best == []
            assert decision.reason.partition(" preemption: ")[0] == expected.reason
            self.check_victims(pod, decision.nomination)
            return
        assert decision.node_name in expected.best
        assert self.best_count == len(expected.best)
        assert sum(self.decider.explain(info, decision.node_name)[decision.node_name].values()) == expected.score
        self.cache.assume(info, decision.node_name)
        self.pods.append({**pod, "spec": {**pod["spec"], "nodeName": decision.node_name}})


STEPS = st.one_of(
    st.tuples(st.just(Comparison.set_node), st.integers(0, 5), NODES),
    st.tuples(st.just(Comparison.remove_node), st.integers(0, 5)),
    st.tuples(st.just(Comparison.add_pods), st.integers(1, 4), METADATA, CONTAINERS, POD_SPECS),
    st.tuples(st.just(Comparison.remove_pod), st.integers(0, 20)),
)


@more_examples(3)
@given(st.lists(NODES, min_size=2, max_size=5), st.lists(STEPS, min_size=5, max_size=25))
def test_decisions_equal_those_of_the_reference(nodes: list[tuple[Object, ...]], steps: list[tuple[Any, ...]]):
    comparison = Comparison()
    for number, node in enumerate(nodes):
        comparison.set_node(number, node)
    for step, *arguments in steps:
        step(comparison, *arguments)
