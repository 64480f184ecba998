"""DeviceTaintRule (resource.k8s.io/v1): adds a taint to all devices that it selects.

Upstream: pkg/apis/resource/validation, pkg/registry/resource/devicetaintrule.
"""

from __future__ import annotations

from apiserver.errors import Cause, Causes
from apiserver.objects.kinds.declare import declare
from apiserver.objects.kinds.devices.rules import pool_name, taint
from apiserver.objects.kinds.fields import conditions, csi_driver, dns_label, too_many
from apiserver.objects.kinds.strategy import empty_status, replace_only_status
from apiserver.objects.kinds.tables import AGE, NAME, Cell, column, nested, table_of
from apiserver.objects.meta import Column, Object, age, find_field

MAX_CONDITIONS = 8

_SELECTED = (("driver", csi_driver), ("pool", pool_name), ("device", dns_label))


def _validate(rule: Object) -> list[Cause]:
    spec = nested(rule, "spec")
    selector = nested(spec, "deviceSelector")
    causes = [
        cause
        for field, check in _SELECTED
        if selector.get(field) is not None
        for cause in check(selector[field], f"spec.deviceSelector.{field}")
    ]
    return causes + taint(nested(spec, "taint"), "spec.taint")


def _validate_status(rule: Object, old: Object) -> Causes:
    reported = nested(rule, "status").get("conditions") or []
    yield from conditions(reported, "status.conditions")
    if len(reported) > MAX_CONDITIONS:
        yield too_many("status.conditions", len(reported), MAX_CONDITIONS)


def _set_timestamps(rule: Object, old: Object | None, now: str) -> None:
    """Sets timeAdded when the taint's effect changes, unless the client has set it."""
    added, before = rule["spec"]["taint"], nested(nested(old or {}, "spec"), "taint")
    is_changed = added.get("effect") != before.get("effect")
    if "timeAdded" not in added or (is_changed and added["timeAdded"] == before.get("timeAdded")):
        added["timeAdded"] = now


def _time_added(rule: Object, now: float) -> str:
    time = find_field(rule, "spec.taint.timeAdded")
    return age(time, now) if time else ""


RESOURCE = declare(
    "resource.k8s.io/v1 devicetaintrules",
    table=table_of(
        NAME,
        column("Key", "spec.taint.key"),
        column("Value", "spec.taint.value"),
        column("Effect", "spec.taint.effect"),
        Cell(Column("TimeAdded"), _time_added),
        AGE,
    ),
    tracks_generation=True,
    status_reset_fields={"f:spec": {}, "f:metadata": {}},
    prepare_create=empty_status,
    prepare_status_update=replace_only_status,
    set_timestamps=_set_timestamps,
    validate=_validate,
    validate_status=_validate_status,
)
