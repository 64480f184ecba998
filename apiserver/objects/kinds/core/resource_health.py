"""Validates allocatedResourcesStatus: the health of a container's devices, in the status of its pod.

Upstream: pkg/apis/core/validation (validateContainerStatusAllocatedResourcesStatus).
"""

from __future__ import annotations

from apiserver.errors import Causes
from apiserver.features import is_enabled
from apiserver.objects import api
from apiserver.objects.kinds.fields import choice, unique
from apiserver.objects.kinds.pod_template.container_lists import ContainerList
from apiserver.objects.meta import forbidden, invalid, missing, parse_quantity, too_long

MAX_MESSAGE_BYTES = 1024
_CLAIM = "claim:"
_NO_REQUEST = "must match one of the container's resource requests"
_NO_CLAIM = (
    "must match one of the container's resource claims as 'claim:<claimName>/<requestName>' when "
    "container.resources.claims[*].request is set or 'claim:<claimName>' when it is empty"
)
_NO_CLAIM_BEFORE = (
    "must match one of the container's resource claims in a format 'claim:<claimName>/<request>' or "
    "'claim:<claimName>' if request is empty"
)


def validate_resource_health(
    statuses: list[api.ContainerStatus], path: str, pod: api.Pod, field: ContainerList
) -> Causes:
    """Validates the statuses of the containers in the list `field` of the pod's spec."""
    for index, status in enumerate(statuses):
        entries = status.get("allocatedResourcesStatus")
        if not entries:
            continue
        where = f"{path}[{index}].allocatedResourcesStatus"
        if field == "ephemeralContainers":
            yield forbidden(where, "must not be specified in container status")
            continue
        container = next((each for each in pod["spec"].get(field) or () if each["name"] == status.get("name")), None)
        for position, entry in enumerate(entries):
            if container is not None:
                yield from _validate_name(entry.get("name", ""), f"{where}[{position}].name", container, pod)
            yield from _validate_devices(entry.get("resources") or [], f"{where}[{position}].resources")


def _validate_name(name: str, path: str, container: api.Container, pod: api.Pod) -> Causes:
    if not name.startswith(_CLAIM):
        if name not in ((container.get("resources") or {}).get("requests") or ()):
            yield invalid(path, name, _NO_REQUEST)
    elif name.removeprefix(_CLAIM) not in _list_claims(container, pod):
        yield invalid(path, name, _NO_CLAIM if is_enabled("ClaimHealthErrorReworded") else _NO_CLAIM_BEFORE)


def _list_claims(container: api.Container, pod: api.Pod) -> list[str]:
    """Returns what the container uses of ResourceClaims, each as CLAIM or CLAIM/REQUEST."""
    resources = container.get("resources") or {}
    names = [
        f"{claim['name']}/{claim['request']}" if claim.get("request") else claim["name"]
        for claim in resources.get("claims") or ()
    ]
    extended = (pod.get("status") or {}).get("extendedResourceClaimStatus")
    if extended and is_enabled("HealthOfExtendedClaims"):
        for mapping in extended.get("requestMappings") or ():
            requested = (resources.get("requests") or {}).get(mapping.get("resourceName", ""), "0")
            if mapping.get("containerName") == container["name"] and parse_quantity(requested):
                names.append(f"{extended.get('resourceClaimName')}/{mapping.get('requestName')}")
    return names


def _validate_devices(devices: list[api.ResourceHealth], path: str) -> Causes:
    seen: set[str] = set()
    for index, device in enumerate(devices):
        where, message = f"{path}[{index}]", device.get("message")
        yield from choice(
            device.get("health", ""), f"{where}.health", ("Healthy", "Unhealthy", "Unknown"), nullable=True
        )
        if message == "":
            yield missing(f"{where}.message", "must be non-empty if specified")
        elif message is not None and len(message.encode()) > MAX_MESSAGE_BYTES:
            yield too_long(f"{where}.message", MAX_MESSAGE_BYTES)
        yield from unique(device.get("resourceID", ""), f"{where}.resourceID", seen)
