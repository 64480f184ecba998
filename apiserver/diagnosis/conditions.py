"""Reads the conditions of any object as `kubectl wait` does.

The status of a custom resource may have any shape, so a field of an unexpected type counts as absent. A status is stale if it
describes an older generation of its object. Source of the rules: kubectl, pkg/cmd/wait/condition.go.
"""

from __future__ import annotations

from apiserver.client import Object


def status_of(obj: Object) -> Object:
    """The status of an object; {} if it has none."""
    status = obj.get("status")
    return status if isinstance(status, dict) else {}


def list_conditions(obj: Object) -> list[Object]:
    """The conditions that have a type and a status."""
    conditions = status_of(obj).get("conditions")
    return [
        each
        for each in (conditions if isinstance(conditions, list) else ())
        if isinstance(each, dict) and isinstance(each.get("type"), str) and isinstance(each.get("status"), str)
    ]


def match_condition(obj: Object, name: str) -> Object | None:
    """The first condition of this type, in upper or lower case."""
    return next((each for each in list_conditions(obj) if each["type"].lower() == name.lower()), None)


def explain_staleness(obj: Object, condition: Object | None = None) -> str:
    """Says that the status, or one of its conditions, is stale; "" if it is current or names no generation.

    The `observedGeneration` of a condition has priority over that of the status.
    """
    generation = obj["metadata"].get("generation", 0)
    for source in (condition or {}, status_of(obj)):
        observed = source.get("observedGeneration")
        if type(observed) is int:
            is_stale = observed < generation
            return f"its status is stale: it describes generation {observed}, not {generation}" if is_stale else ""
    return ""
