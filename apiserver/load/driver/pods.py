"""Makes sure that no pod of a load test runs on a real node.

A pod reaches a node in two ways, and both are closed in every pod spec of an object, however deep it is nested:

- A scheduler binds it. So the pod names a scheduler that does not exist, and selects a label that no node has. The label
  also stops the DaemonSet controller, and keeps autoscalers from adding nodes for the pod.
- It names a node in `spec.nodeName`, and the kubelet of that node starts it. So the name gets a prefix that no real node has.

The operator of a custom resource may build its pods from anything, and a mutating webhook may change a pod. That cannot be
prevented from here, so the user must confirm every kind that is not known to be harmless.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from apiserver.client import Object

NO_NODE_LABEL = "kvcluster/no-such-node"
NODE_PREFIX = "kvcluster-load-"
NO_SCHEDULER = f"{NODE_PREFIX}none"

HARMLESS_KINDS = frozenset(
    {
        ("", "ConfigMap"),
        ("", "Endpoints"),
        ("", "Event"),
        ("", "PodTemplate"),
        ("", "Secret"),
        ("", "ServiceAccount"),
        ("apps", "ControllerRevision"),
        ("coordination.k8s.io", "Lease"),
        ("discovery.k8s.io", "EndpointSlice"),
        ("events.k8s.io", "Event"),
        ("rbac.authorization.k8s.io", "Role"),
    }
)
"""The group and kind of objects for which no usual controller creates pods.

Many other kinds do so without a pod template: a Node gets the pods of DaemonSets, a provisioner may start a pod for a
PersistentVolumeClaim, and a HorizontalPodAutoscaler scales a Deployment.
"""


def may_create_pods(obj: Object) -> bool:
    group = obj["apiVersion"].rpartition("/")[0]
    return (group, obj["kind"]) not in HARMLESS_KINDS


def unreal_node_name(name: str) -> str:
    """Returns the name that stands for a node in a load test. "" (no node) stays as it is."""
    if not name or name.startswith(NODE_PREFIX):
        return name
    return NODE_PREFIX + name


def keep_off_nodes(obj: Object) -> None:
    """Changes all pod specs in `obj`, so that their pods cannot run."""
    for spec in _find_pod_specs(obj):
        spec["schedulerName"] = NO_SCHEDULER
        spec["nodeSelector"] = {**(spec.get("nodeSelector") or {}), NO_NODE_LABEL: "true"}
        if spec.get("nodeName"):
            spec["nodeName"] = unreal_node_name(str(spec["nodeName"]))


def _find_pod_specs(value: Any) -> Iterator[Object]:
    """Yields every mapping with a list of containers, which is the one required field of a pod spec."""
    if isinstance(value, dict):
        if isinstance(value.get("containers"), list):
            yield value
        for child in value.values():
            yield from _find_pod_specs(child)
    elif isinstance(value, list):
        for child in value:
            yield from _find_pod_specs(child)


def find_way_to_node(obj: Object) -> str | None:
    """Returns how a pod of an admitted object could reach a real node, or None. A mutating webhook may have changed it."""
    for spec in _find_pod_specs(obj):
        node = spec.get("nodeName") or ""
        if unreal_node_name(node) != node:
            return f"its nodeName is {node}"
        has_no_scheduler = str(spec.get("schedulerName")).startswith(NODE_PREFIX)
        if not has_no_scheduler and NO_NODE_LABEL not in (spec.get("nodeSelector") or {}):
            return "its schedulerName and its nodeSelector were removed"
    return None
