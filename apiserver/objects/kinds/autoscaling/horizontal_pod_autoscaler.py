"""HorizontalPodAutoscaler, HPA (autoscaling/v2): scales a workload so that metrics reach their targets.

Upstream: pkg/apis/autoscaling/v2/defaults.go, pkg/apis/autoscaling/validation, pkg/registry/autoscaling.
"""

from __future__ import annotations

from typing import Literal

from apiserver.errors import Cause, Causes
from apiserver.features import is_enabled
from apiserver.objects import api
from apiserver.objects.kinds.declare import declare
from apiserver.objects.kinds.fields import POSITIVE, check_each, dns_label, required_string
from apiserver.objects.kinds.resource_lists import container_resource_name
from apiserver.objects.kinds.schemas import types_of
from apiserver.objects.kinds.strategy import empty_status, spec_changed
from apiserver.objects.kinds.tables import (
    AGE,
    NAME,
    NONE,
    UNKNOWN,
    UNSET,
    column,
    join_with_slashes,
    table_of,
    truncated_list,
)
from apiserver.objects.kinds.workloads import status_counts_validator
from apiserver.objects.meta import (
    Type,
    check_path_segment,
    forbidden,
    invalid,
    missing,
    not_supported,
    parse_quantity,
)

_SourceField = Literal["object", "external", "pods", "resource", "containerResource"]
_METRICS: dict[str, _SourceField] = {
    "Object": "object",
    "External": "external",
    "Pods": "pods",
    "Resource": "resource",
    "ContainerResource": "containerResource",
}
"""Maps each metric source type to its field. Of several sources, upstream validates only the first in this order."""
_RESOURCE_SOURCES = ("containerResource", "resource")
_MAX_PERIOD_S = 1800
_MAX_WINDOW_S = 3600
_SHOWN_METRICS = 2
"""The metrics in the column TARGETS, as in upstream's printers. Further ones are counted."""


def cpu_metric(percent: int | None = None) -> api.MetricSpec:
    """Returns the metric for a target of CPU utilization, which is 80% by default."""
    target: api.MetricTarget = {"type": "Utilization", "averageUtilization": 80 if percent is None else percent}
    return {"type": "Resource", "resource": {"name": "cpu", "target": target}}


def _default(hpa: api.HorizontalPodAutoscaler) -> None:
    spec = hpa.setdefault("spec", {})
    spec.setdefault("minReplicas", 1)
    if not spec.get("metrics"):
        spec["metrics"] = [cpu_metric()]
    behavior = spec.get("behavior")
    if behavior is not None:
        up = behavior.setdefault("scaleUp", {})
        up.setdefault("stabilizationWindowSeconds", 0)
        _default_rules(up, ("Pods", 4, 15), ("Percent", 100, 15))
        _default_rules(behavior.setdefault("scaleDown", {}), ("Percent", 100, 15))


def _default_rules(rules: api.HPAScalingRules, *policies: tuple[str, int, int]) -> None:
    rules.setdefault("selectPolicy", "Max")
    if rules.get("policies") is None:
        rules["policies"] = [
            {"type": type_, "value": value, "periodSeconds": period} for type_, value, period in policies
        ]


def _validate(hpa: api.HorizontalPodAutoscaler) -> Causes:
    spec = hpa.get("spec") or {}
    min_replicas, max_replicas = spec.get("minReplicas"), spec.get("maxReplicas", 0)
    lowest = 0 if is_enabled("HPAScaleToZero") else 1
    if min_replicas is not None and min_replicas < lowest:
        yield invalid("spec.minReplicas", min_replicas, f"must be greater than or equal to {lowest}")
    if max_replicas < 1 and not is_enabled("ZeroValuesOnlyRequired"):
        yield invalid("spec.maxReplicas", max_replicas, "must be greater than 0")
    elif max_replicas == 0:
        yield missing("spec.maxReplicas", "must be set and greater than 0")
    elif max_replicas < 0:
        yield invalid("spec.maxReplicas", max_replicas, "must be greater than or equal to 1")
    if min_replicas is not None and max_replicas < min_replicas:
        yield invalid("spec.maxReplicas", max_replicas, "must be greater than or equal to `minReplicas`")
    target = spec.get("scaleTargetRef") or {}
    yield from _validate_reference(
        target, "spec.scaleTargetRef", needs_group=target.get("kind") != "ReplicationController"
    )
    yield from check_each(spec.get("metrics"), "spec.metrics", _validate_metric)
    if min_replicas == 0 and not any(
        metric.get("type") in ("Object", "External") for metric in spec.get("metrics") or ()
    ):
        why = "must specify at least one Object or External metric to support scaling to zero replicas"
        yield forbidden("spec.metrics", why)
    behavior = spec.get("behavior") or {}
    for direction, rules in (("scaleUp", behavior.get("scaleUp")), ("scaleDown", behavior.get("scaleDown"))):
        if rules is not None:
            yield from _validate_rules(rules, f"spec.behavior.{direction}")


def _validate_reference(reference: api.CrossVersionObjectReference, path: str, *, needs_group: bool = False) -> Causes:
    """Validates a CrossVersionObjectReference. With `needs_group`, the core group is rejected."""
    yield from required_string(reference.get("kind", ""), f"{path}.kind", check_path_segment)
    yield from required_string(reference.get("name", ""), f"{path}.name", check_path_segment)
    version = reference.get("apiVersion", "")
    if version.count("/") > 1:
        yield invalid(f"{path}.apiVersion", version, f"unexpected GroupVersion string: {version}")
    elif needs_group and not version.rpartition("/")[0]:
        yield invalid(f"{path}.apiVersion", version, "apiVersion must specify API group")


def _validate_metric(metric: api.MetricSpec, path: str) -> list[Cause]:
    type_ = metric.get("type", "")
    causes = [] if type_ else [missing(f"{path}.type", "must specify a metric source type")]
    if type_ not in _METRICS:  # reported twice, as in Kubernetes
        causes += [not_supported(f"{path}.type", type_, sorted(_METRICS))] * 2
    expected = _METRICS.get(type_)
    present = [field for field in _METRICS.values() if metric.get(field) is not None]
    if present:
        causes += _validate_source(metric, f"{path}.{present[0]}", present[0])
    if expected and expected not in present:
        causes.append(missing(f"{path}.{expected}", "must populate information for the given metric source"))
    if len(present) > 1:
        why = "must populate the given metric source only"
        causes += [forbidden(f"{path}.{field}", why) for field in present if field != expected]
    return causes


def _validate_source(metric: api.MetricSpec, path: str, field: _SourceField) -> Causes:
    """Validates the source in `field` of a metric."""
    if field in ("resource", "containerResource"):
        name = metric[field].get("name")
        if not name:
            yield missing(f"{path}.name", "must specify a resource name")
        elif field == "containerResource":
            yield from container_resource_name(name, f"{path}.name")
    else:
        identifier = metric[field].get("metric") or {}
        if field == "object":
            yield from _validate_reference(metric[field].get("describedObject") or {}, f"{path}.describedObject")
        yield from required_string(identifier.get("name", ""), f"{path}.metric.name", check_path_segment)
    if field == "containerResource":
        if container := metric[field].get("container"):
            yield from dns_label(container, f"{path}.container")
        else:
            yield missing(f"{path}.container", "must specify a container")
    yield from _validate_target(metric[field].get("target") or {}, f"{path}.target", field)


def _validate_target(target: api.MetricTarget, path: str, field: str) -> Causes:
    type_ = target.get("type", "")
    value, average, utilization = target.get("value"), target.get("averageValue"), target.get("averageUtilization")
    if not type_:
        yield missing(f"{path}.type", "must specify a metric target type")
    if type_ not in ("AverageValue", "Utilization", "Value"):
        yield invalid(f"{path}.type", type_, "must be either Utilization, Value, or AverageValue")
    for name, quantity in (("value", value), ("averageValue", average)):
        if quantity is not None and parse_quantity(quantity) <= 0:
            yield invalid(f"{path}.{name}", quantity, "must be positive")
    if utilization is not None and utilization < 1:
        yield invalid(f"{path}.averageUtilization", utilization, "must be greater than 0")
    if field in _RESOURCE_SOURCES:
        if utilization is None and average is None:
            yield missing(f"{path}.averageUtilization", "must set either a target raw value or a target utilization")
        if utilization is not None and average is not None:
            yield forbidden(f"{path}.averageValue", "may not set both a target raw value and a target utilization")
    elif field == "pods":
        if average is None:
            yield missing(f"{path}.averageValue", "must specify a positive target averageValue")
    elif value is None and average is None:
        wanted = (
            "a target value or averageValue" if field == "object" else "a target value for metric or a per-pod target"
        )
        yield missing(f"{path}.averageValue", f"must set either {wanted}")
    elif field == "external" and value is not None and average is not None:
        yield forbidden(f"{path}.value", "may not set both a target value for metric and a per-pod target")


def _validate_rules(rules: api.HPAScalingRules, path: str) -> Causes:
    window, policies, chosen = rules.get("stabilizationWindowSeconds"), rules.get("policies"), rules.get("selectPolicy")
    if window is not None and window < 0:
        yield invalid(f"{path}.stabilizationWindowSeconds", window, "must be greater than or equal to zero")
    if window is not None and window > _MAX_WINDOW_S:
        yield invalid(f"{path}.stabilizationWindowSeconds", window, f"must be less than or equal to {_MAX_WINDOW_S}")
    if chosen is not None and chosen not in ("Disabled", "Max", "Min"):
        yield not_supported(f"{path}.selectPolicy", chosen, ("Disabled", "Max", "Min"))
    if not policies:
        yield missing(f"{path}.policies", "must specify at least one Policy")
    for index, policy in enumerate(policies or ()):
        where, period = f"{path}.policies[{index}]", policy.get("periodSeconds", 0)
        if policy.get("type", "") not in ("Percent", "Pods"):
            yield not_supported(f"{where}.type", policy.get("type", ""), ("Percent", "Pods"))
        if policy.get("value", 0) <= 0:
            yield invalid(f"{where}.value", policy.get("value", 0), POSITIVE)
        if period <= 0:
            yield invalid(f"{where}.periodSeconds", period, POSITIVE)
        if period > _MAX_PERIOD_S:
            yield invalid(f"{where}.periodSeconds", period, f"must be less than or equal to {_MAX_PERIOD_S}")


def _format_metrics(hpa: api.HorizontalPodAutoscaler) -> str:
    observed = (hpa.get("status") or {}).get("currentMetrics") or []
    metrics = [
        _format_metric(metric, observed[index] if index < len(observed) else {})
        for index, metric in enumerate((hpa.get("spec") or {}).get("metrics") or ())
    ]
    return truncated_list(metrics, NONE, _SHOWN_METRICS, ", ")


def _format_metric(metric: api.MetricSpec, observed: api.MetricStatus) -> str:
    """Formats the current value and the target of a metric, such as "cpu: 50%/80%"."""
    field = _METRICS.get(metric.get("type", ""))
    if field is None:
        return "<unknown type>"
    target = (metric[field].get("target") if field in metric else None) or {}
    seen = (observed[field].get("current") if field in observed else None) or {}
    average = target.get("averageValue")
    if field in ("resource", "containerResource"):
        name = metric[field].get("name", "") if field in metric else ""
        if average is not None:
            return f"{name}: {_format_quantity(seen.get('averageValue'))}/{average}"
        used, goal = seen.get("averageUtilization"), target.get("averageUtilization")
        return f"{name}: {UNKNOWN if used is None else f'{used}%'}/{'<auto>' if goal is None else f'{goal}%'}"
    if field == "pods":
        return f"{_format_quantity(seen.get('averageValue'))}/{average or 0}"
    if average is not None:
        return f"{_format_quantity(seen.get('averageValue'))}/{average} (avg)"
    return f"{_format_quantity(seen.get('value'))}/{target.get('value', 0)}"


def _format_quantity(quantity: str | None) -> str:
    return UNKNOWN if quantity is None else str(quantity)


def _hpa_type(version: str) -> Type:
    """Returns the type of schemas.json. Decoding keeps empty `policies`, which get no default, and so are invalid."""
    types_of(version).get("autoscaling.v2.HPAScalingRules").keeps_empty = True
    return types_of(version).get("autoscaling.v2.HorizontalPodAutoscaler")


RESOURCE = declare(
    "autoscaling/v2 horizontalpodautoscalers",
    api.HorizontalPodAutoscaler,
    tracks_generation=True,
    table=table_of(
        NAME,
        column("Reference", "spec.scaleTargetRef", {}, show=join_with_slashes("kind", "name")),
        column("Targets", _format_metrics),
        column("MinPods", "spec.minReplicas", UNSET, show=str),
        column("MaxPods", "spec.maxReplicas", 0),
        column("Replicas", "status.currentReplicas", 0),
        AGE,
    ),
    own_type=_hpa_type,
    defaults=_default,
    generation_gate="HPAGeneration",
    prepare_create=empty_status,
    generation_changed=lambda hpa, old: is_enabled("HPAGeneration") and spec_changed(hpa, old),
    validate=_validate,
    validate_status=status_counts_validator("currentReplicas", "desiredReplicas"),
)
