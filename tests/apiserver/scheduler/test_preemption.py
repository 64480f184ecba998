"""Preemption: which pods are removed for a pod with a higher priority."""

from __future__ import annotations

from typing import Any

import pytest

from apiserver.scheduler import PodInfo
from apiserver.scheduler.cache.cache import Cache
from apiserver.scheduler.cycle.cycle import ScheduleResult, SchedulingCycle
from apiserver.scheduler.plugins import default_plugins
from apiserver.scheduler.runtime.profile import SchedulingProfile
from tests.apiserver.scheduler.informers import fill_informers
from tests.helpers import builders


def ranked_pod(name: str, cpu: str = "1", priority: int = 0, start: str = "", **spec: Any) -> PodInfo:
    metadata = {"uid": name, "labels": {"app": name[0]}}
    status = {"startTime": start} if start else {}
    spec = {"containers": builders.requesting(cpu=cpu), "priority": priority, **spec}
    return PodInfo(builders.pod(name, namespace="d", metadata=metadata, status=status, **spec))


def budget(app: str, allowed: int) -> dict[str, Any]:
    selector = {"matchLabels": {"app": app}}
    return {
        "apiVersion": "policy/v1",
        "kind": "PodDisruptionBudget",
        "metadata": {"namespace": "d", "name": app},
        "spec": {"selector": selector},
        "status": {"disruptionsAllowed": allowed},
    }


def decide(incoming: PodInfo, *budgets: dict[str, Any], **nodes: list[PodInfo]) -> ScheduleResult:
    """Decides for a cluster of nodes with 2 CPUs each. `nodes` holds the pods on each node."""
    cache = Cache()
    for name, pods in nodes.items():
        cache.set_node({"metadata": {"name": name}, "status": {"allocatable": {"cpu": "2", "pods": "10"}}})
        for each in pods:
            cache.set_pod(each.on_node(name))
    profile = SchedulingProfile(default_plugins(None))
    fill_informers(profile, budgets)
    return SchedulingCycle(profile, cache, lambda count: 0).schedule_pod(incoming)


def victims(decision: ScheduleResult) -> tuple[str | None, list[str]]:
    """Returns the nominated node and the names of the victims."""
    return decision.nomination.node_name, [victim.key.name for victim in decision.nomination.victims]


HIGH = ranked_pod("high", priority=100)


@pytest.mark.parametrize(
    ("nodes", "expected"),
    [
        ({"n": [ranked_pod("a"), ranked_pod("b", priority=5)]}, ("n", ["a"])),
        ({"n": [ranked_pod("a", "500m"), ranked_pod("b", "1500m", 5)]}, ("n", ["b"])),
        ({"n": [ranked_pod("a", "2", 5)], "m": [ranked_pod("b", "2", 1)]}, ("m", ["b"])),
        (
            {
                "n": [ranked_pod("a", "500m"), ranked_pod("b", "500m"), ranked_pod("c", "1", 100)],
                "m": [ranked_pod("d", "2")],
            },
            ("m", ["d"]),
        ),
        (
            {"n": [ranked_pod("a", "2", start="2026-01-01")], "m": [ranked_pod("b", "2", start="2026-01-02")]},
            ("m", ["b"]),
        ),
        ({"n": [ranked_pod("a", "2", 100)]}, ("", [])),
    ],
    ids=[
        "lower priority first",
        "as few as possible",
        "lowest maximum priority",
        "lowest sum of priorities",
        "latest start",
        "equal priority",
    ],
)
@pytest.mark.usefixtures("default_version")
def test_the_least_important_pods_are_removed(nodes: dict[str, list[PodInfo]], expected: tuple[str | None, list[str]]):
    assert victims(decide(HIGH, **nodes)) == expected


@pytest.mark.usefixtures("default_version")
def test_disruption_budgets_are_violated_only_if_there_is_no_other_way():
    nodes = {"n": [ranked_pod("a", "2")], "m": [ranked_pod("b", "2", 5)]}
    assert victims(decide(HIGH, **nodes)) == ("n", ["a"])
    assert victims(decide(HIGH, budget("a", 0), **nodes)) == ("m", ["b"])
    assert victims(decide(HIGH, budget("a", 1), **nodes)) == ("n", ["a"])
    assert victims(decide(HIGH, budget("a", 0), n=[ranked_pod("a", "2")])) == ("n", ["a"])


@pytest.mark.parametrize(
    ("incoming", "message"),
    [
        (
            ranked_pod("p", preemptionPolicy="Never", priority=9),
            "preemption: not eligible due to preemptionPolicy=Never.",
        ),
        (ranked_pod("p"), "preemption: 0/1 nodes are available: 1 No preemption victims found for incoming pod."),
        (ranked_pod("p", "3", 9), "preemption: 0/1 nodes are available: 1 Preemption is not helpful for scheduling."),
        (
            ranked_pod("p", priority=9, nodeSelector={"no": "where"}),
            "preemption: 0/1 nodes are available: 1 Preemption is not helpful for scheduling.",
        ),
    ],
    ids=["never", "no victims", "too large", "unresolvable"],
)
@pytest.mark.usefixtures("default_version")
def test_the_message_says_why_preemption_does_not_help(incoming: PodInfo, message: str):
    assert decide(incoming, n=[ranked_pod("a", "2")]).reason.endswith(message)


@pytest.mark.usefixtures("default_version")
def test_resources_of_a_nominated_pod_are_reserved_against_lower_priorities():
    cache = Cache()
    for name in ("a", "b"):
        cache.set_node({"metadata": {"name": name}, "status": {"allocatable": {"cpu": "1", "pods": "10"}}})
    decider = SchedulingCycle(SchedulingProfile(default_plugins(None)), cache, lambda count: 0)
    cache.nominate(HIGH, "b")
    assert decider.schedule_pod(HIGH).node_name == "b"
    assert decider.schedule_pod(ranked_pod("low")).node_name == "a"
    cache.assume(ranked_pod("low"), "a")
    rejected = decider.schedule_pod(ranked_pod("lower"))
    assert rejected.reason.startswith("0/2 nodes are available: 2 Insufficient cpu.")
    assert decider.schedule_pod(ranked_pod("higher", priority=101)).node_name == "b"


@pytest.mark.usefixtures("default_version")
def test_pods_do_not_count_on_resources_freed_for_others():
    cache = Cache()
    cache.set_node({"metadata": {"name": "n"}, "status": {"allocatable": {"cpu": "2", "pods": "10"}}})
    for name in ("a", "b"):
        cache.assume(ranked_pod(name), "n")
    decider = SchedulingCycle(SchedulingProfile(default_plugins(None)), cache, lambda count: 0)
    found = []
    for name in ("x", "y", "z"):
        important = ranked_pod(name, priority=100)
        decision = decider.schedule_pod(important)
        found.append(victims(decision))
        if decision.nomination.node_name:
            cache.nominate(important, "n")
            for victim in decision.nomination.victims:
                cache.remove_pod(victim.key)
    assert found == [("n", ["b"]), ("n", ["a"]), ("", [])]
    assert decider.schedule_pod(ranked_pod("x", priority=100)).node_name == "n"
