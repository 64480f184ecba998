"""Defaults and validation for resource requests and limits, at container level and at pod level.

spec.resources of a pod applies to all its containers together. Missing values are computed from the containers:

    no request    the sum of the containers' requests, else the limit
    no limit      the sum of the containers' limits, if every container has one, but at least the request

Upstream: pkg/api/pod/util.go, pkg/apis/core/validation, component-helpers/resource.
"""

from __future__ import annotations

from collections.abc import Callable

from apiserver.errors import Cause
from apiserver.features import is_enabled
from apiserver.objects import api
from apiserver.objects.kinds.fields import dns_label
from apiserver.objects.kinds.resource_lists import can_overcommit, container_resource_name, resource_list, resource_name
from apiserver.objects.meta import (
    ResultCache,
    duplicate,
    forbidden,
    int_value,
    invalid,
    missing,
    not_found_value,
    not_supported,
    parse_quantity,
)
from apiserver.objects.semantics.resources import HUGE_PAGES, POD_RESOURCES, pod_quantities, qos_class, resource_list_of


def default_pod_resources(spec: api.PodSpec) -> None:
    """Defaults the pod-level resources, if there are any. Does not change other objects that share spec.resources."""
    resources = spec.get("resources") or {}
    requests, limits = dict(resources.get("requests") or {}), dict(resources.get("limits") or {})
    if not requests and not limits:
        return
    requested, limited = _sum_containers(spec, "requests"), _sum_containers(spec, "limits")
    for name, amount in limited.items():
        if name.startswith(HUGE_PAGES) and name not in requests:  # huge pages are never overcommitted
            limits.setdefault(name, amount)
    is_fixed = is_enabled("PodLevelResourcesFixDefaulting")
    if not limits and not is_fixed:
        return
    for name, amount in requested.items():
        if name in POD_RESOURCES:
            requests.setdefault(name, amount)
    for name, limit in limits.items():
        if _is_pod_level(name):
            requests.setdefault(name, limit)
    containers = (*(spec.get("initContainers") or ()), *(spec.get("containers") or ()))
    for name, request in requests.items():
        if (
            is_fixed
            and _is_pod_level(name)
            and name not in limits
            and name in limited
            and all(name in resource_list_of(container, "limits") for container in containers)
        ):
            limits[name] = max(limited[name], request, key=parse_quantity)
    defaulted = spec["resources"] = resources.copy()
    if requests:
        defaulted["requests"] = requests
    if limits:
        defaulted["limits"] = limits


def recorded_qos_class(spec: api.PodSpec) -> str:
    """Returns the QoS class for a pod's status. In older versions, an empty spec.resources hides those of the containers."""
    shared = spec.get("resources")
    if (
        shared is None
        or shared.get("requests")
        or shared.get("limits")
        or is_enabled("PodLevelResourcesFixKubeletQOSClass")
    ):
        return qos_class(spec)
    return "BestEffort"


def _is_pod_level(name: str) -> bool:
    """Returns whether the resource is supported at pod level."""
    return name in POD_RESOURCES or name.startswith(HUGE_PAGES)


def _sum_containers(spec: api.PodSpec, field: str) -> dict[str, str]:
    """Returns the sum of the containers' "requests" or "limits", as quantities in the containers' format."""
    return pod_quantities({**spec, "resources": {}}, field)


_valid_cache: ResultCache[bool] = ResultCache()


def validate_pod_resources(spec: api.PodSpec, path: str, claims: tuple[str, ...]) -> list[Cause]:
    """Validates spec.resources.

    The pod must request at least what its containers request, and no container may have a higher limit than the pod.
    """
    resources = spec["resources"]
    if (spec.get("os") or {}).get("name") == "windows":
        return [forbidden(path, "may not be set for a windows pod")]
    causes: list[Cause] = []
    if resources.get("claims") is not None:
        causes.append(forbidden(f"{path}.claims", "claims may not be set for Resources at pod-level"))
    causes += _check_requirements(resources, path, claims, _validate_pod_resource_name)
    requests, limits = resources.get("requests") or {}, resources.get("limits") or {}
    for field, given in (("requests", requests), ("limits", limits)):
        for name, amount in _sum_containers(spec, field).items():
            is_checked = field == "requests" or name.startswith(HUGE_PAGES)
            if name in given and is_checked and parse_quantity(amount) > parse_quantity(given[name]):
                why = f"must be greater than or equal to aggregate container {field} of {amount}"
                causes.append(invalid(f"{path}.{field}[{name}]", given[name], why))
    for index, container in enumerate(spec.get("containers") or ()):
        for name, amount in resource_list_of(container, "limits").items():
            if name in limits and parse_quantity(amount) > parse_quantity(limits[name]):
                why = f"must be less than or equal to pod limits of {limits[name]}"
                causes.append(invalid(f"{path}.containers[{index}][{name}].limits", amount, why))
    return causes


def _validate_pod_resource_name(name: str, path: str) -> list[Cause]:
    causes = resource_name(name, path)
    if causes or _is_pod_level(name):
        return causes
    return [not_supported(path, name, ("cpu", HUGE_PAGES, "memory"))]


def validate_resources(resources: api.ResourceRequirements, path: str, claims: tuple[str, ...] = ()) -> list[Cause]:
    """Validates requests and limits, and caches successes. `claims` holds the names in spec.resourceClaims."""
    if not resources:
        return []
    key = _valid_cache.key_of(claims, resources)
    if _valid_cache.find(key):
        return []
    causes = _check_requirements(resources, path, claims)
    if not causes:
        _valid_cache.put(key, True)
    return causes


def _check_requirements(
    resources: api.ResourceRequirements,
    path: str,
    claims: tuple[str, ...],
    check_name: Callable[[str, str], list[Cause]] = container_resource_name,
) -> list[Cause]:
    limits, requests = resources.get("limits") or {}, resources.get("requests") or {}
    causes = resource_list(limits, f"{path}.limits", check_name)
    for name, amount in requests.items():
        causes += resource_list({name: amount}, f"{path}.requests", check_name)
        limit = limits.get(name)
        if limit is None:
            if not can_overcommit(name):
                causes.append(missing(f"{path}.limits", "Limit must be set for non overcommitable resources"))
        elif amount != limit:
            requested, allowed = parse_quantity(amount), parse_quantity(limit)
            if not can_overcommit(name) and requested != allowed:
                causes.append(invalid(f"{path}.requests", amount, f"must be equal to {name} limit of {limit}"))
            elif requested > allowed:
                why = f"must be less than or equal to {name} limit of {limit}"
                causes.append(invalid(f"{path}.requests", amount, why))
    names = limits.keys() | requests.keys()
    if any(name.startswith(HUGE_PAGES) for name in names):
        causes += _validate_whole_pages(limits, f"{path}.limits") + _validate_whole_pages(requests, f"{path}.requests")
        if not {"cpu", "memory"} & names:
            causes.append(forbidden(path, "HugePages require cpu or memory"))
    return causes + _validate_claims(resources.get("claims") or (), f"{path}.claims", claims)


def _validate_whole_pages(quantities: dict[str, str], path: str) -> list[Cause]:
    return [
        invalid(f"{path}[{name}]", amount, f"{amount} is not positive integer multiple of {name}")
        for name, amount in quantities.items()
        if name.startswith(HUGE_PAGES) and not _is_multiple(amount, name.removeprefix(HUGE_PAGES))
    ]


def _is_multiple(amount: str, page_size: str) -> bool:
    try:
        page_bytes = parse_quantity(page_size)
    except ValueError:
        return False
    return page_bytes > 0 and page_bytes == int(page_bytes) and int_value(amount) % int(page_bytes) == 0


def _validate_claims(
    used: list[api.CoreV1ResourceClaim] | tuple[()], path: str, claims: tuple[str, ...]
) -> list[Cause]:
    """Validates a container's claims. Each names a whole ResourceClaim or one of its requests; none may overlap."""
    causes: list[Cause] = []
    seen: set[str] = set()
    known = f": {', '.join(sorted({*claims} - {''}))}" if any(claims) else " which is empty"
    for index, claim in enumerate(used):
        where, name, request = f"{path}[{index}]", claim.get("name", ""), claim.get("request", "")
        if not name:
            causes.append(missing(where))
            continue
        key = f"{name}/{request}" if request else name
        causes += dns_label(request, f"{where}.request") if request and name not in seen else []
        if name in seen or key in seen:
            causes.append(duplicate(where, name if name in seen else key))
        elif not request:
            causes += [duplicate(where, name) for other in seen if other.startswith(f"{name}/")]
        seen.add(key)
        if name not in claims:
            cause = not_found_value(where, name)
            message = f"{cause.message}: must be one of the names in pod.spec.resourceClaims{known}"
            causes.append(cause._replace(message=message))
    return causes
