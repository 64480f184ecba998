"""NodeInfo: a node, its pods (including assumed ones), and the sum of their requests.

A NodeInfo in the cache never changes, so plugins may keep it: the cache replaces it with a changed copy.

Upstream: NodeInfo in pkg/scheduler/framework.
"""

from __future__ import annotations

from typing import Any

from apiserver.objects import api
from apiserver.objects.meta import Object
from apiserver.objects.semantics.resources import Resources, parse_resource_list
from apiserver.scheduler.cache.pod_info import PodInfo, PodKey


class NodeInfo:
    """A node with its pods, including those that are still being bound. Plugins may keep it, but must not modify it.

    Attributes:
        node: The Node object.
        name: Its name.
        labels: Its labels.
        taints: Its `spec.taints`.
        unschedulable: Whether it is cordoned.
        allocatable: The resources for pods, by name: CPU in millicores, memory in bytes, others in whole units.
        requested: The sum of its pods' requests, in the same units.
        scored: The same sum for scoring, with defaults for containers without requests (upstream: NonZeroRequested).
        pods: Its pods, by key.
        pods_with_terms: Its pods that have inter-pod affinity or anti-affinity.
    """

    __slots__ = (
        "node",
        "name",
        "labels",
        "taints",
        "unschedulable",
        "allocatable",
        "requested",
        "scored",
        "pods",
        "pods_with_terms",
    )

    def __init__(self, node: api.Node | Object, before: NodeInfo | None = None) -> None:
        self.node: api.Node = node  # type: ignore[assignment]  # a user's dict gets its type here; `cast` would cost a call
        metadata = self.node["metadata"]
        spec = self.node.get("spec") or {}
        status = self.node.get("status") or {}
        self.name: str = metadata["name"]
        self.labels: dict[str, str] = metadata.get("labels") or {}
        self.taints: list[api.Taint] = spec.get("taints") or []
        self.unschedulable = bool(spec.get("unschedulable"))
        if before is None or before.node is not node:
            self.allocatable = parse_resource_list(status.get("allocatable") or status.get("capacity"))
        else:
            self.allocatable = before.allocatable
        if before is None:
            self.pods: dict[PodKey, PodInfo] = {}
            self.pods_with_terms: dict[PodKey, PodInfo] = {}
            self.requested: Resources = {}
            self.scored: Resources = {}
        else:
            self.pods, self.pods_with_terms = before.pods.copy(), before.pods_with_terms.copy()
            self.requested, self.scored = before.requested.copy(), before.scored.copy()

    def add_pod(self, pod: PodInfo) -> None:
        """Adds a pod and its requests, replacing a pod with the same key. Plugins may call it only on a `copy`."""
        self.remove_pod(pod.key)
        self.pods[pod.key] = pod
        if pod.terms:
            self.pods_with_terms[pod.key] = pod
        for name, amount in pod.requests.items():
            self.requested[name] = self.requested.get(name, 0) + amount
        for name, amount in pod.scored.items():
            self.scored[name] = self.scored.get(name, 0) + amount

    def remove_pod(self, key: PodKey) -> None:
        """Removes a pod and its requests, if it is present. Plugins may call it only on a `copy`."""
        pod = self.pods.pop(key, None)
        if pod is not None:
            self.pods_with_terms.pop(key, None)
            for name, amount in pod.requests.items():
                self.requested[name] -= amount
            for name, amount in pod.scored.items():
                self.scored[name] -= amount

    def copy(self) -> NodeInfo:
        """Returns a copy whose pods can be added and removed without affecting this one."""
        return NodeInfo(self.node, self)


def is_same_for_plugins(old: api.Node, new: api.Node) -> bool:
    """Returns whether two versions of a node differ only in fields that plugins do not use, such as timestamps."""
    return _used_fields(old) == _used_fields(new)


def _used_fields(node: api.Node) -> tuple[Any, ...]:
    metadata, status = node["metadata"], node.get("status") or {}
    conditions = [(condition.get("type"), condition.get("status")) for condition in status.get("conditions") or ()]
    fields = [
        status.get("allocatable"),
        status.get("capacity"),
        status.get("images"),
        status.get("volumesAttached"),
        status.get("features"),
        status.get("declaredFeatures"),
    ]
    return metadata.get("labels"), metadata.get("annotations"), node.get("spec"), conditions, fields
