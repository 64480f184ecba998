"""Computes the replica proposal and the status entry for one entry of an HPA's spec.metrics.

Upstream (the messages are the same): pkg/controller/podautoscaler/horizontal.go.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from decimal import Decimal
from typing import NamedTuple

from apiserver.client import ResourceName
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
from apiserver.objects import api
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
    status: api.MetricStatus


class FailedMetric(NamedTuple):
    """An unreadable metric: the reason and message for the Event and condition, and a summary with the metric's type."""

    reason: str
    message: str
    summary: str


async def propose(target: ScaleTarget, metric: api.MetricSpec) -> MetricProposal | FailedMetric:
    """Evaluates one defaulted entry of spec.metrics."""
    kind = metric["type"]
    try:
        if kind == "Resource":
            return await _propose_resource(target, metric["resource"])
        if kind == "ContainerResource":
            return await _propose_container_resource(target, metric["containerResource"])
        if kind == "Pods":
            return await _propose_pods(target, metric["pods"])
        if kind == "Object":
            return await _propose_object(target, metric["object"])
        return await _propose_external(target, metric["external"])
    except MetricError as error:
        summary = f"failed to get {_describe(metric)} metric value: {_describe_step(metric)}{error}"
        return FailedMetric(f"FailedGet{kind}Metric", str(error), summary)


def _describe_step(metric: api.MetricSpec) -> str:
    """Returns the words that upstream adds to the error for FailedComputeMetricsReplicas, but not for the condition."""
    if metric["type"] == "External":
        name = metric["external"]["metric"]["name"]
        if "averageValue" in metric["external"]["target"]:
            return f"failed to get {name} external metric: "
        return f"failed to get external metric {name}: "
    if metric["type"] == "Object" and not _is_total(metric["object"]["target"]):
        return f"failed to get {metric['object']['metric']['name']} object metric: "
    return ""


def _describe(metric: api.MetricSpec) -> str:
    """Returns how an error message names the metric, such as "cpu resource"."""
    kind = metric["type"]
    if kind == "Resource":
        return f"{metric['resource']['name']} resource"
    if kind == "ContainerResource":
        return f"{metric['containerResource']['container']} container"
    if kind == "External":
        return f"{metric['external']['metric']['name']} external"
    return kind.lower()


def _current_value(proposal: Proposal, metric_target: api.MetricTarget, resource: str = "") -> api.MetricValueStatus:
    """Returns the measured value for the status. `resource` is set for a resource metric, such as "memory"."""
    family = "BinarySI" if resource == "memory" else "DecimalSI"
    usage = format_quantity(Decimal(proposal.usage).scaleb(-3), family)
    current: api.MetricValueStatus = {"value": usage} if _is_total(metric_target) else {"averageValue": usage}
    if proposal.percent is not None:
        current["averageUtilization"] = proposal.percent
    return current


async def _propose_resource(target: ScaleTarget, source: api.ResourceMetricSource) -> MetricProposal:
    resource = source["name"]
    proposal, name = await _measure_resource(target, source["target"], resource)
    current = _current_value(proposal, source["target"], resource)
    status: api.MetricStatus = {"type": "Resource", "resource": {"name": resource, "current": current}}
    return MetricProposal(proposal.replicas, name, status)


async def _propose_container_resource(target: ScaleTarget, source: api.ContainerResourceMetricSource) -> MetricProposal:
    resource, container = source["name"], source["container"]
    proposal, name = await _measure_resource(target, source["target"], resource, container)
    current = _current_value(proposal, source["target"], resource)
    status: api.MetricStatus = {
        "type": "ContainerResource",
        "containerResource": {"name": resource, "container": container, "current": current},
    }
    return MetricProposal(proposal.replicas, name, status)


async def _measure_resource(
    target: ScaleTarget, metric_target: api.MetricTarget, resource: str, container: str = ""
) -> tuple[Proposal, str]:
    """Returns the proposal for the usage of whole pods or of one container, and the metric's display name."""
    measure = "usage" if "averageValue" in metric_target else "utilization"
    try:
        samples = await target.metrics_client.get_resource_metric(
            target.namespace, target.selector, resource, container
        )
        if measure == "usage":
            average = milli_value(metric_target["averageValue"])
            proposal = replicas_for_average(target.workload, samples, average, is_cpu=resource == "cpu")
            return proposal, f"{resource} resource"
        percent = metric_target["averageUtilization"]
        proposal = replicas_for_utilization(target.workload, samples, resource, percent, container=container)
    except MetricError as error:
        raise MetricError(f"failed to get {resource} {measure}: {error}") from error
    kind = f"{resource} container resource" if container else f"{resource} resource"
    return proposal, f"{kind} utilization (percentage of request)"


async def _propose_pods(target: ScaleTarget, source: api.PodsMetricSource) -> MetricProposal:
    metric = source["metric"]
    samples = await target.metrics_client.get_pods_metric(
        target.namespace, target.selector, metric["name"], _selector_query(metric.get("selector"))
    )
    proposal = replicas_for_average(target.workload, samples, milli_value(source["target"]["averageValue"]))
    current = _current_value(proposal, source["target"])
    status: api.MetricStatus = {"type": "Pods", "pods": {"metric": metric, "current": current}}
    return MetricProposal(proposal.replicas, f"pods metric {metric['name']}", status)


async def _propose_object(target: ScaleTarget, source: api.ObjectMetricSource) -> MetricProposal:
    metric = source["metric"]
    described = source["describedObject"]
    metric_target = source["target"]
    resource = await target.find_resource(described.get("apiVersion", "v1"), described["kind"])
    usage = await target.metrics_client.get_object_metric(
        target.namespace, resource, described, metric["name"], _selector_query(metric.get("selector"))
    )
    proposal = _propose_value(target, metric_target, usage)
    current = _current_value(proposal, metric_target)
    status: api.MetricStatus = {
        "type": "Object",
        "object": {"metric": metric, "describedObject": described, "current": current},
    }
    return MetricProposal(proposal.replicas, f"{described['kind']} metric {metric['name']}", status)


async def _propose_external(target: ScaleTarget, source: api.ExternalMetricSource) -> MetricProposal:
    metric, selector = source["metric"], source["metric"].get("selector")
    try:
        usage = await target.metrics_client.get_external_metric(
            target.namespace, metric["name"], _selector_query(selector)
        )
    except MetricError as error:
        where = f"{target.namespace}/{metric['name']}/{format_label_selector(selector)}"
        raise MetricError(f"unable to get external metric {where}: {error}") from error
    proposal = _propose_value(target, source["target"], usage)
    current = _current_value(proposal, source["target"])
    status: api.MetricStatus = {"type": "External", "external": {"metric": metric, "current": current}}
    name = f"external metric {metric['name']}({format_label_selector(selector)})"
    return MetricProposal(proposal.replicas, name, status)


def _is_total(metric_target: api.MetricTarget) -> bool:
    """Returns whether the target is the metric's total value, not its average per pod."""
    return "value" in metric_target and metric_target["type"] == "Value"


def _propose_value(target: ScaleTarget, metric_target: api.MetricTarget, usage: int) -> Proposal:
    if _is_total(metric_target):
        return replicas_for_total(target.workload, usage, milli_value(metric_target["value"]))
    return replicas_for_per_pod_average(
        target.workload._replace(replicas=target.current), usage, milli_value(metric_target["averageValue"])
    )


def _selector_query(selector: api.LabelSelector | None) -> str:
    """Returns the selector as a query parameter, or "" if there is none."""
    return str(label_selector_of(selector)) if selector else ""
