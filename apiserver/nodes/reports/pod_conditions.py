"""The conditions in the status of a pod. Pure functions.

Upstream: pkg/kubelet/status/generate.go.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Final, NamedTuple

from apiserver.objects import api
from apiserver.objects.meta import Object, is_condition_true
from apiserver.objects.semantics.resizing import RESIZE_PENDING

RESIZE_IN_PROGRESS = "PodResizeInProgress"
RESIZE_CONDITIONS = (RESIZE_PENDING, RESIZE_IN_PROGRESS)
"""The conditions that a pod has only during a resize."""
_TERMINAL = ("Succeeded", "Failed")
_OWN_CONDITIONS = ("PodReadyToStartContainers", "Initialized", "Ready", "ContainersReady", "PodScheduled")
_ADDRESS_LISTS: Final = ("hostIPs", "podIPs")
_OWN_FIELDS: Final = (
    "phase",
    "startTime",
    "hostIP",
    "podIP",
    *_ADDRESS_LISTS,
    "containerStatuses",
    "initContainerStatuses",
    "ephemeralContainerStatuses",
)


def go_list(names: Iterable[str]) -> str:
    """Formats names as Go prints a slice: "[a b]"."""
    return f"[{' '.join(names)}]"


def format_delay(seconds: float) -> str:
    """Formats a duration in whole seconds, such as "40s" or "2m40s"."""
    minutes, rest = divmod(int(seconds), 60)
    return f"{minutes}m{rest}s" if minutes else f"{rest}s"


def format_pod(pod: api.Pod) -> str:
    """Formats the pod's name, namespace and UID, such as "web_default(1c2b…)"."""
    metadata = pod["metadata"]
    return f"{metadata['name']}_{metadata['namespace']}({metadata['uid']})"


def format_os_error(error: OSError) -> str:
    """Formats an error as in "no space left on device", prefixed with the file's path if there is one."""
    message = error.strerror.lower() if error.strerror else str(error)
    return f"{error.filename}: {message}" if error.filename else message


class ConditionStatus(NamedTuple):
    """The status ("True" or "False"), reason and message of a pod condition, such as Ready."""

    status: str
    reason: str = ""
    message: str = ""


def readiness_of(pod: api.Pod) -> ConditionStatus:
    """Returns the Ready condition of a pod whose containers are ready, according to its readiness gates."""
    conditions = {
        condition["type"]: condition.get("status") for condition in (pod.get("status") or {}).get("conditions") or ()
    }
    unmet = []
    for gate in (pod.get("spec") or {}).get("readinessGates") or ():
        type = gate["conditionType"]
        if type not in conditions:
            unmet.append(f'corresponding condition of pod readiness gate "{type}" does not exist.')
        elif conditions[type] != "True":
            unmet.append(f'the status of pod readiness gate "{type}" is not "True", but {conditions[type]}')
    return ConditionStatus("False", "ReadinessGatesNotReady", ", ".join(unmet)) if unmet else ConditionStatus("True")


def is_stale(pod: api.Pod) -> bool:
    """Returns whether the status lags behind the spec's generation, or its readiness conditions are out of date."""
    status = pod.get("status") or {}
    if status.get("observedGeneration", 0) != pod["metadata"].get("generation", 0):
        return True
    containers: list[api.ContainerStatus] = [
        *(status.get("initContainerStatuses") or ()),
        *(status.get("containerStatuses") or ()),
    ]
    are_ready = all(container["ready"] for container in containers)
    if is_condition_true(pod, "ContainersReady") != are_ready:
        return True
    if not are_ready:
        return is_condition_true(pod, "Ready")
    reported = {condition["type"]: condition for condition in status.get("conditions") or ()}.get("Ready") or {}
    ready = readiness_of(pod)
    return (reported.get("status"), reported.get("message") or "") != (ready.status, ready.message)


def is_overwritten(pod: api.Pod, reported: api.PodStatus) -> bool:
    """Returns whether another client has changed a status field that the kubelet owns.

    Args:
        pod: The current pod. A terminal phase from another client is final, and the result is then False.
        reported: The status as the API server stored it after the kubelet's last write.
    """
    status = pod.get("status") or {}
    return (
        status != reported and status.get("phase") not in _TERMINAL and _owned_fields(status) != _owned_fields(reported)
    )


def _owned_fields(status: api.PodStatus) -> Object:
    conditions = {
        condition["type"]: condition
        for condition in status.get("conditions") or ()
        if condition["type"] in _OWN_CONDITIONS
    }
    return {name: status.get(name) for name in _OWN_FIELDS} | conditions


def build_pod_conditions(
    pod: api.Pod,
    phase: str,
    now: str,
    *,
    sandbox: ConditionStatus = ConditionStatus("True"),
    uninitialized: Sequence[str],
    unready: Sequence[str],
    others: Mapping[str, ConditionStatus] = {},
) -> list[api.PodCondition]:
    """Builds the pod's conditions at the timestamp `now`.

    `uninitialized` and `unready` are container names in spec order. `sandbox` is PodReadyToStartContainers, and
    `others` are further conditions, by type.
    """
    is_terminal = phase in _TERMINAL
    initialized = ConditionStatus("True", "PodCompleted" if phase == "Succeeded" else "")
    if uninitialized:
        message = f"containers with incomplete status: {go_list(uninitialized)}"
        initialized = ConditionStatus("False", "ContainersNotInitialized", message)
    containers_ready = ConditionStatus("True")
    if is_terminal:
        containers_ready = ConditionStatus("False", "PodCompleted" if phase == "Succeeded" else "PodFailed")
    elif unready:
        message = f"containers with unready status: {go_list(unready)}"
        containers_ready = ConditionStatus("False", "ContainersNotReady", message)
    first = ("DisruptionTarget", *RESIZE_CONDITIONS)  # the kubelet's order
    conditions = {
        **{type: others[type] for type in first if type in others},
        "PodReadyToStartContainers": sandbox,
        "Initialized": initialized,
        "Ready": readiness_of(pod) if containers_ready.status == "True" else containers_ready,
        "ContainersReady": containers_ready,
        "PodScheduled": ConditionStatus("True"),
        **others,
    }
    generation = pod["metadata"].get("generation", 1)
    return [_condition(type, readiness, now, generation) for type, readiness in conditions.items()]


def with_ready_sandbox(status: api.PodStatus, pod: api.Pod, now: str) -> api.PodStatus:
    """Returns the status with a true PodReadyToStartContainers, and without the address. Upstream: OnPodSandboxReady."""
    ready = _condition("PodReadyToStartContainers", ConditionStatus("True"), now, pod["metadata"].get("generation", 1))
    conditions = list(status.get("conditions") or ())
    for index, condition in enumerate(conditions):
        if condition["type"] == ready["type"] and condition["status"] != "True":
            conditions[index] = ready
            return {**status, "conditions": conditions}
    return status


def preserve_transition_times(status: api.PodStatus | api.NodeStatus, before: api.PodStatus | api.NodeStatus) -> None:
    """Copies the transition times of the unchanged conditions from `before`."""
    known = {condition["type"]: condition for condition in before.get("conditions") or ()}
    for condition in status.get("conditions") or ():
        old = known.get(condition["type"])
        if old is not None and old.get("status") == condition["status"] and old.get("lastTransitionTime"):
            condition["lastTransitionTime"] = old["lastTransitionTime"]


def preserve_timestamps(status: api.PodStatus, before: api.PodStatus) -> None:
    """Copies a pod's start time, and the transition times of its unchanged conditions, from `before`."""
    preserve_transition_times(status, before)
    for condition in status.get("conditions") or ():
        if condition["type"] in RESIZE_CONDITIONS:
            condition["lastProbeTime"] = condition["lastTransitionTime"]
    if "startTime" in status and before.get("startTime"):
        status["startTime"] = before["startTime"]


def _condition(type: str, state: ConditionStatus, now: str, generation: int) -> api.PodCondition:
    condition: api.PodCondition = {
        "type": type,
        "status": state.status,
        "lastTransitionTime": now,
        "observedGeneration": generation,
    }
    if type in RESIZE_CONDITIONS:
        condition["lastProbeTime"] = now
    if state.reason:
        condition["reason"] = state.reason
    if state.message:
        condition["message"] = state.message
    return condition


def is_reported(status: api.PodStatus, stored: api.PodStatus) -> bool:
    """Returns whether the stored status contains `status`. Other clients may have added fields and conditions."""
    known = {condition["type"]: condition for condition in stored.get("conditions") or ()}
    conditions = status.get("conditions") or ()
    return all(known.get(condition["type"]) == condition for condition in conditions) and all(
        stored.get(name) == value for name, value in status.items() if name != "conditions"
    )


def order_conditions(status: api.PodStatus, pod: api.Pod) -> Object:
    """Returns the directive for a status patch that puts the conditions of other clients first, as the kubelet does.

    Examples are DisruptionTarget and readiness gates. The result is empty if the pod has none.
    """
    own = [condition["type"] for condition in status.get("conditions") or ()]
    stored = [condition["type"] for condition in (pod.get("status") or {}).get("conditions") or ()]
    others = [type for type in stored if type not in own and type not in RESIZE_CONDITIONS]
    if not others or not own:
        return {}
    return {"$setElementOrder/conditions": [{"type": type} for type in (*others, *own)]}


def build_status_patch(status: api.PodStatus, before: api.PodStatus | None) -> Object:
    """Builds a strategic merge patch for the status. `before` is None if the stored status is unknown.

    That is the case after a failed write or another client's write. The patch also removes conditions that no longer
    apply, and fields that a condition no longer has, such as its reason.
    """
    wanted = status.get("conditions") or []
    patch: Object = {**status}
    for name in _ADDRESS_LISTS:
        # A merge would keep the address of an earlier sandbox, or one that another client wrote.
        if name in status and (before is None or before.get(name) not in (None, status[name])):
            patch[name] = [{"$patch": "replace"}, *status[name]]
    if before is None:
        types = [*(condition["type"] for condition in wanted), *RESIZE_CONDITIONS]
        before = {"conditions": [{"type": type, "reason": "", "message": ""} for type in types]}
    known = {condition["type"]: condition for condition in before.get("conditions") or ()}
    conditions = [{**dict.fromkeys(known.pop(condition["type"], ())), **condition} for condition in wanted]
    removals = [{"$patch": "delete", "type": type} for type in RESIZE_CONDITIONS if type in known]
    patch["conditions"] = [*conditions, *removals]
    return patch
