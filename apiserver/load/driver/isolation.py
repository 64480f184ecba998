"""Keeps the copies of a manifest from acting on other objects. This module is pure.

A manifest often comes from `kubectl get`, so its labels and selectors are those of a running application:

- Others select the copies. A ReplicaSet would adopt the copies of its pod and delete real pods, and a copy of an
  EndpointSlice would get the traffic of its Service. So every label gets a key that no other selector names.
- The copies select others. The copy of a NetworkPolicy would isolate real pods, and that of a PodDisruptionBudget would
  block their eviction. So every selector also requires the label of the run.
- Some kinds need neither: a ResourceQuota applies to its whole namespace. So a built-in kind must be known to be safe.

What a custom resource does is up to its operator. One that visibly selects or targets other objects is rejected, and the
user must confirm all others with --yes (pods.py).
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Any

from apiserver.client import Object
from apiserver.load.driver.pods import HARMLESS_KINDS
from kvcluster.bench import LoadError

RUN_LABEL = "kvcluster-load"

SELECTOR_FIELDS = {
    ("", "ReplicationController"): "spec.selector",
    ("", "Service"): "spec.selector",
    ("apps", "DaemonSet"): "spec.selector",
    ("apps", "Deployment"): "spec.selector",
    ("apps", "ReplicaSet"): "spec.selector",
    ("apps", "StatefulSet"): "spec.selector",
    ("batch", "CronJob"): "spec.jobTemplate.spec.selector",
    ("batch", "Job"): "spec.selector",
    ("networking.k8s.io", "NetworkPolicy"): "spec.podSelector",
    ("policy", "PodDisruptionBudget"): "spec.selector",
}
"""The field with which each kind selects the pods that it acts on."""
SAFE_KINDS = frozenset(
    {*HARMLESS_KINDS, *SELECTOR_FIELDS, ("", "Namespace"), ("", "Pod"), ("rbac.authorization.k8s.io", "ClusterRole")}
)
UNSAFE_FIELDS = {
    "externalIPs": "takes the traffic to these addresses",
    "loadBalancerIP": "takes the traffic to this address",
    "volumeClaimTemplates": "claims PersistentVolumes",
    "volumeClaimTemplate": "claims PersistentVolumes",
}
"""The fields of those kinds that reach other objects without a selector."""
_CUSTOM_REFERENCE = re.compile(r"(selectors?|targetRefs?|matchLabels|matchExpressions)$", re.IGNORECASE)


def isolate(obj: Object, run_id: str) -> None:
    """Renames the labels in `obj`, adds that of the run, and restricts its selector to the run. Raises LoadError."""
    check_isolation(obj)
    group, kind = _group_and_kind(obj)

    # An operator may copy any field such as `podLabels` to the objects that it creates.
    for path, parent in _walk(obj):
        name = path[-1]
        is_metadata = path[-2:] == ["metadata", "labels"]
        is_custom_labels = not _is_built_in(group) and (name == "labels" or name.endswith("Labels"))
        if (is_metadata or is_custom_labels) and isinstance(parent[name], dict):
            parent[name] = _rename_labels(parent[name])
            if is_metadata:
                parent[name][RUN_LABEL] = run_id

    if (group, kind) not in SELECTOR_FIELDS:
        return
    *parents, name = SELECTOR_FIELDS[group, kind].split(".")
    spec = obj
    for field in parents:
        spec[field] = spec.get(field) or {}
        spec = spec[field]
    selector = spec.get(name)
    # Without a selector, a NetworkPolicy selects all pods. The other kinds select none, or those of their own template.
    if selector is None and kind != "NetworkPolicy":
        return
    if group == "":  # these selectors are plain labels, and an empty one is the same as none
        if selector:
            spec[name] = {**_rename_labels(selector), RUN_LABEL: run_id}
        return
    selector = spec[name] = dict(selector or {})
    selector["matchLabels"] = {**_rename_labels(selector.get("matchLabels") or {}), RUN_LABEL: run_id}
    for expression in selector.get("matchExpressions") or ():
        expression["key"] = _rename_key(str(expression.get("key")))


def check_isolation(obj: Object) -> None:
    """Raises LoadError if copies of `obj` may act on other objects in a way that `isolate` cannot prevent."""
    group, kind = _group_and_kind(obj)
    problem = f"copies of this {kind} could act on other objects"
    if _is_built_in(group) and (group, kind) not in SAFE_KINDS:
        raise LoadError(f"{problem}, which cannot be ruled out for that kind; use a manifest of another kind")
    if (group, kind) in HARMLESS_KINDS:  # the keys in a ConfigMap's data are no fields
        return
    for path, parent in _walk(obj):
        name, field = path[-1], ".".join(path)
        if path[0] == "status" or "metadata" in path:
            continue
        if name in UNSAFE_FIELDS and parent[name]:
            raise LoadError(f"{problem}: {field} {UNSAFE_FIELDS[name]}; remove that field")
        # These selectors only say where the object's own pods run.
        is_in_constraint = "affinity" in path or "topologySpreadConstraints" in path
        is_placement = is_in_constraint or (name == "nodeSelector" and "containers" in parent)
        is_reference = _CUSTOM_REFERENCE.search(name) is not None and parent[name] is not None
        if is_reference and not is_placement and not _is_built_in(group):
            raise LoadError(f"{problem}: only its operator knows what {field} selects; remove that field")


def _group_and_kind(obj: Object) -> tuple[str, str]:
    return obj["apiVersion"].rpartition("/")[0], obj["kind"]


def _is_built_in(group: str) -> bool:
    """The group of a CRD must have a dot. Those that end in .k8s.io belong to Kubernetes, such as the Gateway API."""
    return "." not in group or group.endswith(".k8s.io")


def _rename_labels(labels: Object) -> Object:
    return {_rename_key(str(key)): value for key, value in labels.items()}


def _rename_key(key: str) -> str:
    """Turns "app" into "kvcluster-load/app", and "example.com/tier" into "example.com.kvcluster-load/tier"."""
    prefix, _, name = key.rpartition("/")
    return f"{prefix}.{RUN_LABEL}/{name}" if prefix else f"{RUN_LABEL}/{name}"


def _walk(value: Any, path: tuple[str, ...] = ()) -> Iterator[tuple[list[str], Object]]:
    """Yields the path of each field, without the indexes of lists, and the mapping that has the field."""
    if isinstance(value, dict):
        for name in list(value):
            if isinstance(name, str):
                yield [*path, name], value
                yield from _walk(value[name], (*path, name))
    elif isinstance(value, list):
        for item in value:
            yield from _walk(item, path)
