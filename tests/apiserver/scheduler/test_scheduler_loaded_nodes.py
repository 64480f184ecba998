"""The passes of the resource plugins over many nodes give the results of their methods for one node."""

from __future__ import annotations

from random import Random
from typing import Any

import pytest

from apiserver.features import find_features, using_features
from apiserver.scheduler import NodeInfo, PodInfo, simulate
from apiserver.scheduler.plugins import NodeResourcesBalancedAllocation, NodeResourcesFit
from tests import builders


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


@pytest.mark.parametrize(("version", "strategy"), [("1.34", "MostAllocated"), ("1.37", "LeastAllocated")])
def test_a_pass_has_the_results_of_each_node(version: str, strategy: str):
    rng = Random(1)
    nodes = []
    for number in range(200):
        allocatable = {
            "cpu": rng.choice("012445"),
            "memory": rng.choice(["0", "1G", "4Gi", "10G", str(2**60 - 1)]),
            "pods": rng.choice("299"),
            "example.com/gpu": rng.choice("02"),
        }
        nodes.append(NodeInfo(make_node(f"n{number}", **allocatable)))
        pods = [PodInfo(make_pod(f"p{index}", **random_requests(rng))) for index in range(rng.randint(1, 3))]
        for pod in pods:
            nodes[-1].add_pod(pod)
        if rng.random() < 0.5:
            nodes[-1].remove_pod(pods[0].key)

    with using_features(find_features(version)):
        fit, balanced = NodeResourcesFit({"type": strategy}), NodeResourcesBalancedAllocation()
    for _ in range(40):
        pod = PodInfo(make_pod("new", **random_requests(rng)))
        assert fit.filter_nodes({}, pod, nodes) == [fit.filter({}, pod, node) for node in nodes]
        assert fit.score_nodes({}, pod, nodes) == [fit.score({}, pod, node) for node in nodes]
        assert balanced.score_nodes({}, pod, nodes) == [balanced.score({}, pod, node) for node in nodes]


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
