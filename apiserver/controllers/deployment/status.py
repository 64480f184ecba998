"""Computes the status of a Deployment: the counts and conditions that `kubectl rollout status` reads.

    Available    True  MinimumReplicasAvailable     at least replicas - maxUnavailable pods are available
                 False MinimumReplicasUnavailable
    Progressing  True  NewReplicaSetCreated, FoundNewReplicaSet, ReplicaSetUpdated, NewReplicaSetAvailable (finished)
                 False ProgressDeadlineExceeded     nothing has changed for progressDeadlineSeconds
                 False ReplicaSetCreateError        the server rejected the new ReplicaSet
                 Unknown DeploymentPaused, DeploymentResumed
    ReplicaFailure                                  copied from the ReplicaSets

Upstream: pkg/controller/deployment/progress.go and sync.go (calculateStatus).
"""

from __future__ import annotations

from typing import Literal, cast

from apiserver.client import find_condition
from apiserver.controllers.deployment.rollout import desired, resolve_limits
from apiserver.controllers.workload.pods import without_zeros
from apiserver.features import is_enabled
from apiserver.objects import api
from apiserver.objects.meta import format_time, parse_time, set_condition

NO_DEADLINE = 2147483647
_ReplicaCount = Literal["replicas", "readyReplicas", "availableReplicas", "terminatingReplicas"]


def _sum(replica_sets: list[api.ReplicaSet], field: _ReplicaCount) -> int:
    """Returns the sum of a status field over the ReplicaSets."""
    return sum((replica_set.get("status") or {}).get(field) or 0 for replica_set in replica_sets)


def calculate_status(
    deployment: api.Deployment, new: api.ReplicaSet | None, old: list[api.ReplicaSet], now_s: float
) -> api.DeploymentStatus:
    """Computes the status without evaluating progress, as for a paused or scaling Deployment.

    `deployment` has the status as last written.
    """
    newest = [new] if new is not None else []
    replica_sets = [*newest, *old]
    available = _sum(replica_sets, "availableReplicas")
    status: api.DeploymentStatus = {"observedGeneration": deployment["metadata"].get("generation", 0)}
    counts: api.DeploymentStatus = {
        "replicas": _sum(replica_sets, "replicas"),
        "updatedReplicas": _sum(newest, "replicas"),
        "readyReplicas": _sum(replica_sets, "readyReplicas"),
        "availableReplicas": available,
        "unavailableReplicas": max(sum(map(desired, replica_sets)) - available, 0),
    }
    status.update(without_zeros(counts))
    if is_enabled("DeploymentReplicaSetTerminatingReplicas"):
        status["terminatingReplicas"] = _sum(replica_sets, "terminatingReplicas")
    old_status = deployment.get("status") or {}
    if "collisionCount" in old_status:
        status["collisionCount"] = old_status["collisionCount"]
    status["conditions"] = old_status.get("conditions") or []
    _, max_unavailable = resolve_limits(deployment)
    if available >= desired(deployment) - max_unavailable:
        condition = ("True", "MinimumReplicasAvailable", "Deployment has minimum availability.")
    else:
        condition = ("False", "MinimumReplicasUnavailable", "Deployment does not have minimum availability.")
    set_deployment_condition(status, "Available", *condition, now_s)
    return status


def build_status(
    deployment: api.Deployment, new: api.ReplicaSet | None, old: list[api.ReplicaSet], now_s: float
) -> api.DeploymentStatus:
    """Computes the status during and after a rollout."""
    status = calculate_status(deployment, new, old, now_s)
    _update_progressing(deployment, new, status, now_s)
    reported = find_condition(deployment, "ReplicaFailure") or {}
    conditions = [condition for condition in status["conditions"] if condition["type"] != "ReplicaFailure"]
    for replica_set in [*([new] if new is not None else []), *old]:
        failure = find_condition(replica_set, "ReplicaFailure")
        if failure is not None and failure.get("status") == "True":
            if reported.get("reason") == failure.get("reason") and reported.get("status") == "True":
                return status  # the condition keeps its message and its position
            copied = {**failure, "lastUpdateTime": failure.get("lastTransitionTime")}
            conditions.append(cast(api.DeploymentCondition, copied))  # the types do not know that a time may be null
            break
    status["conditions"] = conditions
    return status


def set_deployment_condition(
    status: api.DeploymentStatus, type: str, value: str, reason: str, message: str, now_s: float, **fields: str
) -> None:
    """Sets a condition in the status, in place. `fields` are additional fields of the condition.

    Unlike other controllers, upstream's moves a changed condition to the end. So a Deployment starts with
    [Progressing, Available], and has [Available, Progressing] when it is rolled out.
    """
    condition = {"type": type, "status": value, "reason": reason, "message": message, **fields}
    is_changed = set_condition(status, condition, format_time(now_s), "lastUpdateTime")
    if is_changed or "lastUpdateTime" in fields:  # progress within the same second is a change, too
        status["conditions"] = sorted(status["conditions"], key=lambda other: other["type"] == type)


def sync_paused_condition(deployment: api.Deployment, now_s: float) -> bool:
    """Updates the condition Progressing if the Deployment was paused or resumed. Returns whether it was updated.

    A resumed rollout gets a new deadline.
    """
    reason = (find_condition(deployment, "Progressing") or {}).get("reason")
    is_paused = bool(deployment["spec"].get("paused"))
    if not has_deadline(deployment) or reason == "ProgressDeadlineExceeded":
        return False
    if is_paused == (reason == "DeploymentPaused"):
        return False
    condition = (
        ("DeploymentPaused", "Deployment is paused") if is_paused else ("DeploymentResumed", "Deployment is resumed")
    )
    set_deployment_condition(deployment.setdefault("status", {}), "Progressing", "Unknown", *condition, now_s)
    return True


def start_progress_deadline(deployment: api.Deployment, new: api.ReplicaSet, now_s: float) -> None:
    """Starts the progress deadline if the new ReplicaSet exists but the condition Progressing does not."""
    if has_deadline(deployment) and find_condition(deployment, "Progressing") is None:
        message = f'Found new replica set "{new["metadata"]["name"]}"'
        set_deployment_condition(
            deployment.setdefault("status", {}), "Progressing", "True", "FoundNewReplicaSet", message, now_s
        )


def is_complete(deployment: api.Deployment, status: api.DeploymentStatus) -> bool:
    """Returns whether all replicas have the current template and are available, and no old ones are left."""
    replicas = desired(deployment)
    return (
        status.get("updatedReplicas", 0) == replicas
        and status.get("replicas", 0) == replicas
        and status.get("availableReplicas", 0) == replicas
        and status.get("observedGeneration", 0) >= deployment["metadata"].get("generation", 0)
    )


def has_deadline(deployment: api.Deployment) -> bool:
    return (deployment["spec"].get("progressDeadlineSeconds") or NO_DEADLINE) != NO_DEADLINE


def _update_progressing(
    deployment: api.Deployment, new: api.ReplicaSet | None, status: api.DeploymentStatus, now_s: float
) -> None:
    """Sets or removes the condition Progressing."""
    if not has_deadline(deployment):
        status["conditions"] = [condition for condition in status["conditions"] if condition["type"] != "Progressing"]
        return
    old = find_condition(deployment, "Progressing")
    finished_before = old is not None and old.get("reason") == "NewReplicaSetAvailable"
    if finished_before and status.get("replicas", 0) == status.get("updatedReplicas", 0):
        return
    named = f'Deployment "{deployment["metadata"]["name"]}"'
    if new is not None:
        named = f'ReplicaSet "{new["metadata"]["name"]}"'
    if is_complete(deployment, status):
        message = f"{named} has successfully progressed."
        set_deployment_condition(status, "Progressing", "True", "NewReplicaSetAvailable", message, now_s)
    elif _has_progressed(deployment.get("status") or {}, status):
        since = format_time(now_s)  # the deadline runs from the last progress, even if the condition stays the same
        message = f"{named} is progressing."
        set_deployment_condition(
            status, "Progressing", "True", "ReplicaSetUpdated", message, now_s, lastUpdateTime=since
        )
    elif deadline_in_s(deployment, old, now_s) < 0:
        message = f"{named} has timed out progressing."
        set_deployment_condition(status, "Progressing", "False", "ProgressDeadlineExceeded", message, now_s)


def _has_progressed(before: api.DeploymentStatus, now: api.DeploymentStatus) -> bool:
    """Returns whether there are more updated, ready or available replicas than before, or fewer old ones."""
    added = now.get("replicas", 0) - before.get("replicas", 0)
    newly_updated = now.get("updatedReplicas", 0) - before.get("updatedReplicas", 0)
    return (
        added < newly_updated
        or newly_updated > 0
        or now.get("readyReplicas", 0) > before.get("readyReplicas", 0)
        or now.get("availableReplicas", 0) > before.get("availableReplicas", 0)
    )


def deadline_in_s(deployment: api.Deployment, progressing: api.DeploymentCondition | None, now_s: float) -> float:
    """Returns the seconds until the progress deadline.

    The result is infinite if there is no deadline, or if the rollout is paused, complete or timed out.
    """
    settled = ("NewReplicaSetAvailable", "ProgressDeadlineExceeded", "DeploymentPaused")
    if progressing is None or not has_deadline(deployment) or progressing.get("reason") in settled:
        return float("inf")
    if not progressing.get("lastUpdateTime"):
        return float("inf")
    return parse_time(progressing["lastUpdateTime"]) + float(deployment["spec"]["progressDeadlineSeconds"]) - now_s
