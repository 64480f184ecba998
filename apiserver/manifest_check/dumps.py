"""Turns the output of `kubectl get -o yaml` back into the manifests that would create its objects. This module is pure.

Such a dump also has what the other cluster has made: the pods of workloads, the selectors of Jobs, addresses and the names of
nodes. And `kubectl get all` lacks what the workloads need, such as their namespaces and Secrets.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from copy import deepcopy

from apiserver.client import Object
from apiserver.manifest_check.files import Finding, Manifest
from apiserver.objects.meta import find_field

_WORKLOADS = frozenset(
    (
        ("v1", "ReplicationController"),
        *(("apps/v1", kind) for kind in ("DaemonSet", "Deployment", "ReplicaSet", "StatefulSet")),
        *(("batch/v1", kind) for kind in ("CronJob", "Job")),
    )
)
"""The kinds whose controllers create their dependents again."""
_UID_LABELS = ("controller-uid", "batch.kubernetes.io/controller-uid")
_GENERATED = {
    "Pod": (("spec", "nodeName"), ("spec", "ephemeralContainers")),
    "Service": tuple(("spec", name) for name in ("clusterIPs", "ipFamilies", "ipFamilyPolicy", "healthCheckNodePort")),
    "Job": (
        ("spec", "selector"),
        *(("metadata", "labels", label) for label in _UID_LABELS),
        *(("spec", "template", "metadata", "labels", label) for label in _UID_LABELS),
    ),
}
"""The paths of the fields that a cluster fills in, and that mean nothing in another one."""
_MISSING = re.compile(
    r"(?P<kind>secret|configmap|serviceaccount|persistentvolumeclaim|PriorityClass|RuntimeClass)"
    r'(?: "[^"]+" not found| with name \S+ was found)'
)
_NO_NODE = re.compile(r"nodes are available|node/\S+ does not exist")


def restore_manifests(manifests: Sequence[Manifest]) -> list[Manifest]:
    """Returns the manifests without what a cluster creates by itself, and with the namespaces of dumped objects."""
    identities = {_identify(manifest.object, manifest.object) for manifest in manifests}
    restored = []
    for manifest in manifests:
        obj = manifest.object
        if _is_recreated(obj, identities):
            continue
        if not _is_dumped(obj):
            restored.append(manifest)
            continue
        name = find_field(obj, "metadata.namespace")
        namespace = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}}
        if name and _identify(namespace, namespace) not in identities:
            identities.add(_identify(namespace, namespace))
            restored.append(manifest._replace(object=namespace))
        restored.append(manifest._replace(object=_without_generated_fields(obj)))
    return restored


def excuse_omissions(findings: Sequence[Finding], manifests: Sequence[Manifest]) -> list[Finding]:
    """Turns a dumped object's failure into a warning if it only lacks an object of a kind that the dump leaves out."""
    dumped_kinds = {str(manifest.object["kind"]).lower() for manifest in manifests if _is_dumped(manifest.object)}
    excused = []
    for finding in findings:
        missing = ""
        if finding.is_mistake and _is_dumped(finding.manifest.object):
            missing = _find_missing_kind(finding.message)
        if missing and missing not in dumped_kinds:
            omitted = "nodes" if missing == "node" else "objects of that kind"
            message = f"{finding.message}; this output of `kubectl get` has no {omitted}"
            excused.append(Finding("warning", finding.manifest, message, is_mistake=False, is_unknown=True))
        else:
            excused.append(finding)
    return excused


def _find_missing_kind(message: str) -> str:
    """Returns the lower-case kind of the object whose lack a message reports, or ""."""
    if missing := _MISSING.search(message):
        return missing["kind"].lower()
    return "node" if _NO_NODE.search(message) else ""


def _is_dumped(obj: Object) -> bool:
    return bool(find_field(obj, "metadata.uid"))


def _identify(reference: Object, obj: Object) -> tuple[str, ...]:
    """Returns the API version, the kind, the namespace and the name of `obj` itself or of one of its owners."""
    name = find_field(obj, "metadata.name") if reference is obj else reference.get("name")
    namespace = find_field(obj, "metadata.namespace") or "default"
    return tuple(map(str, (reference.get("apiVersion"), reference.get("kind"), namespace, name)))


def _is_recreated(obj: Object, identities: set[tuple[str, ...]]) -> bool:
    """Whether an object is the mirror of a static pod, or belongs to a workload among the manifests."""
    if _is_dumped(obj) and find_field(obj, ("metadata", "annotations", "kubernetes.io/config.mirror")):
        return True
    owners = find_field(obj, "metadata.ownerReferences")
    for owner in owners if isinstance(owners, list) else ():
        if isinstance(owner, dict) and owner.get("controller"):
            identity = _identify(owner, obj)
            return identity[:2] in _WORKLOADS and identity in identities
    return False


def _without_generated_fields(obj: Object) -> Object:
    if find_field(obj, "spec.manualSelector") or obj["apiVersion"] not in ("v1", "batch/v1"):
        return obj
    obj = deepcopy(obj)
    for *parents, field in _GENERATED.get(str(obj["kind"]), ()):
        if isinstance(parent := find_field(obj, tuple(parents)), dict):
            parent.pop(field, None)
    if obj["kind"] == "Service" and isinstance(spec := obj.get("spec"), dict):
        if spec.get("clusterIP") != "None":
            spec.pop("clusterIP", None)
        ports = spec.get("ports")
        for port in ports if isinstance(ports, list) else ():
            if isinstance(port, dict):
                port.pop("nodePort", None)  # the range differs among clusters
    return obj
