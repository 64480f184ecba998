"""Computes the resource requests and limits of a pod, and its QoS class.

The requests of a pod are its own (spec.resources) or else those of its containers, plus spec.overhead.

Upstream: component-helpers/resource/helpers.go and pkg/apis/core/v1/helper/qos.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from decimal import Decimal
from typing import Any

from apiserver.objects import api
from apiserver.objects.meta import (
    AnyObject,
    Object,
    format_quantity,
    int_value,
    milli_value,
    parse_quantity,
    quantity_format,
)

Resources = dict[str, int]
"""Amounts by resource name: CPU in millicores, everything else in whole units, such as bytes."""

POD_RESOURCES = ("cpu", "memory")
"""The resources that can be set at pod level, in spec.resources."""
HUGE_PAGES = "hugepages-"
"""The prefix of huge page resources, such as "hugepages-2Mi"."""
CLASS_RESOURCES = "deviceclass.resource.kubernetes.io/"
"""The prefix of the extended resource that each DeviceClass provides under its own name."""


def is_native(name: str) -> bool:
    """Whether Kubernetes itself defines the resource."""
    return "/" not in name or "kubernetes.io/" in name


def is_extended_resource(name: str) -> bool:
    """Whether the resource is an extended resource, which devices provide."""
    return not is_native(name) or name.startswith(CLASS_RESOURCES)


def parse_resource_list(quantities: Object | None) -> Resources:
    """Converts quantities such as {"cpu": "500m", "memory": "1Gi"} to integers."""
    return {
        name: milli_value(quantity) if name == "cpu" else int_value(quantity)
        for name, quantity in (quantities or {}).items()
    }


def pod_requests(spec: api.PodSpec | Object, defaults: Resources | None = None) -> Resources:
    """Returns the pod-level requests, or else the sum of the containers' requests, plus the overhead.

    `defaults` apply to containers without a request.
    """
    total: Resources = sum_containers(spec, lambda container: _requests_of(container, defaults))
    if spec.get("resources"):
        total |= parse_resource_list(spec["resources"].get("requests"))
    _add(total, parse_resource_list(spec.get("overhead")))
    return total


def sum_containers(
    spec: api.PodSpec | Object, resource_list_of: Callable[[api.Container], Mapping[str, Any]]
) -> dict[str, Any]:
    """Sums each resource over the containers of a pod. `resource_list_of` returns the resources of one container.

    Init containers run sequentially before the app containers, except for sidecars (restartPolicy Always), which keep running.
    So a pod needs containers + sidecars, or more if an init container and the sidecars before it need more.
    """
    total: dict[str, Any] = {}
    for container in spec.get("containers") or ():
        _add(total, resource_list_of(container))
    sidecars: dict[str, Any] = {}
    start: dict[str, Any] = {}
    for container in spec.get("initContainers") or ():
        amounts = resource_list_of(container)
        if container.get("restartPolicy") == "Always":
            _add(sidecars, amounts)
            continue
        for name, amount in amounts.items():
            start[name] = max(start.get(name, 0), amount + sidecars.get(name, 0))
    _add(total, sidecars)
    for name, amount in start.items():
        total[name] = max(total.get(name, 0), amount)
    return total


def _add(total: dict[str, Any], more: Mapping[str, Any]) -> None:
    for name, amount in more.items():
        total[name] = total.get(name, 0) + amount


def default_requests(container: api.Container | Object) -> None:
    """Defaults the missing requests of a container to its limits."""
    resources = container.setdefault("resources", {})
    for name, amount in (resources.get("limits") or {}).items():
        resources.setdefault("requests", {}).setdefault(name, amount)


def _requests_of(container: api.Container | Object, defaults: Resources | None) -> Resources:
    requests = parse_resource_list((container.get("resources") or {}).get("requests"))
    return {**defaults, **requests} if defaults else requests


def resource_list_of(container: AnyObject, field: str) -> Object:
    """Returns the "requests" or "limits" (`field`) of a container, or the pod-level ones of a spec."""
    return (container.get("resources") or {}).get(field) or {}


def sum_container_quantities(spec: api.PodSpec | Object, field: str) -> dict[str, Decimal]:
    """Returns the sum of the containers' "requests" or "limits" (`field`)."""
    return sum_containers(
        spec,
        lambda container: {
            name: parse_quantity(quantity) for name, quantity in resource_list_of(container, field).items()
        },
    )


def pod_quantities(spec: api.PodSpec | Object, field: str) -> Object:
    """Returns the "requests" or "limits" (`field`) of a pod as quantities, without its overhead."""
    families: dict[str, str] = {}
    for container in (*(spec.get("containers") or ()), *(spec.get("initContainers") or ())):
        for name, quantity in resource_list_of(container, field).items():
            if name not in families and parse_quantity(quantity):
                families[name] = quantity_format(quantity)
    total: Object = {
        name: format_quantity(amount, families.get(name, ""))
        for name, amount in sum_container_quantities(spec, field).items()
    }
    return total | {name: quantity for name, quantity in resource_list_of(spec, field).items() if name in POD_RESOURCES}


def qos_class(spec: api.PodSpec | Object) -> str:
    """Returns the QoS class, which follows from the requests and limits for cpu and memory."""
    requested: dict[str, Any] = {}
    limited: dict[str, Any] = {}
    is_guaranteed = True
    shared = spec.get("resources") or {}
    pod_level = [{"resources": shared}] if shared.get("requests") or shared.get("limits") else None
    for container in pod_level or (*(spec.get("initContainers") or ()), *(spec.get("containers") or ())):
        requests, limits = (
            _positive(resource_list_of(container, "requests")),
            _positive(resource_list_of(container, "limits")),
        )
        is_guaranteed = is_guaranteed and len(limits) == len(POD_RESOURCES) and requests == limits
        requested |= requests
        limited |= limits
    if not requested and not limited:
        return "BestEffort"
    return "Guaranteed" if is_guaranteed else "Burstable"


def _positive(amounts: Object) -> dict[str, Any]:
    return {name: amount for name in POD_RESOURCES if (amount := parse_quantity(amounts.get(name, "0"))) > 0}
