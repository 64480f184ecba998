"""LimitRanger admission plugin: defaults container resources, and enforces LimitRanges on pods and PVCs.

An error lists all violated limits of a LimitRange.

Upstream: plugin/pkg/admission/limitranger.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Literal

from apiserver.objects import api
from apiserver.objects.meta import DefaultsBudget, canonical_quantity, encode, parse_quantity
from apiserver.objects.semantics.resources import pod_quantities
from apiserver.server.admission.chain import CREATE, LIMIT_RANGES, UPDATE, Attributes, Plugin, PluginStep, reject

ANNOTATION = "kubernetes.io/limit-ranger"
_LISTS: dict[Literal["containers", "initContainers"], str] = {
    "containers": "container",
    "initContainers": "init container",
}

ResourceList = dict[str, str]
Defaults = dict[Literal["requests", "limits"], ResourceList]


async def _limit_range_items(attributes: Attributes) -> list[list[api.LimitRangeItem]]:
    """Returns spec.limits of each LimitRange in the namespace."""
    limit_ranges = await attributes.objects.list_cached(LIMIT_RANGES, attributes.namespace)
    return [(limit_range.get("spec") or {}).get("limits") or [] for limit_range in limit_ranges]


def _containers(pod: api.Pod) -> list[tuple[str, api.Container]]:
    """Returns the containers of a pod, each with its type: "container" or "init container"."""
    return [
        (container_type, container)
        for field, container_type in _LISTS.items()
        for container in pod["spec"].get(field) or ()
    ]


# Defaults -------------------------------------------------------------------------------------------------------------


async def _set_defaults(attributes: Attributes[api.Pod]) -> None:
    pod = attributes.obj
    spec = pod["spec"] = pod["spec"].copy()  # a resized pod shares its containers with the stored one
    for field in _LISTS:
        if spec.get(field):
            spec[field] = [container.copy() for container in spec[field]]
    budget = DefaultsBudget()
    for limits in await _limit_range_items(attributes):
        defaults: Defaults = {"requests": {}, "limits": {}}
        for limit in limits:
            if limit.get("type") == "Container":
                defaults["requests"] |= limit.get("defaultRequest") or {}
                defaults["limits"] |= limit.get("default") or {}
        defaulted = [
            entry
            for container_type, container in _containers(pod)
            for entry in _apply_defaults(container_type, container, defaults, budget)
        ]
        if defaulted:
            annotations = pod["metadata"].get("annotations") or {}
            pod["metadata"]["annotations"] = {
                **annotations,
                ANNOTATION: f"LimitRanger plugin set: {'; '.join(defaulted)}",
            }


def _apply_defaults(
    container_type: str, container: api.Container, defaults: Defaults, budget: DefaultsBudget
) -> Iterator[str]:
    """Sets missing requests and limits of a container. Yields the entries of the annotation that lists them."""
    for field, resource_list in defaults.items():
        resources = container.get("resources") or {}
        specified = resources.get(field) or {}
        missing = {name: quantity for name, quantity in resource_list.items() if name not in specified}
        if missing:
            budget.spend(len(encode(missing)))
            container["resources"] = resources.copy()
            container["resources"][field] = {**missing, **specified}
            yield f"{', '.join(sorted(missing))} {field[:-1]} for {container_type} {container.get('name', '')}"


# Limits ---------------------------------------------------------------------------------------------------------------


async def _check_pod(attributes: Attributes[api.Pod]) -> None:
    pod = attributes.obj
    consumers = {"Container": [container.get("resources") or {} for _, container in _containers(pod)]}
    for limits in await _limit_range_items(attributes):
        if any(limit.get("type") == "Pod" for limit in limits):
            consumers["Pod"] = [
                {"requests": pod_quantities(pod["spec"], "requests"), "limits": pod_quantities(pod["spec"], "limits")}
            ]
        pairs = [(limit, consumer) for limit in limits for consumer in consumers.get(limit["type"], ())]
        _reject_violations(
            attributes, [message for limit, consumer in pairs for message in _violations(limit, consumer)]
        )


async def _check_pvc(attributes: Attributes[api.PersistentVolumeClaim]) -> None:
    requests = ((attributes.obj.get("spec") or {}).get("resources") or {}).get("requests") or {}
    if (attributes.old or {}).get("metadata", {}).get("deletionTimestamp"):
        return
    for limits in await _limit_range_items(attributes):
        pvc_limits = [limit for limit in limits if limit.get("type") == "PersistentVolumeClaim"]
        _reject_violations(
            attributes, [message for limit in pvc_limits for message in _pvc_violations(limit, requests)]
        )


def _reject_violations(attributes: Attributes, causes: list[str]) -> None:
    unique = list(dict.fromkeys(causes))
    if unique:
        raise reject(attributes, unique[0] if len(unique) == 1 else f"[{', '.join(unique)}]")


def _violations(limit: api.LimitRangeItem, resources: api.ResourceRequirements) -> Iterator[str]:
    """Yields a message for each way in which a pod or container violates a limit."""
    requests, limits = resources.get("requests") or {}, resources.get("limits") or {}
    for name, minimum in sorted((limit.get("min") or {}).items()):
        yield from _bound_violations(
            "minimum", limit["type"], name, minimum, (("request", requests), ("limit", limits))
        )
    for name, maximum in sorted((limit.get("max") or {}).items()):
        yield from _bound_violations(
            "maximum", limit["type"], name, maximum, (("limit", limits), ("request", requests))
        )
    for name, ratio in sorted((limit.get("maxLimitRequestRatio") or {}).items()):
        yield from _ratio_violations(limit["type"], name, ratio, requests.get(name), limits.get(name))


def _pvc_violations(limit: api.LimitRangeItem, requests: ResourceList) -> Iterator[str]:
    for bound, quantities in (("minimum", limit.get("min")), ("maximum", limit.get("max"))):
        for name, quantity in sorted((quantities or {}).items()):
            yield from _bound_violations(bound, limit["type"], name, quantity, (("request", requests),))


def _bound_violations(
    bound: str, kind: str, name: str, quantity: str, specified: tuple[tuple[str, ResourceList], ...]
) -> Iterator[str]:
    """Yields a message for each quantity that is outside a bound.

    `specified` holds pairs of "request" or "limit" and a resource list. The first list must contain the resource.
    """
    prefix = f"{bound} {name} usage per {kind} is {canonical_quantity(quantity)}"
    first, resource_list = specified[0]
    if name not in resource_list:
        yield f"{prefix}.  No {first} is specified"
        return
    for field, resource_list in specified:
        if name not in resource_list:
            continue
        value, allowed = parse_quantity(resource_list[name]), parse_quantity(quantity)
        if value < allowed if bound == "minimum" else value > allowed:
            yield f"{prefix}, but {field} is {canonical_quantity(resource_list[name])}"
            return


def _ratio_violations(kind: str, name: str, ratio: str, request: str | None, limit: str | None) -> Iterator[str]:
    prefix = f"{name} max limit to request ratio per {kind} is {canonical_quantity(ratio)}"
    if request is None or not parse_quantity(request):
        yield f"{prefix}, but no request is specified or request is 0"
    elif limit is None or not parse_quantity(limit):
        yield f"{prefix}, but no limit is specified or limit is 0"
    elif (actual := parse_quantity(limit) / parse_quantity(request)) > parse_quantity(ratio):
        yield f"{prefix}, but provided ratio is {actual:.6f}"


LIMIT_RANGER = Plugin(
    "LimitRanger",
    mutate=(
        PluginStep(_set_defaults, (CREATE,), ("pods",), only_if_exists=LIMIT_RANGES),
        PluginStep(_set_defaults, (UPDATE,), ("pods/resize",), only_if_exists=LIMIT_RANGES),
    ),
    validate=(
        PluginStep(_check_pod, (CREATE,), ("pods",), only_if_exists=LIMIT_RANGES),
        PluginStep(_check_pod, (UPDATE,), ("pods/resize",), only_if_exists=LIMIT_RANGES),
        PluginStep(_check_pvc, (CREATE, UPDATE), ("persistentvolumeclaims",), only_if_exists=LIMIT_RANGES),
    ),
)
