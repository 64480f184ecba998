"""Container CPU and memory usage in the kubelet's Summary API (/stats/summary): the fields for `kubectl top`.

Upstream: k8s.io/kubelet, pkg/apis/stats/v1alpha1.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, NamedTuple

POD_PARAMETER = "simulatedPod"
"""A repeatable query parameter with the "namespace/name" of a pod to measure. Without it, all pods are measured.

Kubernetes has no such parameter. Simulated nodes need it because they share one kubelet, which has all pods of the cluster.
"""
WORKING_NODES = "simulatedNodes"
"""A query parameter that asks that shared kubelet for the names of its nodes that work, and the field that lists them."""


class ContainerUsage(NamedTuple):
    """A container's resource usage: `cpu_nanos` in nanocores, and the working set in `memory_bytes`."""

    cpu_nanos: int
    memory_bytes: int


PodUsage = Mapping[tuple[str, str], Mapping[str, ContainerUsage]]
"""The usage of containers, by the pod's (namespace, name) and then by container name."""


def encode_summary(usage: PodUsage) -> dict[str, Any]:
    return {
        "pods": [
            {
                "podRef": {"namespace": namespace, "name": name},
                "containers": [
                    {
                        "name": container,
                        "cpu": {"usageNanoCores": used.cpu_nanos},
                        "memory": {"workingSetBytes": used.memory_bytes},
                    }
                    for container, used in containers.items()
                ],
            }
            for (namespace, name), containers in usage.items()
        ]
    }


def decode_summary(summary: Mapping[str, Any]) -> PodUsage:
    """Parses a Summary API response. Containers without measurements are omitted."""
    usage = {}
    for pod in summary["pods"]:
        containers = {}
        for container in pod.get("containers") or ():
            cpu, memory = container.get("cpu") or {}, container.get("memory") or {}
            if "usageNanoCores" in cpu and "workingSetBytes" in memory:
                containers[container["name"]] = ContainerUsage(cpu["usageNanoCores"], memory["workingSetBytes"])
        usage[pod["podRef"]["namespace"], pod["podRef"]["name"]] = containers
    return usage
