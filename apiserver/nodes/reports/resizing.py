"""The conditions and events of in-place pod resizes, shared by real and simulated nodes. No I/O.

    spec changed ─► ResizeStarted ─► PodResizeInProgress ─► ResizeCompleted
              └───► PodResizePending: Infeasible, or Deferred until it fits

Upstream: pkg/kubelet/allocation and pkg/kubelet/status.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Literal, NamedTuple

from apiserver.features import is_enabled
from apiserver.nodes.reports.admit import ResizeRejection
from apiserver.nodes.reports.pod_conditions import RESIZE_IN_PROGRESS, ConditionStatus
from apiserver.objects import api
from apiserver.objects.meta import AnyObject, Object, encode, format_quantity, parse_quantity, quantity_format
from apiserver.objects.semantics.quotas import add_usage
from apiserver.objects.semantics.resizing import RESIZE_PENDING, allocated_spec
from apiserver.objects.semantics.resources import pod_quantities, pod_requests, qos_class, resource_list_of


class ResizeEvent(NamedTuple):
    """An Event about a resize."""

    type: Literal["Normal", "Warning"]
    reason: str
    message: str


class Resizing:
    """The resize state of one pod. It starts from what an earlier kubelet has reported in the pod's status.

    Attributes:
        rejection: Why the resize is not admitted.
        error: Why the last attempt failed.
    """

    __slots__ = ("_is_in_progress", "_pending", "error", "rejection")

    def __init__(self, pod: api.Pod) -> None:
        known = {condition["type"]: condition for condition in (pod.get("status") or {}).get("conditions") or ()}
        pending = known.get(RESIZE_PENDING)
        self.rejection: ResizeRejection | None = None
        self.error = ""
        self._pending = (pending.get("reason"), pending.get("message")) if pending else None
        self._is_in_progress = RESIZE_IN_PROGRESS in known

    def update(self, pod: api.Pod, rejection: ResizeRejection | None, *, is_done: bool) -> Iterator[ResizeEvent]:
        """Yields the events after a change of the pod or the node's free resources.

        `is_done` means that the resize has been applied.
        """
        self.rejection = rejection
        if rejection is not None:
            if self._pending != rejection[:2] and is_enabled("ResizeEventsForEachStep"):
                title = f"Pod resize {rejection.cause}"
                yield ResizeEvent("Warning", f"Resize{rejection.reason}", _message(title, pod, rejection.message))
            self._pending = rejection[:2]
            return
        self._pending = None
        if not is_done and not self._is_in_progress and is_enabled("ResizeEventsForEachStep"):
            yield ResizeEvent("Normal", "ResizeStarted", _message("Pod resize started", pod))
        elif is_done and self._is_in_progress:
            self.error = ""
            yield ResizeEvent("Normal", "ResizeCompleted", _message("Pod resize completed", pod))
        self._is_in_progress = not is_done

    def fail(self, pod: api.Pod, error: str) -> list[ResizeEvent]:
        """Records a failed resize, which will be retried, and returns its events."""
        self.error = error
        if not is_enabled("ResizeEventsForEachStep"):
            return []
        return [ResizeEvent("Warning", "ResizeError", _message("Pod resize error", pod, error))]

    def conditions(self) -> dict[str, ConditionStatus]:
        if self.rejection is not None:
            return {RESIZE_PENDING: ConditionStatus("True", self.rejection.reason, self.rejection.message)}
        if self._is_in_progress:
            return {RESIZE_IN_PROGRESS: ConditionStatus("True", "Error" if self.error else "", self.error)}
        return {}


def needs_restart(container: api.Container, current: api.ResourceRequirements) -> bool:
    """Returns whether the resizePolicy requires a restart to get from the `current` resources to those of the spec."""
    new = container.get("resources") or {}
    fields: tuple[Literal["limits", "requests"], ...] = ("limits", "requests")
    return any(
        (new.get(field) or {}).get(policy["resourceName"]) != (current.get(field) or {}).get(policy["resourceName"])
        for policy in container.get("resizePolicy") or ()
        if policy["restartPolicy"] == "RestartContainer"
        for field in fields
    )


def total_resources(spec: api.PodSpec) -> api.PodStatus:
    """Returns the pod status fields `resources` and `allocatedResources`, the totals for all containers."""
    containers, overhead = spec["containers"], spec.get("overhead")
    if len(containers) == 1 and not (spec.get("resources") or spec.get("initContainers") or overhead):
        current = {field: resource_list_of(containers[0], field) for field in ("limits", "requests")}
    else:
        current = {field: pod_quantities(spec, field) for field in ("limits", "requests")}
        current["requests"] = add_usage(current["requests"], overhead or {})
        limited = {name: amount for name, amount in (overhead or {}).items() if name in current["limits"]}
        current["limits"] = add_usage(current["limits"], limited)
    resources: api.ResourceRequirements = {}
    for field in ("limits", "requests"):
        if current[field]:
            resources[field] = current[field]
    if current["requests"]:
        return {"resources": resources, "allocatedResources": current["requests"]}
    return {"resources": resources} if resources else {}


def reported_resources(pod: api.Pod) -> Object:
    """Returns the pod-level resources according to the status, minus the spec.overhead that the status includes."""
    spec, status = pod["spec"], pod.get("status") or {}
    overhead = spec.get("overhead") or {}

    def find(field: str, name: str, desired: str) -> str | None:
        current = resource_list_of(status, field).get(name)
        extra = overhead.get(name)
        if current is None or extra is None:
            return current
        rest = parse_quantity(current) - parse_quantity(extra)
        return desired if rest == parse_quantity(desired) else format_quantity(rest, quantity_format(current))

    return {
        field: {name: find(field, name, desired) for name, desired in resource_list_of(spec, field).items()}
        for field in spec.get("resources") or ()
    }


def resize_rank(pod: api.Pod) -> tuple[bool, int, bool, str]:
    """Returns the sort key for deferred resizes: shrinking pods first, then by priority, QoS class and waiting time."""
    status, spec = pod.get("status") or {}, pod["spec"]
    desired, current = pod_requests(spec), pod_requests(allocated_spec(pod))
    grows = any(amount > current.get(name, 0) for name, amount in desired.items())
    since = [
        condition["lastTransitionTime"]
        for condition in status.get("conditions") or ()
        if condition["type"] == RESIZE_PENDING
    ]
    return grows, -(spec.get("priority") or 0), qos_class(spec) != "Guaranteed", since[0] if since else "9"


def _in_go_order(resources: AnyObject) -> Object:
    ordered: Object = {
        field: dict(sorted(resources[field].items())) for field in ("limits", "requests") if resources.get(field)
    }
    if resources.get("claims"):
        ordered["claims"] = resources["claims"]
    return ordered


def _message(title: str, pod: api.Pod, error: str = "") -> str:
    """Formats an event message: the title, followed by the resources of the pod's containers as JSON."""
    summary: Object = {
        field: [
            {"name": container["name"], "resources": _in_go_order(container.get("resources") or {})}
            for container in pod["spec"][field]
        ]
        for field in ("initContainers", "containers")
        if pod["spec"].get(field)
    }
    if is_enabled("ResizeEventsForEachStep"):
        summary["generation"] = pod["metadata"].get("generation", 1)
    if error:
        summary["error"] = error
    return f"{title}: {encode(summary).decode()}"
