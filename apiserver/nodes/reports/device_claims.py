"""Checks that a pod is allowed to use its ResourceClaims.

Upstream: pkg/kubelet/cm/dra/manager.go.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Iterable

from apiserver.errors import ignoring
from apiserver.objects import api
from apiserver.objects.semantics.resource_claims import (
    PodClaim,
    extended_resource_claim,
    is_owned_by_pod,
    is_reserved_for,
    pod_claims,
)


class ClaimRejectedError(Exception):
    """The pod may not use a ResourceClaim, so its devices are not prepared. The message is used in events."""


async def read_claims(
    pod: api.Pod, get: Callable[[str, str], Awaitable[api.ResourceClaim]]
) -> AsyncIterator[tuple[str, api.ResourceClaim]]:
    """Yields each ResourceClaim with its name in the pod.

    `get` takes a name and a namespace. Raises ClaimRejectedError.
    """
    extended = extended_resource_claim(pod)
    for wanted in [*pod_claims(pod), *([PodClaim("", extended, "")] if extended else [])]:
        claim = None
        with ignoring("NotFound"):
            if wanted.claim_name:
                claim = await get(wanted.claim_name, pod["metadata"]["namespace"])
        rejection = _claim_error(pod, wanted, claim)
        if rejection or claim is None:
            raise ClaimRejectedError(rejection)
        yield wanted.name, claim


def _claim_error(pod: api.Pod, wanted: PodClaim, claim: api.ResourceClaim | None) -> str:
    """Returns the message for ClaimRejectedError, or "" if the pod may use the claim. `claim` is None if it is missing."""
    metadata, name = pod["metadata"], wanted.claim_name
    pod_key = f"{metadata['namespace']}/{metadata['name']}"
    if not name:
        return f'pod "{pod_key}": ResourceClaim not created yet'
    if claim is None:
        return f'fetch ResourceClaim {name}: resourceclaims.resource.k8s.io "{name}" not found'
    if wanted.template_name and not is_owned_by_pod(claim, pod):
        return f"ResourceClaim {metadata['namespace']}/{name} was not created for Pod {pod_key} (Pod is not owner)"
    if not is_reserved_for(claim, pod):
        subject = f"pod {metadata['name']} ({metadata['uid']})"
        return f"{subject} is not allowed to use ResourceClaim {name} ({claim['metadata']['uid']})"
    if not claim["status"].get("allocation"):
        return f"ResourceClaim {name}: not allocated"
    return ""


def claim_statuses(
    container: api.Container, find: Callable[[str, str], Iterable[api.ResourceHealth]]
) -> list[api.ResourceStatus]:
    """Builds the entries of a container's allocatedResourcesStatus for its ResourceClaims.

    `find` takes the claim's name in the pod and a request name, and returns the devices with resourceID and health. The
    request name is "" for all requests, and never includes a subrequest.
    """
    statuses: list[api.ResourceStatus] = []
    for claim in (container.get("resources") or {}).get("claims") or ():
        request = claim.get("request") or ""
        devices = {device["resourceID"]: device for device in find(claim["name"], request.partition("/")[0])}
        if devices:
            name = f"claim:{claim['name']}" + (f"/{request}" if request else "")
            statuses.append({"name": name, "resources": [*devices.values()]})
    return statuses
