"""ResourceQuota (v1): limits the total resource usage of the objects in a namespace.

Upstream: pkg/apis/core/validation.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from apiserver.errors import Cause, Causes
from apiserver.features import is_enabled
from apiserver.objects import api
from apiserver.objects.kinds.declare import declare
from apiserver.objects.kinds.fields import as_go_struct
from apiserver.objects.kinds.resource_lists import (
    is_standard_for_quota,
    quota_resource_name,
    resource_list,
    round_quantities,
)
from apiserver.objects.kinds.strategy import empty_status
from apiserver.objects.kinds.tables import AGE, NAME, column, table_of
from apiserver.objects.meta import invalid, missing, parse_quantity

_SCOPES = (
    "Terminating",
    "NotTerminating",
    "BestEffort",
    "NotBestEffort",
    "PriorityClass",
    "CrossNamespacePodAffinity",
    "VolumeAttributesClass",
)
_SCOPES_WITHOUT_VALUES = ("Terminating", "NotTerminating", "BestEffort", "NotBestEffort", "CrossNamespacePodAffinity")
_POD_RESOURCES = ("pods", "cpu", "memory", "requests.cpu", "requests.memory", "limits.cpu", "limits.memory")
_RESOURCES = {"BestEffort": ("pods",), "VolumeAttributesClass": ("persistentvolumeclaims", "requests.storage")}
"""The standard resources that a scope can limit. All other scopes can limit _POD_RESOURCES."""
_CONFLICTING_SCOPES = (("BestEffort", "NotBestEffort"), ("Terminating", "NotTerminating"))


def _default(quota: api.ResourceQuota) -> None:
    status = quota.get("status") or {}
    for quantities in (quota.setdefault("spec", {}).get("hard"), status.get("hard"), status.get("used")):
        round_quantities(quantities)


def _validate(quota: api.ResourceQuota) -> Causes:
    spec = quota.get("spec") or {}
    yield from resource_list(spec.get("hard"), "spec.hard", quota_resource_name)
    scopes = spec.get("scopes") or []
    yield from (invalid("spec.scopes", scopes, "unsupported scope") for scope in scopes if scope not in _SCOPES)
    for scope in scopes:
        yield from _validate_resources(scope, spec, "spec.scopes", scopes)
    for pair in _CONFLICTING_SCOPES:
        if all(scope in scopes for scope in pair):
            yield invalid("spec.scopes", scopes, "conflicting scopes")
    expressions = (spec.get("scopeSelector") or {}).get("matchExpressions") or ()
    shown = [as_go_struct(expression, scopeName="", operator="", values=None) for expression in expressions]
    for expression in expressions:
        where = "spec.scopeSelector.matchExpressions"
        operator, values = expression.get("operator", ""), expression.get("values") or []
        if expression.get("scopeName", "") not in _SCOPES:
            yield invalid(f"{where}.scopeName", expression.get("scopeName", ""), "unsupported scope")
        yield from _validate_resources(expression.get("scopeName", ""), spec, where, {"MatchExpressions": shown})
        if expression.get("scopeName") in _SCOPES_WITHOUT_VALUES and operator != "Exists":
            names = ", ".join(f"ResourceQuotaScope{scope}" for scope in _SCOPES_WITHOUT_VALUES[:-1])
            last = f"ResourceQuotaScope{_SCOPES_WITHOUT_VALUES[-1]}"
            yield invalid(f"{where}.operator", operator, f"must be 'Exists' when scope is any of {names} or {last}")
        if operator in ("In", "NotIn"):
            if not values:
                why = "must be at least one value when `operator` is 'In' or 'NotIn' for scope selector"
                yield missing(f"{where}.values", why)
        elif operator in ("Exists", "DoesNotExist"):
            if values:
                why = "must be no value when `operator` is 'Exist' or 'DoesNotExist' for scope selector"
                yield invalid(f"{where}.values", values, why)
        else:
            yield invalid(f"{where}.operator", operator, "not a valid selector operator")
    selected = {expression.get("scopeName") for expression in expressions}
    for pair in _CONFLICTING_SCOPES:
        if selected.issuperset(pair):
            yield invalid("spec.scopeSelector.matchExpressions", scopes or None, "conflicting scopes")


def _validate_resources(scope: str, spec: api.ResourceQuotaSpec, path: str, value: Any) -> list[Cause]:
    """Returns an error for each standard resource in the quota that the scope cannot limit."""
    if scope not in _SCOPES:
        return []
    allowed = _RESOURCES.get(scope, _POD_RESOURCES)
    return [
        invalid(path, value, "unsupported scope applied to resource")
        for name in spec.get("hard") or ()
        if name not in allowed and is_standard_for_quota(name)
    ]


def _validate_update(quota: api.ResourceQuota, old: api.ResourceQuota) -> list[Cause]:
    scopes, before = (quota.get("spec") or {}).get("scopes") or [], (old.get("spec") or {}).get("scopes") or []
    return [] if set(scopes) == set(before) else [invalid("spec.scopes", scopes or None, "field is immutable")]


def _validate_status(quota: api.ResourceQuota, old: api.ResourceQuota) -> list[Cause]:
    status = quota.get("status") or {}
    causes = resource_list(status.get("hard"), "status.hard", quota_resource_name)
    return causes + resource_list(status.get("used"), "status.used", quota_resource_name)


def _warn(quota: api.ResourceQuota, old: api.ResourceQuota | None) -> list[str]:
    """Warns about a new quota that allows more requests of a resource than limits."""
    if old is not None or not is_enabled("QuotaRequestAboveLimitWarning"):
        return []
    hard, warnings = (quota.get("spec") or {}).get("hard") or {}, []
    for resource in ("cpu", "memory", "storage", "ephemeral-storage"):
        request, limit = f"requests.{resource}", f"limits.{resource}"
        if request not in hard and resource in ("cpu", "memory"):
            request = resource
        if request in hard and limit in hard and parse_quantity(hard[request]) > parse_quantity(hard[limit]):
            warnings.append(f"ResourceQuota {request} ({hard[request]}) should be less than {limit} ({hard[limit]})")
    return warnings


_REQUEST = "Request represents a minimum amount of cpu/memory that a container may consume."
_LIMIT = (
    "Limits control the maximum amount of cpu/memory that a container may use independent of contention on the node."
)


def _usage_formatter(*, for_limits: bool) -> Callable[[api.ResourceQuotaStatus], str]:
    def show(status: api.ResourceQuotaStatus) -> str:
        used, hard = status.get("used") or {}, sorted((status.get("hard") or {}).items())
        shown = [(name, limit) for name, limit in hard if name.startswith("limits.") == for_limits]
        return ", ".join(f"{name}: {used.get(name, '0')}/{limit}" for name, limit in shown)

    return show


RESOURCE = declare(
    "v1 resourcequotas",
    api.ResourceQuota,
    table=table_of(
        NAME,
        column("Request", "status", {}, show=_usage_formatter(for_limits=False), description=_REQUEST),
        column("Limit", "status", {}, show=_usage_formatter(for_limits=True), description=_LIMIT),
        AGE,
    ),
    returns_deleted=True,
    defaults=_default,
    prepare_create=empty_status,
    validate=_validate,
    validate_update=_validate_update,
    validate_status=_validate_status,
    warn=_warn,
)
