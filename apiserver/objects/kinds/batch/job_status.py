"""Validates the status of a Job, which an external controller may write (`spec.managedBy`).

Most rules apply only if the write changes one of the fields or conditions that they concern. A valid status can become
invalid when the user changes the spec, and the controller must still be able to fix it.

Upstream: pkg/apis/batch/validation (validateJobStatus, ValidateJobStatusUpdate), pkg/registry/batch/job.
"""

from __future__ import annotations

from collections.abc import Iterator

from apiserver.errors import Cause
from apiserver.objects.kinds.batch.job_spec import INDEXED, parse_indexes
from apiserver.objects.kinds.fields import as_go_struct, none_negative
from apiserver.objects.meta import Object, duplicate, invalid, invalid_without_value, is_condition_true, missing

_CONDITIONS = "status.conditions"
_TYPES = "Complete", "Failed", "FailureTarget", "SuccessCriteriaMet"
_STEPS = ("Failed", "FailureTarget", "failedIndexes"), ("Complete", "SuccessCriteriaMet", "SuccessCriteriaMet")
"""(a condition, the condition that must precede it, other changes that trigger this check)"""
_FIELDS = {
    "active": 0, "ready": None, "terminating": None, "startTime": None, "completionTime": None, "completedIndexes": "",
    "failedIndexes": None, "uncountedTerminatedPods": None,
}  # fmt: skip
"""Status fields and their zero values."""


class _StatusUpdate:
    """A status update. conditions: the types of the true conditions, plus "finished" for Complete and Failed."""

    def __init__(self, job: Object, old: Object) -> None:
        self.spec = job["spec"]
        self.status, self.before = job.get("status") or {}, old.get("status") or {}
        self.conditions, self.known = _conditions(job), _conditions(old)
        fields = {
            name for name, value in _FIELDS.items() if self.status.get(name, value) != self.before.get(name, value)
        }
        self._changed = fields | (self.conditions ^ self.known)

    def changes(self, *names: str) -> bool:
        """Whether the update changes one of these fields or conditions."""
        return not self._changed.isdisjoint(names)


def _conditions(job: Object) -> set[str]:
    found = {name for name in _TYPES if is_condition_true(job, name)}
    return found | {"finished"} if found & {"Complete", "Failed"} else found


def validate_job_status(job: Object, old: Object) -> list[Cause]:
    write = _StatusUpdate(job, old)
    return [cause for rule in _RULES for cause in rule(write)]


def _validate_values(write: _StatusUpdate) -> Iterator[Cause]:
    yield from none_negative(write.status, "status", "active", "succeeded", "failed", "ready", "terminating")
    seen = set()
    for field in ("succeeded", "failed"):
        for index, uid in enumerate((write.status.get("uncountedTerminatedPods") or {}).get(field) or ()):
            path = f"status.uncountedTerminatedPods.{field}[{index}]"
            if not uid:
                yield invalid(path, uid, "must not be empty")
            elif uid in seen:
                yield duplicate(path, uid)
            seen.add(uid)


def _validate_terminal_state(write: _StatusUpdate) -> Iterator[Cause]:
    """Validates that the terminal conditions and timestamps are consistent."""
    conditions, started, ended = write.conditions, write.status.get("startTime"), write.status.get("completionTime")
    is_complete = "Complete" in conditions
    for other, text in (("Failed", "Failed=true"), ("FailureTarget", "FailureTarget=true")):
        if is_complete and other in conditions and write.changes("Complete", other):
            yield invalid_without_value(_CONDITIONS, f"cannot set Complete=True and {text} conditions")
    if write.changes("Complete", "completionTime"):
        if ended and not is_complete:
            yield invalid(
                "status.completionTime", ended, "cannot set completionTime when there is no Complete=True condition"
            )
        if is_complete and not ended:
            yield missing("status.completionTime", "completionTime is required for Complete jobs")
    if started and ended and ended < started and write.changes("startTime", "completionTime"):
        yield invalid("status.completionTime", ended, "must be equal to or after `startTime`")
    for end, first, more in _STEPS:
        if end in conditions and first not in conditions and write.changes(end, more):
            yield invalid_without_value(
                _CONDITIONS, f"cannot set {end}=True condition without the {first}=true condition"
            )


def _validate_finished(write: _StatusUpdate) -> Iterator[Cause]:
    """A finished job has started, and has no pods."""
    status = write.status
    if "finished" not in write.conditions:
        return
    if status.get("active", 0) > 0 and write.changes("finished", "active"):
        yield invalid("status.active", status["active"], "active>0 is invalid for finished job")
    if not status.get("startTime") and write.changes("finished", "startTime"):
        yield missing("status.startTime", "startTime is required for finished job")
    uncounted = status.get("uncountedTerminatedPods") or {}
    if any(uncounted.values()) and write.changes("finished", "uncountedTerminatedPods"):
        shown = as_go_struct(uncounted, succeeded=None, failed=None)
        yield invalid("status.uncountedTerminatedPods", shown, "must be empty for finished job")


def _validate_indexes(write: _StatusUpdate) -> Iterator[Cause]:
    spec, done, failed = write.spec, write.status.get("completedIndexes") or "", write.status.get("failedIndexes")
    completions = spec.get("completions", 0)
    is_new, is_failed_new = write.changes("completedIndexes"), write.changes("failedIndexes")
    completed, problems = parse_indexes("status.completedIndexes", done, completions)
    lost, others = parse_indexes("status.failedIndexes", failed or "", completions)
    if is_new and "completions" in spec:
        yield from problems
    if is_failed_new and spec.get("backoffLimitPerIndex") is not None:
        yield from others
    if is_new and done and spec.get("completionMode") != INDEXED:
        yield invalid(
            "status.completedIndexes", done, "cannot set non-empty completedIndexes when non-indexed completion mode"
        )
    if is_failed_new and failed is not None and spec.get("backoffLimitPerIndex") is None:
        yield invalid(
            "status.failedIndexes", failed, "cannot set non-null failedIndexes when backoffLimitPerIndex is null"
        )
    both = _first_common(completed, lost) if is_new or is_failed_new else None
    if both is not None:
        yield invalid("status.failedIndexes", failed, f"failedIndexes and completedIndexes overlap at index: {both}")


def _validate_pods(write: _StatusUpdate) -> Iterator[Cause]:
    status = write.status
    if "finished" in write.conditions and status.get("terminating", 0) > 0 and write.changes("finished", "terminating"):
        yield invalid("status.terminating", status["terminating"], "terminating>0 is invalid for finished job")
    if "ready" in status and status["ready"] > status.get("active", 0) and write.changes("ready", "active"):
        yield invalid("status.ready", status["ready"], "cannot set more ready pods than active")


def _first_common(some: list[range], others: list[range]) -> int | None:
    """The first number in both lists, which are sorted."""
    at = 0
    for these in some:
        while at < len(others) and others[at].stop <= these.start:
            at += 1
        if at < len(others) and others[at].start < these.stop:
            return max(these.start, others[at].start)
    return None


def _validate_success(write: _StatusUpdate) -> Iterator[Cause]:
    conditions = write.conditions
    if "SuccessCriteriaMet" in conditions:
        for other in ("Failed", "FailureTarget"):
            if other in conditions:
                yield invalid_without_value(
                    _CONDITIONS, f"cannot set SuccessCriteriaMet=True and {other}=true conditions"
                )
    elif "Complete" in conditions and write.spec.get("successPolicy") is not None:
        why = "cannot set Complete=True for Job with SuccessPolicy unless SuccessCriteriaMet=True"
        yield invalid_without_value(_CONDITIONS, why)


def _validate_changes(write: _StatusUpdate) -> Iterator[Cause]:
    """Rejects updates that undo recorded progress."""
    spec, status, before = write.spec, write.status, write.before
    lost = write.known - write.conditions
    for name in ("Failed", "Complete", "FailureTarget"):
        if name in lost:
            yield invalid_without_value(_CONDITIONS, f"cannot disable the terminal {name}=True condition")
    is_scalable = spec.get("completionMode") == INDEXED and spec.get("completions") == spec.get("parallelism")
    for field in ("failed", "succeeded"):
        now = status.get(field, 0)
        if now < before.get(field, 0) and not (field == "succeeded" and is_scalable):
            yield invalid(f"status.{field}", now, f"cannot decrease the {field} counter")
    ended = status.get("completionTime")
    if ended and before.get("completionTime") and ended != before["completionTime"]:
        yield invalid("status.completionTime", ended, "field is immutable")
    if before.get("startTime") and write.changes("startTime") and not spec.get("suspend"):
        yield missing("status.startTime", "startTime cannot be removed for unsuspended job")
    if "SuccessCriteriaMet" in lost:
        yield invalid_without_value(_CONDITIONS, "cannot disable the SuccessCriteriaMet=True condition")


_RULES = (
    _validate_values, _validate_terminal_state, _validate_finished, _validate_indexes, _validate_pods, _validate_success,
    _validate_changes,
)  # fmt: skip
"""The status validators, in the order in which Kubernetes runs them."""
