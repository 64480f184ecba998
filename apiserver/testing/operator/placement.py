"""Decides which pod the operator's process takes, and when it must leave that pod. It does no I/O and reads no clock.

docs/operator-lifecycle.md has the rules for users, and replica.py carries them out.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import NamedTuple

from apiserver.client import Object, is_deleting, is_finished
from apiserver.nodes.pods.running_containers import MIN_GRACE_S

DRAIN_ADVICE = (
    "The node was drained or cordoned. To keep the operator running, give the cluster a second node, as in "
    '@pytest.mark.kube(nodes=2), or run it with deployment="none".'
)


class Candidate(NamedTuple):
    """A pod of the Deployment that no block has taken, and that is neither terminating nor finished.

    Attributes:
        pod: The pod.
        template: The pod template of its ReplicaSet.
        is_running: Whether its phase is Running, on a node that works.
        is_current: Whether it has the Deployment's present template.
    """

    pod: Object
    template: Object
    is_running: bool
    is_current: bool


@dataclass
class Place:
    """The pod that a block has taken.

    Attributes:
        name: The name of the pod.
        uid: Its UID, or None if the pod is invented.
        deployment_uid: The UID of its Deployment.
        grace_s: Its terminationGracePeriodSeconds.
        node: Its node, or "" while it has none.
        has_run: Whether the pod was ever seen running.
        had_replicas: Whether the Deployment was ever seen with replicas since the pod was taken.
    """

    name: str
    uid: str | None
    deployment_uid: str
    grace_s: float
    node: str = ""
    has_run: bool = False
    had_replicas: bool = False


class View(NamedTuple):
    """The cluster, as far as it concerns one block.

    Attributes:
        deployment: The Deployment, or None if it is gone or is being deleted.
        candidates: Its free pods.
        pod: The block's own pod; None if that is gone or invented, or if the block has none.
        is_node_working: Whether the node of that pod is simulated, and has not failed.
        signaled_grace_s: The grace period with which that node has sent SIGTERM, or None if it has not.
    """

    deployment: Object | None
    candidates: Sequence[Candidate] = ()
    pod: Object | None = None
    is_node_working: bool = False
    signaled_grace_s: float | None = None


class Departure(NamedTuple):
    """The process must leave its pod.

    Attributes:
        reason: Why, as a clause.
        grace_s: The real seconds from SIGTERM to SIGKILL. With None, it is killed at once.
    """

    reason: str
    grace_s: float | None


def choose_candidate(candidates: Sequence[Candidate], *, must_run: bool) -> Candidate | None:
    """Returns the best free pod: one that runs, then one that a rollout will not replace, then the newest."""

    def rank(candidate: Candidate) -> tuple[bool, bool, str, str]:
        metadata = candidate.pod["metadata"]
        return candidate.is_running, candidate.is_current, metadata["creationTimestamp"], metadata["name"]

    return max((candidate for candidate in candidates if candidate.is_running or not must_run), key=rank, default=None)


def choose_departure(place: Place, view: View) -> Departure | None:
    """Returns why and how the process must leave its pod, or None if it stays."""
    if place.uid is None:
        if view.deployment is None or view.deployment["metadata"]["uid"] != place.deployment_uid:
            return Departure("its Deployment was deleted", place.grace_s)
        if place.had_replicas and view.deployment["spec"]["replicas"] == 0:
            return Departure("its Deployment was scaled to 0", place.grace_s)
        return None

    if place.has_run and not view.is_node_working:
        return Departure(f"the node {place.node} of its pod {place.name} has failed", None)

    pod = view.pod
    if pod is not None and not is_deleting(pod) and not is_finished(pod) and view.signaled_grace_s is None:
        return None
    is_deleted = pod is None or is_deleting(pod)
    reason = f"its pod {place.name} was {'deleted' if is_deleted else 'terminated by its node'}"

    if pod is None and place.has_run:  # a forced deletion, after which a kubelet gives the minimum
        return Departure(reason, MIN_GRACE_S)
    if view.signaled_grace_s is not None:
        return Departure(reason, view.signaled_grace_s)
    if pod is not None and not is_finished(pod) and view.is_node_working:
        return None  # the node will send SIGTERM, perhaps after a preStop hook
    return Departure(reason, place.grace_s)


def explain_missing_pod(deployment_name: str, view: View) -> str:
    """Returns sentences on what keeps the Deployment from having a free pod that runs."""
    if view.deployment is None:
        return f"The Deployment {deployment_name} does not exist."
    if view.deployment["spec"]["replicas"] == 0:
        return f"The Deployment {deployment_name} has 0 replicas."

    if (candidate := choose_candidate(view.candidates, must_run=False)) is not None:
        problem = _describe_pending(candidate.pod)
        explanation = f"The pod {candidate.pod['metadata']['name']} is not running: {problem.rstrip('.')}."
        if "node(s) were unschedulable" in problem:
            explanation += f" {DRAIN_ADVICE}"
        return explanation

    for condition in (view.deployment.get("status") or {}).get("conditions") or ():
        if condition["type"] == "ReplicaFailure" and condition["status"] == "True":
            return f"The Deployment {deployment_name} cannot create a pod: {condition['message'].rstrip('.')}."
    return f"The Deployment {deployment_name} has no pod that is neither terminating nor taken by another block."


def _describe_pending(pod: Object) -> str:
    status = pod.get("status") or {}
    for condition in status.get("conditions") or ():
        if condition["type"] == "PodScheduled" and condition["status"] == "False":
            return str(condition.get("message") or condition.get("reason"))
    if not pod["spec"].get("nodeName"):
        return "it is not scheduled"
    if status.get("phase") == "Running":
        return f"its node {pod['spec']['nodeName']} has failed"
    for container in (*(status.get("initContainerStatuses") or ()), *(status.get("containerStatuses") or ())):
        if waiting := container["state"].get("waiting"):
            details = f" ({waiting['message']})" if waiting.get("message") else ""
            return f"its container {container['name']} waits with the reason {waiting.get('reason')}{details}"
    return f"it is starting on the node {pod['spec']['nodeName']}"
