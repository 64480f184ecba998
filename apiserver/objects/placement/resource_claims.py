"""Which ResourceClaims a pod uses, and whether they are reserved for it.

A pod names a claim, or a template from which the controller of resource claims makes one and notes its name in
`status.resourceClaimStatuses`. The scheduler makes the claim for extended resources that a DeviceClass provides.
Source of the rules: Kubernetes, staging/src/k8s.io/dynamic-resource-allocation/resourceclaim.
"""

from __future__ import annotations

from typing import NamedTuple

from apiserver.objects.meta import Object

POD_CLAIM_NAME = "resource.kubernetes.io/pod-claim-name"
"""Annotation of claims made from a template: the name of the claim in the pod."""
EXTENDED_RESOURCE_CLAIM = "resource.kubernetes.io/extended-resource-claim"
"""Annotation of claims for extended resources: "true"."""
CLAIM_PROTECTION = "resource.kubernetes.io/delete-protection"
"""Finalizer of allocated claims."""


class PodClaim(NamedTuple):
    """An entry of a pod's `spec.resourceClaims`."""

    name: str
    """In the pod; containers refer to it."""
    claim_name: str
    """Of the ResourceClaim; "" if it has not been made yet."""
    template_name: str
    """Of the ResourceClaimTemplate; "" for claims that users create. A claim from a template must pass `is_made_for`."""


def uses_claims(pod: Object) -> bool:
    """Whether the pod needs ResourceClaims, or the scheduler has made one for it. It is quick, because most pods do not."""
    return "resourceClaims" in pod["spec"] or "extendedResourceClaimStatus" in (pod.get("status") or ())


def pod_claims(pod: Object) -> list[PodClaim]:
    """The claims that the pod needs, in the order of its spec, without the one for extended resources."""
    entries = pod["spec"].get("resourceClaims")
    if not entries:
        return []
    noted = {entry["name"]: entry for entry in (pod.get("status") or {}).get("resourceClaimStatuses") or ()}
    found = []
    for entry in entries:
        name, template_name = entry["name"], entry.get("resourceClaimTemplateName") or ""
        if not template_name:
            found.append(PodClaim(name, entry["resourceClaimName"], ""))
        elif name not in noted:
            found.append(PodClaim(name, "", template_name))
        elif noted[name].get("resourceClaimName"):  # without a name, the pod does not need this claim
            found.append(PodClaim(name, noted[name]["resourceClaimName"], template_name))
    return found


def extended_resource_claim(pod: Object) -> str:
    """The name of the claim that the scheduler has made for the pod's extended resources, or ""."""
    status = (pod.get("status") or {}).get("extendedResourceClaimStatus") or {}
    return str(status.get("resourceClaimName") or "")


def claim_names(pod: Object) -> list[str]:
    """The names of all ResourceClaims of the pod that have been made."""
    names = [*(claim.claim_name for claim in pod_claims(pod)), extended_resource_claim(pod)]
    return [name for name in names if name]


def claim_devices(claim: Object) -> list[Object]:
    """The allocated devices, as in `status.allocation.devices.results`."""
    allocation = (claim.get("status") or {}).get("allocation") or {}
    return (allocation.get("devices") or {}).get("results") or []


def is_made_for(claim: Object, pod: Object) -> bool:
    """Whether the pod is the controller of the claim."""
    references = claim["metadata"].get("ownerReferences") or ()
    return any(reference.get("controller") and reference["uid"] == pod["metadata"]["uid"] for reference in references)


def reservation(pod: Object) -> Object:
    """The entry of a claim's `status.reservedFor` for the pod."""
    return {"resource": "pods", "name": pod["metadata"]["name"], "uid": pod["metadata"]["uid"]}


def is_reserved_for(claim: Object, pod: Object) -> bool:
    reserved = (claim.get("status") or {}).get("reservedFor") or ()
    return any(user["uid"] == pod["metadata"]["uid"] for user in reserved)
