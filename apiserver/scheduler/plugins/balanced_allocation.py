"""NodeResourcesBalancedAllocation: prefers nodes on which the pod balances the utilization of resources.

By default, the resources are CPU and memory.

Up to Kubernetes 1.35, the score is the balance with the pod: 100 for equal utilization, and 50 for a full and an idle
resource. From 1.36 on, it is the change of the balance: 75 if the pod leaves the balance unchanged, 100 for the greatest
improvement, and 50 for the greatest deterioration. A pod without requests scores 0 on every node.

Upstream: pkg/scheduler/framework/plugins/noderesources/balanced_allocation.go.
"""

from __future__ import annotations

from collections.abc import Hashable, Mapping, Sequence
from math import sqrt
from typing import Any

from apiserver.features import is_enabled
from apiserver.scheduler.framework import MAX_NODE_SCORE, CycleState
from apiserver.scheduler.node_info import NodeInfo
from apiserver.scheduler.plugin_results import Reads
from apiserver.scheduler.plugins.node_resources_fit import ALWAYS_SCORED, SCORED_RESOURCES
from apiserver.scheduler.pod_info import PodInfo


class NodeResourcesBalancedAllocation:
    name = "NodeResourcesBalancedAllocation"
    events = ()

    def __init__(self, resources: Sequence[Mapping[str, Any]] = ()) -> None:
        self._resources = [resource.get("name", "") for resource in resources] or SCORED_RESOURCES
        self._scores_change = is_enabled("BalanceChangeScored")

    def sign(self, pod: PodInfo) -> Hashable:
        return tuple(pod.requests.items())

    def reads(self, pod: PodInfo) -> Reads:
        return Reads.RESOURCES

    def score(self, state: CycleState, pod: PodInfo, node: NodeInfo) -> int:
        return self.score_nodes(state, pod, [node])[0]

    def score_nodes(self, state: CycleState, pod: PodInfo, nodes: list[NodeInfo]) -> list[int]:
        if not any(map(pod.requests.get, self._resources)):
            return [0] * len(nodes)
        requests = []
        for name in self._resources:
            if name in ALWAYS_SCORED or pod.requests.get(name):
                requests.append((name, pod.requests.get(name, 0)))

        scores = []
        for node in nodes:
            # The utilization of each resource that the node has, from 0 to 1.
            with_pod = []
            without_pod = []
            for name, amount in requests:
                capacity = node.allocatable.get(name, 0)
                if capacity:
                    requested = node.requested.get(name, 0)
                    with_pod.append((requested + amount) / capacity if requested + amount < capacity else 1.0)
                    without_pod.append(requested / capacity if requested < capacity else 1.0)
            score = _balance(with_pod)
            if self._scores_change:
                score = MAX_NODE_SCORE // 2 + (MAX_NODE_SCORE // 2 + score - _balance(without_pod)) // 2
            scores.append(score)
        return scores


def _balance(shares: list[float]) -> int:
    """Returns 100 if all resources have the same utilization, and 50 for a full and an idle resource."""
    if len(shares) == 2:  # the standard deviation of two numbers is half their difference
        deviation = abs(shares[0] - shares[1]) / 2
    elif len(shares) > 2:
        mean = sum(shares) / len(shares)
        deviation = sqrt(sum([(share - mean) ** 2 for share in shares]) / len(shares))
    else:
        deviation = 0.0
    return int((1 - deviation) * MAX_NODE_SCORE)
