"""Evaluates the readiness of any kind by the API conventions: observedGeneration, conditions and phase.

The first rule that applies decides:

    observedGeneration is behind                        not ready
    Stalled or Reconciling is True                      not ready
    Ready or Available exists                           its status
    another well-known condition, or a well-known phase its meaning
    observedGeneration is current, and nothing else     ready

If none applies, a built-in kind has no readiness, and a custom resource is unknown. kstatus calls both ready, but a
custom resource without a status may have no controller at all.

Upstream: kstatus (sigs.k8s.io/cli-utils, pkg/kstatus/status).
"""

from __future__ import annotations

from apiserver.client import Object
from apiserver.client.conditions import (
    compare_generations,
    describe_state,
    explain_staleness,
    list_conditions,
    match_condition,
    status_of,
)
from apiserver.diagnosis.kinds import (
    KubeObject,
)
from apiserver.diagnosis.verdicts import Obstacle, Severity

BLOCKING_CONDITIONS = ("Stalled", "Reconciling")
READY_CONDITIONS = ("Ready", "Available")
SUCCESS_CONDITIONS = ("NamesAccepted", "Established", "Programmed", "Healthy", "Succeeded", "Complete", "Reconciled")
"""Conditions that mean readiness for a kind without Ready or Available."""
REQUIRED_CONDITIONS = ("Accepted", "ResolvedRefs", "Synced")
"""Conditions that prevent readiness if they are False, but do not prove it."""
FAILURE_CONDITIONS = ("Failed", "Degraded", "Error", "Denied", "Dangling")
READY_PHASES = ("ready", "running", "active", "available", "bound", "healthy", "succeeded", "complete", "completed")
STARTING_PHASES = ("pending", "creating", "provisioning", "initializing", "progressing")
UNREADY_PHASES = (*STARTING_PHASES, "degraded", "error", "failed")
NO_REPORT = "no controller has reported on it"


def explain_by_convention(obj: KubeObject, *, is_custom: bool) -> Obstacle | None:
    """Returns why an object is not ready, or why that is unknown; None if it is ready."""
    readiness = _match(obj, READY_CONDITIONS)
    for condition in readiness or [{}]:
        if stale := _explain_stale(obj, condition):
            return stale
    blocking, required = _match(obj, BLOCKING_CONDITIONS), readiness
    if not readiness:
        readiness = _match(obj, SUCCESS_CONDITIONS)
        blocking, required = blocking + _match(obj, FAILURE_CONDITIONS), readiness + _match(obj, REQUIRED_CONDITIONS)
    for condition in blocking:
        if _is_true(condition):
            return _explain_condition(obj, condition["type"], condition)
    for condition in required:
        if stale := _explain_stale(obj, condition):
            return stale
        if not _is_true(condition):
            return _explain_condition(obj, f"not {condition['type']}", condition)
    return None if readiness else _explain_without_conditions(obj, is_custom=is_custom)


def read_phase(obj: KubeObject) -> str:
    """Returns the one word in which an object reports its state, such as "Running"; "" if it has none."""
    status = status_of(obj)
    return str(status.get("phase") or status.get("state") or "")


def _match(obj: KubeObject, names: tuple[str, ...]) -> list[Object]:
    return [condition for name in names if (condition := match_condition(obj, name))]


def _is_true(condition: Object) -> bool:
    return bool(condition["status"].lower() == "true")


def _explain_stale(obj: KubeObject, condition: Object) -> Obstacle | None:
    if detail := compare_generations(obj, condition):
        return Obstacle(explain_staleness(obj, condition), "", obj, reason="StaleStatus", detail=detail)
    return None


def _explain_condition(obj: KubeObject, summary: str, condition: Object) -> Obstacle:
    reason = str(condition.get("reason") or "")
    return Obstacle(summary, str(condition.get("message") or reason), obj, reason=reason)


def _explain_without_conditions(obj: KubeObject, *, is_custom: bool) -> Obstacle | None:
    """Evaluates an object that has no readiness condition."""
    status = status_of(obj)
    phase = read_phase(obj)
    message = str(status.get("message") or "")
    if phase.lower() in UNREADY_PHASES:
        return Obstacle(phase, message, obj)
    if status.get("ready") is False:
        return Obstacle("not ready", message, obj)
    if not is_custom or phase.lower() in READY_PHASES or status.get("ready") is True:
        return None
    if not status:
        return Obstacle("it has no status", NO_REPORT, obj, Severity.UNKNOWN, "NoStatus")
    others = [
        condition
        for condition in list_conditions(obj)
        if condition["type"] not in (*BLOCKING_CONDITIONS, *FAILURE_CONDITIONS)
    ]
    if type(status.get("observedGeneration")) is int and not phase and not others:
        return None
    return Obstacle("it reports no readiness", describe_state(obj), obj, Severity.UNKNOWN, "NoReadyCondition")
