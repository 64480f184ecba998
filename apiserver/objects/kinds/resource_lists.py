"""Validates and rounds the quantities of a ResourceList, such as `cpu: 500m`.

Upstream: pkg/apis/core/validation, pkg/apis/core/helper.
"""

from __future__ import annotations

from collections.abc import Callable
from decimal import ROUND_UP, Decimal

from apiserver.errors import Cause
from apiserver.objects.kinds.fields import quantity
from apiserver.objects.meta import (
    check_qualified_name,
    format_quantity,
    invalid,
    milli_value,
    parse_quantity,
    quantity_format,
)
from apiserver.objects.semantics.resources import HUGE_PAGES, is_native

CONTAINER_RESOURCES = ("cpu", "memory", "ephemeral-storage")
_COUNTED = (
    "pods",
    "resourcequotas",
    "services",
    "replicationcontrollers",
    "secrets",
    "configmaps",
    "persistentvolumeclaims",
    "services.nodeports",
    "services.loadbalancers",
)
_QUOTA_RESOURCES = (
    *CONTAINER_RESOURCES,
    "requests.cpu",
    "requests.memory",
    "requests.storage",
    "requests.ephemeral-storage",
    "limits.cpu",
    "limits.memory",
    "limits.ephemeral-storage",
    *_COUNTED,
)

_MILLI = Decimal("0.001")


def is_extended_name(name: str) -> bool:
    """Returns whether the name is that of an extended resource, such as example.com/gpu."""
    return not is_native(name) and not name.startswith("requests.") and not check_qualified_name(f"requests.{name}")


def can_overcommit(name: str) -> bool:
    """Returns whether a request of the resource may be less than its limit."""
    return is_native(name) and not name.startswith(HUGE_PAGES)


def is_standard_for_quota(name: str) -> bool:
    return name in _QUOTA_RESOURCES or name.startswith((HUGE_PAGES, f"requests.{HUGE_PAGES}"))


def resource_name(name: str, path: str) -> list[Cause]:
    """Validates the name of a resource."""
    problems = check_qualified_name(name)
    if problems:
        return [invalid(path, name, why) for why in problems]
    if "/" not in name and name != "storage" and not is_standard_for_quota(name):
        return [invalid(path, name, "must be a standard resource type or fully qualified")]
    return []


def container_resource_name(name: str, path: str) -> list[Cause]:
    """Validates the name of a resource that a container can request."""
    if name in CONTAINER_RESOURCES:
        return []
    causes = resource_name(name, path)
    if "/" not in name:
        if not name.startswith(HUGE_PAGES):
            causes.append(invalid(path, name, "must be a standard resource for containers"))
    elif not is_native(name) and not is_extended_name(name):
        causes.append(invalid(path, name, "doesn't follow extended resource name standard"))
    return causes


def quota_resource_name(name: str, path: str) -> list[Cause]:
    """Validates the name of a resource that a quota can limit."""
    causes = resource_name(name, path)
    if "/" not in name and not is_standard_for_quota(name):
        causes.append(invalid(path, name, "must be a standard resource for quota"))
    return causes


def resource_quantity(name: str, value: str, path: str) -> list[Cause]:
    """Validates the quantity of a resource. It must not be negative, and that of a counted resource must be an integer."""
    causes = quantity(value, path)
    if (name in _COUNTED or is_extended_name(name)) and milli_value(value) % 1000:
        causes.append(invalid(path, value, "must be an integer"))
    return causes


def resource_list(
    quantities: dict[str, str] | None, path: str, check_name: Callable[[str, str], list[Cause]]
) -> list[Cause]:
    """Validates the names and quantities of a ResourceList."""
    causes: list[Cause] = []
    for name, value in (quantities or {}).items():
        where = f"{path}[{name}]"
        causes += check_name(name, where) + resource_quantity(name, value, where)
    return causes


def round_quantities(quantities: dict[str, str] | None) -> None:
    """Rounds quantities up to thousandths, in place. Only the suffixes n and u, and negative exponents, need it."""
    for name, value in (quantities or {}).items():
        if (value[-1:] in "nu" or "e-" in value) and quantities is not None:
            thousandths = (parse_quantity(value) / _MILLI).to_integral_value(ROUND_UP)
            quantities[name] = format_quantity(thousandths * _MILLI, quantity_format(value))


def warnings_for_fractions(quantities: dict[str, str] | None, path: str, *names: str) -> list[str]:
    """Returns warnings for fractional byte quantities."""
    warnings = []
    for name in names:
        if quantities and name in quantities and parse_quantity(quantities[name]) % 1:
            message = f'fractional byte value "{quantities[name]}" is invalid, must be an integer'
            warnings.append(f"{path}[{name}]: {message}")
    return warnings
