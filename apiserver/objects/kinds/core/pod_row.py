"""The table row of a pod in `kubectl get pods`.

The Status cell summarizes the state of the pod and its containers in one word.

Upstream: pkg/printers/internalversion (printPod), which also defines the order of the rules.
"""

from __future__ import annotations

from typing import Any, NamedTuple

from apiserver.features import is_enabled
from apiserver.objects import api
from apiserver.objects.kinds.tables import AGE, NAME, NONE, Table, object_age
from apiserver.objects.meta import Column, Object, age, find_condition, is_condition_true, parse_time

_COLUMNS = (
    NAME.column,
    Column("Ready", description="The aggregate readiness state of this pod for accepting traffic."),
    Column("Status", description="The aggregate status of the containers in this pod."),
    Column(
        "Restarts",
        description="The number of times the containers in this pod have been restarted and when the last container "
        "in this pod has restarted.",
    ),
    AGE.column,
    Column("IP", priority=1, description="podIP address allocated to the pod."),
    Column("Node", priority=1, description="NodeName indicates in which node this pod is scheduled."),
    Column("Nominated Node", priority=1, description="The node on which preemption freed capacity for this pod."),
    Column("Readiness Gates", priority=1, description="How many of the readiness gates are true."),
)


class _Summary(NamedTuple):
    """The aggregate state of several containers. `last_restart` is an RFC 3339 time, or "" if none restarted."""

    reason: str
    ready: int
    restarts: int
    last_restart: str


class PodSummary(NamedTuple):
    """The values of a pod's table cells.

    Attributes:
        ready: The ready and total containers, such as "1/2".
        last_restart: An RFC 3339 time, or "" if no container has restarted.
    """

    status: str
    ready: str
    restarts: int
    last_restart: str


def _row(pod: api.Pod | Object, now: float) -> list[Any]:
    spec, status = pod.get("spec") or {}, pod.get("status") or {}
    reason, ready, count, last_restart = summarize_pod(pod, shows_failures=is_enabled("FailedContainerHidesCompleted"))
    restarts = f"{count} ({age(last_restart, now)} ago)" if count and last_restart else str(count)
    addresses = status.get("podIPs") or [{"ip": status.get("podIP", "")}]
    return [
        pod["metadata"].get("name"),
        ready,
        reason,
        restarts,
        object_age(pod, now),
        addresses[0].get("ip") or NONE,
        spec.get("nodeName") or NONE,
        status.get("nominatedNodeName") or NONE,
        _format_readiness_gates(pod),
    ]


def summarize_pod(pod: api.Pod | Object, *, shows_failures: bool = True) -> PodSummary:
    """Summarizes a pod. With `shows_failures`, the reason of a failed container replaces "Completed"."""
    spec = pod.get("spec") or {}
    sidecars = {c.get("name") for c in spec.get("initContainers") or () if c.get("restartPolicy") == "Always"}
    summary = _summarize(pod, sidecars, shows_failures)
    total = len(spec.get("containers") or ()) + len(sidecars)
    status = _deletion_status(pod, pod.get("status") or {}) or summary.reason
    return PodSummary(status, f"{summary.ready}/{total}", summary.restarts, summary.last_restart)


def pod_status(pod: api.Pod | Object) -> str:
    """Returns the Status cell, such as "Running", "CrashLoopBackOff" or "Terminating"."""
    return summarize_pod(pod).status


def _deletion_status(pod: api.Pod | Object, status: api.PodStatus) -> str:
    if not pod["metadata"].get("deletionTimestamp"):
        return ""
    if status.get("reason") == "NodeLost":
        return "Unknown"
    return "" if status.get("phase") in ("Failed", "Succeeded") else "Terminating"


def _summarize(pod: api.Pod | Object, sidecars: set[Any], shows_failures: bool) -> _Summary:
    status = pod.get("status") or {}
    reason = status.get("reason") or status.get("phase", "")
    if (find_condition(pod, "PodScheduled") or {}).get("reason") == "SchedulingGated":
        reason = "SchedulingGated"
    ready, waiting, started = _summarize_init_containers(pod, sidecars)
    if waiting and not is_condition_true(pod, "Initialized"):
        return _Summary(waiting, ready, *_restarts(started))
    reason = waiting or reason
    has_running = False
    failure = ""
    containers = status.get("containerStatuses") or []
    for container in reversed(containers):
        state = container.get("state") or {}
        terminated = state.get("terminated")
        if (state.get("waiting") or {}).get("reason"):
            reason = state["waiting"]["reason"]
        elif terminated is not None:
            reason = _exit_reason(terminated)
            if terminated.get("exitCode"):
                failure = reason
        elif container.get("ready") and "running" in state:
            has_running = True
            ready += 1
    if reason == "Completed":
        if has_running and is_condition_true(pod, "Ready"):
            reason = "Running"
        elif failure and shows_failures:
            reason = failure
        elif has_running:
            reason = "NotReady"
    return _Summary(reason, ready, *_restarts([c for c in started if c.get("name") in sidecars] + containers))


def _summarize_init_containers(pod: api.Pod | Object, sidecars: set[Any]) -> tuple[int, str, list[api.ContainerStatus]]:
    """Summarizes the init containers.

    Returns the number of ready sidecars, the "Init:…" reason of the container that the pod waits for (or ""), and the
    statuses up to that container.
    """
    ready = 0
    statuses = (pod.get("status") or {}).get("initContainerStatuses") or []
    for index, container in enumerate(statuses):
        state = container.get("state") or {}
        terminated = state.get("terminated")
        if terminated is not None and terminated.get("exitCode", 0) == 0:
            continue
        if container.get("name") in sidecars and container.get("started"):
            if container.get("ready"):
                ready += 1
            continue
        reason = _init_reason(state, index, len((pod.get("spec") or {}).get("initContainers") or ()))
        return ready, reason, statuses[: index + 1]
    return ready, "", statuses


def _restarts(containers: list[api.ContainerStatus]) -> tuple[int, str]:
    """Returns the number of restarts and the time of the last one, which is "" if there was none."""
    restarts = 0
    for container in containers:
        restarts += container.get("restartCount", 0)
    if not restarts:
        return 0, ""
    finish_times = [
        ((container.get("lastState") or {}).get("terminated") or {}).get("finishedAt") for container in containers
    ]
    return restarts, max(filter(None, finish_times), key=parse_time, default="")


def _init_reason(state: api.ContainerState, index: int, total: int) -> str:
    if state.get("terminated") is not None:
        return f"Init:{_exit_reason(state['terminated'])}"
    reason = (state.get("waiting") or {}).get("reason", "")
    if reason and reason != "PodInitializing":
        return f"Init:{reason}"
    return f"Init:{index}/{total}"


def _exit_reason(terminated: api.ContainerStateTerminated) -> str:
    if terminated.get("reason"):
        return str(terminated["reason"])
    signal = terminated.get("signal", 0)
    return f"Signal:{signal}" if signal else f"ExitCode:{terminated.get('exitCode', 0)}"


def _format_readiness_gates(pod: api.Pod | Object) -> str:
    gates = (pod.get("spec") or {}).get("readinessGates")
    if not gates:
        return NONE
    passed = [gate for gate in gates if is_condition_true(pod, gate.get("conditionType", ""))]
    return f"{len(passed)}/{len(gates)}"


_COMPLETED = {"Succeeded": "The pod has completed successfully.", "Failed": "The pod failed."}


def row_conditions(pod: api.Pod | Object) -> list[Object] | None:
    """Returns the condition that marks the row of a terminated pod."""
    phase = (pod.get("status") or {}).get("phase", "")
    if phase not in _COMPLETED:
        return None
    return [{"type": "Completed", "status": "True", "reason": phase, "message": _COMPLETED[phase]}]


TABLE = Table(_COLUMNS, _row)
