"""HorizontalPodAutoscaler (autoscaling/v1): a view of autoscaling/v2 whose only metric field is CPU utilization.

As in Kubernetes, annotations hold the other metrics, all current metrics, the conditions and the behavior. Nothing is
lost if a client reads v1 and writes it back.

Upstream: pkg/apis/autoscaling/v1/conversion.go.
"""

from __future__ import annotations

from typing import Any

import orjson

from apiserver.features import is_enabled
from apiserver.objects import api
from apiserver.objects.kinds.autoscaling.horizontal_pod_autoscaler import RESOURCE as V2
from apiserver.objects.kinds.autoscaling.horizontal_pod_autoscaler import cpu_metric
from apiserver.objects.kinds.declare import declare
from apiserver.objects.kinds.resource import HubConversion
from apiserver.objects.kinds.schemas import find_type
from apiserver.objects.meta import DecodeError, Object, decode_typed, parse_quantity

_PREFIX = "autoscaling.alpha.kubernetes.io/"
_METRICS, _CURRENT, _CONDITIONS, _BEHAVIOR = (
    f"{_PREFIX}{name}" for name in ("metrics", "current-metrics", "conditions", "behavior")
)

_STATUS_FIELDS = ("observedGeneration", "lastScaleTime", "currentReplicas", "desiredReplicas")
# The order of the fields is part of the annotation's text.
_CONDITION_FIELDS = ("type", "status", "lastTransitionTime", "reason", "message", "observedGeneration")
# The behavior annotation uses Kubernetes' internal form: all fields, in this order, with capitalized names.
_POLICY_FIELDS = dict.fromkeys(("type", "value", "periodSeconds"))
_RULE_FIELDS = {"stabilizationWindowSeconds": None, "selectPolicy": None, "policies": _POLICY_FIELDS, "tolerance": None}
_BEHAVIOR_FIELDS = {"scaleUp": _RULE_FIELDS, "scaleDown": _RULE_FIELDS}


def _from_v2(hpa: Object) -> Object:
    spec, status = hpa.get("spec") or {}, hpa.get("status") or {}
    metrics, current = spec.pop("metrics", None) or [], status.get("currentMetrics") or []
    behavior = spec.pop("behavior", None)
    cpu = next((metric for metric in metrics if _is_cpu(metric, "target")), None)
    if cpu is not None:
        spec["targetCPUUtilizationPercentage"] = cpu["resource"]["target"]["averageUtilization"]
    v1_status = {field: status[field] for field in _STATUS_FIELDS if field in status}
    used = next((metric for metric in current if _is_cpu(metric, "current")), None)
    if used is not None:
        v1_status["currentCPUUtilizationPercentage"] = used["resource"]["current"]["averageUtilization"]
    other_metrics = [_metric_to_v1(metric, "target") for metric in metrics if not _is_cpu(metric, "target")]
    annotations = {
        _METRICS: other_metrics,
        _CURRENT: [_metric_to_v1(metric, "current") for metric in current],
        _CONDITIONS: [
            {field: condition[field] for field in _CONDITION_FIELDS if field in condition}
            for condition in status.get("conditions") or ()
        ],
        _BEHAVIOR: _to_internal(behavior, _BEHAVIOR_FIELDS),
    }
    encoded = {key: orjson.dumps(value).decode() for key, value in annotations.items() if value}
    if encoded:
        hpa["metadata"]["annotations"] = {**(hpa["metadata"].get("annotations") or {}), **encoded}
    return {**hpa, "apiVersion": "autoscaling/v1", "spec": spec, "status": v1_status}


def _to_v2(hpa: Object) -> Object:
    """Converts a v1 HPA to v2. Drops invalid annotations, which clients should not write."""
    spec, status = hpa.get("spec") or {}, hpa.get("status") or {}
    annotations = hpa["metadata"].get("annotations") or {}
    other_metrics = [
        _metric_to_v2(metric, "target") for metric in _parse_list_annotation(annotations.pop(_METRICS, None))
    ]
    metrics = _canonical_or_none("Spec", "metrics", other_metrics) or []
    cpu = spec.pop("targetCPUUtilizationPercentage", None)
    if cpu is not None or not metrics:  # the conversion itself adds the default metric
        metrics.append(cpu_metric(cpu))
    spec["metrics"] = metrics
    if not status.get("currentReplicas"):
        status.pop("currentReplicas", None)  # v2 omits a zero
    used = status.pop("currentCPUUtilizationPercentage", None)
    observed = [_metric_to_v2(metric, "current") for metric in _parse_list_annotation(annotations.pop(_CURRENT, None))]
    current = _canonical_or_none("Status", "currentMetrics", observed)
    if not current and used is not None:
        current = [{"type": "Resource", "resource": {"name": "cpu", "current": {"averageUtilization": used}}}]
    if current:
        status["currentMetrics"] = current
    conditions = _canonical_or_none("Status", "conditions", _parse_list_annotation(annotations.pop(_CONDITIONS, None)))
    if conditions:
        status["conditions"] = conditions
    internal = _parse_annotation(annotations.pop(_BEHAVIOR, None))
    behavior = (
        _canonical_or_none("Spec", "behavior", _from_internal(internal, _BEHAVIOR_FIELDS))
        if isinstance(internal, dict)
        else None
    )
    if behavior is not None:
        spec["behavior"] = behavior
    if not annotations:
        hpa["metadata"].pop("annotations", None)
    converted = {**hpa, "apiVersion": "autoscaling/v2", "spec": spec}
    if status:
        converted["status"] = status
    return converted


def _canonical_or_none(section: str, field: str, value: Any) -> Any:
    """Returns the canonical value of a v2 spec or status field, or None if it contains a value of an invalid type."""
    holder = {field: value}
    try:
        decode_typed(holder, find_type(f"autoscaling.v2.HorizontalPodAutoscaler{section}"))
    except DecodeError:
        return None
    return holder.get(field)


def _is_cpu(metric: Object, side: str) -> bool:
    resource = metric.get("resource") or {}
    is_cpu = metric.get("type") == "Resource" and resource.get("name") == "cpu"
    return is_cpu and (resource.get(side) or {}).get("averageUtilization") is not None


def _parse_annotation(annotation: str | None) -> Any:
    try:
        return orjson.loads(annotation) if annotation else None
    except orjson.JSONDecodeError:
        return None


def _parse_list_annotation(annotation: str | None) -> list[Object]:
    read = _parse_annotation(annotation)
    return [item for item in read if isinstance(item, dict)] if isinstance(read, list) else []


# Metrics ------------------------------------------------------------------------------------------------------------

# For each metric source: (field in v2, field in the annotation). `{}` stands for "target" or "current".
_RESOURCE = (
    ("averageUtilization", "{}AverageUtilization"),
    ("averageValue", "{}AverageValue"),
)
_VALUE_FIELDS: dict[str, tuple[tuple[str, str], ...]] = {
    "object": (("value", "{}Value"), ("averageValue", "averageValue")),
    "pods": (("averageValue", "{}AverageValue"),),
    "resource": _RESOURCE,
    "containerResource": _RESOURCE,
    "external": (("value", "{}Value"), ("averageValue", "{}AverageValue")),
}


_ALWAYS_SET = {
    "target": {"object": "targetValue", "pods": "targetAverageValue"},
    "current": {"object": "currentValue", "external": "currentValue"}
    | dict.fromkeys(("pods", "resource", "containerResource"), "currentAverageValue"),
}
"""The quantity of each source that is not a pointer in v1, and so is "0" if v2 has none."""


def _selector_name(source_field: str) -> str:
    return "metricSelector" if source_field == "external" else "selector"


def _in_field_order(selector: Object) -> Object:
    """Returns a label selector with its fields in Go's order, which is part of the annotation's text."""
    ordered: Object = {name: selector[name] for name in ("matchLabels", "matchExpressions") if name in selector}
    if ordered.get("matchExpressions"):
        ordered["matchExpressions"] = [
            {name: term[name] for name in ("key", "operator", "values") if name in term}
            for term in ordered["matchExpressions"]
        ]
    return ordered


def _metric_to_v1(metric: Object, side: str) -> Object:
    """Converts a v2 metric to its annotation form. `side` is "target" or "current"."""
    old: Object = {"type": metric.get("type", "")}
    for source_field, value_fields in _VALUE_FIELDS.items():
        new = metric.get(source_field)
        if new is None:
            continue
        converted: Object = {field: new[field] for field in ("name", "container") if field in new}
        if "describedObject" in new:
            described = new["describedObject"]
            converted["target"] = {
                name: described[name] for name in ("kind", "name", "apiVersion") if name in described
            }
        if "metric" in new:
            converted["metricName"] = new["metric"].get("name", "")
            if "selector" in new["metric"]:
                converted[_selector_name(source_field)] = _in_field_order(new["metric"]["selector"])
        _copy(new.get(side) or {}, converted, [(here, there.format(side)) for here, there in value_fields])
        if source_field in _ALWAYS_SET[side]:
            converted.setdefault(_ALWAYS_SET[side][source_field], "0")
        old[source_field] = {
            field: converted[field] for field in _field_order(source_field, side) if field in converted
        }
    return old


def _field_order(source_field: str, side: str) -> tuple[str, ...]:
    """Returns the fields of a source in the order of its Go type, which is that of the annotation."""
    values = (f"{side}AverageUtilization", f"{side}Value", f"{side}AverageValue")
    return ("target", "name", "metricName", "metricSelector", *values, "selector", "averageValue", "container")


def _metric_to_v2(metric: Object, side: str) -> Object:
    new: Object = {"type": metric.get("type", "")}
    for source_field, value_fields in _VALUE_FIELDS.items():
        old = metric.get(source_field)
        if not isinstance(old, dict):
            continue
        converted: Object = {field: old[field] for field in ("name", "container") if field in old}
        if source_field == "object" and "target" in old:
            converted["describedObject"] = old["target"]
        if "metricName" in old:
            converted["metric"] = {"name": old["metricName"]}
            if _selector_name(source_field) in old:
                converted["metric"]["selector"] = old[_selector_name(source_field)]
        values: Object = {}
        _copy(old, values, [(there.format(side), here) for here, there in value_fields])
        if source_field == "object" and side == "target" and _has_placeholder_value(values):
            del values["value"]
        converted[side] = {"type": _target_type(values), **values} if side == "target" else values
        new[source_field] = converted
    return new


def _has_placeholder_value(values: Object) -> bool:
    """Returns whether an averaged target has the value 0, which v1 writes because it cannot omit the field."""
    has_both = "averageValue" in values and "value" in values
    return has_both and is_enabled("AveragedObjectMetricInV1") and not parse_quantity(values["value"])


def _target_type(values: Object) -> str:
    if "averageUtilization" in values:
        return "Utilization"
    return "AverageValue" if "averageValue" in values else "Value"


def _copy(source: Object, target: Object, names: list[tuple[str, str]]) -> None:
    for here, there in names:
        if source.get(here) is not None:
            target[there] = source[here]


# Behavior -----------------------------------------------------------------------------------------------------------


def _capitalized(name: str) -> str:
    return name[0].upper() + name[1:]


def _to_internal(value: Any, fields: Object | None) -> Any:
    """Converts a value to the internal form, which has capitalized field names.

    `fields` maps each field of the value to its nested fields. It is None for a scalar.
    """
    if isinstance(value, list):
        return [_to_internal(member, fields) for member in value]
    if fields is None or not isinstance(value, dict):
        return value
    return {_capitalized(name): _to_internal(value.get(name), inner) for name, inner in fields.items()}


def _from_internal(value: Any, fields: Object | None) -> Any:
    if isinstance(value, list):
        return [_from_internal(member, fields) for member in value]
    if fields is None or not isinstance(value, dict):
        return value
    given = {name: value.get(_capitalized(name)) for name in fields}
    return {name: _from_internal(inner, fields[name]) for name, inner in given.items() if inner is not None}


RESOURCE = declare(
    "autoscaling/v1 horizontalpodautoscalers",
    api.AutoscalingV1HorizontalPodAutoscaler,
    hub=HubConversion(V2, _to_v2, _from_v2),
    field_annotations=(_METRICS, _CURRENT, _CONDITIONS, _BEHAVIOR),
)
