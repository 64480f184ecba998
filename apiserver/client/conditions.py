"""Reads the conditions of any object as `kubectl wait` does.

The status of a custom resource may have any shape, so a field of an unexpected type counts as absent. A status is stale if it
describes an older generation of its object.

Upstream: kubectl, pkg/cmd/wait/condition.go.
"""

from __future__ import annotations

from apiserver.objects.meta import AnyObject, Object


def status_of(obj: AnyObject) -> Object:
    """Returns the status of an object; {} if it has none."""
    status = obj.get("status")
    return status if isinstance(status, dict) else {}


def list_conditions(obj: AnyObject) -> list[Object]:
    """Returns the conditions that have a type and a status."""
    conditions = status_of(obj).get("conditions")
    return [
        condition
        for condition in (conditions if isinstance(conditions, list) else ())
        if isinstance(condition, dict)
        and isinstance(condition.get("type"), str)
        and isinstance(condition.get("status"), str)
    ]


def match_condition(obj: AnyObject, name: str) -> Object | None:
    """Returns the first condition of this type, compared case-insensitively, or None."""
    return next((condition for condition in list_conditions(obj) if condition["type"].lower() == name.lower()), None)


def explain_staleness(obj: AnyObject, condition: AnyObject | None = None) -> str:
    """Returns a message if the status or a condition is stale; "" if it is current or has no observedGeneration."""
    detail = compare_generations(obj, condition)
    return detail and f"its status is stale: {detail}"


def compare_generations(obj: AnyObject, condition: AnyObject | None = None) -> str:
    """Says which older generation the status or a condition describes; "" if it is not stale.

    The `observedGeneration` of a condition has priority over that of the status.
    """
    generation = obj["metadata"].get("generation", 0)
    for source in (condition or {}, status_of(obj)):
        observed = source.get("observedGeneration")
        if type(observed) is int:
            is_stale = observed < generation
            return f"it describes generation {observed}, not {generation}" if is_stale else ""
    return ""


def describe_cause(source: AnyObject) -> str:
    """Returns "REASON: MESSAGE" of a condition or an Event, or the one of both that it has; "" if it has neither."""
    return ": ".join(str(source[field]) for field in ("reason", "message") if source.get(field))


def describe_state(obj: AnyObject | None) -> str:
    """Describes an object's phase and conditions; if it has neither, the scalar fields of its status."""
    if obj is None:
        return "it does not exist"
    status = status_of(obj)
    if not status:
        return "it has no status"
    details = [f"phase {status['phase']}"] if "phase" in status else []
    for condition in list_conditions(obj):
        detail = f"{condition['type']}={condition['status']}"
        if cause := describe_cause(condition):
            detail += f" ({cause})"
        if stale := explain_staleness(obj, condition):
            detail += f", but {stale}"
        details.append(detail)
    fields = ", ".join(f"{name}={value}" for name, value in status.items() if not isinstance(value, dict | list))
    return "; ".join(details) or f"it has no conditions and no phase; its status: {fields or ', '.join(status)}"
