"""NodeResourcesFit: filters out nodes with insufficient resources, and scores the rest by a strategy.

    LeastAllocated            prefers emptier nodes (the default)
    MostAllocated             prefers fuller nodes, so that others stay empty
    RequestedToCapacityRatio  by a curve: [{utilization: 0, score: 0}, {utilization: 100, score: 10}] prefers full nodes

The arguments are those of kube-scheduler's NodeResourcesFitArgs.

Upstream: pkg/scheduler/framework/plugins/noderesources.
"""

from __future__ import annotations

from collections.abc import Hashable

from apiserver.objects.semantics.resources import Resources, is_native, pod_requests
from apiserver.scheduler.cache.node_info import NodeInfo
from apiserver.scheduler.cache.pod_info import NON_ZERO_REQUESTS, PodInfo
from apiserver.scheduler.config import decoded
from apiserver.scheduler.dra.device_claims import DeviceClaims
from apiserver.scheduler.framework import (
    MAX_NODE_SCORE,
    SUCCESS,
    CycleState,
    Reads,
    Status,
    unresolvable,
    unschedulable,
)
from apiserver.scheduler.plugins.helpers.shapes import build_shape_scorer

SCORED_RESOURCES = ("cpu", "memory")
ALWAYS_SCORED = (*SCORED_RESOURCES, "ephemeral-storage")
"""The resources that count for a score even if the pod does not request them."""


def _least_allocated(requested: int, capacity: int) -> int:
    if requested > capacity:
        return 0
    return (capacity - requested) * MAX_NODE_SCORE // capacity


def _most_allocated(requested: int, capacity: int) -> int:
    if requested > capacity:
        return MAX_NODE_SCORE
    return requested * MAX_NODE_SCORE // capacity


def scored_requests(pod: PodInfo) -> Resources:
    """Returns the requests with which a pod is scored while it is being scheduled.

    Upstream's NewFit does not pass the gate PodLevelResources to its scorer. So pod-level requests count in the filter, and
    once the pod is on a node, but the pod's own score uses the requests of its containers.
    """
    if not pod.spec.get("resources"):
        return pod.scored
    return pod_requests({**pod.spec, "resources": None}, NON_ZERO_REQUESTS)


class NodeResourcesFit:
    """The NodeResourcesFit plugin.

    Attributes:
        strategy: The type of the scoring strategy, such as "LeastAllocated".
        weights: The scored resources, each with its weight.
    """

    name = "NodeResourcesFit"
    events = ("Node/Add", "Node/Update", "Pod/ScaleDown", "Pod/Delete")

    def __init__(
        self,
        scoring_strategy: decoded.ScoringStrategy | None = None,
        ignored_resources: list[str] | None = None,
        ignored_resource_groups: list[str] | None = None,
        devices: DeviceClaims | None = None,
    ) -> None:
        strategy = scoring_strategy or {}
        self.strategy: str = strategy.get("type") or "LeastAllocated"
        resources = strategy.get("resources") or [{"name": name} for name in SCORED_RESOURCES]
        self.weights = [(resource.get("name", ""), resource.get("weight", 1)) for resource in resources]
        self._ignored = ignored_resources or []
        self._ignored_groups = ignored_resource_groups or []
        self._devices = devices or DeviceClaims()
        self._has_shape = self.strategy == "RequestedToCapacityRatio"
        if self._has_shape:
            self._scorer = build_shape_scorer(strategy["requestedToCapacityRatio"]["shape"])
        else:
            self._scorer = _least_allocated if self.strategy == "LeastAllocated" else _most_allocated

    def sign(self, pod: PodInfo) -> Hashable:
        provided = pod.requests.keys() & self._devices.resources.keys()
        return (*pod.requests.items(), *scored_requests(pod).items(), *provided)

    def reads(self, pod: PodInfo) -> Reads:
        return Reads.RESOURCES

    def filter(self, state: CycleState, pod: PodInfo, node: NodeInfo) -> Status:
        reasons = ["Too many pods"] if len(node.pods) >= node.allocatable.get("pods", 0) else []
        is_too_small = False  # whether the pod would not even fit on the empty node
        for name, amount in pod.requests.items():
            capacity = node.allocatable.get(name, 0)
            if not amount or amount <= capacity - node.requested.get(name, 0):
                continue
            if not self._is_ignored(name) and not self._is_provided_by_dra(name, node):
                reasons.append(f"Insufficient {name}")
                is_too_small |= amount > capacity
        if not reasons:
            return SUCCESS
        return (unresolvable if is_too_small else unschedulable)("\n".join(reasons))

    def shortages(self, pod: PodInfo, name: str, nodes: list[NodeInfo]) -> list[int]:
        """Returns all that `filter` reads of one resource, as a small number for each node. The name "pods" counts pods."""
        if name == "pods":
            return [int(len(node.pods) >= node.allocatable.get(name, 0)) for node in nodes]
        amount = pod.requests[name]
        shortages = []
        for node in nodes:
            capacity = node.allocatable.get(name, 0)
            if amount <= capacity - node.requested.get(name, 0):
                shortages.append(0)
            elif amount <= capacity:
                shortages.append(1)  # other pods use the resource
            elif capacity:
                shortages.append(2)  # the node is too small
            else:
                shortages.append(3)  # the node does not have the resource, but DRA may provide it
        return shortages

    def node_hint(self, pod: PodInfo, old: NodeInfo | None, new: NodeInfo) -> bool:
        """Returns whether the node is new or has grown, and the pod would fit on it if it were empty."""
        if old is not None:
            names = ["pods", *(name for name, amount in pod.requests.items() if amount)]
            if all(new.allocatable.get(name, 0) <= old.allocatable.get(name, 0) for name in names):
                return False
        return self.filter({}, pod, NodeInfo(new.node)).ok

    def _is_ignored(self, name: str) -> bool:
        """Returns whether the arguments exclude the resource. Only extended resources can be excluded."""
        return (name in self._ignored or name.partition("/")[0] in self._ignored_groups) and not is_native(name)

    def _is_provided_by_dra(self, name: str, node: NodeInfo) -> bool:
        """Returns whether DynamicResources provides the resource, because no device plugin on the node does."""
        return name in self._devices.resources and not node.allocatable.get(name)

    def score(self, state: CycleState, pod: PodInfo, node: NodeInfo) -> int:
        return self._score(scored_requests(pod), node)

    def _score(self, requests: Resources, node: NodeInfo) -> int:
        total = weights = 0
        for name, weight in self.weights:
            capacity = node.allocatable.get(name, 0)
            if capacity and (name in ALWAYS_SCORED or requests.get(name)):
                score = self._scorer(node.scored.get(name, 0) + requests.get(name, 0), capacity)
                if score or not self._has_shape:  # upstream's buildRequestedToCapacityRatioScorerFunction skips zeros
                    total += score * weight
                    weights += weight
        if not weights:
            return 0
        if self._has_shape:  # only RequestedToCapacityRatio rounds
            return (2 * total + weights) // (2 * weights)
        return total // weights

    def score_nodes(self, state: CycleState, pod: PodInfo, nodes: list[NodeInfo]) -> list[int]:
        requests = scored_requests(pod)
        return [self._score(requests, node) for node in nodes]
