"""Builds the status of a pod from its state machine. Pure functions.

Upstream: pkg/kubelet/kubelet_pods.go.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import NamedTuple, cast

from apiserver.features import is_enabled
from apiserver.nodes.pods.container_fields import (
    StatusField,
)
from apiserver.nodes.pods.container_tracker import IMAGE, KILLED, LOST_MESSAGE, STATUS_UNKNOWN, ContainerTracker
from apiserver.nodes.pods.pod_size import as_in_runtime, without_pod_level
from apiserver.nodes.pods.state_machine import EVICTED, PodStateMachine
from apiserver.nodes.reports.pod_conditions import ConditionStatus, build_pod_conditions, preserve_timestamps
from apiserver.nodes.reports.resizing import total_resources
from apiserver.nodes.reports.restarts import restart_conditions
from apiserver.nodes.reports.termination_messages import limit_to_share
from apiserver.nodes.runtime import Container, full_name
from apiserver.objects import api
from apiserver.objects.meta import format_time

FIELDS: tuple[tuple[StatusField, tuple[str, ...]], ...] = (
    ("containerStatuses", ("main",)),
    ("initContainerStatuses", ("init", "sidecar")),
    ("ephemeralContainerStatuses", ("ephemeral",)),
)
# The types have no nulls, but Go encodes a zero time as one.
_ZERO_TIME = cast("str", None)
_NOT_FOUND: api.ContainerStateTerminated = {
    "exitCode": KILLED,
    "reason": STATUS_UNKNOWN,
    "message": "The container could not be located when the pod was terminated",
    "startedAt": _ZERO_TIME,
    "finishedAt": _ZERO_TIME,
}

WriteTime = Callable[[float], str]
"""Converts a time of the state machine to a timestamp."""


class HostInfo(NamedTuple):
    """The properties of the node that appear in a pod's status. `runtime` is the name of the container runtime."""

    address: str
    runtime: str


def build_status(
    machine: PodStateMachine, host: HostInfo, now_s: float, write_time: WriteTime = format_time
) -> api.PodStatus:
    """Builds the pod's status, without the fields that other clients write."""
    pod = machine.pod
    phase = phase_of(machine)
    now = write_time(now_s)
    status: api.PodStatus = {
        "phase": phase,
        "observedGeneration": pod["metadata"].get("generation", 1),
        "startTime": write_time(machine.started_s),
    }
    if machine.reason:
        status |= {"reason": machine.reason, "message": machine.message}
    disruptions = {}
    if machine.eviction_message:
        disruptions["DisruptionTarget"] = ConditionStatus("True", "TerminationByKubelet", machine.eviction_message)
        # As on kubelet 1.34.3, an evicted pod whose containers all exit with 0 has succeeded, and gets no reason.
        if phase == "Failed":
            status |= {"reason": EVICTED, "message": machine.eviction_message}
    if machine.is_rejected:
        return status
    outcome = _phase_for_conditions(machine, phase)
    status |= {
        "hostIP": host.address,
        "hostIPs": [{"ip": host.address}],
        "conditions": build_pod_conditions(
            pod,
            outcome,
            now,
            sandbox=_sandbox_condition(machine),
            uninitialized=[]
            if _is_initialized(machine) or outcome == "Succeeded"
            else _unready_names(machine, "init", "sidecar"),
            unready=_unready_names(machine, "sidecar", "main"),
            others=restart_conditions(pod["spec"], phase, is_restarting=machine.is_restarting)
            | ({} if machine.is_terminating else machine.size.resizing.conditions())
            | disruptions,
        ),
    }
    # A pod that has ended keeps its address, even if no earlier status has reported it.
    sandbox = machine.sandboxes[-1] if machine.is_terminating and machine.sandboxes else machine.sandbox
    address = host.address if sandbox is not None and pod["spec"].get("hostNetwork") else sandbox and sandbox.ip
    if address:
        status |= {"podIP": address, "podIPs": [{"ip": address}]}
    for field, roles in FIELDS:
        trackers = machine.of_role(*roles)
        if "init" not in roles:  # A kubelet keeps the order of the spec only for init containers.
            trackers.sort(key=lambda tracker: tracker.name)
        if trackers:
            status[field] = [_container_status(machine, tracker, host.runtime, write_time) for tracker in trackers]
    if is_enabled("InPlacePodLevelResourcesVerticalScaling"):
        status |= total_resources(machine.size.allocated_pod["spec"])
    preserve_timestamps(status, pod.get("status") or {})
    return status


def phase_of(machine: PodStateMachine) -> str:
    """Returns the pod's phase. It becomes Succeeded or Failed once all containers have stopped."""
    known = (machine.pod.get("status") or {}).get("phase")
    if known in ("Succeeded", "Failed"):
        return str(known)
    if machine.is_over:
        all_succeeded = all(tracker.has_succeeded for tracker in machine.of_role("main"))
        return "Succeeded" if all_succeeded and not machine.reason else "Failed"
    has_run = all(tracker.has_run for tracker in machine.of_role("main"))
    return "Running" if _is_initialized(machine) and has_run else "Pending"


def _sandbox_condition(machine: PodStateMachine) -> ConditionStatus:
    if machine.sandbox is not None and not machine.is_over:
        return ConditionStatus("True")
    if not is_enabled("SandboxConditionSaysWhy"):
        return ConditionStatus("False")
    # The final status of a deleted pod is from before the removal of its sandbox.
    message = "pod sandbox is not ready" if machine.has_had_sandbox else "no pod sandbox exists"
    return ConditionStatus("False", "PodSandboxNotReady", message)


def _phase_for_conditions(machine: PodStateMachine, phase: str) -> str:
    """Returns the phase that follows from the containers alone, from which a kubelet derives the conditions.

    So Ready has the reason PodCompleted while the phase is still Running, until the sandbox has stopped. A pod that is deleted
    before its containers have run is Failed without the reason PodFailed.
    """
    trackers, main = machine.of_role("init", "sidecar", "main"), machine.of_role("main")
    if machine.has_final_status or any(tracker.is_running or tracker.restarts_all for tracker in trackers):
        return phase
    if machine.reason or (machine.eviction_message and phase == "Failed"):
        return "Failed"
    if all(tracker.has_exited and (machine.is_terminating or not tracker.may_start) for tracker in main):
        return "Succeeded" if all(tracker.has_succeeded for tracker in main) else "Failed"
    for tracker in machine.of_role("init"):
        if tracker.has_exited and not tracker.has_succeeded and not tracker.may_start:
            return "Failed"
    return "Pending" if machine.is_over else phase


def _is_initialized(machine: PodStateMachine) -> bool:
    """Returns whether the pod is initialized. It stays so while all its containers are restarted."""
    return machine.is_initialized or machine.was_initialized


def _unready_names(machine: PodStateMachine, *roles: str) -> Sequence[str]:
    """Returns the unready containers of these roles. With the role "init", a sidecar only has to be started."""
    return [
        tracker.name
        for tracker in machine.of_role(*roles)
        if not (tracker.is_started if tracker.role == "sidecar" and "init" in roles else tracker.is_ready)
    ]


def _container_status(
    machine: PodStateMachine, tracker: ContainerTracker, runtime: str, write_time: WriteTime
) -> api.ContainerStatus:
    current = tracker.current
    if current is not None and IMAGE in current.annotations:
        image = full_name(current.annotations[IMAGE])
    else:
        image = tracker.spec.get("image", "")
    state, last = _states(machine, tracker, runtime, write_time)
    status: api.ContainerStatus = {
        "name": tracker.name,
        "image": image,
        "imageID": current.image if current is not None else "",
        "ready": tracker.is_ready,
        "started": tracker.is_started,
        "restartCount": current.attempt if current is not None else 0,
        "state": state,
        "lastState": last,
    }
    if tracker.role == "ephemeral":  # A kubelet sets these flags where it probes, and it never probes such a container.
        status["ready"] = False
        del status["started"]
    if current is not None:  # Only a container that the runtime has created has resources.
        wanted = machine.size.allocated_resources(tracker)
        status["resources"] = as_in_runtime(tracker.resources) if tracker.is_running else without_pod_level(wanted)
        if wanted.get("requests"):
            status["allocatedResources"] = wanted["requests"]
    if tracker.spec.get("volumeMounts"):
        status["volumeMounts"] = [_mount(mount) for mount in tracker.spec["volumeMounts"]]
    if current is not None and current.id:
        status["containerID"] = f"{runtime}://{current.id}"
    if machine.eviction_message and machine.is_over:
        _report_removal(status, machine, tracker, runtime, write_time)
    return status


def _report_removal(
    status: api.ContainerStatus,
    machine: PodStateMachine,
    tracker: ContainerTracker,
    runtime: str,
    write_time: WriteTime,
) -> None:
    """Changes the status of a container to that after an eviction, which removes the pod's containers from the runtime.

    The removal races with the kubelet's last look at the runtime. Kubelet 1.34.3 lost the exit codes of 7 in 15 main
    containers that failed on SIGTERM or were killed, and those of some sidecars. That is the harder case for a client,
    so we always report it. The kubelet kept the exit codes of init containers, and those that were 0.
    """
    if tracker.name in machine.evicted_containers and not tracker.has_succeeded:
        last: api.ContainerStateTerminated = {**_NOT_FOUND, "message": LOST_MESSAGE}
        status["restartCount"] += 1
    elif tracker.role == "main" and tracker.waiting is not None and tracker.current is not None:
        last = _terminated(machine, tracker.current, runtime, write_time)  # It was waiting for a restart.
    else:
        status["lastState"] = {}
        return
    status |= {"state": {"terminated": _NOT_FOUND.copy()}, "lastState": {"terminated": last}}
    status |= {"image": tracker.spec.get("image", ""), "imageID": ""}
    status.pop("containerID", None)
    status.pop("resources", None)
    status.pop("allocatedResources", None)


def _mount(mount: api.VolumeMount) -> api.VolumeMountStatus:
    shown: api.VolumeMountStatus = {"name": mount["name"], "mountPath": mount["mountPath"]}
    return {**shown, "readOnly": True, "recursiveReadOnly": "Disabled"} if mount.get("readOnly") else shown


def _states(
    machine: PodStateMachine, tracker: ContainerTracker, runtime: str, write_time: WriteTime
) -> tuple[api.ContainerState, api.ContainerState]:
    """Returns the container's `state` and `lastState`."""
    current, before = tracker.current, tracker.previous
    last: api.ContainerState = (
        {"terminated": _terminated(machine, before, runtime, write_time)} if before is not None else {}
    )
    if current is not None and current.state == "exited":
        if tracker.is_replaced and not machine.is_terminating:
            # A kubelet replaces it within one sync. With `restartPolicy: Never`, no status could follow `terminated`.
            return {"running": {"startedAt": write_time(current.started_s)}}, last
        exited: api.ContainerState = {"terminated": _terminated(machine, current, runtime, write_time)}
        if tracker.waiting is None or machine.is_terminating or not tracker.may_start:
            return exited, last
        last = exited
    elif tracker.is_running and not tracker.post_start and current is not None:
        return {"running": {"startedAt": write_time(current.started_s)}}, last
    if machine.is_over and tracker.role == "main" and not machine.of_role("init", "sidecar"):
        return {"terminated": _NOT_FOUND.copy()}, last
    reason, message = machine.waiting_state_of(tracker.name)
    waiting: api.ContainerStateWaiting = {}
    if reason:
        waiting["reason"] = reason
    if message:
        waiting["message"] = message
    return {"waiting": waiting}, last


def _terminated(
    machine: PodStateMachine, exited: Container, runtime: str, write_time: WriteTime
) -> api.ContainerStateTerminated:
    state: api.ContainerStateTerminated = {
        "exitCode": exited.exit_code,
        "reason": exited.reason or ("Error" if exited.exit_code else "Completed"),
        "startedAt": write_time(exited.started_s) if exited.started_s else _ZERO_TIME,
        "finishedAt": write_time(exited.finished_s) if exited.finished_s else _ZERO_TIME,
    }
    if exited.message:
        state["message"] = limit_to_share(exited.message, len(machine.trackers))
    if exited.id:
        state["containerID"] = f"{runtime}://{exited.id}"
    return state
