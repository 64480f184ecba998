"""The conditions of a Node, and other fields that are the same for all nodes. Pure functions.

Upstream: pkg/kubelet/nodestatus/setters.go.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence

from apiserver.features import current_features
from apiserver.objects import api
from apiserver.objects.meta import format_time

_HEALTHY = (
    ("MemoryPressure", "False", "KubeletHasSufficientMemory", "kubelet has sufficient memory available"),
    ("DiskPressure", "False", "KubeletHasNoDiskPressure", "kubelet has no disk pressure"),
    ("PIDPressure", "False", "KubeletHasSufficientPID", "kubelet has sufficient PID available"),
)
_PRESSURE = {
    "MemoryPressure": ("True", "KubeletHasInsufficientMemory", "kubelet has insufficient memory available"),
    "DiskPressure": ("True", "KubeletHasDiskPressure", "kubelet has disk pressure"),
    "PIDPressure": ("True", "KubeletHasInsufficientPID", "kubelet has insufficient PID available"),
}
_READY = ("Ready", "True", "KubeletReady", "kubelet is posting ready status")


def kubelet_version() -> str:
    """Returns the version that nodes report, which is that of their cluster."""
    return f"v{current_features().release}"


def has_conditions(status: api.NodeStatus, pressure: Collection[str]) -> bool:
    """Returns whether a Node's status has the conditions that a ready kubelet under this `pressure` reports."""
    by_type = {condition["type"]: condition.get("status") for condition in status.get("conditions") or ()}
    return all(by_type.get(type) == value for type, value, _, _ in (*_list_conditions(pressure), _READY))


def build_node_conditions(
    now_s: float, problems: Sequence[str] = (), pressure: Collection[str] = ()
) -> list[api.NodeCondition]:
    """Builds the conditions. Any `problems` make the node NotReady. `pressure` has types such as "DiskPressure"."""
    now = format_time(now_s)
    ready = ("Ready", "False", "KubeletNotReady", ", ".join(problems)) if problems else _READY
    return [
        {
            "type": type,
            "status": status,
            "lastHeartbeatTime": now,
            "lastTransitionTime": now,
            "reason": reason,
            "message": message,
        }
        for type, status, reason, message in (*_list_conditions(pressure), ready)
    ]


def describe_transition(node: str, type: str, pressure: Collection[str]) -> tuple[str, str]:
    """Returns the reason and the message of the Event for a pressure condition that has just changed."""
    reason = next(reason for other, _, reason, _ in _list_conditions(pressure) if other == type)
    reason = reason.replace("Kubelet", "Node")
    return reason, f"Node {node} status is now: {reason}"


def _list_conditions(pressure: Collection[str]) -> Sequence[tuple[str, str, str, str]]:
    if not pressure:
        return _HEALTHY
    return [(row[0], *_PRESSURE[row[0]]) if row[0] in pressure else row for row in _HEALTHY]
