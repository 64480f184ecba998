"""The states that `wait` accepts. Upstream: kubectl/pkg/cmd/wait."""

from __future__ import annotations

import linecache
from collections.abc import Callable

from apiserver.client import Object
from apiserver.client.conditions import explain_staleness, match_condition, status_of
from kvcluster.support.predicates import is_true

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
        return is_true(until(obj))
    if until == "exists":
        return True
    name, equals, value = until.lower().partition("=")
    condition = match_condition(obj, name)
    if condition is not None:
        return condition["status"].lower() == (value if equals else "true") and not explain_staleness(obj, condition)
    phase = status_of(obj).get("phase")
    is_current = kind == "Pod" or not explain_staleness(obj)  # a pod's phase does not depend on spec changes
    return isinstance(phase, str) and phase.lower() == until.lower() and is_current
