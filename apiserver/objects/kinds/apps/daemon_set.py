"""DaemonSet (apps/v1): runs a pod on each node, or on each matching node.

Upstream: pkg/apis/apps/v1/defaults.go, pkg/apis/apps/validation, pkg/registry/apps/daemonset.
"""

from __future__ import annotations

from apiserver.errors import Cause
from apiserver.objects import api
from apiserver.objects.kinds.declare import declare
from apiserver.objects.kinds.fields import (
    at_most_100_percent,
    immutable_fields,
    int_or_percent,
    not_negative,
    percent_value,
)
from apiserver.objects.kinds.pod_template.template import (
    default_pod_template,
    validate_long_running_template,
    warnings_for_pod_template,
)
from apiserver.objects.kinds.selectors import parse_selector
from apiserver.objects.kinds.strategy import empty_status, keep_status, replace_status, set_missing
from apiserver.objects.kinds.tables import AGE, NAME, column, format_labels, table_of, workload_columns
from apiserver.objects.kinds.workloads import (
    ON_DELETE,
    ROLLING_UPDATE,
    read_number_annotation,
    status_counts_validator,
    validate_labels_match,
)
from apiserver.objects.meta import EVERYTHING, NOTHING, find_field, invalid, missing, not_supported

TEMPLATE_GENERATION = "deprecated.daemonset.template.generation"
"""Annotation with the template generation. It replaces a field of old API versions."""


def _default(daemon_set: api.DaemonSet) -> None:
    spec = daemon_set.setdefault("spec", {})
    # Set here, before managedFields are computed, so that the client becomes the owner of the annotation.
    _set_template_generation(daemon_set, _template_generation(daemon_set))
    default_pod_template(spec.setdefault("template", {}))
    update = spec.setdefault("updateStrategy", {})
    set_missing(update, "type", ROLLING_UPDATE)
    if update["type"] == ROLLING_UPDATE:
        rolling = update.setdefault("rollingUpdate", {})
        rolling.setdefault("maxUnavailable", 1)
    if "rollingUpdate" in update:  # with any type, because these are no pointers in upstream's internal type
        update["rollingUpdate"] = {"maxUnavailable": 0, "maxSurge": 0, **update["rollingUpdate"]}
    spec.setdefault("revisionHistoryLimit", 10)


def _prepare_create(daemon_set: api.DaemonSet) -> None:
    empty_status(daemon_set)
    _set_template_generation(daemon_set, max(_template_generation(daemon_set), 1))


def _prepare_update(daemon_set: api.DaemonSet, old: api.DaemonSet) -> None:
    keep_status(daemon_set, old)
    generation = _template_generation(old)
    if daemon_set["spec"].get("template") != old["spec"].get("template"):
        generation += 1
    _set_template_generation(daemon_set, generation)


def _prepare_status_update(daemon_set: api.DaemonSet, old: api.DaemonSet) -> None:
    replace_status(daemon_set, old)
    _set_template_generation(daemon_set, _template_generation(old))


def _template_generation(daemon_set: api.DaemonSet) -> int:
    return read_number_annotation(daemon_set, TEMPLATE_GENERATION) or 0


def _set_template_generation(daemon_set: api.DaemonSet, generation: int) -> None:
    daemon_set["metadata"].setdefault("annotations", {})[TEMPLATE_GENERATION] = str(generation)


def _validate(daemon_set: api.DaemonSet) -> list[Cause]:
    spec = daemon_set.get("spec") or {}
    template, given = spec.get("template") or {}, spec.get("selector")
    selector, causes = parse_selector(given) if given is not None else (NOTHING, [])
    if not causes:
        causes += validate_labels_match(selector, template)
    if selector == EVERYTHING:
        causes.append(invalid("spec.selector", given, "empty selector is invalid for daemonset"))
    causes += validate_long_running_template(template, "DaemonSet")
    causes += not_negative(spec.get("minReadySeconds"), "spec.minReadySeconds")
    causes += _validate_strategy(spec.get("updateStrategy") or {})
    return causes + not_negative(spec.get("revisionHistoryLimit"), "spec.revisionHistoryLimit")


def _validate_strategy(strategy: api.DaemonSetUpdateStrategy) -> list[Cause]:
    strategy_type, rolling, path = (
        strategy.get("type", ""),
        strategy.get("rollingUpdate"),
        "spec.updateStrategy.rollingUpdate",
    )
    if strategy_type == ON_DELETE:
        return []
    if strategy_type != ROLLING_UPDATE:
        return [
            not_supported(
                "spec.updateStrategy", {"Type": strategy_type, "RollingUpdate": rolling}, (ROLLING_UPDATE, ON_DELETE)
            )
        ]
    if rolling is None:
        return [missing(path)]
    unavailable, surge = rolling.get("maxUnavailable", 0), rolling.get("maxSurge", 0)
    causes: list[Cause] = []
    for field, value in (("maxUnavailable", unavailable), ("maxSurge", surge)):
        causes += int_or_percent(value, f"{path}.{field}") + at_most_100_percent(value, f"{path}.{field}")
    if percent_value(unavailable) and percent_value(surge):
        causes.append(invalid(f"{path}.maxSurge", surge, "may not be set when maxUnavailable is non-zero"))
    elif not percent_value(unavailable) and not percent_value(surge):
        causes.append(missing(f"{path}.maxUnavailable", "cannot be 0 when maxSurge is 0"))
    return causes


def _warn(daemon_set: api.DaemonSet, old: api.DaemonSet | None) -> list[str]:
    if old is not None and _template_generation(daemon_set) == _template_generation(old):
        return []
    return warnings_for_pod_template(find_field(daemon_set, "spec.template", {}), "spec.template")


RESOURCE = declare(
    "apps/v1 daemonsets",
    api.DaemonSet,
    table=table_of(
        NAME,
        column("Desired", "status.desiredNumberScheduled", 0, "integer"),
        column("Current", "status.currentNumberScheduled", 0, "integer"),
        column("Ready", "status.numberReady", 0, "integer"),
        column("Up-to-date", "status.updatedNumberScheduled", 0, "integer"),
        column("Available", "status.numberAvailable", 0, "integer"),
        column("Node Selector", "spec.template.spec.nodeSelector", show=format_labels),
        AGE,
        *workload_columns(),
    ),
    tracks_generation=True,
    field_annotations=(TEMPLATE_GENERATION,),
    empty_fields={"metadata": {"annotations": {TEMPLATE_GENERATION: "0"}}},
    defaults=_default,
    prepare_create=_prepare_create,
    prepare_update=_prepare_update,
    validate=_validate,
    validate_update=immutable_fields("spec.selector"),
    prepare_status_update=_prepare_status_update,
    validate_status=status_counts_validator(
        "currentNumberScheduled",
        "numberMisscheduled",
        "desiredNumberScheduled",
        "numberReady",
        "observedGeneration",
        "updatedNumberScheduled",
        "numberAvailable",
        "numberUnavailable",
        "collisionCount",
    ),
    warn=_warn,
)
