"""Tells an object that is still within its ordinary time to start from one that has a problem.

A failure, such as a crash or a pod that fits on no node, is a problem at once. Mere waiting becomes one after a time.
"""

from __future__ import annotations

from collections.abc import Mapping

from apiserver.client import AnyObject, Object, is_deleting, is_mirror, key_of
from apiserver.diagnosis.conventions import STARTING_PHASES
from apiserver.diagnosis.deletions import TERMINATING, is_blocked
from apiserver.diagnosis.known_objects import is_custom
from apiserver.diagnosis.readiness import WAITING, describe_unready_state
from apiserver.diagnosis.verdicts import Problem, Severity
from apiserver.objects.meta import parse_time

START_S = 30.0
"""The ordinary time to schedule a pod, pull its image and start it. The delays in the pod's own spec are added."""
WAITING_REASONS = ("Unhealthy", TERMINATING)
"""Besides those of WAITING: a probe fails until its server listens, and a rollout waits for its old pods."""
REPLICATED = ("Deployment", "StatefulSet", "DaemonSet", "ReplicaSet", "ReplicationController")


def find_end_of_start(problem: Problem, objects: Mapping[str, Mapping[str, Object]]) -> float:
    """Returns the time from which a finding is a problem, in seconds since the epoch; 0 if it is one at once.

    `objects` are the watched objects, by kind and key.
    """
    obstacle, source = problem.obstacle, problem.obstacle.source
    if problem.severity is not Severity.PROBLEM or obstacle.crash is not None:
        return 0.0
    pods = obstacle.pods
    if pods:
        is_waiting = WAITING.fullmatch(obstacle.reason) or obstacle.reason in WAITING_REASONS
        is_held = obstacle.reason == "SchedulingGated"
        return min(map(_find_deadline, pods)) if is_waiting and not is_held else 0.0
    if obstacle.reason == TERMINATING and not is_blocked(source):
        # No pod remains, and a controller has yet to notice that. The last pods have used their grace period.
        return max(parse_time(source["metadata"]["deletionTimestamp"]) + START_S, _find_last_change(source)) + START_S
    if is_custom(source):
        is_waiting = obstacle.reason == "StaleStatus" or obstacle.summary.lower() in (*STARTING_PHASES, "reconciling")
        return _find_last_change(source, "f:spec") + START_S if is_waiting and not is_deleting(source) else 0.0
    # No pod is to blame: a workload's controller has yet to create the pods, or to count them.
    for kind in REPLICATED:
        if objects.get(kind, {}).get(key_of(source)) is source and not is_deleting(source):
            has_failure = obstacle.reason not in ("", describe_unready_state(kind, source))
            return 0.0 if has_failure else _find_last_change(source) + START_S + _read_min_ready_s(source)
    return 0.0


def _find_deadline(pod: AnyObject) -> float:
    metadata = pod["metadata"]
    if is_mirror(dict(pod)):
        return 0.0
    if is_deleting(pod):
        return parse_time(metadata["deletionTimestamp"]) + START_S  # that is the end of the grace period
    containers = [*pod["spec"]["containers"], *(pod["spec"].get("initContainers") or ())]
    return parse_time(metadata["creationTimestamp"]) + START_S + max(map(_sum_probe_delays, containers))


def _sum_probe_delays(container: AnyObject) -> float:
    startup, readiness = container.get("startupProbe") or {}, container.get("readinessProbe") or {}
    attempts_s = startup.get("failureThreshold", 0) * startup.get("periodSeconds", 0)
    startup_s = startup.get("initialDelaySeconds", 0) + attempts_s
    return float(startup_s + readiness.get("initialDelaySeconds", 0) + readiness.get("periodSeconds", 0))


def _read_min_ready_s(workload: AnyObject) -> float:
    return float(workload["spec"].get("minReadySeconds", 0))


def _find_last_change(obj: AnyObject, field: str = "") -> float:
    """Returns when an object or its status was last written. A write to `scale` has no time, but the status follows.

    With a `field` such as "f:spec", only the writes of its managers count.
    """
    metadata = obj["metadata"]
    entries = [each for each in metadata.get("managedFields") or () if not field or field in each.get("fieldsV1", ())]
    times = [entry["time"] for entry in entries if entry.get("time")]
    return max(map(parse_time, [metadata["creationTimestamp"], *times]))
