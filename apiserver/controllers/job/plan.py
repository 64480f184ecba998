"""Counts the pods of a Job, and decides which pods to create or delete next. Pure functions.

`count_pods` counts each finished pod once: it is new (with the tracking finalizer, not named in the status), uncounted (named in
status.uncountedTerminatedPods) or counted. `plan` decides how many pods should run now: at most spec.parallelism, and no
more than the remaining completions. No pod runs while the Job is suspended, and none is created during a backoff.

Upstream: pkg/controller/job (job_controller.go manageJob, indexed_job_utils.go).
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import dataclass, field
from itertools import islice
from typing import NamedTuple

from apiserver.client import is_deleting, is_finished, is_ready
from apiserver.controllers.job.backoff import NO_BACKOFF, JobBackoff, finished_s
from apiserver.controllers.job.indexes import (
    COMPLETION_INDEX,
    FAILURE_COUNT,
    IGNORED_FAILURE_COUNT,
    failure_count,
    index_of,
    parse_indexes,
)
from apiserver.controllers.job.policies import COUNT, FAIL_INDEX, FAIL_JOB, IGNORE, match_failure_policy
from apiserver.controllers.workload.pod_control import BURST, pod_from_template
from apiserver.controllers.workload.pods import is_active, is_terminating, rank_for_deletion
from apiserver.objects import api
from apiserver.objects.meta import MAX_GENERATED_BASE

TRACKING = "batch.kubernetes.io/job-tracking"


def is_indexed(job: api.Job) -> bool:
    return bool(job["spec"].get("completionMode") == "Indexed")


def is_suspended(job: api.Job) -> bool:
    return bool(job["spec"].get("suspend"))


def replaces_only_failed(job: api.Job) -> bool:
    """Returns whether a terminating pod counts as running until it has failed."""
    return bool(job["spec"].get("podReplacementPolicy") == "Failed" or job["spec"].get("podFailurePolicy"))


def has_failed(job: api.Job, pod: api.Pod) -> bool:
    phase = (pod.get("status") or {}).get("phase")
    if phase == "Failed":
        return True
    if phase == "Succeeded" or replaces_only_failed(job):
        return False
    return is_deleting(pod)


@dataclass(slots=True)
class JobState:
    """The pods of a Job, and the numbers of succeeded and failed pods."""

    pods: list[api.Pod]
    active: list[api.Pod]
    # The pods with the tracking finalizer.
    tracked: list[api.Pod]
    ready: int
    terminating: int
    # The counts for the status.
    counted_succeeded: int = 0
    counted_failed: int = 0
    # The UIDs of pods that are added to the counts once their finalizer is removed.
    uncounted_succeeded: list[str] = field(default_factory=list)
    uncounted_failed: list[str] = field(default_factory=list)
    # The succeeded indexes, or None unless the Job is Indexed.
    succeeded_indexes: set[int] | None = None
    # The failed indexes, or None unless the Job has backoffLimitPerIndex.
    failed_indexes: set[int] | None = None
    # Tracked pods that have finished, except those in last_failed.
    finished: list[api.Pod] = field(default_factory=list)
    # With backoffLimitPerIndex: the last failed pod of each index that has no other pod yet. Its annotations count the failures
    # of the index, so it keeps its finalizer until the next pod continues the count.
    last_failed: dict[int, api.Pod] = field(default_factory=dict)
    # How many of those count toward backoffLimit, because podFailurePolicy does not ignore them.
    pending_failures: int = 0
    backoff: JobBackoff = NO_BACKOFF
    fail_message: str = ""

    @property
    def succeeded(self) -> int:
        return self.counted_succeeded + len(self.uncounted_succeeded)

    @property
    def failed(self) -> int:
        return self.counted_failed + len(self.uncounted_failed) + self.pending_failures

    def count_as_terminating(self, pods: list[api.Pod]) -> None:
        """Counts active pods that were just deleted as terminating, so that ready never exceeds active."""
        self.ready -= sum(1 for pod in pods if is_ready(pod))
        self.terminating += len(pods)

    def finish_all(self, job: api.Job, *, fail_running: bool) -> None:
        """Marks all tracked pods as finished when the Job finishes. With `fail_running`, running pods count as failed."""
        known = {pod["metadata"]["uid"] for pod in self.finished}
        for pod in self.tracked:
            if pod["metadata"]["uid"] not in known:
                self.finished.append(pod)
                if (fail_running or is_finished(pod)) and match_failure_policy(job, pod).action != IGNORE:
                    self.uncounted_failed.append(pod["metadata"]["uid"])
        self.last_failed = {}
        self.pending_failures = 0


def count_pods(
    job: api.Job, pods: list[api.Pod], released: Collection[str], backoff: JobBackoff = NO_BACKOFF
) -> JobState:
    """Counts a Job's pods.

    `released` has the UIDs of pods whose finalizer was removed, even if `pods` still shows the finalizer. `backoff` is
    the backoff that results from the pods counted so far.
    """
    tracked = [
        pod
        for pod in pods
        if TRACKING in (pod["metadata"].get("finalizers") or ()) and pod["metadata"]["uid"] not in released
    ]
    active = [pod for pod in pods if is_active(pod)]
    ready = sum(1 for pod in active if is_ready(pod))
    terminating = sum(1 for pod in pods if is_terminating(pod))
    state = JobState(pods, active, tracked, ready, terminating)

    # Begin with what earlier reconciles wrote to the status.
    recorded_uids = _restore_counts(job.get("status") or {}, state)

    # Add the pods that have finished since then. A pod with an invalid index only loses its finalizer.
    state.finished = _find_finished_pods(job, state)
    countable_pods = [pod for pod in state.finished if _is_countable(job, pod)]
    new_pods = [pod for pod in countable_pods if pod["metadata"]["uid"] not in recorded_uids]
    _record_new_pods(job, state, new_pods, backoff)
    state.fail_message = _find_fail_message(job, [pod for pod in pods if has_failed(job, pod)])

    if is_indexed(job):
        # Each index succeeds once, however many of its pods do.
        state.succeeded_indexes = _find_succeeded_indexes(job, countable_pods)
        state.counted_succeeded = len(state.succeeded_indexes)
        if job["spec"].get("backoffLimitPerIndex") is not None:
            state.failed_indexes = _find_failed_indexes(job, countable_pods, state.succeeded_indexes)
            if not is_deleting(job):  # otherwise no further pod will continue the count of failures
                _retain_last_failed_pods(state, new_pods, state.succeeded_indexes | state.failed_indexes)
    return state


def _restore_counts(status: api.JobStatus, state: JobState) -> set[str]:
    """Copies the counts of the status into `state`. Returns the UIDs that status.uncountedTerminatedPods has recorded.

    A recorded pod is counted as soon as its finalizer is gone. Until then, it stays uncounted.
    """
    tracked_uids = {pod["metadata"]["uid"] for pod in state.tracked}
    recorded = status.get("uncountedTerminatedPods") or {}
    succeeded_uids = recorded.get("succeeded") or []
    failed_uids = recorded.get("failed") or []

    state.counted_succeeded = status.get("succeeded") or 0
    for uid in succeeded_uids:
        if uid in tracked_uids:
            state.uncounted_succeeded.append(uid)
        else:
            state.counted_succeeded += 1

    state.counted_failed = status.get("failed") or 0
    for uid in failed_uids:
        if uid in tracked_uids:
            state.uncounted_failed.append(uid)
        else:
            state.counted_failed += 1
    return {*succeeded_uids, *failed_uids}


def _has_succeeded(pod: api.Pod) -> bool:
    return (pod.get("status") or {}).get("phase") == "Succeeded"


def _completions(job: api.Job) -> int:
    return int(job["spec"].get("completions") or 0)


def _find_finished_pods(job: api.Job, state: JobState) -> list[api.Pod]:
    """Returns the tracked pods that have succeeded or failed."""
    finished = []
    for pod in state.tracked:
        if _has_succeeded(pod):
            # A pod that was recorded as failed when it was deleted may still succeed within its grace period.
            if pod["metadata"]["uid"] not in state.uncounted_failed:
                finished.append(pod)
        elif has_failed(job, pod):
            finished.append(pod)
    return finished


def _is_countable(job: api.Job, pod: api.Pod) -> bool:
    """Returns False for a pod of an Indexed Job whose index is missing, or too high after spec.completions was lowered."""
    if not is_indexed(job):
        return True
    index = index_of(pod)
    return index is not None and index < _completions(job)


def _record_new_pods(job: api.Job, state: JobState, new_pods: list[api.Pod], backoff: JobBackoff) -> None:
    """Adds newly finished pods to the uncounted ones, and to the backoff."""
    succeeded_s = []
    failed_s = []
    for pod in new_pods:
        uid = pod["metadata"]["uid"]
        if _has_succeeded(pod):
            succeeded_s.append(finished_s(pod))
            if not is_indexed(job):  # an Indexed Job records the index instead
                state.uncounted_succeeded.append(uid)
        else:
            failed_s.append(finished_s(pod))  # even an ignored failure delays the next pod
            if match_failure_policy(job, pod).action != IGNORE:
                state.uncounted_failed.append(uid)
    state.backoff = backoff.with_finished_pods(succeeded_s, failed_s)


def _find_fail_message(job: api.Job, failed_pods: list[api.Pod]) -> str:
    """Returns the message for the first pod that matches a FailJob rule of podFailurePolicy, or "".

    Pods that are not counted match too, such as those that a suspension has stopped, for as long as they exist.
    """
    for pod in failed_pods:
        match = match_failure_policy(job, pod)
        if match.action == FAIL_JOB:
            return match.message
    return ""


def _find_succeeded_indexes(job: api.Job, finished_pods: list[api.Pod]) -> set[int]:
    """Returns status.completedIndexes, together with the indexes of the pods that have succeeded."""
    status = job.get("status") or {}
    indexes = parse_indexes(status.get("completedIndexes") or "", _completions(job))
    for pod in finished_pods:
        index = index_of(pod)
        if index is not None and _has_succeeded(pod):
            indexes.add(index)
    return indexes


def _find_failed_indexes(job: api.Job, finished_pods: list[api.Pod], succeeded_indexes: set[int]) -> set[int]:
    """Returns status.failedIndexes, together with the indexes that match a FailIndex rule or have no retry left."""
    status = job.get("status") or {}
    indexes = parse_indexes(status.get("failedIndexes") or "", _completions(job))
    for pod in finished_pods:
        index = index_of(pod)
        if index is None or index in succeeded_indexes:
            continue
        # The pod has failed, because its index has not succeeded.
        action = match_failure_policy(job, pod).action
        was_last_try = failure_count(pod) >= job["spec"]["backoffLimitPerIndex"]
        if action == FAIL_INDEX or (action in (COUNT, FAIL_JOB) and was_last_try):
            indexes.add(index)
    return indexes


def _retain_last_failed_pods(state: JobState, new_pods: list[api.Pod], finished_indexes: set[int]) -> None:
    """Moves the last failed pod of each index that still needs a replacement from `state.finished` to `state.last_failed`."""
    active_indexes = {index_of(pod) for pod in state.active}
    for pod in new_pods:
        index = index_of(pod)
        if index is None or index in finished_indexes or index in active_indexes:
            continue
        last = state.last_failed.get(index)
        if last is None or _total_failure_count(last) <= _total_failure_count(pod):
            state.last_failed[index] = pod
    kept = {pod["metadata"]["uid"] for pod in state.last_failed.values()}
    state.finished = [pod for pod in state.finished if pod["metadata"]["uid"] not in kept]
    state.pending_failures = len(kept.intersection(state.uncounted_failed))
    state.uncounted_failed = [uid for uid in state.uncounted_failed if uid not in kept]


def _total_failure_count(pod: api.Pod) -> int:
    """Returns the number of earlier failures of the pod's index, including those that podFailurePolicy ignores."""
    return failure_count(pod) + failure_count(pod, IGNORED_FAILURE_COUNT)


# ------------------------------------------------------------------------------------------------ planning


class PlannedPod(NamedTuple):
    """A pod to create: its completion index, and the numbers of counted and of ignored failures of that index."""

    number: int | None = None
    failures: int | None = None
    ignored: int = 0


class JobPlan(NamedTuple):
    """The pods to create and delete, and the seconds until a backoff expires and the Job must be requeued."""

    create: Sequence[PlannedPod] = ()
    delete: Sequence[api.Pod] = ()
    wait_s: float | None = None


def wanted_pods(job: api.Job, active: int, succeeded: int, failed_indexes: int = 0) -> int:
    """Returns how many pods of a Job that is not suspended should run now."""
    parallelism, completions = int(job["spec"].get("parallelism", 1)), job["spec"].get("completions")
    if completions is None:
        # After the first success, the remaining pods run to completion.
        return active if succeeded else parallelism
    return max(min(int(completions) - succeeded - failed_indexes, parallelism), 0)


def plan(job: api.Job, state: JobState, now_s: float) -> JobPlan:
    active = state.active
    if is_suspended(job):
        return JobPlan(delete=active)
    wanted = wanted_pods(job, len(active), state.succeeded, len(state.failed_indexes or ()))
    surplus = _excess_pods(job, state, max(len(active) - wanted, 0))
    if surplus:
        return JobPlan(delete=surplus)
    stopping = state.terminating if replaces_only_failed(job) else 0
    missing = wanted - len(active) - stopping
    if missing <= 0:
        return JobPlan()
    if not is_indexed(job):
        wait_s = state.backoff.wait_s(now_s)
        return JobPlan(wait_s=wait_s) if wait_s > 0 else JobPlan([PlannedPod()] * min(missing, BURST))
    return _plan_indexes(job, state, missing, now_s)


def _plan_indexes(job: api.Job, state: JobState, missing: int, now_s: float) -> JobPlan:
    """Plans pods for the lowest free indexes. With backoffLimitPerIndex, each index has its own backoff."""
    spec = job["spec"]
    per_index = spec.get("backoffLimitPerIndex") is not None
    busy = {index_of(pod) for pod in state.active}
    if replaces_only_failed(job):
        busy |= {index_of(pod) for pod in state.pods if not has_failed(job, pod) and not is_finished(pod)}
    taken = busy | (state.succeeded_indexes or set()) | (state.failed_indexes or set())
    free = (index for index in range(int(spec["completions"])) if index not in taken)
    if not per_index:
        wait_s = state.backoff.wait_s(now_s)
        if wait_s > 0:
            return JobPlan(wait_s=wait_s)
        return JobPlan([PlannedPod(index) for index in islice(free, min(missing, BURST))])
    starts: list[PlannedPod] = []
    waits: list[float] = []
    for index in free:
        if len(starts) + len(waits) >= missing or len(starts) == BURST:
            break
        last = state.last_failed.get(index)
        wait_s = 0.0 if last is None else JobBackoff(_total_failure_count(last) + 1, finished_s(last)).wait_s(now_s)
        if wait_s > 0:
            waits.append(wait_s)
        else:
            starts.append(_plan_replacement(job, index, last))
    return JobPlan(starts, wait_s=min(waits) if waits else None)


def _plan_replacement(job: api.Job, index: int, last: api.Pod | None) -> PlannedPod:
    """Plans the pod that replaces the failed pod `last`."""
    if last is None:
        return PlannedPod(index, 0)
    counts, ignored = failure_count(last), failure_count(last, IGNORED_FAILURE_COUNT)
    if match_failure_policy(job, last).action == IGNORE:
        return PlannedPod(index, counts, ignored + 1)
    return PlannedPod(index, counts + 1, ignored)


def _excess_pods(job: api.Job, state: JobState, min_count: int) -> list[api.Pod]:
    """Returns the pods to delete.

    For Indexed Jobs, pods with an invalid or duplicate index are deleted first. The rest are ranked as for any Job,
    with ties broken by the lowest index.
    """
    if not is_indexed(job):
        return rank_for_deletion(state.active, for_job=True)[:min_count] if min_count else []
    completions = int(job["spec"]["completions"])
    dead = (state.succeeded_indexes or set()) | (state.failed_indexes or set())
    indexes = map(index_of, state.active)
    valid = {index for index in indexes if index is not None and index < completions and index not in dead}
    if not min_count and len(valid) == len(state.active):
        return []  # the usual case, in which ranking the pods would be the largest cost of a reconcile
    to_delete: list[api.Pod] = []
    kept: list[api.Pod] = []
    seen: set[int] = set()
    for pod in reversed(rank_for_deletion(state.active, for_job=True)):
        index = index_of(pod)
        if index is None or index >= completions or index in seen or index in dead:
            to_delete.append(pod)
        else:
            seen.add(index)
            kept.append(pod)
    kept.sort(key=lambda pod: index_of(pod) or 0)
    return to_delete + rank_for_deletion(kept, for_job=True)[: max(min_count - len(to_delete), 0)]


def build_pod(job: api.Job, planned: PlannedPod) -> api.Pod:
    name = job["metadata"]["name"]
    prefix = f"{name}-"
    if planned.number is not None:
        # The server cuts a long generateName at its end, which would remove the index.
        suffix = f"-{planned.number}-"
        prefix = name[: MAX_GENERATED_BASE - len(suffix)] + suffix
    pod = pod_from_template(job["spec"]["template"], job, prefix)
    metadata = pod["metadata"]
    other_finalizers = [finalizer for finalizer in metadata.get("finalizers") or () if finalizer != TRACKING]
    metadata["finalizers"] = [*other_finalizers, TRACKING]
    if planned.number is None:
        return pod
    metadata.setdefault("annotations", {})[COMPLETION_INDEX] = str(planned.number)
    metadata.setdefault("labels", {})[COMPLETION_INDEX] = str(planned.number)
    if planned.failures is not None:
        metadata["annotations"][FAILURE_COUNT] = str(planned.failures)
        if planned.ignored:
            metadata["annotations"][IGNORED_FAILURE_COUNT] = str(planned.ignored)
    pod["spec"]["hostname"] = f"{name}-{planned.number}"
    source: api.EnvVarSource = {"fieldRef": {"fieldPath": f"metadata.labels['{COMPLETION_INDEX}']"}}
    for container in (pod["spec"].get("initContainers") or []) + (pod["spec"].get("containers") or []):
        env = container.setdefault("env", [])
        if not any(variable.get("name") == "JOB_COMPLETION_INDEX" for variable in env):
            env.append({"name": "JOB_COMPLETION_INDEX", "valueFrom": source})
    return pod
