"""The pass over many nodes gives the results of the resource plugins' methods for one node."""

from __future__ import annotations

from collections import Counter
from random import Random
from typing import Any

import pytest

from apiserver.features import find_features, using_features
from apiserver.scheduler import PodInfo, simulate
from apiserver.scheduler.cache.cache import Cache
from apiserver.scheduler.cache.node_sets import slots_of
from apiserver.scheduler.cycle.resource_pass import ResourcePass
from apiserver.scheduler.plugins import NodeResourcesBalancedAllocation, NodeResourcesFit
from tests.helpers import builders


def make_node(name: str, **allocatable: str) -> dict[str, Any]:
    return builders.node(name, status={"allocatable": {"cpu": "4", "memory": "4Gi", "pods": "10"} | allocatable})


def make_pod(name: str, node_name: str = "", **requests: str) -> dict[str, Any]:
    return builders.pod(name, nodeName=node_name, containers=builders.requesting(**requests))


def random_requests(rng: Random) -> dict[str, str]:
    """Returns round amounts, so that many percentages are whole numbers, where an error of rounding would show."""
    requests = {
        "cpu": f"{rng.randrange(0, 2100, 100)}m",
        "memory": rng.choice(["0", "1", "100M", "700M", "1Gi", "2Gi", str(2**58)]),
        "example.com/gpu": rng.choice("001"),
    }
    return {name: amount for name, amount in requests.items() if rng.random() < 0.8}


@pytest.mark.parametrize("node_types", [20, 200], ids=["equal nodes", "different nodes"])
@pytest.mark.parametrize(("version", "strategy"), [("1.34", "MostAllocated"), ("1.37", "LeastAllocated")])
def test_a_pass_has_the_results_of_each_node(version: str, strategy: str, node_types: int):
    cache = Cache()
    for number in range(200):
        rng = Random(number % node_types)
        allocatable = {
            "cpu": rng.choice("012445"),
            "memory": rng.choice(["0", "1G", "4Gi", "4Gi", "10G", "10G", str(2**60 - 1)]),
            "pods": rng.choice("299"),
            "example.com/gpu": rng.choice("012"),
        }
        cache.set_node(make_node(f"n{number}", **allocatable))
        for index in range(rng.randint(0, 2)):
            cache.set_pod(PodInfo(make_pod(f"p{number}-{index}", f"n{number}", **random_requests(rng))))

    with using_features(find_features(version)):
        fit, balanced = NodeResourcesFit({"type": strategy}), NodeResourcesBalancedAllocation()
    resource_pass = ResourcePass(cache, [fit, balanced])
    shortcuts_and_methods = [
        (resource_pass.shortcuts_for(fit).filter, fit.filter),
        (resource_pass.shortcuts_for(fit).score, fit.score),
        (resource_pass.shortcuts_for(balanced).score, balanced.score),
    ]

    def compare(pod: PodInfo, nodes: int) -> None:
        for shortcut, method in shortcuts_and_methods:
            for value, members in shortcut(pod, nodes).items():
                assert not members & ~nodes
                for slot in slots_of(members):
                    assert value == method({}, pod, cache.index.node_at(slot))
                    compared[method] += 1

    rng = Random(1)
    compared = Counter()
    for number in range(30):
        pod = PodInfo(make_pod("new", **random_requests(rng)))
        # The results of the last pass apply neither to more nodes, nor to changed nodes, nor to the next pod.
        compare(pod, rng.getrandbits(200))
        compare(pod, cache.index.all)
        cache.set_pod(PodInfo(make_pod(f"later-{number}", f"n{number}", cpu="300m")))
        compare(pod, cache.index.all)
    assert compared[fit.filter] > 30 * 2 * 200
    assert min(compared.values()) > 1000


@pytest.mark.pure
def test_the_plugins_are_not_called_for_each_of_many_different_nodes(monkeypatch: pytest.MonkeyPatch):
    """Half of the nodes have no room for the pod, as in a busy cluster."""
    calls = Counter()

    def count_calls(plugin: type, name: str) -> None:
        method = getattr(plugin, name)

        def counted(*arguments: Any) -> Any:
            calls[name] += 1
            return method(*arguments)

        monkeypatch.setattr(plugin, name, counted)

    count_calls(NodeResourcesFit, "filter")
    count_calls(NodeResourcesFit, "score_nodes")
    count_calls(NodeResourcesBalancedAllocation, "score")
    nodes = [make_node(f"n{number}") for number in range(200)]
    pods = [make_pod(f"p{number}", f"n{number}", cpu=f"{20 * number + 1}m", memory="1Gi") for number in range(200)]
    (placement,) = simulate(nodes, [*pods, make_pod("new", cpu="2", memory="1Gi")])
    assert placement.node
    assert calls == {"filter": 2}  # for one node with room, and for one that lacks CPU


def test_nodes_that_differ_only_in_the_default_requests_of_their_pods_get_different_scores():
    """A container without requests counts with 100m and 200Mi in the score, and one that requests 0 with nothing."""
    names = [f"n{number}" for number in range(10)]
    pods = [make_pod(f"on-{name}", name) for name in names if name != "n4"]
    pods.append(make_pod("on-n4", "n4", cpu="0", memory="0"))
    # Another pod on each node gives all nodes the same names in their sums of requests.
    pods = [make_pod(f"also-on-{name}", name, cpu="1", memory="1Gi") for name in names] + pods
    (placement,) = simulate(map(make_node, names), [*pods, make_pod("new", cpu="1", memory="1Gi")])
    assert placement.node == "n4"
    assert [scores["NodeResourcesFit"] for scores in placement.scores.values()] == [50, 46, 46, 46]


def test_the_emptiest_of_many_different_nodes_is_found():
    nodes = [make_node(f"n{number}", cpu="100") for number in range(1200)]
    used = {number: 20_000 + 10 * number for number in range(1200)} | {3: 100_000, 777: 1000}
    pods = [make_pod(f"p{number}", f"n{number}", cpu=f"{cpu}m", memory="1Gi") for number, cpu in used.items()]
    (placement,) = simulate(nodes, [*pods, make_pod("new", cpu="1", memory="1Gi")])
    assert placement.node == "n777"
    assert placement.scores["n777"]["NodeResourcesFit"] == (98 + 50) // 2
