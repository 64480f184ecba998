"""Computes the effective requests of a pod during an in-place resize.

spec.resources holds the desired resources. The status holds those that the node has allocated (allocatedResources) and
those that the containers actually have (resources). Until all three are equal, the maximum of each resource counts. The
desired resources do not count if the resize is infeasible (PodResizePending: Infeasible).

Upstream: component-helpers/resource/helpers.go (PodRequests with UseStatusResources).
"""

from __future__ import annotations

from collections.abc import Callable

from apiserver.objects import api
from apiserver.objects.meta import AnyObject, Object
from apiserver.objects.semantics.resources import Resources, pod_requests

INFEASIBLE, DEFERRED = "Infeasible", "Deferred"
"""The reasons of the condition PodResizePending: the resize is infeasible, or deferred."""
RESIZE_PENDING = "PodResizePending"
_STATUSES = (("containers", "containerStatuses"), ("initContainers", "initContainerStatuses"))


def reserved_requests(pod: api.Pod | Object, defaults: Resources | None = None) -> Resources:
    """Returns the effective requests of the pod on its node. `defaults` apply to containers without a request."""
    spec = pod.get("spec") or {}
    wanted = pod_requests(spec, defaults)
    # Only a resize, an ephemeral container or another change of the spec increases the generation.
    if pod["metadata"].get("generation", 1) == 1 or not spec.get("nodeName"):
        return wanted
    resized_specs = allocated_spec(pod), _actual_spec(pod)
    if resized_specs == (spec, spec):
        return wanted
    allocated, actual = (pod_requests(resized_spec, defaults) for resized_spec in resized_specs)
    total = dict(allocated if _is_infeasible(pod) else wanted)
    for other in (allocated, actual):
        for name, amount in other.items():
            total[name] = max(total.get(name, 0), amount)
    return total


def _is_infeasible(pod: api.Pod | Object) -> bool:
    conditions = (pod.get("status") or {}).get("conditions") or ()
    return any(
        condition["type"] == RESIZE_PENDING and condition.get("reason") == INFEASIBLE for condition in conditions
    )


def allocated_spec(pod: api.Pod | Object) -> api.PodSpec:
    """Returns the spec with the allocated requests, or the spec itself if the status has none."""
    return _with_requests(pod, lambda status: status.get("allocatedResources"))


def _actual_spec(pod: api.Pod | Object) -> api.PodSpec:
    """Returns the spec with the actual requests of the containers."""
    return _with_requests(pod, lambda status: (status.get("resources") or {}).get("requests"))


def _with_requests(pod: AnyObject, requests_of: Callable[[Object], Object | None]) -> api.PodSpec:
    spec, status = pod["spec"], pod.get("status") or {}
    changed: Object = {}
    for field, statuses in _STATUSES:
        known = {
            container_status["name"]: requests_of(container_status) for container_status in status.get(statuses) or ()
        }
        if any(known.values()):
            changed[field] = [_resized(container, known.get(container["name"])) for container in spec.get(field) or ()]
    requests = requests_of(status)
    if (spec.get("resources") or {}).get("requests") and requests is not None:
        changed["resources"] = _resized(spec, requests)["resources"]
        changed["overhead"] = None  # the status already includes the overhead
    return spec | changed if changed else spec


def _resized(holder: Object, requests: Object | None) -> Object:
    """Returns a container or spec with these requests, or unchanged if they are None."""
    return (
        holder
        if requests is None
        else {**holder, "resources": {**(holder.get("resources") or {}), "requests": requests}}
    )
