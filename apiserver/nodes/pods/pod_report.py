"""Builds the status of a pod from its state machine. Pure.

Upstream: pkg/kubelet/kubelet_pods.go.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from apiserver.client import Object
from apiserver.nodes.pods.container_life import KILLED, POD, ContainerLife
from apiserver.nodes.pods.pod_machine import PodMachine
from apiserver.nodes.reports import build_pod_conditions, keep_times, restart_conditions, total_resources
from apiserver.nodes.runtimes import Container
from apiserver.objects.meta import format_time

FIELDS = (
    ("containerStatuses", ("main",)),
    ("initContainerStatuses", ("init", "sidecar")),
    ("ephemeralContainerStatuses", ("ephemeral",)),
)
_NOT_FOUND = {
    "exitCode": KILLED,
    "reason": "ContainerStatusUnknown",
    "message": "The container could not be located when the pod was terminated",
    "startedAt": None,
    "finishedAt": None,
}


class HostInfo(NamedTuple):
    """The properties of the node that appear in a pod's status. `runtime` is the name of the container runtime."""

    address: str
    runtime: str


def build_status(machine: PodMachine, host: HostInfo, now_s: float) -> Object:
    """The pod's whole status, without the fields that other clients write."""
    pod = machine.pod
    phase = phase_of(machine)
    now = format_time(now_s)
    status: Object = {
        "phase": phase,
        "observedGeneration": pod["metadata"].get("generation", 1),
        "startTime": format_time(machine.started_s),
    }
    if machine.reason:
        status |= {"reason": machine.reason, "message": machine.message}
    if machine.is_rejected:
        return status
    status |= {
        "hostIP": host.address,
        "hostIPs": [{"ip": host.address}],
        "conditions": build_pod_conditions(
            pod,
            phase,
            now,
            has_sandbox=machine.sandbox is not None,
            uninitialized=[]
            if _is_initialized(machine) or phase == "Succeeded"
            else _names(machine, "init", "sidecar"),
            unready=_names(machine, "sidecar", "main"),
            others=restart_conditions(pod["spec"], phase, is_restarting=machine.is_restarting)
            | ({} if machine.is_ending else machine.size.resizing.conditions()),
        ),
    }
    sandbox = machine.sandbox
    address = host.address if sandbox is not None and pod["spec"].get("hostNetwork") else sandbox and sandbox.ip
    if address:
        status |= {"podIP": address, "podIPs": [{"ip": address}]}
    for field, roles in FIELDS:
        lives = machine.of_role(*roles)
        if lives:
            status[field] = [_container_status(machine, life, host.runtime) for life in lives]
    status |= total_resources(machine.size.granted_pod["spec"])
    keep_times(status, pod.get("status") or {})
    return status


def phase_of(machine: PodMachine) -> str:
    """The pod's phase. It becomes Succeeded or Failed when nothing runs any more."""
    if machine.is_over:
        known = (machine.pod.get("status") or {}).get("phase")
        if known in ("Succeeded", "Failed"):
            return str(known)
        all_well = all(life.has_succeeded for life in machine.of_role("main"))
        return "Succeeded" if all_well and not machine.reason else "Failed"
    has_run = all(life.has_run for life in machine.of_role("main"))
    return "Running" if _is_initialized(machine) and has_run else "Pending"


def _is_initialized(machine: PodMachine) -> bool:
    """A pod stays initialized while all its containers are restarted."""
    return machine.is_initialized or machine.was_initialized


def _names(machine: PodMachine, *roles: str) -> Sequence[str]:
    """The containers of these roles that are not ready. With the role "init": also the sidecars that have not started."""
    return [
        life.name
        for life in machine.of_role(*roles)
        if not (life.is_started if life.role == "sidecar" and "init" in roles else life.is_ready)
    ]


def _container_status(machine: PodMachine, life: ContainerLife, runtime: str) -> Object:
    current = life.current
    image = life.spec.get("image", "")
    wanted = machine.size.granted(life)
    state, last = _states(machine, life, runtime)
    resources = life.resources if life.is_running else wanted
    status: Object = {
        "name": life.name,
        "image": image,
        "imageID": current.image if current is not None else "",
        "ready": life.is_ready,
        "started": life.is_started,
        "restartCount": current.attempt if current is not None else 0,
        "resources": {name: held for name, held in resources.items() if name != POD},
        "state": state,
        "lastState": last,
    }
    if wanted.get("requests"):
        status["allocatedResources"] = wanted["requests"]
    if life.spec.get("volumeMounts"):
        status["volumeMounts"] = [_mount(mount) for mount in life.spec["volumeMounts"]]
    if current is not None and current.id:
        status["containerID"] = f"{runtime}://{current.id}"
    return status


def _mount(mount: Object) -> Object:
    shown = {"name": mount["name"], "mountPath": mount["mountPath"]}
    return {**shown, "readOnly": True, "recursiveReadOnly": "Disabled"} if mount.get("readOnly") else shown


def _states(machine: PodMachine, life: ContainerLife, runtime: str) -> tuple[Object, Object]:
    """The container's `state` and `lastState`."""
    current, before = life.current, life.before
    last = {"terminated": _terminated(before, runtime)} if before is not None else {}
    if current is not None and current.state == "exited":
        ended = {"terminated": _terminated(current, runtime)}
        if life.waiting is None or machine.is_ending:
            return ended, last
        last = ended
    elif life.is_running and not life.post_start and current is not None:
        return {"running": {"startedAt": format_time(current.started_s)}}, last
    if machine.is_over and life.role == "main" and not machine.of_role("init", "sidecar"):
        return {"terminated": dict(_NOT_FOUND)}, last
    if life.waiting is not None:
        waiting = {"reason": life.waiting.reason, "message": life.waiting.message}
        return {"waiting": {name: text for name, text in waiting.items() if text}}, last
    is_later = life.role != "ephemeral" and bool(machine.of_role("init", "sidecar")) and not machine.is_initialized
    return {"waiting": {"reason": "PodInitializing" if is_later else "ContainerCreating"}}, last


def _terminated(ended: Container, runtime: str) -> Object:
    state: Object = {
        "exitCode": ended.exit_code,
        "reason": ended.reason or ("Error" if ended.exit_code else "Completed"),
        "startedAt": format_time(ended.started_s) if ended.started_s else None,
        "finishedAt": format_time(ended.finished_s) if ended.finished_s else None,
    }
    if ended.message:
        state["message"] = ended.message
    if ended.id:
        state["containerID"] = f"{runtime}://{ended.id}"
    return state
