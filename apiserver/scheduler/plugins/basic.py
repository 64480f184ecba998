"""The small built-in plugins, such as SchedulingGates, in the order in which they run.

Upstream: the packages of the same names in pkg/scheduler/framework/plugins, and queuesort.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Hashable

from apiserver.objects import api
from apiserver.objects.semantics.node_features import missing_features, required_features
from apiserver.objects.semantics.nodes import HARD_EFFECTS, tolerates
from apiserver.objects.semantics.port_conflicts import have_conflict
from apiserver.scheduler.cache.node_info import NodeInfo
from apiserver.scheduler.cache.pod_info import PodInfo
from apiserver.scheduler.framework import (
    SKIP,
    SUCCESS,
    CycleState,
    Reads,
    Status,
    normalize_to_max,
    unresolvable,
    unschedulable,
)

CORDON: api.Taint = {"key": "node.kubernetes.io/unschedulable", "effect": "NoSchedule"}


def is_newly_accepted(
    filter_node: Callable[[CycleState, PodInfo, NodeInfo], Status], pod: PodInfo, old: NodeInfo | None, new: NodeInfo
) -> bool:
    """Returns whether a filter accepts a node that is new, or that it has rejected before its change."""
    return filter_node({}, pod, new).ok and (old is None or not filter_node({}, pod, old).ok)


class SchedulingGates:
    """Keeps pods with spec.schedulingGates out of the queue."""

    name = "SchedulingGates"
    events = ()

    def sign_for_queue(self, pod: PodInfo) -> Hashable:
        return bool(pod.gates)

    def pre_enqueue(self, pod: PodInfo) -> Status:
        if not pod.gates:
            return SUCCESS
        names = ", ".join(gate.get("name", "") for gate in pod.gates)
        return unresolvable(f"waiting for scheduling gates: [{names}]")


class PrioritySort:
    """Schedules pods with a higher spec.priority first, and pods of equal priority in the order of their arrival."""

    name = "PrioritySort"
    events = ()

    def sort_key(self, pod: PodInfo, added_s: float) -> tuple[int, float]:
        return (-pod.priority, added_s)


class NodeUnschedulable:
    """Filters out cordoned nodes (spec.unschedulable), unless the pod tolerates their taint."""

    name = "NodeUnschedulable"
    events = ("Node/Add", "Node/Update", "Node/UpdateTaint")

    def sign(self, pod: PodInfo) -> Hashable:
        return tolerates(pod.tolerations, CORDON)

    def reads(self, pod: PodInfo) -> Reads:
        return Reads.NODE

    def filter(self, state: CycleState, pod: PodInfo, node: NodeInfo) -> Status:
        if not node.unschedulable or tolerates(pod.tolerations, CORDON):
            return SUCCESS
        return unresolvable("node(s) were unschedulable")

    def node_hint(self, pod: PodInfo, old: NodeInfo | None, new: NodeInfo) -> bool:
        return is_newly_accepted(self.filter, pod, old, new)


class NodeName:
    """Filters out all nodes but the one in the pod's spec.nodeName, if that is set."""

    name = "NodeName"
    events = ("Node/Add",)

    def sign(self, pod: PodInfo) -> Hashable:
        return pod.node_name

    def reads(self, pod: PodInfo) -> Reads:
        return Reads.NODE

    def filter(self, state: CycleState, pod: PodInfo, node: NodeInfo) -> Status:
        if not pod.node_name or pod.node_name == node.name:
            return SUCCESS
        return unresolvable("node(s) didn't match the requested node name")


class TaintToleration:
    """Filters nodes by taints that the pod does not tolerate. PreferNoSchedule taints only lower the score."""

    name = "TaintToleration"
    events = ("Node/Add", "Node/Update", "Node/UpdateTaint")

    def sign(self, pod: PodInfo) -> Hashable:
        return tuple([tuple(toleration.items()) for toleration in pod.tolerations])

    def reads(self, pod: PodInfo) -> Reads:
        return Reads.NODE

    def filter(self, state: CycleState, pod: PodInfo, node: NodeInfo) -> Status:
        for taint in node.taints:
            if taint.get("effect") in HARD_EFFECTS and not tolerates(pod.tolerations, taint):
                return unresolvable("node(s) had untolerated taint(s)")
        return SUCCESS

    def node_hint(self, pod: PodInfo, old: NodeInfo | None, new: NodeInfo) -> bool:
        return is_newly_accepted(self.filter, pod, old, new)

    def filter_nodes(self, state: CycleState, pod: PodInfo, nodes: list[NodeInfo]) -> list[Status]:
        return [self.filter(state, pod, node) if node.taints else SUCCESS for node in nodes]

    def score_nodes(self, state: CycleState, pod: PodInfo, nodes: list[NodeInfo]) -> list[int]:
        return [self.score(state, pod, node) if node.taints else 0 for node in nodes]

    def score(self, state: CycleState, pod: PodInfo, node: NodeInfo) -> int:
        soft = [taint for taint in node.taints if taint.get("effect") == "PreferNoSchedule"]
        return sum(1 for taint in soft if not tolerates(pod.tolerations, taint))

    def normalize_scores(self, state: CycleState, pod: PodInfo, scores: dict[str, int]) -> None:
        normalize_to_max(scores, reverse=True)


class NodePorts:
    """Filters out nodes where one of the pod's host ports is in use. 0.0.0.0 conflicts with every address."""

    name = "NodePorts"
    events = ("Node/Add", "Pod/Delete")

    def sign(self, pod: PodInfo) -> Hashable:
        return pod.host_ports

    def reads(self, pod: PodInfo) -> Reads:
        return Reads.PODS if pod.host_ports else Reads.NODE

    def filter(self, state: CycleState, pod: PodInfo, node: NodeInfo) -> Status:
        if pod.host_ports and any(have_conflict(pod.host_ports, other.host_ports) for other in node.pods.values()):
            return unschedulable("node(s) didn't have free ports for the requested pod ports")
        return SUCCESS

    def pod_hint(self, pod: PodInfo, deleted: PodInfo | None, new: PodInfo | None) -> bool:
        return deleted is not None and have_conflict(pod.host_ports, deleted.host_ports)


class NodeDeclaredFeatures:
    """Filters out nodes whose kubelet does not declare a feature that the pod needs."""

    name = "NodeDeclaredFeatures"
    events = ("Node/Add", "Node/Update")

    def sign_for_queue(self, pod: PodInfo) -> Hashable:
        return tuple(required_features(pod.spec))

    def pre_filter(self, state: CycleState, pod: PodInfo, nodes: Collection[NodeInfo]) -> Status:
        state[self.name] = needed = required_features(pod.spec)
        return SUCCESS if needed else SKIP

    def filter(self, state: CycleState, pod: PodInfo, node: NodeInfo) -> Status:
        if missing_features(node.node, state[self.name]):
            return unresolvable("node(s) didn't match Pod's required features")
        return SUCCESS
