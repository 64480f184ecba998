"""The eviction of a pod by its kubelet, because the node is under pressure.

The simulated node has no thresholds, and gets no pressure condition: only a pod rule starts an eviction.
The facts are those of kubelet 1.34.3 with a hard eviction threshold.

Upstream: pkg/kubelet/eviction.
"""

from __future__ import annotations

from typing import NamedTuple

from apiserver.client import Object, is_mirror

HARD_GRACE_S = 1.0
"""The grace period after a hard eviction threshold: the kubelet's immediateEvictionGracePeriodSeconds."""
CRITICAL_PRIORITY = 2_000_000_000
"""The priority of system-cluster-critical. A kubelet evicts no pod with this or a higher one."""
RESOURCES = ("memory", "ephemeral-storage", "inodes", "pids")
"""The names that the kubelet's message has for the resources of its eviction signals."""


class Eviction(NamedTuple):
    """An eviction that is due when a container has run for `after_s`. `grace_s` limits the pod's grace period."""

    resource: str
    after_s: float
    grace_s: float

    @property
    def message(self) -> str:
        """The start of the kubelet's message. The rest has the threshold and the usage, which are not simulated."""
        return f"The node was low on resource: {self.resource}. "


def is_critical(pod: Object) -> bool:
    """Returns whether a kubelet would never evict the pod."""
    return is_mirror(pod) or (pod["spec"].get("priority") or 0) >= CRITICAL_PRIORITY
