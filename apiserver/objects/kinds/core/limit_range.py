"""LimitRange (v1): minimum, maximum and default resources for the pods, containers and PVCs of a namespace.

Upstream: pkg/apis/core/v1/defaults.go, pkg/apis/core/validation.
"""

from __future__ import annotations

from apiserver.errors import Causes
from apiserver.objects.kinds.declare import declare
from apiserver.objects.kinds.fields import label_name, unique
from apiserver.objects.kinds.resource_lists import container_resource_name, resource_name
from apiserver.objects.meta import Object, forbidden, invalid, missing, parse_quantity

_TYPES = ("Container", "PersistentVolumeClaim", "Pod")
_AMOUNTS = ("max", "min", "default", "defaultRequest", "maxLimitRequestRatio")
# (field with the smaller quantity, field with the larger one, field of the error, message if the order is violated)
_ORDER = (
    ("min", "max", "min", "min value {0} is greater than max value {1}"),
    ("min", "defaultRequest", "defaultRequest", "min value {0} is greater than default request value {1}"),
    ("defaultRequest", "max", "defaultRequest", "default request value {0} is greater than max value {1}"),
    ("defaultRequest", "default", "defaultRequest", "default request value {0} is greater than default limit value {1}"),
    ("min", "default", "default", "min value {0} is greater than default value {1}"),
    ("default", "max", "default", "default value {0} is greater than max value {1}"),
)  # fmt: skip


def _default(limit_range: Object) -> None:
    """The default limit of a container is the maximum. Its default request is that limit, or else the minimum."""
    metadata, spec = limit_range["metadata"], limit_range.setdefault("spec", {})
    if not metadata.get("name") and metadata.get("uid"):
        metadata["name"] = metadata["uid"]  # only this kind needs no name
    spec["limits"] = spec.get("limits") or None
    for item in spec["limits"] or ():
        if item.get("type") != "Container":
            continue
        default = {**(item.get("max") or {}), **(item.get("default") or {})}
        request = {**(item.get("min") or {}), **default, **(item.get("defaultRequest") or {})}
        for field, amounts in (("default", default), ("defaultRequest", request)):
            if amounts:
                item[field] = amounts


def _validate(limit_range: Object) -> Causes:
    kinds: set[str] = set()
    for index, limit in enumerate((limit_range.get("spec") or {}).get("limits") or ()):
        where, kind = f"spec.limits[{index}]", limit.get("type", "")
        wrong = label_name(kind, f"{where}.type")
        yield from wrong
        if not wrong and "/" not in kind and kind not in _TYPES:
            yield invalid(f"{where}.type", kind, "must be a standard limit type or fully qualified")
        yield from unique(kind, f"{where}.type", kinds)
        yield from _limit(limit, where, kind)


def _limit(limit: Object, path: str, kind: str) -> Causes:
    amounts: dict[str, Object] = {field: limit.get(field) or {} for field in _AMOUNTS}
    for field, given in amounts.items():
        if kind != "Pod" or field not in ("default", "defaultRequest"):
            check = container_resource_name if kind in ("Container", "Pod") else resource_name
            yield from (cause for name in given for cause in check(name, f"{path}.{field}[{name}]"))
        elif given:
            yield forbidden(f"{path}.{field}", "may not be specified when `type` is 'Pod'")
    if kind == "PersistentVolumeClaim" and "storage" not in {**amounts["min"], **amounts["max"]}:
        yield missing(f"{path}.limits", "either minimum or maximum storage value is required, but neither was provided")
    for name in dict.fromkeys(name for given in amounts.values() for name in given):
        for small, large, field, text in _ORDER:
            if name in amounts[small] and name in amounts[large]:
                low, high = amounts[small][name], amounts[large][name]
                if parse_quantity(low) > parse_quantity(high):
                    other = large if small == "default" else small  # for "default", the message shows the other amount
                    shown = amounts[other if field == "default" else field][name]
                    yield invalid(f"{path}.{field}[{name}]", shown, text.format(low, high))
        ratio = amounts["maxLimitRequestRatio"].get(name)
        if ratio is not None and parse_quantity(ratio) < 1:
            yield invalid(f"{path}.maxLimitRequestRatio[{name}]", ratio, f"ratio {ratio} is less than 1")
        least, most = (parse_quantity(amounts[field].get(name, "0")) for field in ("min", "max"))
        if ratio is not None and name in amounts["max"] and least and parse_quantity(ratio) > most / least:
            why = f"ratio {ratio} is greater than max/min = {most / least:.6f}"
            yield invalid(f"{path}.maxLimitRequestRatio[{name}]", ratio, why)


RESOURCE = declare("v1 limitranges", create_on_update=True, defaults=_default, validate=_validate)
