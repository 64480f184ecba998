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

    def score(self, state: CycleState, pod: PodInfo, node: NodeInfo) -> int:
        if not any(map(pod.requests.get, self._resources)):
            return 0
        resources = [name for name in self._resources if name in ALWAYS_SCORED or pod.requests.get(name)]
        with_pod = _balance(node, resources, pod.requests)
        if not self._scores_change:
            return with_pod
        return MAX_NODE_SCORE // 2 + (MAX_NODE_SCORE // 2 + with_pod - _balance(node, resources, {})) // 2


def _balance(node: NodeInfo, resources: Sequence[str], extra: Mapping[str, int]) -> int:
    """Returns the balance with `extra` requests added: 100 for equal utilization, 50 for a full and an idle resource."""
    shares = []
    for resource in resources:
        capacity = node.allocatable.get(resource, 0)
        if capacity:
            requested = node.requested.get(resource, 0) + extra.get(resource, 0)
            shares.append(min(requested / capacity, 1.0))
    if len(shares) > 2:
        mean = sum(shares) / len(shares)
        deviation = sqrt(sum((share - mean) ** 2 for share in shares) / len(shares))
    else:  # the standard deviation of two numbers is half their difference; for a single number it is 0
        deviation = abs(shares[0] - shares[-1]) / 2 if shares else 0.0
    return int((1 - deviation) * MAX_NODE_SCORE)
