"""NodeResourcesBalancedAllocation: prefers nodes on which the pod balances the utilization of resources.

By default, the resources are CPU and memory.

Up to Kubernetes 1.35, the score is the balance with the pod: 100 for equal utilization, and 50 for a full and an idle
resource. From 1.36 on, it is the change of the balance: 75 if the pod leaves the balance unchanged, 100 for the greatest
improvement, and 50 for the greatest deterioration. A pod without requests scores 0 on every node.

Upstream: pkg/scheduler/framework/plugins/noderesources/balanced_allocation.go.
"""

from __future__ import annotations

from collections.abc import Hashable, Sequence

from apiserver.features import is_enabled
from apiserver.scheduler.cache.node_info import NodeInfo
from apiserver.scheduler.cache.node_usage import balance
from apiserver.scheduler.cache.pod_info import PodInfo
from apiserver.scheduler.config import decoded
from apiserver.scheduler.framework import CycleState, Reads
from apiserver.scheduler.plugins.node_resources_fit import ALWAYS_SCORED, SCORED_RESOURCES

UNCHANGED_TWICE = 150
"""Twice the score of a pod that leaves the balance unchanged. The change of the balance, from -50 to 50, is added to it."""


class NodeResourcesBalancedAllocation:
    """The NodeResourcesBalancedAllocation plugin.

    Attributes:
        resources: The names of the resources that are balanced.
        scores_change: Whether the score is the change of the balance, as from Kubernetes 1.36 on.
    """

    name = "NodeResourcesBalancedAllocation"
    events = ()

    def __init__(self, resources: Sequence[decoded.ResourceSpec] = ()) -> None:
        self.resources = tuple(resource.get("name", "") for resource in resources) or SCORED_RESOURCES
        self.scores_change = is_enabled("BalanceChangeScored")

    def sign(self, pod: PodInfo) -> Hashable:
        return tuple(pod.requests.items())

    def reads(self, pod: PodInfo) -> Reads:
        return Reads.RESOURCES

    def score(self, state: CycleState, pod: PodInfo, node: NodeInfo) -> int:
        if not any(map(pod.requests.get, self.resources)):
            return 0
        # The utilization of each resource that the node has, from 0 to 1.
        with_pod = []
        without_pod = []
        for name in self.resources:
            amount = pod.requests.get(name, 0)
            capacity = node.allocatable.get(name, 0)
            if capacity and (amount or name in ALWAYS_SCORED):
                requested = node.requested.get(name, 0)
                with_pod.append(min((requested + amount) / capacity, 1.0))
                without_pod.append(min(requested / capacity, 1.0))
        if self.scores_change:
            return (UNCHANGED_TWICE + balance(with_pod) - balance(without_pod)) // 2
        return balance(with_pod)
