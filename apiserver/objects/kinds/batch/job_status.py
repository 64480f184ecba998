"""Validates the status of a Job, which an external controller may write (`spec.managedBy`).

Most rules apply only if the write changes one of the fields or conditions that they concern. A valid status can become
invalid when the user changes the spec, and the controller must still be able to fix the status.

Upstream: pkg/apis/batch/validation (validateJobStatus, ValidateJobStatusUpdate), pkg/registry/batch/job.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Literal

from apiserver.errors import Cause
from apiserver.features import is_enabled
from apiserver.objects import api
from apiserver.objects.kinds.batch.job_spec import INDEXED, parse_indexes
from apiserver.objects.kinds.fields import as_go_struct, fields_not_negative
from apiserver.objects.meta import (
    ZERO_TIMES,
    duplicate,
    find_condition,
    invalid,
    invalid_without_value,
    is_condition_true,
    missing,
)

_CONDITIONS = "status.conditions"
_TYPES = "Complete", "Failed", "FailureTarget", "SuccessCriteriaMet"
_CONDITION_ORDER = (
    ("Failed", "FailureTarget", "failedIndexes"),
    ("Complete", "SuccessCriteriaMet", "SuccessCriteriaMet"),
)
"""Each entry is (terminal condition, condition that must precede it, another change that triggers the check)."""
_FIELDS = {
    "active": 0, "ready": None, "terminating": None, "startTime": None, "completionTime": None, "completedIndexes": "",
    "failedIndexes": None, "uncountedTerminatedPods": None,
}  # fmt: skip
"""Status fields and their zero values."""


class _StatusUpdate:
    """A status update of a Job.

    Attributes:
        conditions: The types of the true conditions, plus "finished" if Complete or Failed is true.
        old_conditions: The same for the old status.
        is_resumed: Whether the condition Suspended changes from true to false.
    """

    def __init__(self, job: api.Job, old: api.Job) -> None:
        self.spec = job["spec"]
        self.status, self.before = _status(job), _status(old)
        self.conditions, self.old_conditions = _conditions(job), _conditions(old)
        suspended = find_condition(job, "Suspended") or {}
        self.is_resumed = is_condition_true(old, "Suspended") and suspended.get("status") == "False"
        fields = {
            name for name, value in _FIELDS.items() if self.status.get(name, value) != self.before.get(name, value)
        }
        self._changed = fields | (self.conditions ^ self.old_conditions)

    def changes(self, *names: str) -> bool:
        """Returns whether the update changes one of these fields or conditions."""
        return not self._changed.isdisjoint(names)


def _status(job: api.Job) -> api.JobStatus:
    """Returns the status. A time that is null is set: it is Go's zero time, which precedes all others."""
    status = job.get("status") or {}
    for field in ("startTime", "completionTime"):
        if field in status and status[field] is None:
            status = status.copy()
            status[field] = ZERO_TIMES[0]
    return status


def _conditions(job: api.Job) -> set[str]:
    conditions = (job.get("status") or {}).get("conditions") or ()  # a type may occur several times
    true_types = {condition.get("type", "") for condition in conditions if condition.get("status") == "True"} & {
        *_TYPES
    }
    return true_types | {"finished"} if true_types & {"Complete", "Failed"} else true_types


def validate_job_status(job: api.Job, old: api.Job) -> list[Cause]:
    update = _StatusUpdate(job, old)
    return [cause for rule in _RULES for cause in rule(update)]


def _validate_values(update: _StatusUpdate) -> Iterator[Cause]:
    yield from fields_not_negative(update.status, "status", "active", "succeeded", "failed", "ready", "terminating")
    seen = set()
    uncounted = update.status.get("uncountedTerminatedPods") or {}
    for field, uids in (("succeeded", uncounted.get("succeeded")), ("failed", uncounted.get("failed"))):
        for index, uid in enumerate(uids or ()):
            path = f"status.uncountedTerminatedPods.{field}[{index}]"
            if not uid:
                yield invalid(path, uid, "must not be empty")
            elif uid in seen:
                yield duplicate(path, uid)
            seen.add(uid)


def _validate_terminal_state(update: _StatusUpdate) -> Iterator[Cause]:
    """Validates that the terminal conditions and timestamps are consistent."""
    conditions, started, completion_time = (
        update.conditions,
        update.status.get("startTime"),
        update.status.get("completionTime"),
    )
    is_complete = "Complete" in conditions
    for other, label in (("Failed", "Failed=true"), ("FailureTarget", "FailureTarget=true")):
        if is_complete and other in conditions and update.changes("Complete", other):
            yield invalid_without_value(_CONDITIONS, f"cannot set Complete=True and {label} conditions")
    if update.changes("Complete", "completionTime"):
        if completion_time and not is_complete:
            yield invalid(
                "status.completionTime",
                completion_time,
                "cannot set completionTime when there is no Complete=True condition",
            )
        if is_complete and not completion_time:
            yield missing("status.completionTime", "completionTime is required for Complete jobs")
    if started and completion_time and completion_time < started and update.changes("startTime", "completionTime"):
        yield invalid("status.completionTime", completion_time, "must be equal to or after `startTime`")
    for terminal, first, trigger in _CONDITION_ORDER:
        if terminal in conditions and first not in conditions and update.changes(terminal, trigger):
            yield invalid_without_value(
                _CONDITIONS, f"cannot set {terminal}=True condition without the {first}=true condition"
            )


def _validate_finished(update: _StatusUpdate) -> Iterator[Cause]:
    """Validates that a finished Job has a start time and no active or uncounted pods."""
    status = update.status
    if "finished" not in update.conditions:
        return
    if status.get("active", 0) > 0 and update.changes("finished", "active"):
        yield invalid("status.active", status["active"], "active>0 is invalid for finished job")
    if not status.get("startTime") and update.changes("finished", "startTime"):
        yield missing("status.startTime", "startTime is required for finished job")
    uncounted = status.get("uncountedTerminatedPods") or {}
    if any(uncounted.values()) and update.changes("finished", "uncountedTerminatedPods"):
        shown = as_go_struct(uncounted, succeeded=None, failed=None)
        yield invalid("status.uncountedTerminatedPods", shown, "must be empty for finished job")


def _validate_indexes(update: _StatusUpdate) -> Iterator[Cause]:
    spec, done, failed = update.spec, update.status.get("completedIndexes") or "", update.status.get("failedIndexes")
    completions = spec.get("completions", 0)
    is_new, is_failed_new = update.changes("completedIndexes"), update.changes("failedIndexes")
    completed, problems = parse_indexes("status.completedIndexes", done, completions)
    failed_ranges, failed_problems = parse_indexes("status.failedIndexes", failed or "", completions)
    if is_new and "completions" in spec:
        yield from problems
    if is_failed_new and spec.get("backoffLimitPerIndex") is not None:
        yield from failed_problems
    if is_new and done and spec.get("completionMode") != INDEXED:
        yield invalid(
            "status.completedIndexes", done, "cannot set non-empty completedIndexes when non-indexed completion mode"
        )
    if is_failed_new and failed is not None and spec.get("backoffLimitPerIndex") is None:
        yield invalid(
            "status.failedIndexes", failed, "cannot set non-null failedIndexes when backoffLimitPerIndex is null"
        )
    both = _first_common_index(completed, failed_ranges) if is_new or is_failed_new else None
    if both is not None:
        yield invalid("status.failedIndexes", failed, f"failedIndexes and completedIndexes overlap at index: {both}")


def _validate_pods(update: _StatusUpdate) -> Iterator[Cause]:
    status = update.status
    if (
        "finished" in update.conditions
        and status.get("terminating", 0) > 0
        and update.changes("finished", "terminating")
    ):
        yield invalid("status.terminating", status["terminating"], "terminating>0 is invalid for finished job")
    if "ready" in status and status["ready"] > status.get("active", 0) and update.changes("ready", "active"):
        yield invalid("status.ready", status["ready"], "cannot set more ready pods than active")


def _first_common_index(left: list[range], right: list[range]) -> int | None:
    """Returns the smallest index that is in both sorted lists of ranges, or None."""
    at = 0
    for interval in left:
        while at < len(right) and right[at].stop <= interval.start:
            at += 1
        if at < len(right) and right[at].start < interval.stop:
            return max(interval.start, right[at].start)
    return None


def _validate_success(update: _StatusUpdate) -> Iterator[Cause]:
    conditions = update.conditions
    if "SuccessCriteriaMet" in conditions:
        for other in ("Failed", "FailureTarget"):
            if other in conditions:
                yield invalid_without_value(
                    _CONDITIONS, f"cannot set SuccessCriteriaMet=True and {other}=true conditions"
                )
    elif "Complete" in conditions and update.spec.get("successPolicy") is not None:
        why = "cannot set Complete=True for Job with SuccessPolicy unless SuccessCriteriaMet=True"
        yield invalid_without_value(_CONDITIONS, why)


def _validate_changes(update: _StatusUpdate) -> Iterator[Cause]:
    """Rejects updates that undo recorded progress."""
    spec, status, before = update.spec, update.status, update.before
    removed = update.old_conditions - update.conditions
    for name in ("Failed", "Complete", "FailureTarget"):
        if name in removed:
            yield invalid_without_value(_CONDITIONS, f"cannot disable the terminal {name}=True condition")
    is_scalable = spec.get("completionMode") == INDEXED and spec.get("completions") == spec.get("parallelism")
    field: Literal["failed", "succeeded"]
    for field in ("failed", "succeeded"):
        now = status.get(field, 0)
        if now < before.get(field, 0) and not (field == "succeeded" and is_scalable):
            yield invalid(f"status.{field}", now, f"cannot decrease the {field} counter")
    completion_time = status.get("completionTime")
    if completion_time and before.get("completionTime") and completion_time != before["completionTime"]:
        yield invalid("status.completionTime", completion_time, "field is immutable")
    if before.get("startTime") and update.changes("startTime") and not spec.get("suspend") and not update.is_resumed:
        if is_enabled("StartTimeErrorSaysImmutable"):
            yield invalid(
                "status.startTime", status.get("startTime"), "field is immutable for unsuspended job once set"
            )
        else:
            yield missing("status.startTime", "startTime cannot be removed for unsuspended job")
    if "SuccessCriteriaMet" in removed:
        yield invalid_without_value(_CONDITIONS, "cannot disable the SuccessCriteriaMet=True condition")


_RULES = (
    _validate_values,
    _validate_terminal_state,
    _validate_finished,
    _validate_indexes,
    _validate_pods,
    _validate_success,
    _validate_changes,
)
"""The status validators, in the order in which Kubernetes runs them."""
