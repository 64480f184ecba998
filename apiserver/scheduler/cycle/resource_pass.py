"""One pass over the nodes for the filter of NodeResourcesFit, its score, and the score of NodeResourcesBalancedAllocation.

In a cluster that is in use, hardly any two nodes have the same free resources, and a pod with new requests has no cached results.
These three results are then most of the work of a scheduling cycle. The pass computes them together for the usual case, which is
CPU and memory on a node with room for the pod. It is only a shortcut: the plugins define the results, and get all other nodes.
"""

from __future__ import annotations

from collections.abc import Collection, Hashable
from math import ceil, floor
from typing import NamedTuple

from apiserver.scheduler.cache.cache import Cache
from apiserver.scheduler.cache.node_index import NodeBatch
from apiserver.scheduler.cache.node_sets import NodeSet, add_nodes, intersect, restrict
from apiserver.scheduler.cache.node_usage import NodeUsage
from apiserver.scheduler.cache.pod_info import PodInfo
from apiserver.scheduler.framework import MAX_NODE_SCORE, Status
from apiserver.scheduler.plugins.balanced_allocation import UNCHANGED_TWICE, NodeResourcesBalancedAllocation
from apiserver.scheduler.plugins.node_resources_fit import SCORED_RESOURCES, NodeResourcesFit, scored_requests
from apiserver.scheduler.runtime.plugin_results import Shortcuts

NO_ROOM = MAX_NODE_SCORE + 1
"""Takes the place of both scores for a node that the pass leaves to the plugins."""

_HALVES = bytes(number // 2 for number in range(256))
"""The table with which `translate` halves the numbers of all nodes at once, which is faster than a division for each."""


def score_usage(
    nodes: list[NodeUsage], pod: PodInfo, *, prefers_empty_nodes: bool, scores_change: bool
) -> tuple[bytearray, bytearray]:
    """Returns the scores of NodeResourcesFit and of NodeResourcesBalancedAllocation for each node, or NO_ROOM."""
    scored = scored_requests(pod)
    cpu, memory = float(pod.requests.get("cpu", 0)), float(pod.requests.get("memory", 0))
    cpu_100, memory_100 = 100.0 * scored.get("cpu", 0), 100.0 * scored.get("memory", 0)
    needed_cpu, needed_memory = max(cpu, float(scored.get("cpu", 0))), max(memory, float(scored.get("memory", 0)))

    # Both scores end with a division by two, so the loop collects twice their values.
    doubled_fit = []
    doubled_balance = []
    for (
        cpu_room,
        memory_room,
        cpu_capacity,
        memory_capacity,
        cpu_requested,
        memory_requested,
        cpu_left_100,
        memory_left_100,
        old_balance,
    ) in nodes:
        if needed_cpu > cpu_room or needed_memory > memory_room:
            doubled_fit.append(2 * NO_ROOM)
            doubled_balance.append(2 * NO_ROOM)
            continue

        free_cpu_percent = (cpu_left_100 - cpu_100) / cpu_capacity
        free_memory_percent = (memory_left_100 - memory_100) / memory_capacity
        if prefers_empty_nodes:
            doubled_fit.append(floor(free_cpu_percent) + floor(free_memory_percent))
        else:
            doubled_fit.append(2 * MAX_NODE_SCORE - ceil(free_cpu_percent) - ceil(free_memory_percent))

        # This is `balance`. Arithmetic on two floats, and `floor`, are faster than mixed arithmetic and `int`.
        gap = (cpu_requested + cpu) / cpu_capacity - (memory_requested + memory) / memory_capacity
        new_balance = floor((2.0 - abs(gap)) * 50.0)
        if scores_change:
            doubled_balance.append(UNCHANGED_TWICE + new_balance - old_balance)
        else:
            doubled_balance.append(2 * new_balance)
    return bytearray(doubled_fit).translate(_HALVES), bytearray(doubled_balance).translate(_HALVES)


class _Results(NamedTuple):
    """The results of one pass. They hold for the requests and the state of the cluster that `key` stands for."""

    key: Hashable
    with_room: NodeSet
    without_room: NodeSet
    fit_scores: dict[int, NodeSet]
    balance_scores: dict[int, NodeSet]


class ResourcePass:
    """The shortcuts for the two plugins of one profile. The first shortcut that a cycle takes makes the pass for all three."""

    def __init__(self, cache: Cache, plugins: Collection[object]) -> None:
        self._cache = cache
        self._last = _Results(None, 0, 0, {}, {})
        self._fit: NodeResourcesFit | None = None
        self._balanced: NodeResourcesBalancedAllocation | None = None
        for plugin in plugins:  # a subclass may have other rules
            if type(plugin) is NodeResourcesFit:
                self._fit = plugin
            elif type(plugin) is NodeResourcesBalancedAllocation:
                self._balanced = plugin

    def shortcuts_for(self, plugin: object) -> Shortcuts:
        """Returns the shortcuts for a plugin. There are none for a score whose arguments the pass does not implement."""
        fit, balanced = self._fit, self._balanced
        if fit is not None and plugin is fit:
            if fit.strategy == "RequestedToCapacityRatio" or fit.weights != [("cpu", 1), ("memory", 1)]:
                return Shortcuts(self._statuses)
            return Shortcuts(self._statuses, self._fit_scores)
        if balanced is not None and plugin is balanced and balanced.resources == SCORED_RESOURCES:
            return Shortcuts(score=self._balance_scores)
        return Shortcuts()

    def _fit_scores(self, pod: PodInfo, nodes: NodeSet) -> dict[int, NodeSet]:
        return restrict(self._run(pod, nodes).fit_scores, nodes)

    def _balance_scores(self, pod: PodInfo, nodes: NodeSet) -> dict[int, NodeSet]:
        if not any(map(pod.requests.get, SCORED_RESOURCES)):
            return {0: nodes}
        return restrict(self._run(pod, nodes).balance_scores, nodes)

    def _statuses(self, pod: PodInfo, nodes: NodeSet) -> dict[Status, NodeSet]:
        """Groups the nodes by what they lack, and filters one node of each group."""
        assert self._fit is not None
        with_room = self._run(pod, nodes).with_room & nodes
        other_resources = [name for name in pod.requests if name not in SCORED_RESOURCES]
        groups = self._group_by_shortage(pod, with_room, other_resources)
        groups += self._group_by_shortage(pod, nodes ^ with_room, ["pods", *pod.requests])

        by_status: dict[Status, NodeSet] = {}
        for group in groups:
            node = self._cache.index.node_at(group.bit_length() - 1)
            add_nodes(by_status, self._fit.filter({}, pod, node), group)
        return by_status

    def _group_by_shortage(self, pod: PodInfo, nodes: NodeSet, resources: list[str]) -> list[NodeSet]:
        assert self._fit is not None
        if not nodes:
            return []
        groups = [nodes]
        if resources:
            batch = NodeBatch(self._cache.index, nodes, by_resources=True)
            infos = batch.nodes()
            for name in resources:
                by_shortage = batch.partition(self._fit.shortages(pod, name, infos), are_scores=True)
                groups = intersect(groups, by_shortage.values())
        return groups

    def _run(self, pod: PodInfo, nodes: NodeSet) -> _Results:
        """Returns results for at least these nodes: those of the last pass if they apply, or else those of a new pass."""
        key = self._cache.changes.position, tuple(pod.requests.items()), tuple(scored_requests(pod).items())
        if key == self._last.key and not nodes & ~(self._last.with_room | self._last.without_room):
            return self._last

        batch = NodeBatch(self._cache.index, nodes, by_resources=True)
        fit_scores, balance_scores = score_usage(
            batch.usage(),
            pod,
            prefers_empty_nodes=self._fit is None or self._fit.strategy == "LeastAllocated",
            scores_change=self._balanced is not None and self._balanced.scores_change,
        )
        by_fit = batch.partition(fit_scores, are_scores=True)
        by_balance = batch.partition(balance_scores, are_scores=True)
        without_room = by_fit.pop(NO_ROOM, 0)
        by_balance.pop(NO_ROOM, None)
        self._last = _Results(key, nodes ^ without_room, without_room, by_fit, by_balance)
        return self._last
