"""Quota evaluators: compute the ResourceQuota usage of an object.

    count/RESOURCE.GROUP                      every stored object of any resource
    pods, cpu, requests.…, limits.…           pods that have not terminated
    services, services.nodeports, …           services, their node ports and load balancers
    persistentvolumeclaims, requests.storage  PVCs; also by StorageClass: gold.storageclass.storage.k8s.io/requests.storage
    gpu.deviceclass.resource.k8s.io/devices   devices of a DeviceClass in ResourceClaims
    requests.example.com/gpu                  extended resources of pods, and devices of the DeviceClass that provides them

Resource names are like "pods" and "deployments.apps", usages like {"requests.cpu": "500m", …}.

Upstream: pkg/quota/v1/evaluator/core.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping
from math import inf
from typing import NamedTuple

from apiserver.features import is_enabled
from apiserver.objects import api
from apiserver.objects.meta import (
    AnyObject,
    Object,
    find_field,
    format_quantity,
    int_value,
    parse_quantity,
    parse_time,
    sum_quantities,
)
from apiserver.objects.semantics.nodes import pod_affinity_terms
from apiserver.objects.semantics.resource_claims import (
    EXTENDED_RESOURCE_CLAIM,
    extended_resource_claim,
    is_owned_by_pod,
)
from apiserver.objects.semantics.resources import (
    CLASS_RESOURCES,
    HUGE_PAGES,
    is_extended_resource,
    pod_quantities,
    qos_class,
)
from apiserver.objects.semantics.volumes import storage_class_of

COUNT = "count/"
QUOTAS_IGNORE = frozenset(("events", "events.events.k8s.io"))
_LEGACY_COUNTS = ("configmaps", "replicationcontrollers", "resourcequotas", "secrets")
_PVC_RESOURCES = ("persistentvolumeclaims", "requests.storage")
_OF_CLASS = ".storageclass.storage.k8s.io/"
RESOURCE_CLAIMS = "resourceclaims.resource.k8s.io"
_DEVICES = ".deviceclass.resource.k8s.io/devices"
_ALL_DEVICES = 32
"""The usage of a request for all devices of a class: the maximum size of an allocation."""
_REQUIRED = ("cpu", "memory", "requests.cpu", "requests.memory", "limits.cpu", "limits.memory")
_POD_RESOURCES = ("cpu", "memory", "ephemeral-storage")


class DeviceObjects(NamedTuple):
    """The inputs for ResourceClaim usage: all DeviceClasses, and the namespace's pods (by UID) and ResourceClaims."""

    classes: list[Object]
    pods: Mapping[str, Object]
    claims: list[Object]


def counted_resources(name: str) -> tuple[str, ...]:
    """Returns the resources whose objects count against the quota's entry `name`."""
    if name.startswith(COUNT):
        return (name.removeprefix(COUNT),)
    if name in _LEGACY_COUNTS:
        return (name,)
    if name.partition(".")[0] == "services":
        return ("services",)
    if name.endswith(_DEVICES):
        return (RESOURCE_CLAIMS,)
    if name in _PVC_RESOURCES or _OF_CLASS in name:
        return ("persistentvolumeclaims",)
    is_extended = name.startswith("requests.") and is_extended_resource(name.removeprefix("requests."))
    return ("pods", RESOURCE_CLAIMS) if is_extended else ("pods",)


def add_usage(used: Object, more: Object) -> Object:
    return used | {name: sum_quantities(used.get(name, "0"), amount) for name, amount in more.items()}


def usage_of(resource_name: str, obj: Object, now_s: float, devices: DeviceObjects | None = None) -> Object:
    """Returns an object's usage for all possible entries of a quota. ResourceClaims need `devices`."""
    used: Object = {COUNT + resource_name: "1"}
    if resource_name == "pods":
        return used | (_pod_usage(obj) if _is_running(obj, now_s) else {})
    if resource_name == "services":
        return used | _service_usage(obj.get("spec") or {})
    if resource_name == "persistentvolumeclaims":
        return used | _pvc_usage(obj)
    if resource_name == RESOURCE_CLAIMS and devices is not None:
        return used | _device_usage(obj, devices, now_s)
    return used | ({resource_name: "1"} if resource_name in _LEGACY_COUNTS else {})


def counted_until_s(obj: AnyObject) -> float:
    """Returns when the grace period of a terminating pod expires, in seconds since the epoch; otherwise infinity."""
    metadata = obj["metadata"]
    deleted_at, grace_s = metadata.get("deletionTimestamp"), metadata.get("deletionGracePeriodSeconds")
    if not deleted_at or grace_s is None:
        return inf
    return float(parse_time(deleted_at) + grace_s)


def _is_running(pod: Object, now_s: float) -> bool:
    if (pod.get("status") or {}).get("phase") in ("Succeeded", "Failed"):
        return False
    return now_s <= counted_until_s(pod)


def _pod_usage(pod: Object) -> Object:
    spec = pod["spec"]
    overhead = spec.get("overhead") or {}
    requests = add_usage(pod_quantities(spec, "requests"), overhead)
    limits = pod_quantities(spec, "limits")
    limits = add_usage(limits, {name: amount for name, amount in overhead.items() if name in limits})
    return {"pods": "1"} | _quota_names(requests, limits)


def _quota_names(requests: Object, limits: Object) -> Object:
    """Returns requests and limits under their quota resource names."""
    used: Object = {f"limits.{name}": amount for name, amount in limits.items() if name in _POD_RESOURCES}
    for name, amount in requests.items():
        if name in _POD_RESOURCES or name.startswith(HUGE_PAGES):
            used[name] = amount
        if name in _POD_RESOURCES or name.startswith(HUGE_PAGES) or is_extended_resource(name):
            used[f"requests.{name}"] = amount
    return used


def _service_usage(spec: Object) -> Object:
    ports, kind = spec.get("ports") or [], spec.get("type")
    if kind == "LoadBalancer" and spec.get("allocateLoadBalancerNodePorts") is False:
        ports = [port for port in ports if port.get("nodePort")]
    return {
        "services": "1",
        "services.loadbalancers": "1" if kind == "LoadBalancer" else "0",
        "services.nodeports": str(len(ports)) if kind in ("NodePort", "LoadBalancer") else "0",
    }


def _pvc_usage(claim: Object) -> Object:
    spec = claim.get("spec") or {}
    used: Object = {"persistentvolumeclaims": "1"}
    requested = find_field(spec, "resources.requests.storage")
    if requested is not None:
        allocated = find_field(claim, "status.allocatedResources.storage", "0")
        size = max(requested, allocated, key=parse_quantity)
        used["requests.storage"] = size if parse_quantity(size) % 1 == 0 else format_quantity(int_value(size))
    name = storage_class_of(claim)
    return used | ({f"{name}{_OF_CLASS}{what}": amount for what, amount in used.items()} if name else {})


def _device_usage(claim: Object, devices: DeviceObjects, now_s: float) -> Object:
    by_class: Counter[str] = Counter()
    for request in claim["spec"].get("devices", {}).get("requests") or ():
        most: dict[str, int] = {}
        for option in request.get("firstAvailable") or filter(None, (request.get("exactly"),)):
            number = _ALL_DEVICES if option.get("allocationMode") == "All" else option.get("count", 1)
            most[option["deviceClassName"]] = max(most.get(option["deviceClassName"], 0), number)
        by_class.update(most)
    used = {f"{class_name}{_DEVICES}": str(number) for class_name, number in by_class.items()}
    if not is_enabled("DRAExtendedResource"):
        return used
    counted = _usage_of_owner(claim, devices, now_s)
    names = {
        device_class["metadata"]["name"]: device_class["spec"].get("extendedResourceName")
        for device_class in devices.classes
    }
    extended: Counter[str] = Counter()
    for class_name, number in by_class.items():
        extended[f"requests.{CLASS_RESOURCES}{class_name}"] += number
        if names.get(class_name):
            extended[f"requests.{names[class_name]}"] += number
    left = {name: number - int_value(counted.get(name, "0")) for name, number in extended.items()}
    return used | {name: str(number) for name, number in left.items() if number > 0}


def _usage_of_owner(claim: Object, devices: DeviceObjects, now_s: float) -> Mapping[str, str]:
    """Returns the usage of the pod that owns an extended-resource claim, if this is the pod's first such claim."""
    if not _is_for_extended_resources(claim):
        return {}
    owners = [devices.pods.get(reference["uid"]) for reference in claim["metadata"].get("ownerReferences") or ()]
    pod = next((owner for owner in owners if owner is not None and is_owned_by_pod(claim, owner)), None)
    if pod is None:
        return {}
    first = extended_resource_claim(pod)
    if not first:
        made = [other for other in devices.claims if _is_for_extended_resources(other) and is_owned_by_pod(other, pod)]
        first = min((*made, claim), key=_by_age)["metadata"]["name"]
    return usage_of("pods", pod, now_s) if first == claim["metadata"]["name"] else {}


def _is_for_extended_resources(claim: Object) -> bool:
    return (claim["metadata"].get("annotations") or {}).get(EXTENDED_RESOURCE_CLAIM) == "true"


def _by_age(obj: AnyObject) -> tuple[str, str]:
    return obj["metadata"].get("creationTimestamp") or "", obj["metadata"]["name"]


def missing_quantities(pod: Object, names: Iterable[str]) -> dict[str, list[str]]:
    """Maps each cpu or memory request or limit that a quota requires to the containers that do not set it."""
    spec = pod["spec"]
    needed = [name for name in names if name in _REQUIRED]
    shared = spec.get("resources") or {}
    pod_level = _quota_names(shared.get("requests") or {}, shared.get("limits") or {})
    missing: dict[str, list[str]] = {}
    for container in (*(spec.get("containers") or ()), *(spec.get("initContainers") or ())):
        resources = container.get("resources") or {}
        given = pod_level | _quota_names(resources.get("requests") or {}, resources.get("limits") or {})
        for name in needed:
            if name not in given:
                missing.setdefault(name, []).append(container["name"])
    return missing


# Scopes ---------------------------------------------------------------------------------------------------------------


def is_in_scope(quota: api.ResourceQuota | Object, resource_name: str, obj: AnyObject) -> bool:
    """Whether the quota counts the object. Only pods and PVCs can be in a scope."""
    spec = quota.get("spec") or {}
    terms: list[api.ScopedResourceSelectorRequirement] = [
        {"scopeName": scope, "operator": "Exists"} for scope in spec.get("scopes") or ()
    ]
    terms += (spec.get("scopeSelector") or {}).get("matchExpressions") or ()
    return all(_matches(term, resource_name, obj) for term in terms)


def _matches(term: AnyObject, resource_name: str, obj: AnyObject) -> bool:
    scope, spec = term["scopeName"], obj.get("spec") or {}
    if resource_name == "persistentvolumeclaims":
        status = obj.get("status") or {}
        target = (status.get("modifyVolumeStatus") or {}).get("targetVolumeAttributesClassName")
        names = (spec.get("volumeAttributesClassName"), status.get("currentVolumeAttributesClassName"), target)
        return scope == "VolumeAttributesClass" and _selects(term, [name for name in names if name])
    if resource_name != "pods":
        return False
    if scope in ("Terminating", "NotTerminating"):
        return (spec.get("activeDeadlineSeconds") is not None) == (scope == "Terminating")
    if scope in ("BestEffort", "NotBestEffort"):
        return (qos_class(spec) == "BestEffort") == (scope == "BestEffort")
    if scope == "PriorityClass":
        return _selects(term, [spec["priorityClassName"]] if spec.get("priorityClassName") else [])
    return scope == "CrossNamespacePodAffinity" and any(
        term.get("namespaces") or term.get("namespaceSelector") is not None
        for term in pod_affinity_terms(spec.get("affinity") or {})
    )


def _selects(term: AnyObject, names: list[str]) -> bool:
    """Whether a term of the scope selector matches `names`, the object's class names."""
    operator, values = term.get("operator"), term.get("values") or ()
    if operator in ("Exists", "DoesNotExist"):
        return bool(names) == (operator == "Exists")
    if operator == "In":
        return any(name in values for name in names)
    return not names or any(name not in values for name in names)
