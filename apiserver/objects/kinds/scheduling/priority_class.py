"""PriorityClass (scheduling.k8s.io/v1): a pod priority, which decides scheduling order and preemption.

Upstream: pkg/apis/scheduling/v1/defaults.go, pkg/apis/scheduling/validation.
"""

from __future__ import annotations

from apiserver.errors import Causes
from apiserver.objects import api
from apiserver.objects.kinds.declare import declare
from apiserver.objects.kinds.enums import enum
from apiserver.objects.kinds.fields import choice, unchanged
from apiserver.objects.kinds.metadata import is_new
from apiserver.objects.kinds.strategy import default_fields
from apiserver.objects.kinds.tables import AGE, NAME, column, table_of
from apiserver.objects.meta import forbidden

_MAX_USER_PRIORITY = 1_000_000_000
SYSTEM_PRIORITIES = {"system-cluster-critical": 2_000_000_000, "system-node-critical": 2_000_001_000}


def _validate(priority_class: api.PriorityClass) -> Causes:
    if not is_new(priority_class):  # these fields are immutable
        return
    name, value = priority_class["metadata"].get("name", ""), priority_class.get("value", 0)
    if name.startswith("system-"):
        if SYSTEM_PRIORITIES.get(name) != value:
            mismatch = f"value of {name} PriorityClass must be {SYSTEM_PRIORITIES.get(name)}"
            why = mismatch if name in SYSTEM_PRIORITIES else f"{name} is not a known system priority class"
            message = "priority class names with 'system-' prefix are reserved for system use only"
            yield forbidden("metadata.name", f"{message}. error: {why}")
    elif value > _MAX_USER_PRIORITY:
        yield forbidden("value", f"maximum allowed value of a user defined priority is {_MAX_USER_PRIORITY}")
    yield from choice(priority_class.get("preemptionPolicy"), "preemptionPolicy", enum("v1.PreemptionPolicy"))


def _validate_update(priority_class: api.PriorityClass, old: api.PriorityClass) -> Causes:
    if priority_class.get("value", 0) != old.get("value", 0):
        yield forbidden("value", "may not be changed in an update.")
    yield from unchanged(priority_class.get("preemptionPolicy"), "preemptionPolicy", old.get("preemptionPolicy"))


RESOURCE = declare(
    "scheduling.k8s.io/v1 priorityclasses",
    api.PriorityClass,
    table=table_of(
        NAME,
        column("Value", "value", 0, "integer"),
        column("Global-Default", "globalDefault", False, "boolean"),
        AGE,
        column("PreemptionPolicy", "preemptionPolicy"),
    ),
    tracks_generation=True,
    generation_changed=lambda priority_class, old: False,
    defaults=default_fields({"preemptionPolicy": "PreemptLowerPriority"}),
    validate=_validate,
    validate_update=_validate_update,
)
