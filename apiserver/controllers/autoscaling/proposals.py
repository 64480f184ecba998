"""Computes the replica proposal and the status entry for one entry of an HPA's spec.metrics.

Upstream (the messages are the same): pkg/controller/podautoscaler/horizontal.go.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from decimal import Decimal
from typing import NamedTuple

from apiserver.client import Object, ResourceName
from apiserver.controllers.autoscaling.metrics_client import MetricsClient
from apiserver.controllers.autoscaling.replicas import (
    MetricError,
    Proposal,
    ScaledWorkload,
    replicas_for_average,
    replicas_for_per_pod_average,
    replicas_for_total,
    replicas_for_utilization,
)
from apiserver.objects.meta import format_label_selector, format_quantity, label_selector_of, milli_value


class ScaleTarget(NamedTuple):
    """The workload that is scaled, and the source of its metrics."""

    namespace: str
    workload: ScaledWorkload
    # The `status.replicas` of the workload's scale.
    current: int
    # The pod selector, as a string.
    selector: str
    metrics_client: MetricsClient
    # Returns the resource for an apiVersion and kind. Raises MetricError.
    find_resource: Callable[[str, str], Awaitable[ResourceName]]


class MetricProposal(NamedTuple):
    """A metric's proposed replica count, its display name, and its entry in status.currentMetrics."""

    replicas: int
    metric: str
    status: Object


class FailedMetric(NamedTuple):
    """An unreadable metric: the reason and message for the Event and condition, and a summary with the metric's type."""

    reason: str
    message: str
    summary: str


async def propose(target: ScaleTarget, metric: Object) -> MetricProposal | FailedMetric:
    """Evaluates one defaulted entry of spec.metrics."""
    kind = metric["type"]
    field = kind[0].lower() + kind[1:]
    source = metric[field]
    if kind in ("Resource", "ContainerResource"):
        where = f"{source['container']} container" if kind == "ContainerResource" else f"{source['name']} resource"
        description = f"{where} metric value"
    elif kind == "External":
        description = f"{source['metric']['name']} external metric value"
    else:
        description = f"{kind.lower()} metric value"
    try:
        proposal, name, identity = await _PROPOSALS[kind](target, source)
    except MetricError as error:
        return FailedMetric(f"FailedGet{kind}Metric", str(error), f"failed to get {description}: {error}")
    metric_target = source["target"]
    family = "BinarySI" if identity.get("name") == "memory" else "DecimalSI"
    usage = format_quantity(Decimal(proposal.usage).scaleb(-3), family)
    current: Object = {"value" if _is_total(metric_target) else "averageValue": usage}
    if proposal.percent is not None:
        current["averageUtilization"] = proposal.percent
    return MetricProposal(proposal.replicas, name, {"type": kind, field: {**identity, "current": current}})


_Proposed = tuple[Proposal, str, Object]
"""A proposal, the metric's display name, and the fields that identify the metric in the status."""


async def _propose_resource(target: ScaleTarget, source: Object) -> _Proposed:
    resource = source["name"]
    container = source.get("container", "")
    metric_target = source["target"]
    identity = {"name": resource, **({"container": container} if container else {})}
    measure = "usage" if "averageValue" in metric_target else "utilization"
    try:
        samples = await target.metrics_client.get_resource_metric(
            target.namespace, target.selector, resource, container
        )
        if measure == "usage":
            average = milli_value(metric_target["averageValue"])
            proposal = replicas_for_average(target.workload, samples, average, is_cpu=resource == "cpu")
            return proposal, f"{resource} resource", identity
        percent = metric_target["averageUtilization"]
        proposal = replicas_for_utilization(target.workload, samples, resource, percent, container=container)
    except MetricError as error:
        raise MetricError(f"failed to get {resource} {measure}: {error}") from error
    kind = f"{resource} container resource" if container else f"{resource} resource"
    return proposal, f"{kind} utilization (percentage of request)", identity


async def _propose_pods(target: ScaleTarget, source: Object) -> _Proposed:
    metric = source["metric"]
    samples = await target.metrics_client.get_pods_metric(
        target.namespace, target.selector, metric["name"], _selector_query(metric.get("selector"))
    )
    proposal = replicas_for_average(target.workload, samples, milli_value(source["target"]["averageValue"]))
    return proposal, f"pods metric {metric['name']}", {"metric": metric}


async def _propose_object(target: ScaleTarget, source: Object) -> _Proposed:
    metric = source["metric"]
    described = source["describedObject"]
    metric_target = source["target"]
    try:
        resource = await target.find_resource(described.get("apiVersion", "v1"), described["kind"])
        usage = await target.metrics_client.get_object_metric(
            target.namespace, resource, described, metric["name"], _selector_query(metric.get("selector"))
        )
    except MetricError as error:
        prefix = "" if _is_total(metric_target) else f"failed to get {metric['name']} object metric: "
        raise MetricError(f"{prefix}{error}") from error
    proposal = _propose_value(target, metric_target, usage)
    return proposal, f"{described['kind']} metric {metric['name']}", {"metric": metric, "describedObject": described}


async def _propose_external(target: ScaleTarget, source: Object) -> _Proposed:
    metric, selector = source["metric"], source["metric"].get("selector")
    try:
        usage = await target.metrics_client.get_external_metric(
            target.namespace, metric["name"], _selector_query(selector)
        )
    except MetricError as error:
        where = f"{target.namespace}/{metric['name']}/{format_label_selector(selector)}"
        message = f"failed to get {metric['name']} external metric: unable to get external metric {where}: {error}"
        raise MetricError(message) from error
    return (
        _propose_value(target, source["target"], usage),
        f"external metric {metric['name']}({format_label_selector(selector)})",
        {"metric": metric},
    )


_PROPOSALS: Mapping[str, Callable[[ScaleTarget, Object], Awaitable[_Proposed]]] = {
    "Resource": _propose_resource,
    "ContainerResource": _propose_resource,
    "Pods": _propose_pods,
    "Object": _propose_object,
    "External": _propose_external,
}


def _is_total(metric_target: Object) -> bool:
    """Returns whether the target is the metric's total value, not its average per pod."""
    return "value" in metric_target and metric_target["type"] == "Value"


def _propose_value(target: ScaleTarget, metric_target: Object, usage: int) -> Proposal:
    if _is_total(metric_target):
        return replicas_for_total(target.workload, usage, milli_value(metric_target["value"]))
    return replicas_for_per_pod_average(
        target.workload._replace(replicas=target.current), usage, milli_value(metric_target["averageValue"])
    )


def _selector_query(selector: Object | None) -> str:
    """Returns the selector as a query parameter, or "" if there is none."""
    return str(label_selector_of(selector)) if selector else ""
