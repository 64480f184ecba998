"""The conditions of a Node, and other fields that are the same for all nodes. Pure functions.

Upstream: pkg/kubelet/nodestatus/setters.go.
"""

from __future__ import annotations

from collections.abc import Sequence

from apiserver.features import current_features
from apiserver.objects.meta import Object, format_time

_HEALTHY = (
    ("MemoryPressure", "False", "KubeletHasSufficientMemory", "kubelet has sufficient memory available"),
    ("DiskPressure", "False", "KubeletHasNoDiskPressure", "kubelet has no disk pressure"),
    ("PIDPressure", "False", "KubeletHasSufficientPID", "kubelet has sufficient PID available"),
)
_READY = ("Ready", "True", "KubeletReady", "kubelet is posting ready status")


def kubelet_version() -> str:
    """Returns the version that nodes report, which is that of their cluster."""
    return f"v{current_features().release}"


def is_healthy(status: Object) -> bool:
    """Returns whether a Node's status has the conditions that a healthy kubelet reports."""
    by_type = {condition["type"]: condition.get("status") for condition in status.get("conditions") or ()}
    return all(by_type.get(type) == value for type, value, _, _ in (*_HEALTHY, _READY))


def build_node_conditions(now_s: float, problems: Sequence[str] = ()) -> list[Object]:
    """Builds the conditions. Any `problems` make the node NotReady."""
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
        for type, status, reason, message in (*_HEALTHY, ready)
    ]
