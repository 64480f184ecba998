"""The states that `wait` accepts, and the descriptions in its errors. Upstream: kubectl/pkg/cmd/wait."""

from __future__ import annotations

import linecache
from collections.abc import Callable

from apiserver.client import Object
from apiserver.diagnosis.conditions import explain_staleness, list_conditions, match_condition, status_of

Until = str | Callable[[Object], object]


def format_wait_target(until: Until) -> str:
    """Returns the state itself if it is a string; otherwise the name of a function, or the source line of a lambda."""
    if isinstance(until, str):
        return until
    name = getattr(until, "__name__", "as wanted")
    if name != "<lambda>":
        return name
    code = until.__code__
    return f"as wanted by `{linecache.getline(code.co_filename, code.co_firstlineno).strip()}`"


def is_in_state(kind: str, obj: Object | None, until: Until) -> bool:
    """Returns whether an object is in the state. None stands for an object that does not exist."""
    if until == "deleted":
        return obj is None
    if obj is None:
        return False
    if not isinstance(until, str):
        return bool(until(obj))
    if until == "exists":
        return True
    name, equals, value = until.lower().partition("=")
    condition = match_condition(obj, name)
    if condition is not None:
        return condition["status"].lower() == (value if equals else "true") and not explain_staleness(obj, condition)
    phase = status_of(obj).get("phase")
    is_current = kind == "Pod" or not explain_staleness(obj)  # a pod's phase does not depend on spec changes
    return isinstance(phase, str) and phase.lower() == until.lower() and is_current


def describe_state(obj: Object | None) -> str:
    """Describes an object's phase and conditions; if it has neither, the scalar fields of its status."""
    if obj is None:
        return "it does not exist"
    status = status_of(obj)
    if not status:
        return "it has no status"
    details = [f"phase {status['phase']}"] if "phase" in status else []
    for condition in list_conditions(obj):
        cause = f"{condition.get('reason', '')}: {condition.get('message', '')}"
        stale = explain_staleness(obj, condition)
        details.append(f"{condition['type']}={condition['status']} ({cause})" + (f", but {stale}" if stale else ""))
    fields = ", ".join(f"{name}={value}" for name, value in status.items() if not isinstance(value, dict | list))
    return "; ".join(details) or f"it has no conditions and no phase; its status: {fields or ', '.join(status)}"
