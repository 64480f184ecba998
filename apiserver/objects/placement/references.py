"""The Secrets, ConfigMaps, claims and accounts that a pod uses, and the Secrets of a volume."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from apiserver.objects.meta import Object
from apiserver.objects.placement.volumes import claim_of

DELETION_COST = "controller.kubernetes.io/pod-deletion-cost"
"""Annotation with a 32-bit integer. A ReplicaSet deletes pods with a lower cost first."""
MIRROR = "kubernetes.io/config.mirror"
"""Annotation of pods that a kubelet runs from files. The API server only shows them."""

_PARTS = {
    "secret": "secrets", "secretRef": "secrets", "secretKeyRef": "secrets", "azureFile": "secrets",
    "nodePublishSecretRef": "secrets", "nodeStageSecretRef": "secrets", "nodeExpandSecretRef": "secrets",
    "configMap": "configmaps", "configMapRef": "configmaps", "configMapKeyRef": "configmaps",
}  # fmt: skip
"""The parts of pods and volumes that name a Secret or ConfigMap, with its resource."""

ObjectKey = tuple[str, str, str]
"""(resource, namespace, name) of an object."""


def named_parts(part: Any) -> Iterator[tuple[str, Object]]:
    """The resource and the reference, for each Secret and ConfigMap that is named anywhere in a part of an object."""
    for each in part if isinstance(part, list) else ():
        yield from named_parts(each)
    for field, value in part.items() if isinstance(part, dict) else ():
        if field in _PARTS and isinstance(value, dict):
            yield _PARTS[field], value
        yield from named_parts(value)


def reference_name(reference: Object) -> str:
    return str(reference.get("secretName") or reference.get("name") or "")


def objects_of_pod(pod: Object) -> set[ObjectKey]:
    """The Secrets, ConfigMaps, claims and the service account that a pod uses."""
    spec = pod["spec"]
    metadata = pod["metadata"]
    status = pod.get("status") or {}
    namespace = metadata["namespace"]
    fields = ("containers", "initContainers", "ephemeralContainers", "volumes")
    named = [(plural, reference_name(each)) for plural, each in named_parts([spec.get(field) for field in fields])]
    named += [("secrets", reference_name(each)) for each in spec.get("imagePullSecrets") or ()]
    named += [("serviceaccounts", spec.get("serviceAccountName"))]
    named += [("persistentvolumeclaims", claim_of(volume, metadata["name"])) for volume in spec.get("volumes") or ()]
    claims = [*(spec.get("resourceClaims") or ()), *(status.get("resourceClaimStatuses") or ())]
    claims.append(status.get("extendedResourceClaimStatus") or {})
    named += [("resourceclaims", each.get("resourceClaimName")) for each in claims]
    return {(plural, namespace, name) for plural, name in named if name}
