"""The pods of a run that do not start, or are about to become ready."""

from __future__ import annotations

from apiserver.client import Object, is_deleting
from apiserver.explore.comparing.end_state import EndState
from apiserver.explore.differences import POD, ObjectName
from apiserver.explore.tolerances import PENDING_POD


def _find_pods(state: EndState) -> dict[ObjectName, Object]:
    """Returns the pods that the run has written, and that are not being deleted."""
    pods = {}
    for name in state.written:
        if name.group_kind == POD and name in state.objects and not is_deleting(state.objects[name]):
            pods[name] = state.objects[name]
    return pods


def list_pending_pods(state: EndState) -> list[ObjectName]:
    """Returns the pods that have not started."""
    return sorted(name for name, pod in _find_pods(state).items() if PENDING_POD.holds(pod))


def is_warming_up(state: EndState) -> bool:
    """Returns whether a pod runs, but waits for its probe or for `minReadySeconds`. The state is then not final."""
    for pod in _find_pods(state).values():
        for container in pod.get("status", {}).get("containerStatuses") or ():
            if "running" in (container.get("state") or ()) and not container["ready"]:
                return True
    for name in state.written:
        if name.group == "apps":
            status = state.objects.get(name, {}).get("status") or {}
            if status.get("availableReplicas", 0) < status.get("readyReplicas", 0):
                return True
    return False
