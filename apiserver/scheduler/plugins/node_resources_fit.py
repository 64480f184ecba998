"""NodeResourcesFit: filters out nodes with insufficient resources, and scores the rest by a strategy.

    LeastAllocated            prefers emptier nodes (the default)
    MostAllocated             prefers fuller nodes, so that others stay empty
    RequestedToCapacityRatio  by a curve: [{utilization: 0, score: 0}, {utilization: 100, score: 10}] prefers full nodes

The arguments are those of kube-scheduler's NodeResourcesFitArgs.

Upstream: pkg/scheduler/framework/plugins/noderesources.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable
from itertools import pairwise
from math import ceil, floor
from typing import Any

from apiserver.objects.placement import Resources, is_native, pod_requests
from apiserver.scheduler.device_claims import DeviceClaims
from apiserver.scheduler.framework import MAX_NODE_SCORE, SUCCESS, CycleState, Status, unresolvable, unschedulable
from apiserver.scheduler.node_info import NodeInfo
from apiserver.scheduler.plugin_results import Reads
from apiserver.scheduler.pod_info import NON_ZERO_REQUESTS, PodInfo

SCORED_RESOURCES = ("cpu", "memory")
ALWAYS_SCORED = (*SCORED_RESOURCES, "ephemeral-storage")
"""The resources that count for a score even if the pod does not request them."""
MAX_SHAPE_SCORE = 10
"""Upstream's MaxCustomPriorityScore: the scale of the scores in a shape."""


def _least_allocated(requested: int, capacity: int) -> int:
    if requested > capacity:
        return 0
    return (capacity - requested) * MAX_NODE_SCORE // capacity


def _most_allocated(requested: int, capacity: int) -> int:
    if requested > capacity:
        return MAX_NODE_SCORE
    return requested * MAX_NODE_SCORE // capacity


def _requested_to_capacity_ratio(shape: list[dict[str, int]]) -> Callable[[int, int], int]:
    points = [(p.get("utilization", 0), p.get("score", 0) * (MAX_NODE_SCORE // MAX_SHAPE_SCORE)) for p in shape]

    def score(requested: int, capacity: int) -> int:
        used = min(requested * 100 // capacity, 100)
        if used <= points[0][0]:
            return points[0][1]
        for (low, low_score), (high, high_score) in pairwise(points):
            if used <= high:
                return low_score + int((high_score - low_score) * (used - low) / (high - low))
        return points[-1][1]

    return score


def _scored_requests(pod: PodInfo) -> Resources:
    """Returns the requests with which a pod is scored while it is being scheduled.

    Upstream's NewFit does not pass the gate PodLevelResources to its scorer. So pod-level requests count in the filter, and
    once the pod is on a node, but the pod's own score uses the requests of its containers.
    """
    if not pod.spec.get("resources"):
        return pod.scored
    return pod_requests({**pod.spec, "resources": None}, NON_ZERO_REQUESTS)


class NodeResourcesFit:
    """The NodeResourcesFit plugin."""

    name = "NodeResourcesFit"
    events = ("Node/Add", "Node/Update", "Pod/ScaleDown", "Pod/Delete")

    def __init__(
        self,
        scoring_strategy: dict[str, Any] | None = None,
        ignored_resources: list[str] | None = None,
        ignored_resource_groups: list[str] | None = None,
        devices: DeviceClaims | None = None,
    ) -> None:
        strategy = scoring_strategy or {}
        strategy_type = strategy.get("type") or "LeastAllocated"
        resources = strategy.get("resources") or [{"name": name} for name in SCORED_RESOURCES]
        self._weights = [(resource.get("name", ""), resource.get("weight", 1)) for resource in resources]
        self._ignored = ignored_resources or []
        self._ignored_groups = ignored_resource_groups or []
        self._devices = devices or DeviceClaims()
        self._has_shape = strategy_type == "RequestedToCapacityRatio"
        if self._has_shape:
            self._scorer = _requested_to_capacity_ratio(strategy["requestedToCapacityRatio"]["shape"])
        else:
            self._scorer = _least_allocated if strategy_type == "LeastAllocated" else _most_allocated

    def sign(self, pod: PodInfo) -> Hashable:
        provided = pod.requests.keys() & self._devices.resources.keys()
        return (*pod.requests.items(), *_scored_requests(pod).items(), *provided)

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

    def filter_nodes(self, state: CycleState, pod: PodInfo, nodes: list[NodeInfo]) -> list[Status]:
        """Accepts the nodes that have enough of every resource, and leaves the others to `filter`."""
        cpu, memory = float(pod.requests.get("cpu", 0)), float(pod.requests.get("memory", 0))
        statuses = [
            SUCCESS if cpu < node.usage.free_cpu and memory < node.usage.free_memory else self.filter(state, pod, node)
            for node in nodes
        ]
        for name, amount in pod.requests.items():
            if name not in SCORED_RESOURCES:
                for number, node in enumerate(nodes):
                    if amount > node.allocatable.get(name, 0) - node.requested.get(name, 0):
                        statuses[number] = self.filter(state, pod, node)
        return statuses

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
        return self._score(_scored_requests(pod), node)

    def _score(self, requests: Resources, node: NodeInfo) -> int:
        total = weights = 0
        for name, weight in self._weights:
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
        """Returns the same as `score` for each node. The usual case, CPU and memory with equal weights, needs no calls."""
        requests = _scored_requests(pod)
        if self._has_shape or self._weights != [("cpu", 1), ("memory", 1)]:
            return [self._score(requests, node) for node in nodes]

        cpu_100, memory_100 = 100.0 * requests.get("cpu", 0), 100.0 * requests.get("memory", 0)
        prefers_empty_nodes = self._scorer is _least_allocated
        scores = []
        for node in nodes:
            usage = node.usage
            cpu_left = usage.unscored_cpu_100 - cpu_100
            memory_left = usage.unscored_memory_100 - memory_100
            if cpu_left <= 0.0 or memory_left <= 0.0:
                scores.append(self._score(requests, node))
            elif prefers_empty_nodes:
                scores.append((floor(cpu_left / usage.cpu) + floor(memory_left / usage.memory)) // 2)
            else:
                cpu_score = MAX_NODE_SCORE - ceil(cpu_left / usage.cpu)
                memory_score = MAX_NODE_SCORE - ceil(memory_left / usage.memory)
                scores.append((cpu_score + memory_score) // 2)
        return scores
