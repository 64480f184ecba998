"""Finds dangling references: fields of REFERENCE_FIELDS whose target, or a key or port of it, does not exist.

A dangling reference is a problem if its object requires the target, and a warning otherwise. A target is reported only
if its kind and its namespace were listed.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from functools import cache

from apiserver.client import controller_of, is_deleting, is_finished, is_mirror
from apiserver.diagnosis.kinds import (
    PERSISTENT_VOLUME,
    POD,
    PVC,
    SERVICE,
    STATEFUL_SET,
    Kind,
    KubeObject,
    is_kind,
)
from apiserver.diagnosis.known_objects import RESOURCES, WORKLOADS, KnownObjects, builtin_kinds, is_custom
from apiserver.diagnosis.readiness import describe_unready_state
from apiserver.diagnosis.verdicts import Obstacle, Severity, State
from apiserver.features import DEFAULT_VERSION, find_features, using_features
from apiserver.objects import api
from apiserver.objects.meta import is_condition_true
from apiserver.objects.semantics.references import REFERENCE_FIELDS, Need, Reference, find_references
from apiserver.objects.semantics.volumes import PROVISIONED_BY, storage_class_of

_DANGLING = "dangling reference"
_BOOTSTRAP_LABEL = "kubernetes.io/bootstrapping"
"""The label of the default bindings. Their ServiceAccounts exist only if the components run."""
_IN_EVERY_NAMESPACE = (("ServiceAccount", "default"), ("ConfigMap", "kube-root-ca.crt"))
_ANNOTATED_BACKEND = "use-annotation"
"""The port name with which an Ingress backend names an action of the AWS Load Balancer Controller, not a Service."""
_SUMMARIES = {"Ingress": "a backend is missing", "HorizontalPodAutoscaler": "its target is missing"}


def check_references(known: KnownObjects, kind: str, obj: KubeObject) -> Iterator[Obstacle]:
    """Yields an obstacle for each target that is missing or incomplete. Several references to it count as one."""
    reported = set()
    for reference in list_checked_references(kind, obj):
        for state, defect in _find_defects(known, obj, reference):
            if defect in reported or _may_be_absent(known, kind, obj, reference):
                continue
            reported.add(defect)
            if reference.need is Need.OBJECT:
                yield Obstacle(_SUMMARIES[kind], defect, obj, state=state, target=reference)
            else:
                summary = f"{_DANGLING} in {reference.field}"
                yield Obstacle(summary, defect, obj, Severity.WARNING, _DANGLING, state=state, target=reference)


def list_checked_references(kind: str, obj: KubeObject) -> list[Reference]:
    """Returns the references of an object whose targets should exist."""
    if kind not in REFERENCE_FIELDS or is_exempt(kind, obj):
        return []
    has_unready_pods = kind in WORKLOADS and bool(describe_unready_state(kind, obj))
    return [
        reference
        for reference in find_references(kind, obj)
        if not reference.is_optional
        and not (reference.need is Need.PODS and has_unready_pods)  # the status of the pods has the cause
        and not (
            (reference.kind, reference.name) in _IN_EVERY_NAMESPACE
            and reference.namespace == obj["metadata"].get("namespace")
        )
        and reference.port != _ANNOTATED_BACKEND
    ]


def is_redundant(warning: Obstacle, obstacle: Obstacle) -> bool:
    """Whether a warning is about a target that the obstacle of the same object already names."""
    if warning.target is None:
        return False
    # The explanation may come from a kubelet, the scheduler or a controller, so only its text can tell.
    name = warning.target.name
    return f'"{name}"' in obstacle.explanation or f"/{name} " in obstacle.explanation


def find_target(known: KnownObjects, reference: Reference) -> KubeObject | None:
    """Returns the object that a reference names; None if it is missing or unknown."""
    namespace = _locate_target(known, reference)
    return None if namespace is None else known.find(Kind(reference.kind), namespace, reference.name)


def _locate_target(known: KnownObjects, reference: Reference) -> str | None:
    """Returns the target's namespace, which is "" for a cluster-scoped kind; None if such objects were not listed."""
    resource, group = builtin_kinds().get(reference.kind), reference.group or ""
    if resource is None or reference.kind not in known or ("." in group and group != resource.group):
        return None
    if reference.kind not in RESOURCES and not known.has_resolved(reference):
        return None
    if not resource.namespaced:
        return ""
    return reference.namespace if reference.namespace and known.covers(reference.namespace) else None


def _find_defects(known: KnownObjects, obj: KubeObject, reference: Reference) -> Iterator[tuple[State, str]]:
    """Yields what the target lacks, such as `secret "db" not found` or `service "web" has no port 80`."""
    namespace = _locate_target(known, reference)
    if namespace is None:
        return
    label = f'{re.sub("Class$", " class", reference.kind).lower()} "{reference.name}"'
    if namespace not in ("", obj["metadata"].get("namespace")):
        label += f' in namespace "{namespace}"'
    target = known.find(Kind(reference.kind), namespace, reference.name)
    if target is None:
        yield State.MISSING_TARGET, f"{label} not found"
        return
    if reference.types and target.get("type", reference.types[0]) not in reference.types:
        yield State.UNUSABLE_TARGET, f"{label} has the type {target['type']}, not {reference.types[0]}"
    if "keys" in target:
        for key in reference.keys:
            if key not in target["keys"]:
                yield State.UNUSABLE_TARGET, f'{label} has no key "{key}"'
    if reference.port and is_kind(target, reference.kind, SERVICE) and not _has_port(target, reference.port):
        yield State.UNUSABLE_TARGET, f"{label} has no port {reference.port}"


def _has_port(service: api.Service, port: str | int) -> bool:
    """Whether a Service has a port of this name or number. An ExternalName Service need not declare its ports."""
    ports = service["spec"].get("ports")
    if not ports or service["spec"].get("type") == "ExternalName":
        return True
    return any(port in (service_port["port"], service_port.get("name")) for service_port in ports)


def is_exempt(kind: str, obj: KubeObject) -> bool:
    """Whether an object is custom, no longer needs its spec, or was generated by Kubernetes."""
    owner = controller_of(obj)
    return (
        is_custom(obj)
        or is_deleting(obj)
        or _BOOTSTRAP_LABEL in (obj["metadata"].get("labels") or {})
        or (owner is not None and owner["kind"] in WORKLOADS)  # the owner's template is checked
        or (is_kind(obj, kind, POD) and (is_finished(obj) or is_mirror(obj)))
        or (kind == "Job" and (is_condition_true(obj, "Complete") or is_condition_true(obj, "Failed")))
    )


def _may_be_absent(known: KnownObjects, kind: str, obj: KubeObject, reference: Reference) -> bool:
    """Whether the target is not needed, Kubernetes creates it, or another object gets the warning."""
    if is_kind(obj, kind, PVC) and _is_copied_from_template(known, obj, reference):
        return True
    if reference.field in ("dataSource", "dataSourceRef"):
        return is_kind(obj, kind, PVC) and _is_populated(known, obj)
    if reference.kind == "StorageClass":
        return _has_static_volumes(known, reference.name)
    if reference.kind == "PersistentVolumeClaim":
        return _is_claim_of_stateful_set(known, kind, obj, reference)
    if reference.kind in ("ClusterRole", "Role", "ServiceAccount"):
        namespace = _locate_target(known, reference)
        return (reference.kind, namespace, reference.name) in _list_bootstrap_objects()
    return False


@cache
def _list_bootstrap_objects() -> frozenset[tuple[str, str, str]]:
    """Returns (kind, namespace, name) of the default roles, and of the ServiceAccounts that they are bound to.

    Every cluster with RBAC has the roles, but a cluster with AlwaysAllow has only the ClusterRoles. The server's version
    is not known here, so these are the roles of the newest one: a role too many only costs a warning.
    """
    from apiserver.server.auth.bootstrap_policy import build_bootstrap_policy  # noqa: PLC0415 - the server is slow to load

    identities = set()
    with using_features(find_features(DEFAULT_VERSION)):
        policy = list(build_bootstrap_policy())
    for obj in policy:
        identities.add((obj["kind"], obj["metadata"].get("namespace", ""), obj["metadata"]["name"]))
        identities.update(
            (subject.kind, subject.namespace, subject.name) for subject in find_references(obj["kind"], obj)
        )
    return frozenset(identities)


def _is_populated(known: KnownObjects, pvc: api.PersistentVolumeClaim) -> bool:
    """Whether a PVC's data source has been copied, and may be deleted. Nothing is ever copied to a hostPath volume."""
    if (pvc.get("status") or {}).get("phase") != "Bound":
        return False
    volume = known.find(PERSISTENT_VOLUME, "", pvc["spec"].get("volumeName", ""))
    return volume is None or "hostPath" not in volume["spec"]


def _has_static_volumes(known: KnownObjects, class_name: str) -> bool:
    """Whether the class name may serve only to bind static PersistentVolumes, which needs no StorageClass."""
    return "PersistentVolume" not in known or any(
        storage_class_of(volume) == class_name and PROVISIONED_BY not in (volume["metadata"].get("annotations") or {})
        for volume in known.of_kind(PERSISTENT_VOLUME)
    )


def _is_claim_of_stateful_set(known: KnownObjects, kind: str, obj: KubeObject, reference: Reference) -> bool:
    """Whether a StatefulSet will create the PVC, or replaces the volume that names it with a PVC of its own."""
    if is_kind(obj, kind, STATEFUL_SET):
        replaced = _list_claim_templates(obj)
        for volume in obj["spec"]["template"]["spec"].get("volumes") or ():
            claim_name = (volume.get("persistentVolumeClaim") or {}).get("claimName")
            if claim_name == reference.name and volume["name"] in replaced:
                return True
    return _find_stateful_set(known, reference.namespace, reference.name) is not None


def _is_copied_from_template(known: KnownObjects, pvc: api.PersistentVolumeClaim, reference: Reference) -> bool:
    """Whether a PVC has the reference from the volume claim template of its StatefulSet."""
    stateful_set = _find_stateful_set(known, pvc["metadata"]["namespace"], pvc["metadata"]["name"])
    return stateful_set is not None and reference in list_checked_references("StatefulSet", stateful_set)


def _find_stateful_set(known: KnownObjects, namespace: str, claim_name: str) -> api.StatefulSet | None:
    """Returns the StatefulSet that creates the PVC of this name, or None."""
    prefix, _, ordinal = claim_name.rpartition("-")
    for stateful_set in known.of_kind(STATEFUL_SET) if ordinal.isdigit() else ():
        metadata = stateful_set["metadata"]
        prefixes = (f"{template}-{metadata['name']}" for template in _list_claim_templates(stateful_set))
        if metadata["namespace"] == namespace and prefix in prefixes:
            return stateful_set
    return None


def _list_claim_templates(stateful_set: api.StatefulSet) -> list[str]:
    templates = stateful_set["spec"].get("volumeClaimTemplates") or ()
    return [(template.get("metadata") or {}).get("name", "") for template in templates]
