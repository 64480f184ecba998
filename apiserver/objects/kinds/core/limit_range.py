"""LimitRange (v1): minimum, maximum and default resources for the pods, containers and PVCs of a namespace.

Upstream: pkg/apis/core/v1/defaults.go, pkg/apis/core/validation.
"""

from __future__ import annotations

from typing import Literal, get_args
from uuid import NAMESPACE_OID, uuid5

from apiserver.errors import Causes
from apiserver.objects import api
from apiserver.objects.kinds.declare import declare
from apiserver.objects.kinds.fields import label_name, unique
from apiserver.objects.kinds.resource_lists import (
    can_overcommit,
    container_resource_name,
    resource_name,
    round_quantities,
)
from apiserver.objects.kinds.strategy import set_missing
from apiserver.objects.meta import forbidden, invalid, missing, parse_quantity

_TYPES = ("Container", "PersistentVolumeClaim", "Pod")
_QuantityField = Literal["max", "min", "default", "defaultRequest", "maxLimitRequestRatio"]
_QUANTITY_FIELDS: tuple[_QuantityField, ...] = get_args(_QuantityField)
# Each entry is (field of the smaller quantity, field of the larger one, field of the error, error message).
_ORDER = (
    ("min", "max", "min", "min value {0} is greater than max value {1}"),
    ("min", "defaultRequest", "defaultRequest", "min value {0} is greater than default request value {1}"),
    ("defaultRequest", "max", "defaultRequest", "default request value {0} is greater than max value {1}"),
    ("defaultRequest", "default", "defaultRequest", "default request value {0} is greater than default limit value {1}"),
    ("min", "default", "default", "min value {0} is greater than default value {1}"),
    ("default", "max", "default", "default value {0} is greater than max value {1}"),
)  # fmt: skip


def _default(limit_range: api.LimitRange) -> None:
    """Sets defaults. A container's default limit is the maximum; its default request is that limit, or the minimum."""
    spec = limit_range.setdefault("spec", {})
    for item in spec.get("limits") or ():
        for field in _QUANTITY_FIELDS:
            round_quantities(item.get(field))
        if item.get("type") != "Container":
            continue
        default = {**(item.get("max") or {}), **(item.get("default") or {})}
        request = {**(item.get("min") or {}), **default, **(item.get("defaultRequest") or {})}
        if default:
            item["default"] = default
        if request:
            item["defaultRequest"] = request


def _prepare_create(limit_range: api.LimitRange) -> None:
    """Gives a LimitRange that has no name a UUID as its name. No other kind may be created without one."""
    metadata = limit_range["metadata"]
    set_missing(metadata, "name", str(uuid5(NAMESPACE_OID, metadata.get("uid", ""))))


def _validate(limit_range: api.LimitRange) -> Causes:
    limit_types: set[str] = set()
    for index, limit in enumerate((limit_range.get("spec") or {}).get("limits") or ()):
        where, limit_type = f"spec.limits[{index}]", limit.get("type", "")
        errors = label_name(limit_type, f"{where}.type")
        yield from errors
        if not errors and "/" not in limit_type and limit_type not in _TYPES:
            yield invalid(f"{where}.type", limit_type, "must be a standard limit type or fully qualified")
        yield from unique(limit_type, f"{where}.type", limit_types)
        yield from _validate_limit(limit, where, limit_type)


def _validate_limit(limit: api.LimitRangeItem, path: str, limit_type: str) -> Causes:
    quantities: dict[str, dict[str, str]] = {field: limit.get(field) or {} for field in _QUANTITY_FIELDS}
    for field, given in quantities.items():
        if limit_type != "Pod" or field not in ("default", "defaultRequest"):
            check = container_resource_name if limit_type in ("Container", "Pod") else resource_name
            yield from (cause for name in given for cause in check(name, f"{path}.{field}[{name}]"))
        elif given:
            yield forbidden(f"{path}.{field}", "may not be specified when `type` is 'Pod'")
            quantities[field] = {}
    if limit_type == "PersistentVolumeClaim" and "storage" not in {**quantities["min"], **quantities["max"]}:
        yield missing(f"{path}.limits", "either minimum or maximum storage value is required, but neither was provided")
    for name in dict.fromkeys(name for given in quantities.values() for name in given):
        for small, large, field, message in _ORDER:
            if name in quantities[small] and name in quantities[large]:
                low, high = quantities[small][name], quantities[large][name]
                if parse_quantity(low) > parse_quantity(high):
                    # An error on the field "default" shows the min or max quantity as its value.
                    other = large if small == "default" else small
                    shown = quantities[other if field == "default" else field][name]
                    yield invalid(f"{path}.{field}[{name}]", shown, message.format(low, high))
        default, request = quantities["default"].get(name), quantities["defaultRequest"].get(name)
        if default and request and not can_overcommit(name) and parse_quantity(default) != parse_quantity(request):
            why = f"default value {default} must equal to defaultRequest value {request} in {name}"
            yield invalid(f"{path}.defaultRequest[{name}]", request, why)
        ratio = quantities["maxLimitRequestRatio"].get(name)
        if ratio is not None and parse_quantity(ratio) < 1:
            yield invalid(f"{path}.maxLimitRequestRatio[{name}]", ratio, f"ratio {ratio} is less than 1")
        minimum, maximum = (parse_quantity(quantities[field].get(name, "0")) for field in ("min", "max"))
        if ratio is not None and name in quantities["max"] and minimum and parse_quantity(ratio) > maximum / minimum:
            why = f"ratio {ratio} is greater than max/min = {maximum / minimum:.6f}"
            yield invalid(f"{path}.maxLimitRequestRatio[{name}]", ratio, why)


RESOURCE = declare(
    "v1 limitranges",
    api.LimitRange,
    create_on_update=True,
    defaults=_default,
    prepare_create=_prepare_create,
    validate=_validate,
)
