"""The Secrets, ConfigMaps, PVCs and ServiceAccount that a pod references, and the Secrets of a PersistentVolume.

Upstream: pkg/api/v1/pod (VisitPodSecretNames, VisitPodConfigmapNames).
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from apiserver.objects.meta import Object
from apiserver.objects.placement.volumes import pvc_name_of

DELETION_COST = "controller.kubernetes.io/pod-deletion-cost"
"""Annotation with a 32-bit integer. A ReplicaSet deletes pods with a lower cost first."""
MIRROR = "kubernetes.io/config.mirror"
"""Annotation of mirror pods, which represent a kubelet's static pods in the API server."""

_REFERENCE_FIELDS = {
    "secret": "secrets", "secretRef": "secrets", "secretKeyRef": "secrets", "azureFile": "secrets",
    "nodePublishSecretRef": "secrets", "nodeStageSecretRef": "secrets", "nodeExpandSecretRef": "secrets",
    "configMap": "configmaps", "configMapRef": "configmaps", "configMapKeyRef": "configmaps",
}  # fmt: skip
"""The fields of pods and PersistentVolumes that reference a Secret or ConfigMap, with its resource."""

ObjectKey = tuple[str, str, str]
"""The key of an object: (resource, namespace, name)."""


def named_references(tree: Any) -> Iterator[tuple[str, Object]]:
    """Yields (resource, reference) for each Secret and ConfigMap that is referenced anywhere in a JSON value."""
    for each in tree if isinstance(tree, list) else ():
        yield from named_references(each)
    for field, value in tree.items() if isinstance(tree, dict) else ():
        if field in _REFERENCE_FIELDS and isinstance(value, dict):
            yield _REFERENCE_FIELDS[field], value
        yield from named_references(value)


def reference_name(reference: Object) -> str:
    return str(reference.get("secretName") or reference.get("name") or "")


def objects_of_pod(pod: Object) -> set[ObjectKey]:
    """Returns the Secrets, ConfigMaps, PVCs, ResourceClaims and ServiceAccount that a pod references."""
    spec = pod["spec"]
    metadata = pod["metadata"]
    status = pod.get("status") or {}
    namespace = metadata["namespace"]
    fields = ("containers", "initContainers", "ephemeralContainers", "volumes")
    named = [(plural, reference_name(each)) for plural, each in named_references([spec.get(field) for field in fields])]
    named += [("secrets", reference_name(each)) for each in spec.get("imagePullSecrets") or ()]
    named += [("serviceaccounts", spec.get("serviceAccountName"))]
    named += [("persistentvolumeclaims", pvc_name_of(volume, metadata["name"])) for volume in spec.get("volumes") or ()]
    claims = [*(spec.get("resourceClaims") or ()), *(status.get("resourceClaimStatuses") or ())]
    claims.append(status.get("extendedResourceClaimStatus") or {})
    named += [("resourceclaims", each.get("resourceClaimName")) for each in claims]
    return {(plural, namespace, name) for plural, name in named if name}
