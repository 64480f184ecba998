"""Runs the plugins whose results cannot be cached (those without `sign`), in every cycle, on every feasible node.

Upstream: RunFilterPlugins and RunScorePlugins in pkg/scheduler/framework/runtime/framework.go.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping

from apiserver.scheduler.cache.node_index import NodeIndex
from apiserver.scheduler.cache.node_info import NodeInfo
from apiserver.scheduler.cache.node_sets import NodeSet, add_nodes, slots_of
from apiserver.scheduler.cache.pod_info import PodInfo
from apiserver.scheduler.framework import Code, CycleState, Status
from apiserver.scheduler.runtime.plugin_calls import (
    PluginFailure,
    call_for_status,
    call_plugin,
    check_score,
    is_of_extender,
    plugin_error_prefix,
    rejection_of,
)
from apiserver.scheduler.runtime.plugin_results import PluginResults
from apiserver.scheduler.runtime.profile import SchedulingProfile


class UncachedFilter(PluginResults):
    """Calls the `filter` of a plugin for each node, during one scheduling cycle."""

    def __init__(self, name: str, method: Callable[..., Status], state: CycleState, index: NodeIndex) -> None:
        super().__init__()
        self.is_local = False  # the plugin may read anything
        self._name = name
        self._method = method
        self._state = state
        self._index = index

    def filter(self, pod: PodInfo, nodes: NodeSet) -> dict[Status, NodeSet]:
        by_status: dict[Status, NodeSet] = {}
        slots = slots_of(nodes)
        for slot, node in zip(slots, self._index.nodes_at(slots), strict=True):
            status = call_for_status(self._name, self._method, self._state, pod, node)
            if not status.ok:
                add_nodes(by_status, rejection_of(self._name, status), 1 << slot)
        return by_status

    def check(self, pod: PodInfo, node: NodeInfo) -> Status:
        return call_for_status(self._name, self._method, self._state, pod, node)


def run_pre_filters(
    profile: SchedulingProfile, state: CycleState, pod: PodInfo, nodes: Mapping[str, NodeInfo], ignored: Collection[str]
) -> tuple[list[str], Status | None]:
    """Runs PreFilter. Returns the plugins whose filter is skipped, and the status if a plugin rejects all nodes."""
    skipped = []
    for name, method in profile.points["pre_filter"]:
        if name in ignored:
            continue
        status = call_for_status(name, method, state, pod, nodes.values())
        if status.code is Code.SKIP:
            skipped.append(name)
        elif not status.ok:
            return [], rejection_of(name, status, "pre_filter")
    return skipped, None


def run_scores(
    profile: SchedulingProfile, state: CycleState, pod: PodInfo, index: NodeIndex, feasible: NodeSet
) -> dict[str, dict[int, NodeSet]]:
    """Runs PreScore and Score. Returns for each plugin the feasible nodes by their score. Only an extender's has no range."""
    needs = profile.uncached["needs_score"]
    skipped = [name for name, method in needs if not call_plugin(name, bool, call_plugin(name, method, state, pod))]
    if all(name in skipped for point in ("pre_score", "score") for name, _ in profile.uncached[point]):
        return {}
    slots = slots_of(feasible)
    nodes = index.nodes_at(slots)
    for name, method in profile.uncached["pre_score"]:
        if name in skipped:
            continue
        status = call_for_status(name, method, state, pod, nodes)
        if status.code is Code.SKIP:
            skipped.append(name)
        elif not status.ok:
            raise PluginFailure(f"{plugin_error_prefix('pre_score', name)}: {status.reason}")
    by_plugin = {}
    for name, method in profile.uncached["score"]:
        if name in skipped:
            continue
        scores = {node.name: call_plugin(name, method, state, pod, node) for node in nodes}
        if name in profile.normalizers:
            call_plugin(name, profile.normalizers[name], state, pod, scores)
        by_score: dict[int, NodeSet] = {}
        is_checked = not is_of_extender(method)
        for slot, node in zip(slots, nodes, strict=True):
            score = scores.get(node.name, 0)
            add_nodes(by_score, check_score(name, node.name, score) if is_checked else score, 1 << slot)
        by_plugin[name] = by_score
    return by_plugin
