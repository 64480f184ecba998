"""Decides whether a node has room for a pod. The scheduler does not check pods whose spec already names a node.

Source of the rules and texts: Kubernetes pkg/kubelet/lifecycle/predicate.go and pkg/kubelet/allocation.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import NamedTuple

from apiserver.objects.meta import Object
from apiserver.objects.placement import (
    DEFERRED,
    INFEASIBLE,
    POD_RESOURCES,
    PORTS_TAKEN,
    count_resources,
    have_conflict,
    host_ports,
    is_native,
    pod_requests,
)


class Objection(NamedTuple):
    """Why a pod cannot run on a node, such as "OutOfcpu"."""

    reason: str
    message: str


class ResizeObjection(NamedTuple):
    """Why a running pod does not get its new resources. reason: "Infeasible", or "Deferred" until other pods need less.

    cause: what is missing, such as "OutOfcpu".
    """

    reason: str
    message: str
    cause: str


def find_objection(pod: Object, others: Iterable[Object], allocatable: Mapping[str, str]) -> Objection | None:
    """Why the pod cannot run here, or None. others: the pods that run here. allocatable: the node's resources.

    Extended resources that no device plugin of the node provides are not checked: the pod may have a claim for them.
    """
    others = list(others)
    if any(have_conflict(host_ports(pod["spec"]), host_ports(other["spec"])) for other in others):
        return Objection(*PORTS_TAKEN)
    room, used = count_resources(dict(allocatable)), {"pods": len(others)}
    for other in others:
        for resource, amount in pod_requests(other["spec"]).items():
            used[resource] = used.get(resource, 0) + amount
    for resource, wanted in {"pods": 1, **pod_requests(pod["spec"])}.items():
        is_known = resource in room or is_native(resource)
        if wanted and is_known and used.get(resource, 0) + wanted > room.get(resource, 0):
            amounts = f"requested: {wanted}, used: {used.get(resource, 0)}, capacity: {room.get(resource, 0)}"
            return Objection(f"OutOf{resource}", f"Node didn't have enough resource: {resource}, {amounts}")
    return None


def find_resize_objection(
    pod: Object, others: Iterable[Object], allocatable: Mapping[str, str]
) -> ResizeObjection | None:
    """Why a running pod cannot get the resources of its spec at present, or None. others: with the resources that they have."""
    room, wanted = count_resources(dict(allocatable)), pod_requests(pod["spec"])
    for resource in POD_RESOURCES:
        if wanted.get(resource, 0) > room.get(resource, 0):
            amounts = f"requested: {wanted[resource]}, capacity: {room.get(resource, 0)}"
            text = f"Node didn't have enough capacity: {resource}, {amounts}"
            return ResizeObjection(INFEASIBLE, text, INFEASIBLE)
    objection = find_objection(pod, others, allocatable)
    return None if objection is None else ResizeObjection(DEFERRED, objection.message, objection.reason)
