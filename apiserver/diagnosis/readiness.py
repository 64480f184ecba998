"""Evaluates the readiness of a single object from its own fields, and explains stuck pods.

These are pure functions. progress.py also follows an object's dependencies.
Upstream: `kubectl rollout status` (kubectl, pkg/polymorphichelpers/rollout_status.go).
"""

from __future__ import annotations

import re
from typing import Literal, NamedTuple

from apiserver.client import Object, find_condition, is_deleting, is_ready
from apiserver.client.conditions import explain_staleness, status_of
from apiserver.diagnosis.crashes import Crash, find_crash, list_crashes
from apiserver.diagnosis.kinds import (
    DAEMON_SET,
    DEPLOYMENT,
    JOB,
    POD,
    PVC,
    STATEFUL_SET,
    KubeObject,
    ReplicatedWorkload,
    is_kind,
    is_replicated,
)
from apiserver.objects import api
from apiserver.objects.kinds.core.pod_row import pod_status
from apiserver.objects.meta import find_field, is_condition_true
from apiserver.objects.semantics.network_policies import NOT_ENFORCED_REASON

STARTING = ("", "ContainerCreating", "PodInitializing")
"""Generic waiting reasons that do not identify the cause. An Event has the details."""
WAITING = re.compile("Pending|ContainerCreating|PodInitializing|SchedulingGated|Running|NotReady|Init:[0-9]+/[0-9]+")
"""The values of the STATUS column for pods that only need more time."""
SANDBOX_EVENTS = ("FailedAttachVolume", "FailedCreatePodSandBox", "FailedMount", "NetworkNotReady")
"""The reasons of warning Events that keep a pod from starting its first container."""
UNRELATED_EVENTS = ("DNSConfigForming", "MultiplePodDisruptionBudgets", NOT_ENFORCED_REASON)
"""The reasons of warning Events that never keep a pod from becoming ready."""
NOT_READY = "not ready"
NOT_OBSERVED = "no controller has observed it yet"
PAUSED = "its rollout is paused"
_PREEMPTION = re.compile(r"(?<=\.) ([^.]*preemption: .*|not found)$", re.S)
"""The preemption suffix of the scheduler's message for an unschedulable pod."""


def describe_unready_state(kind: str, obj: KubeObject) -> str:
    """Returns the state of a workload, PVC or node, such as "1 of 3 pods are ready"; "" if it is ready or done."""
    if is_kind(obj, kind, POD):
        if is_ready(obj):
            return "" if is_deleting(obj) else explain_staleness(obj, find_condition(obj, "Ready"))
        return (
            "" if (obj.get("status") or {}).get("phase") == "Succeeded" else describe_pod_status(obj, pod_status(obj))
        )
    if kind == "Node":
        return "" if is_ready(obj) else "NotReady"
    if is_kind(obj, kind, PVC):
        phase = (obj.get("status") or {}).get("phase", "Pending")
        return "" if phase == "Bound" else phase
    if is_kind(obj, kind, JOB):
        if is_condition_true(obj, "Failed"):
            failure = find_condition(obj, "Failed") or {}
            cause = failure.get("message") or failure.get("reason")
            return f"failed: {cause}" if cause else "failed"
        return "" if (obj.get("spec") or {}).get("suspend") or is_condition_true(obj, "Complete") else "not complete"
    if is_kind(obj, kind, DAEMON_SET):
        rollout = _read_daemon_rollout(obj)
    elif is_replicated(obj, kind):
        rollout = _read_replica_rollout(kind, obj)
    else:
        return ""
    is_observed = "observedGeneration" in status_of(obj) or "generation" not in obj["metadata"]
    return _describe_rollout(rollout) or (explain_staleness(obj) if is_observed else "it has no status yet")


def describe_pod_status(pod: api.Pod | Object, status: str) -> str:
    """Corrects the pod's STATUS column `status`, in which "Running" is also the word for a pod that is not ready."""
    return NOT_READY if status == "Running" and not is_ready(pod) else status


def classify_pod(pod: api.Pod | Object) -> Literal["ready", "done", "terminating", "waiting", "problem"]:
    """Classifies a pod for display."""
    if is_deleting(pod):
        return "terminating"  # a terminating container may exit with an error
    if not describe_unready_state("Pod", pod):
        return "ready" if is_ready(pod) else "done"
    return "waiting" if WAITING.fullmatch(pod_status(pod)) else "problem"


class _Rollout(NamedTuple):
    """The numbers of a workload's pods, and the state of its rollout.

    For `is_finished`, only the pods that the controller replaces automatically must have the current template, as for
    `kubectl rollout status`.
    """

    desired: int
    ready: int
    available: int
    min_ready_s: int
    is_finished: bool
    is_paused: bool = False


def _read_daemon_rollout(daemon_set: api.DaemonSet) -> _Rollout:
    spec, status = daemon_set.get("spec") or {}, daemon_set.get("status") or {}
    desired = status.get("desiredNumberScheduled", 0)
    is_rolling = (spec.get("updateStrategy") or {}).get("type") == "RollingUpdate"
    # Only a custom kind of the same name has a partition, such as OpenKruise's. `kube.wait` accepts such a kind.
    partition = find_field(spec, "updateStrategy.rollingUpdate.partition", 0)
    return _Rollout(
        desired,
        ready=status.get("numberReady", 0),
        available=status.get("numberAvailable", 0),
        min_ready_s=spec.get("minReadySeconds", 0),
        is_finished=not is_rolling or status.get("updatedNumberScheduled", 0) >= desired - partition,
    )


def _read_replica_rollout(kind: str, workload: ReplicatedWorkload) -> _Rollout:
    spec, status = workload.get("spec"), workload.get("status")
    desired = spec.get("replicas", 1) if spec else 1
    existing = status.get("replicas", 0) if status else 0
    is_finished = existing <= desired
    is_paused = False
    if is_kind(workload, kind, DEPLOYMENT):
        updated = (workload.get("status") or {}).get("updatedReplicas", 0)
        is_finished = desired <= updated == existing
        is_paused = (workload.get("spec") or {}).get("paused", False)
    elif is_kind(workload, kind, STATEFUL_SET):
        strategy = (workload.get("spec") or {}).get("updateStrategy") or {}
        if strategy.get("type") == "RollingUpdate":
            updated = (workload.get("status") or {}).get("updatedReplicas", 0)
            partition = (strategy.get("rollingUpdate") or {}).get("partition", 0)
            is_finished = is_finished and updated >= desired - partition
    return _Rollout(
        desired,
        ready=status.get("readyReplicas", 0) if status else 0,
        available=status.get("availableReplicas", 0) if status else 0,
        min_ready_s=spec.get("minReadySeconds", 0) if spec else 0,
        is_finished=is_finished,
        is_paused=is_paused,
    )


def _describe_rollout(rollout: _Rollout) -> str:
    if rollout.ready < rollout.desired:
        return f"{rollout.ready} of {rollout.desired} pods are ready"
    if not rollout.is_finished:
        return PAUSED if rollout.is_paused else "its rollout is not finished"
    if rollout.min_ready_s and rollout.available < rollout.desired:
        return f"{rollout.available} of {rollout.desired} pods are available"
    return ""


def drop_outdated_warnings(pod: api.Pod, warnings: dict[str, str]) -> dict[str, str]:
    """Returns the warnings that can explain a pod's present state. An Event outlives its cause by an hour."""
    outdated = [*UNRELATED_EVENTS]
    if pod["spec"].get("nodeName"):
        outdated.append("FailedScheduling")
    if (pod.get("status") or {}).get("phase") == "Running" and not _has_lost_sandbox(pod):
        outdated += SANDBOX_EVENTS
    return {reason: message for reason, message in warnings.items() if reason not in outdated}


def _has_lost_sandbox(pod: api.Pod) -> bool:
    """Returns whether a pod has run, and now waits for its volumes and a new sandbox, as after a reboot of its node."""
    sandbox = find_condition(pod, "PodReadyToStartContainers") or {}
    return (pod.get("status") or {}).get("phase") == "Running" and sandbox.get("status") == "False"


def explain_pod(pod: api.Pod, warnings: dict[str, str]) -> tuple[str, Crash | None]:
    """Explains why an unready pod is stuck, and returns the crash that the explanation reports, if any.

    `warnings` has the pod's Event messages by reason, newest last.
    """
    status, last = pod.get("status") or {}, next(reversed(warnings.values()), "")
    scheduled = find_condition(pod, "PodScheduled") or {}
    if scheduled.get("status") == "False":
        return _PREEMPTION.sub("", scheduled.get("message", "")), None
    if not pod["spec"].get("nodeName"):
        return last or "no scheduler has tried to schedule it", None
    setup_failures = [message for reason, message in warnings.items() if reason in SANDBOX_EVENTS]
    if setup_failures and _has_lost_sandbox(pod):
        return setup_failures[-1], None
    for container in status.get("initContainerStatuses", []) + status.get("containerStatuses", []):
        waiting = (container.get("state") or {}).get("waiting") or {}
        if waiting.get("reason", "") not in STARTING:
            crash = find_crash(pod, container)
            return _explain_waiting(waiting, crash, warnings), crash
    is_backing_off = "BackOff" in warnings  # otherwise a previous crash may be long past
    crash = next((crash for crash in list_crashes(pod) if is_backing_off or not crash.is_previous), None)
    if status.get("phase") == "Failed":
        if status.get("message"):
            return str(status["message"]), None
        has_several = len(pod["spec"].get("containers") or ()) + len(pod["spec"].get("initContainers") or ()) > 1
        return f'{crash} in container "{crash.container}"' if crash and has_several else str(crash or last), crash
    if crash:
        return explain_crash(crash, warnings), crash
    if not last and (name := _find_running_init_container(pod)):
        return f'init container "{name}" has not exited', None
    return str(last or status.get("message") or (find_condition(pod, "Ready") or {}).get("message", "")), None


def _find_running_init_container(pod: api.Pod) -> str:
    """Returns the name of the init container whose exit the pod waits for, or "". Sidecars need not exit."""
    containers = pod["spec"].get("initContainers") or ()
    awaited = {container["name"] for container in containers if container.get("restartPolicy") != "Always"}
    statuses = (pod.get("status") or {}).get("initContainerStatuses") or ()
    running = (status["name"] for status in statuses if "running" in (status.get("state") or {}))
    return next((name for name in running if name in awaited), "")


def _explain_waiting(waiting: api.ContainerStateWaiting, crash: Crash | None, warnings: dict[str, str]) -> str:
    """Explains a container's `waiting` state. The runtime's long message for a start error is left to `crash`."""
    message = waiting.get("message")
    if crash is not None and message == crash.terminated.get("message") and not crash.has_started:
        return f"{waiting['reason']}: {crash}"
    state = ": ".join(filter(None, (waiting["reason"], message)))
    return "; ".join(filter(None, (state, explain_crash(crash, warnings))))


def explain_crash(crash: Crash | None, warnings: dict[str, str]) -> str:
    """Returns a crash, and the failed probe for which the kubelet killed the container. `warnings` is as for `explain_pod`."""
    return "; ".join(filter(None, (str(crash or ""), _find_fatal_probe_failure(warnings))))


def _find_fatal_probe_failure(warnings: dict[str, str]) -> str:
    """Returns the failure of a probe that makes the kubelet kill the container; "" if there is none."""
    probe = warnings.get("Unhealthy", "")
    return probe if probe.startswith(("Liveness", "Startup")) else ""


def find_pod_reason(pod: api.Pod, warnings: dict[str, str]) -> str:
    """Returns why an unready pod is stuck in one word, such as "Unschedulable". `warnings` is as for `explain_pod`."""
    scheduled = find_condition(pod, "PodScheduled") or {}
    if scheduled.get("status") == "False":
        return str(scheduled.get("reason", "Unschedulable"))
    status = pod_status(pod)
    if not WAITING.fullmatch(status):
        return status
    return next(reversed(warnings), "NotReady" if status == "Running" else status)
