"""The pods of a run that do not start, or are about to become ready."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING

from apiserver.client import Object, is_deleting
from apiserver.errors import StatusError
from apiserver.explore.comparing.end_state import POD, EndState
from apiserver.explore.differences import ObjectName

if TYPE_CHECKING:
    from apiserver.testing.aio import AsyncLocalCluster

MAX_DIAGNOSED_PODS = 3
"""The replicas of a workload are Pending for the same reason, and each diagnosis reads the whole namespace."""


def _find_pods(state: EndState) -> dict[ObjectName, Object]:
    """Returns the pods that the run has written, and that are not being deleted."""
    pods = {}
    for name in state.written:
        if name.group_kind == POD and name in state.objects and not is_deleting(state.objects[name]):
            pods[name] = state.objects[name]
    return pods


def list_pending_pods(state: EndState) -> list[ObjectName]:
    """Returns the pods that have not started. If the cluster is idle, they never will."""
    return sorted(name for name, pod in _find_pods(state).items() if pod.get("status", {}).get("phase") == "Pending")


async def diagnose_pending_pods(cluster: AsyncLocalCluster, state: EndState) -> dict[ObjectName, str]:
    """Returns what `apiserver why` says about the first Pending pods."""
    diagnoses = {}
    for name in list_pending_pods(state)[:MAX_DIAGNOSED_PODS]:
        with suppress(StatusError):  # the operator has just deleted the pod
            diagnosis = await cluster.objects.why(f"pod/{name.name}", namespace=name.namespace)
            diagnoses[name] = state.redact(diagnosis)
    return diagnoses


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
