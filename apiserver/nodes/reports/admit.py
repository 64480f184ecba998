"""Kubelet admission: checks that a pod or a resize fits. Pods that set spec.nodeName bypass the scheduler.

Upstream: pkg/kubelet/lifecycle/predicate.go and pkg/kubelet/allocation.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import NamedTuple

from apiserver.features import current_features
from apiserver.objects.meta import Object
from apiserver.objects.placement.port_conflicts import PORT_CONFLICT, have_conflict, host_ports
from apiserver.objects.placement.resizing import DEFERRED, INFEASIBLE
from apiserver.objects.placement.resources import POD_RESOURCES, is_native, parse_resource_list, pod_requests
from apiserver.objects.placement.sysctls import is_safe_sysctl


class Rejection(NamedTuple):
    """Why a pod cannot run on a node, such as "OutOfcpu"."""

    reason: str
    message: str


class ResizeRejection(NamedTuple):
    """Why a resize is not admitted.

    Attributes:
        reason: "Infeasible", or "Deferred" until other pods free resources.
        cause: What is missing, such as "OutOfcpu".
    """

    reason: str
    message: str
    cause: str


def find_rejection(pod: Object, others: Iterable[Object], allocatable: Mapping[str, str]) -> Rejection | None:
    """Returns why the pod does not fit beside the node's other pods, or None.

    Extended resources that no device plugin provides are not checked, because a ResourceClaim may back them.
    """
    others = list(others)
    if any(have_conflict(host_ports(pod["spec"]), host_ports(other["spec"])) for other in others):
        return Rejection(*PORT_CONFLICT)
    available, used = parse_resource_list(dict(allocatable)), {"pods": len(others)}
    for other in others:
        for resource, amount in pod_requests(other["spec"]).items():
            used[resource] = used.get(resource, 0) + amount
    for resource, requested in {"pods": 1, **pod_requests(pod["spec"])}.items():
        is_known = resource in available or is_native(resource)
        if requested and is_known and used.get(resource, 0) + requested > available.get(resource, 0):
            details = f"requested: {requested}, used: {used.get(resource, 0)}, capacity: {available.get(resource, 0)}"
            return Rejection(f"OutOf{resource}", f"Node didn't have enough resource: {resource}, {details}")
    return None


def find_forbidden_sysctl(pod: Object) -> Rejection | None:
    """Returns the rejection of a pod with an unsafe sysctl by a kubelet without --allowed-unsafe-sysctls, or None."""
    for sysctl in (pod["spec"].get("securityContext") or {}).get("sysctls") or ():
        name = sysctl["name"]
        if "/" in name.partition(".")[0]:  # In the form net/ipv4/conf/eth0.1/rp_filter, the two separators are swapped.
            name = name.translate(str.maketrans("./", "/."))
        if not is_safe_sysctl(name, int(current_features().release.split(".")[1])):
            return Rejection("SysctlForbidden", f'forbidden sysctl: "{name}" not allowlisted')
    return None


def find_resize_rejection(
    pod: Object, others: Iterable[Object], allocatable: Mapping[str, str]
) -> ResizeRejection | None:
    """Returns why the pod's resize does not fit now, or None. `others` must carry their allocated resources."""
    available, requested = parse_resource_list(dict(allocatable)), pod_requests(pod["spec"])
    for resource in POD_RESOURCES:
        if requested.get(resource, 0) > available.get(resource, 0):
            details = f"requested: {requested[resource]}, capacity: {available.get(resource, 0)}"
            message = f"Node didn't have enough capacity: {resource}, {details}"
            return ResizeRejection(INFEASIBLE, message, INFEASIBLE)
    rejection = find_rejection(pod, others, allocatable)
    return None if rejection is None else ResizeRejection(DEFERRED, rejection.message, rejection.reason)
