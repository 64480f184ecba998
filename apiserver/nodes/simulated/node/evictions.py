"""What a kubelet does when its node is under pressure: it evicts pods, and rejects new ones.

A simulated node has no thresholds. A pod rule starts an eviction, and a fault of the node sets a pressure condition.
Neither causes the other. The facts are those of kubelet 1.34.3 with a hard eviction threshold.

Upstream: pkg/kubelet/eviction.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import NamedTuple

from apiserver.client import find_condition, is_finished, is_mirror
from apiserver.nodes.pods.state_machine import EVICTED
from apiserver.nodes.reports.admit import Rejection
from apiserver.objects import api
from apiserver.objects.semantics.nodes import tolerates
from apiserver.objects.semantics.resources import qos_class

HARD_GRACE_S = 1.0
"""The grace period after a hard eviction threshold: the kubelet's immediateEvictionGracePeriodSeconds."""
CRITICAL_PRIORITY = 2_000_000_000
"""The priority of system-cluster-critical. A kubelet evicts no pod with this or a higher one."""
CONDITIONS = {
    "memory": "MemoryPressure",
    "ephemeral-storage": "DiskPressure",
    "inodes": "DiskPressure",
    "pids": "PIDPressure",
}
"""The node condition for each resource, by the name that the resource has in the kubelet's message."""
_MEMORY_TAINT: api.Taint = {"key": "node.kubernetes.io/memory-pressure", "effect": "NoSchedule"}


class Eviction(NamedTuple):
    """An eviction that is due when a container has run for `after_s`. `grace_s` limits the pod's grace period."""

    resource: str
    after_s: float
    grace_s: float

    @property
    def message(self) -> str:
        """The start of the kubelet's message. The rest has the threshold and the usage, which are not simulated."""
        return f"The node was low on resource: {self.resource}. "


def is_critical(pod: api.Pod) -> bool:
    """Returns whether a kubelet would never evict the pod."""
    return is_mirror(pod) or (pod["spec"].get("priority") or 0) >= CRITICAL_PRIORITY


def check_resource(resource: str) -> None:
    """Raises ValueError unless a node can lack this resource."""
    if resource not in CONDITIONS:
        raise ValueError(f"resource {resource!r}: it must be one of {', '.join(CONDITIONS)}")


def was_evicted(pod: api.Pod) -> bool:
    """Returns whether the kubelet has evicted the pod, and so has removed its containers with their logs."""
    disruption = find_condition(pod, "DisruptionTarget") or {}
    return is_finished(pod) and disruption.get("reason") == "TerminationByKubelet"


def find_pressure_rejection(pod: api.Pod, pressure: Collection[str]) -> Rejection | None:
    """Returns why a node with these pressure conditions rejects a new pod, or None."""
    if not pressure or is_critical(pod):
        return None
    # Only a lack of memory has exceptions. A toleration of the other taints gets a pod past the scheduler, but no further.
    if list(pressure) == ["MemoryPressure"]:
        spec = pod["spec"]
        if qos_class(spec) != "BestEffort" or tolerates(spec.get("tolerations") or (), _MEMORY_TAINT):
            return None
    return Rejection(EVICTED, f"The node had condition: [{' '.join(pressure)}]. ")
