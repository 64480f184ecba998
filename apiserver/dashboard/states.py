"""The state of a pod, a node or a custom resource. The picture, the tables, the search and the details all show it.

It is the STATUS column of `kubectl get`, except where that column misleads: "Running" is also its word for a pod that
is not ready, for one between two crashes, and for one whose node was killed or deleted a moment ago.
"""

from __future__ import annotations

from collections.abc import Container, Mapping
from typing import Any, NamedTuple, cast

from apiserver.client import AnyObject, Object, is_finished, is_mirror, is_ready
from apiserver.diagnosis.conventions import READY_PHASES, explain_by_convention, read_phase
from apiserver.diagnosis.crashes import Crash, find_crash
from apiserver.diagnosis.readiness import classify_pod, describe_pod_status, explain_crash
from apiserver.diagnosis.verdicts import Obstacle, Severity
from apiserver.objects import api
from apiserver.objects.kinds.core.node import node_status
from apiserver.objects.meta import parse_time

STOPPED = {"kill": "killed", "pause": "paused"}
NODE_MISSING = "node missing"
CRASHING = "restarted after a crash"
MIN_PROOF_S, MAX_PROOF_S = 60.0, 600.0
"""A container has recovered from a crash when it has run twice as long as before the crash, within these bounds.

After the upper bound, the kubelet forgets the crash too, and resets its backoff.
"""
LOST_WITH_NODE = ("Unknown", "ContainerStatusUnknown")
"""The reasons of a container that did not crash, but was gone after its node had restarted."""


class Circumstances(NamedTuple):
    """What an object's state depends on besides the object.

    Attributes:
        now_s: The time of the cluster's clock, in seconds since the epoch.
        stopped: "kill" or "pause" for each node and component that is stopped, by name.
        nodes: The names of the nodes that exist; None if they are unknown.
    """

    now_s: float
    stopped: Mapping[str, str]
    nodes: Container[str] | None = None


class PodState(NamedTuple):
    """`mark` is a class of `classify_pod`. `crash` is the one from which a running container has not recovered yet."""

    text: str
    mark: str
    crash: Crash | None = None


def read_circumstances(store: AnyObject, host_time_s: float) -> Circumstances:
    """`store` is the response of GET /kvcluster/members. Only a cluster with a virtual clock reports its time."""
    return Circumstances(store.get("clockS") or host_time_s, store.get("stopped", {}))


def find_pod_state(pod: Object, status: str, circumstances: Circumstances) -> PodState:
    """`status` is the pod's STATUS column."""
    mark = classify_pod(pod)
    if mark == "terminating" or is_finished(pod):
        return PodState(status, mark)
    # The components of a fake cluster do not run on the node of their mirror pods.
    if (node := pod["spec"].get("nodeName")) and not is_mirror(pod):
        if circumstances.nodes is not None and node not in circumstances.nodes:
            return PodState(NODE_MISSING, "problem")
        if verb := circumstances.stopped.get(node):
            return PodState(f"node {STOPPED[verb]}", "problem")
    if mark != "problem" and (crash := _find_recent_crash(pod, circumstances.now_s)):
        return PodState(CRASHING, "problem", crash)
    return PodState(describe_pod_status(pod, status), mark)


def explain_restart(pod: Object, crash: Crash, warnings: dict[str, str]) -> Obstacle:
    """Returns the obstacle of a pod in the state CRASHING, and of its owners. `warnings` is as for `explain_pod`."""
    explanation = explain_crash(crash, warnings)
    return Obstacle(CRASHING, explanation, pod, reason=CRASHING, detail=explanation, crash=crash)


def list_last_crashes(pod: Object) -> list[Crash]:
    """Returns the last run of each container if it has failed, even if the container is ready again."""
    return [crash for container in _list_statuses(pod) if (crash := find_crash(cast(api.Pod, pod), container))]


def _list_statuses(pod: AnyObject) -> list[Any]:
    status = pod.get("status") or {}
    return [*(status.get("initContainerStatuses") or ()), *(status.get("containerStatuses") or ())]


def _find_recent_crash(pod: Object, now_s: float) -> Crash | None:
    for container in _list_statuses(pod):
        if not container.get("restartCount"):
            continue
        restarted = ((container.get("state") or {}).get("running") or {}).get("startedAt")
        crash = find_crash(cast(api.Pod, pod), container)
        if not restarted or crash is None or crash.terminated.get("reason") in LOST_WITH_NODE:
            continue
        started, finished = crash.terminated.get("startedAt"), crash.terminated.get("finishedAt")
        lasted_s = parse_time(finished) - parse_time(started) if started and finished else 0.0
        if now_s - parse_time(restarted) < min(MAX_PROOF_S, max(MIN_PROOF_S, 2 * lasted_s)):
            return crash
    return None


def describe_node(node: Object, circumstances: Circumstances) -> tuple[str, str]:
    """Returns a node's state, and why it is down; the latter is "" if it is up."""
    readiness, *others = node_status(node).split(",")
    causes = [] if is_ready(node) else [readiness]
    if verb := circumstances.stopped.get(node["metadata"]["name"]):
        causes.append(STOPPED[verb])
    outage = ", ".join(causes)
    return ",".join([outage or readiness, *others]), outage


def describe_custom_resource(obj: Object, obstacle: Obstacle | None) -> tuple[str, bool]:
    """Returns the state of a custom resource with this diagnosis, and whether it is ready.

    The diagnosis includes what the resource owns, because the status that a dead operator has left may say "Ready".
    """
    obstacle = explain_by_convention(obj, is_custom=True) or obstacle
    if obstacle is None:
        phase = read_phase(obj)
        return phase if phase.lower() in READY_PHASES else "Ready", True
    if obstacle.severity is Severity.UNKNOWN:
        return obstacle.explanation if obj.get("status") else "no status", False
    return obstacle.summary, False
