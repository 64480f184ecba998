"""The ResourceClaims of a pod, and whether they are reserved for it.

A pod names a ResourceClaim or a ResourceClaimTemplate. For a template, the ResourceClaim controller creates the claim
and records its name in `status.resourceClaimStatuses`. The scheduler creates the claim for extended resources that a
DeviceClass provides.

Upstream: dynamic-resource-allocation/resourceclaim.
"""

from __future__ import annotations

from typing import NamedTuple

from apiserver.objects import api
from apiserver.objects.meta import Object

POD_CLAIM_NAME = "resource.kubernetes.io/pod-claim-name"
"""Annotation of ResourceClaims that are created from a template: the claim's name in the pod."""
EXTENDED_RESOURCE_CLAIM = "resource.kubernetes.io/extended-resource-claim"
"""Annotation of ResourceClaims for extended resources, with the value "true"."""
CLAIM_PROTECTION = "resource.kubernetes.io/delete-protection"
"""Finalizer of allocated ResourceClaims."""


class PodClaim(NamedTuple):
    """An entry of a pod's `spec.resourceClaims`."""

    name: str
    """The name in the pod, which containers refer to."""
    claim_name: str
    """The name of the ResourceClaim; "" if it has not been created yet."""
    template_name: str
    """The ResourceClaimTemplate; "" for claims that users create. A claim from a template must pass `is_owned_by_pod`."""


def uses_claims(pod: api.Pod) -> bool:
    """Whether the pod needs ResourceClaims, or the scheduler has created one for it. Fast, because most pods have none."""
    return "resourceClaims" in pod["spec"] or "extendedResourceClaimStatus" in (pod.get("status") or ())


def pod_claims(pod: api.Pod) -> list[PodClaim]:
    """Returns the pod's ResourceClaims in the order of its spec, without the one for extended resources."""
    entries = pod["spec"].get("resourceClaims")
    if not entries:
        return []
    statuses = {entry["name"]: entry for entry in (pod.get("status") or {}).get("resourceClaimStatuses") or ()}
    claims = []
    for entry in entries:
        name, template_name = entry["name"], entry.get("resourceClaimTemplateName") or ""
        if not template_name:
            claims.append(PodClaim(name, entry["resourceClaimName"], ""))
        elif name not in statuses:
            claims.append(PodClaim(name, "", template_name))
        elif statuses[name].get("resourceClaimName"):  # without a name, the pod does not need this claim
            claims.append(PodClaim(name, statuses[name]["resourceClaimName"], template_name))
    return claims


def extended_resource_claim(pod: api.Pod | Object) -> str:
    """Returns the name of the ResourceClaim that the scheduler created for the pod's extended resources, or ""."""
    status = (pod.get("status") or {}).get("extendedResourceClaimStatus") or {}
    return str(status.get("resourceClaimName") or "")


def claim_names(pod: api.Pod) -> list[str]:
    """Returns the names of all ResourceClaims of the pod that have been created."""
    names = [*(claim.claim_name for claim in pod_claims(pod)), extended_resource_claim(pod)]
    return [name for name in names if name]


def claim_devices(claim: api.ResourceClaim | Object) -> list[api.DeviceRequestAllocationResult]:
    """Returns the allocated devices, as in `status.allocation.devices.results`."""
    allocation = (claim.get("status") or {}).get("allocation") or {}
    return (allocation.get("devices") or {}).get("results") or []


def is_owned_by_pod(claim: api.ResourceClaim | Object, pod: api.Pod | Object) -> bool:
    """Whether the pod is the controller owner of the ResourceClaim."""
    references = claim["metadata"].get("ownerReferences") or ()
    return any(reference.get("controller") and reference["uid"] == pod["metadata"]["uid"] for reference in references)


def reservation(pod: api.Pod) -> api.ResourceClaimConsumerReference:
    """Returns the pod's entry for the `status.reservedFor` of a ResourceClaim."""
    return {"resource": "pods", "name": pod["metadata"]["name"], "uid": pod["metadata"]["uid"]}


def is_reserved_for(claim: api.ResourceClaim, pod: api.Pod) -> bool:
    reserved = (claim.get("status") or {}).get("reservedFor") or ()
    return any(user["uid"] == pod["metadata"]["uid"] for user in reserved)
