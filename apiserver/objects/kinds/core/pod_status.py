"""Completes and validates the status of a pod.

Upstream: pkg/apis/core/validation (ValidatePodStatusUpdate), pkg/apis/core/v1/conversion.go, pkg/registry/core/pod.
"""

from __future__ import annotations

from typing import Literal, get_args

from apiserver.errors import Cause, Causes
from apiserver.features import is_enabled
from apiserver.objects import api
from apiserver.objects.kinds.core.resource_health import validate_resource_health
from apiserver.objects.kinds.fields import (
    MAX_INT32,
    check_each,
    dns_label,
    dns_subdomain,
    ip,
    label_name,
    required_string,
    unique,
    warnings_for_ip,
)
from apiserver.objects.kinds.pod_template.container_lists import REGULAR_AND_INIT, ContainerList
from apiserver.objects.kinds.strategy import restore
from apiserver.objects.meta import Object, check_dns1123_subdomain, duplicate, forbidden, immutable, invalid, missing
from apiserver.objects.semantics.restarts import may_leave_terminated

_NEGATIVE = "must be a non-negative integer"
_KNOWN_CONDITIONS = frozenset(("PodScheduled", "PodReadyToStartContainers", "Initialized", "ContainersReady", "Ready"))
_StatusList = Literal["containerStatuses", "initContainerStatuses", "ephemeralContainerStatuses"]
_CONTAINERS: dict[_StatusList, ContainerList] = {
    "containerStatuses": "containers",
    "initContainerStatuses": "initContainers",
    "ephemeralContainerStatuses": "ephemeralContainers",
}
_ClaimField = Literal["resourceClaimStatuses", "extendedResourceClaimStatus", "nodeAllocatableResourceClaimStatuses"]
_CLAIM_FIELDS: tuple[_ClaimField, ...] = get_args(_ClaimField)
_IP_LISTS: tuple[Literal["podIPs", "hostIPs"], ...] = ("podIPs", "hostIPs")
_MAX_UINT32 = 2**32 - 1
_NO_CLAIM = "must match the name of an entry in `spec.resourceClaims`"
_NO_CONTAINER = "must match the name of an entry in spec.initContainers.name or spec.containers.name"
_NO_RESOURCE = (
    "must match the extended resource name of an entry in spec.initContainers.resources.requests or "
    "spec.containers.resources.requests"
)


def complete_status(status: api.PodStatus, old: api.PodStatus) -> api.PodStatus:
    """Returns a copy of the status, completed with the fields of `old` that a write cannot clear.

    `status` is not mutated, because the stored pod or a client may share it.
    """
    status = status.copy()
    if status.get("conditions"):
        status["conditions"] = list(status["conditions"])
    if "qosClass" in old and not status.get("qosClass"):
        status["qosClass"] = old["qosClass"]
    if "observedGeneration" in old and not status.get("observedGeneration"):
        status["observedGeneration"] = old["observedGeneration"]
    for field in _CLAIM_FIELDS:  # clients with older types omit them
        if field in old and status.get(field) is None and is_enabled("StatusKeepsClaimNames"):
            restore(status, old, field)
    _keep_observed_generations(status.get("conditions") or [], old.get("conditions") or [])
    return status


def without_empty_claims(pod: api.Pod) -> api.Pod:
    """Returns the pod without the empty lists that `complete_status` has to see."""
    status = pod.get("status") or {}
    for field in _CLAIM_FIELDS:
        if status.get(field) == []:
            status = status.copy()
            status.pop(field)
            pod = {**pod, "status": status}
    return pod


def _keep_observed_generations(conditions: list[api.PodCondition], old: list[api.PodCondition]) -> None:
    """Replaces each condition without observedGeneration with a copy that has the previous value."""
    known: dict[str | None, list[int | None]] = {}  # a type can occur several times
    for before in reversed(old):
        known.setdefault(before.get("type"), []).append(before.get("observedGeneration"))
    for index, condition in enumerate(conditions):
        generations = known.get(condition.get("type"))
        if generations and (generation := generations.pop()) and not condition.get("observedGeneration"):
            conditions[index] = {**condition, "observedGeneration": generation}


def default_status(status: api.PodStatus) -> api.PodStatus:
    """Returns a status in which podIP is the first of podIPs. If they differ, podIP wins."""
    address, addresses = status.get("podIP"), status.get("podIPs")
    first = addresses[0].get("ip") if addresses else None
    if address and address != first:
        return {**status, "podIPs": [{"ip": address}]}
    return {**status, "podIP": first} if first and not address else status


def validate_status(pod: api.Pod, old: api.Pod) -> list[Cause]:
    status, before = pod.get("status") or {}, old.get("status") or {}
    causes = [*_validate_conditions(status.get("conditions") or [])]
    nominated = status.get("nominatedNodeName")
    if nominated and nominated != before.get("nominatedNodeName"):
        causes += dns_subdomain(nominated, "status.nominatedNodeName")
        if pod["spec"].get("nodeName") and is_enabled("ClearingNominatedNodeNameAfterBinding"):
            why = "may not be set on pods that are already bound to a node"
            causes.append(forbidden("status.nominatedNodeName", why))
    if status.get("observedGeneration", 0) < 0:
        causes.append(invalid("status.observedGeneration", status["observedGeneration"], _NEGATIVE))
    if status.get("qosClass") != before.get("qosClass"):
        causes.append(immutable("status.qosClass", status.get("qosClass", "")))
    for field in _CONTAINERS:
        if status.get(field):
            causes += _validate_restarts(status[field], before.get(field) or [], pod["spec"], field)
            causes += _validate_users(status[field], f"status.{field}", pod["spec"])
            causes += validate_resource_health(status[field], f"status.{field}", pod, _CONTAINERS[field])
    hosts = status.get("hostIPs")
    if hosts and hosts[0].get("ip", "") != status.get("hostIP", ""):
        causes.append(invalid("status.hostIPs[0].ip", hosts[0].get("ip", ""), "must be equal to `hostIP`"))
    for ips_field in _IP_LISTS:
        entries = status.get(ips_field)
        if entries and entries != before.get(ips_field):
            causes += _validate_ips([entry.get("ip", "") for entry in entries], f"status.{ips_field}")
    if status.get("resourceClaimStatuses"):
        causes += _validate_resource_claims(
            status["resourceClaimStatuses"], pod["spec"], "status.resourceClaimStatuses"
        )
    if status.get("extendedResourceClaimStatus") is not None:
        causes += _validate_extended_resource_claim(
            status["extendedResourceClaimStatus"], pod["spec"], "status.extendedResourceClaimStatus"
        )
    return causes


def warnings_for_status(pod: api.Pod) -> list[str]:
    """Returns the warnings for IP addresses that are not in their standard form."""
    warnings, status = [], pod.get("status") or {}
    for field in _IP_LISTS:
        for index, entry in enumerate(status.get(field) or ()):
            warnings += warnings_for_ip(entry.get("ip", ""), f"status.{field}[{index}].ip")
    return warnings


def _validate_conditions(conditions: list[api.PodCondition]) -> Causes:
    for index, condition in enumerate(conditions):
        if condition.get("observedGeneration", 0) < 0:
            yield invalid(f"status.conditions[{index}].observedGeneration", condition["observedGeneration"], _NEGATIVE)
        if condition.get("type") not in _KNOWN_CONDITIONS:
            yield from label_name(condition.get("type", ""), f"status.conditions[{index}].Type")


def _validate_restarts(
    statuses: list[api.ContainerStatus], old: list[api.ContainerStatus], spec: api.PodSpec, field: _StatusList
) -> Causes:
    """Rejects a terminated container's transition to another state, unless the spec lets it restart."""
    for index, before in enumerate(old):
        terminated, name = (before.get("state") or {}).get("terminated"), before.get("name")
        if terminated is None:
            continue
        has_left = any(
            container_status.get("name") == name and "terminated" not in container_status["state"]
            for container_status in statuses
        )
        if has_left and not _may_restart(spec, _CONTAINERS[field], name, terminated.get("exitCode", 0)):
            yield forbidden(f"status.{field}[{index}].state", "may not be transitioned to non-terminated state")


def _may_restart(spec: api.PodSpec, field: ContainerList, name: str | None, exit_code: int) -> bool:
    if field == "ephemeralContainers":
        return False
    container = next((candidate for candidate in spec.get(field) or () if candidate["name"] == name), None)
    return may_leave_terminated(spec, container or {}, exit_code)


def _validate_users(statuses: list[api.ContainerStatus], path: str, spec: api.PodSpec) -> Causes:
    for index, status in enumerate(statuses):
        user = (status.get("user") or {}).get("linux")
        if user is not None and (spec.get("os") or {}).get("name") == "windows":
            yield forbidden(f"{path}[{index}].user.linux", "cannot be set for a windows pod")
        elif user:
            groups = enumerate(user.get("supplementalGroups") or ())
            ids = {"uid": user.get("uid", 0), "gid": user.get("gid", 0)}
            ids |= {f"supplementalGroups[{location}]": group for location, group in groups}
            for field, value in ids.items():
                limit = _MAX_UINT32 if field == "uid" and is_enabled("UnsignedStatusUid") else MAX_INT32
                if not 0 <= value <= limit:
                    yield invalid(
                        f"{path}[{index}].user.linux.{field}", value, f"must be between 0 and {limit}, inclusive"
                    )


def _validate_ips(addresses: list[str], path: str) -> list[Cause]:
    causes = check_each(addresses, path, ip)
    if causes and len(addresses) > 1:
        at = next(index for index, address in enumerate(addresses) if ip(address, path))
        why = f"Internal error: failed to check for dual stack with error:invalid IP[{at}]: {addresses[at]}"
        causes.append(Cause("InternalError", why, path))
    if len(addresses) > 1 and (causes or len({":" in address for address in addresses}) < len(addresses)):
        why = "may specify no more than one IP for each IP family"
        causes.append(invalid(path, [{"IP": address} for address in addresses], why))
    return causes


def _validate_resource_claims(statuses: list[api.PodResourceClaimStatus], spec: api.PodSpec, path: str) -> list[Cause]:
    """Validates the statuses of the ResourceClaims that were generated from templates."""
    known = [claim["name"] for claim in spec.get("resourceClaims") or ()]
    seen: set[str] = set()

    def check(status: api.PodResourceClaimStatus, location: str) -> list[Cause]:
        where, name = f"{location}.name", status.get("name", "")
        causes = [] if name in known else [invalid(where, name, _NO_CLAIM)]
        causes += unique(name, where, seen)
        claim = status.get("resourceClaimName")
        if is_enabled("ClaimNameErrorAtItsField"):
            where = f"{location}.resourceClaimName"
        return causes if claim is None else causes + dns_subdomain(claim, where)

    return check_each(statuses, path, check)


def _validate_extended_resource_claim(
    status: api.PodExtendedResourceClaimStatus, spec: api.PodSpec, path: str
) -> list[Cause]:
    """Validates the status of the ResourceClaim for extended resources, which maps its requests to container resources."""
    containers = {container["name"]: container for field in REGULAR_AND_INIT for container in spec.get(field) or ()}
    mappings, where = status.get("requestMappings") or [], f"{path}.requestMappings"
    causes = [] if mappings else [missing(where, "at least one request mapping is required")]
    key_fields = ["containerName", "resourceName"]
    if is_enabled("RequestMappingsDifferByName"):
        key_fields.append("requestName")
    seen: list[Object] = []
    for index, mapping in enumerate(mappings):
        location, container = f"{where}[{index}]", containers.get(mapping.get("containerName", ""))
        if container is None:
            causes.append(invalid(f"{location}.containerName", mapping.get("containerName", ""), _NO_CONTAINER))
        elif mapping.get("resourceName") not in ((container.get("resources") or {}).get("requests") or ()):
            causes.append(invalid(f"{location}.resourceName", mapping.get("resourceName", ""), _NO_RESOURCE))
        causes += dns_label(mapping.get("requestName", ""), f"{path}.requestName")
        key = {field: mapping.get(field, "") for field in key_fields}
        if key in seen:
            causes += [duplicate(f"{location}.{field}", value) for field, value in key.items()]
        seen.append(key)
    return causes + required_string(
        status.get("resourceClaimName", ""), f"{path}.resourceClaimName", check_dns1123_subdomain
    )
