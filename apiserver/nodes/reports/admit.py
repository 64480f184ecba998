"""Kubelet admission: checks that a pod or a resize fits. Pods that set spec.nodeName bypass the scheduler.

Upstream: pkg/kubelet/lifecycle/predicate.go and pkg/kubelet/allocation.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple

from apiserver.features import current_features
from apiserver.objects import api
from apiserver.objects.semantics.nodes import node_matches, tolerates
from apiserver.objects.semantics.port_conflicts import have_conflict, host_ports
from apiserver.objects.semantics.resizing import DEFERRED, INFEASIBLE
from apiserver.objects.semantics.resources import POD_RESOURCES, is_native, parse_resource_list, pod_requests
from apiserver.objects.semantics.sysctls import is_safe_sysctl

OS_LABEL = "kubernetes.io/os"
FIRST_RESOURCES = ("pods", "cpu", "memory", "ephemeral-storage")
"""The order in which a kubelet checks resources. It reports only the first that is short."""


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


def find_rejection(
    pod: api.Pod, node: api.Node, others: Sequence[api.Pod], allocatable: Mapping[str, str]
) -> Rejection | None:
    """Returns the first reason why a kubelet rejects a new pod, or None.

    Args:
        pod: The new pod.
        node: The kubelet's Node.
        others: The pods that use the node's resources and ports.
        allocatable: The node's resources, as quantities by name. If it is empty, resources are not checked.
    """
    spec, labels = pod["spec"], node["metadata"].get("labels") or {}
    system = labels.get(OS_LABEL, "linux")
    if (pod["metadata"].get("labels") or {}).get(OS_LABEL, system) != system:
        message = f"Failed to admit pod as the `{OS_LABEL}` label doesn't match node label"
        return Rejection("PodOSSelectorNodeLabelDoesNotMatch", message)
    if (spec.get("os") or {}).get("name", system) != system:
        return Rejection("PodOSNotSupported", "Failed to admit pod as the OS field doesn't match node OS")
    if allocatable and (shortage := _find_shortage(pod, others, allocatable)):
        return shortage
    if not node_matches(spec, node["metadata"]["name"], labels):
        return _failed_predicate("NodeAffinity", "node(s) didn't match Pod's node affinity/selector")
    if any(have_conflict(host_ports(spec), host_ports(other["spec"])) for other in others):
        return _failed_predicate("NodePorts", "node(s) didn't have free ports for the requested pod ports")
    for taint in (node.get("spec") or {}).get("taints") or ():
        if taint["effect"] == "NoExecute" and not tolerates(spec.get("tolerations") or (), taint):
            return _failed_predicate("TaintToleration", "node(s) had taints that the pod didn't tolerate")
    return None


def _failed_predicate(name: str, description: str) -> Rejection:
    return Rejection(name, f"Predicate {name} failed: {description}")


def _find_shortage(pod: api.Pod, others: Sequence[api.Pod], allocatable: Mapping[str, str]) -> Rejection | None:
    """Returns why the pod's requests do not fit beside those of the node's other pods, or None.

    Extended resources that no device plugin provides are not checked, because a ResourceClaim may back them.
    """
    available, used = parse_resource_list(dict(allocatable)), {"pods": len(others)}
    for other in others:
        for resource, amount in pod_requests(other["spec"]).items():
            used[resource] = used.get(resource, 0) + amount
    requests = {**dict.fromkeys(FIRST_RESOURCES, 0), "pods": 1, **pod_requests(pod["spec"])}
    for resource, requested in requests.items():
        is_known = resource in available or is_native(resource)
        if requested and is_known and used.get(resource, 0) + requested > available.get(resource, 0):
            details = f"requested: {requested}, used: {used.get(resource, 0)}, capacity: {available.get(resource, 0)}"
            return Rejection(f"OutOf{resource}", f"Node didn't have enough resource: {resource}, {details}")
    return None


def find_forbidden_sysctl(pod: api.Pod) -> Rejection | None:
    """Returns the rejection of a pod with an unsafe sysctl by a kubelet without --allowed-unsafe-sysctls, or None."""
    for sysctl in (pod["spec"].get("securityContext") or {}).get("sysctls") or ():
        name = sysctl["name"]
        if "/" in name.partition(".")[0]:  # In the form net/ipv4/conf/eth0.1/rp_filter, the two separators are swapped.
            name = name.translate(str.maketrans("./", "/."))
        if not is_safe_sysctl(name, int(current_features().release.split(".")[1])):
            return Rejection("SysctlForbidden", f'forbidden sysctl: "{name}" not allowlisted')
    return None


def find_resize_rejection(
    pod: api.Pod, others: Iterable[api.Pod], allocatable: Mapping[str, str]
) -> ResizeRejection | None:
    """Returns why the pod's resize does not fit now, or None. `others` must carry their allocated resources."""
    available, requested = parse_resource_list(dict(allocatable)), pod_requests(pod["spec"])
    for resource in POD_RESOURCES:
        if requested.get(resource, 0) > available.get(resource, 0):
            details = f"requested: {requested[resource]}, capacity: {available.get(resource, 0)}"
            message = f"Node didn't have enough capacity: {resource}, {details}"
            return ResizeRejection(INFEASIBLE, message, INFEASIBLE)
    rejection = _find_shortage(pod, list(others), allocatable)
    return None if rejection is None else ResizeRejection(DEFERRED, rejection.message, rejection.reason)
