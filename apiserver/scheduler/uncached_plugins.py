"""Runs the plugins whose results cannot be cached (those without `sign`), in every cycle, on every feasible node.

Upstream: RunFilterPlugins and RunScorePlugins in pkg/scheduler/framework/runtime/framework.go.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Mapping
from itertools import chain

from apiserver.scheduler.candidates import Bucket, Buckets, Group
from apiserver.scheduler.framework import Code, CycleState, Status
from apiserver.scheduler.node_info import NodeInfo
from apiserver.scheduler.plugin_calls import (
    PluginFailure,
    call_for_status,
    call_plugin,
    check_score,
    plugin_error_prefix,
    rejection_of,
)
from apiserver.scheduler.pod_info import PodInfo
from apiserver.scheduler.profile import SchedulingProfile

Groups = dict[Group, Buckets]
Filters = list[tuple[str, Callable[..., Status]]]


def prepare_filters(
    profile: SchedulingProfile, state: CycleState, pod: PodInfo, nodes: Mapping[str, NodeInfo]
) -> tuple[Filters, Status | None]:
    """Runs PreFilter. Returns the filters that the pod needs, and the status if a plugin rejects all nodes."""
    skipped = []
    for name, method in profile.points["pre_filter"]:
        status = call_for_status(name, method, state, pod, nodes.values())
        if status.code is Code.SKIP:
            skipped.append(name)
        elif not status.ok:
            return [], rejection_of(name, status, "pre_filter")
    return [(name, method) for name, method in profile.uncached["filter"] if name not in skipped], None


def run_filters(filters: Filters, state: CycleState, pod: PodInfo, node: NodeInfo) -> Status | None:
    """Runs the filters on a node. Returns the first rejection, or None if the pod fits."""
    for name, method in filters:
        status = call_for_status(name, method, state, pod, node)
        if not status.ok:
            return rejection_of(name, status)
    return None


def filter_nodes(
    filters: Filters, state: CycleState, pod: PodInfo, nodes: Mapping[str, NodeInfo], groups: Groups,
    statuses: dict[str, Status],
) -> Groups:  # fmt: skip
    """Returns the groups with only the nodes that pass the filters. Adds each rejection to `statuses`."""
    if not filters:
        return groups
    rejected = {}
    for buckets in groups.values():
        for name in chain.from_iterable(buckets.values()):
            status = run_filters(filters, state, pod, nodes[name])
            if status is not None:
                rejected[name] = status
    statuses.update(rejected)
    return without_nodes(groups, rejected)


def without_nodes(groups: Groups, names: Collection[str]) -> Groups:
    """Returns a copy of the groups without these nodes."""
    remaining: Groups = {}
    for group, buckets in groups.items():
        for score, bucket in buckets.items():
            kept = Bucket(name for name in bucket if name not in names)
            if kept:
                remaining.setdefault(group, {})[score] = kept
    return remaining


def score_nodes(
    profile: SchedulingProfile, state: CycleState, pod: PodInfo, nodes: list[NodeInfo]
) -> Iterator[tuple[str, dict[str, int]]]:
    """Yields the name and the weighted scores by node of each plugin."""
    skipped = []
    for name, method in profile.uncached["pre_score"]:
        status = call_for_status(name, method, state, pod, nodes)
        if status.code is Code.SKIP:
            skipped.append(name)
        elif not status.ok:
            raise PluginFailure(f"{plugin_error_prefix('pre_score', name)}: {status.reason}")
    for name, method in profile.uncached["score"]:
        if name in skipped:
            continue
        scores = {node.name: call_plugin(name, method, state, pod, node) for node in nodes}
        if name in profile.normalizers:
            call_plugin(name, profile.normalizers[name], state, pod, scores)
        weight = profile.weights[name]
        yield name, {node: check_score(name, node, score) * weight for node, score in scores.items()}
