"""Container restarts: the pod condition during a restart of all containers, and CrashLoopBackOff delays.

Upstream: pkg/kubelet/status/generate.go.
"""

from __future__ import annotations

from apiserver.nodes.reports.pod_conditions import ConditionStatus
from apiserver.objects import api
from apiserver.objects.semantics.restarts import can_restart_all

FIRST_S = 10.0
LAST_S = 300.0
RESET_AFTER_S = 600.0
"""The kubelet's CrashLoopBackOff: it doubles from 10 s to 5 minutes, and starts again after twice the maximum."""

RESTARTING_ALL = "RestartingAllContainers"
"""The status reason of containers that a RestartAllContainers rule has terminated, and that wait for their restart."""
RESTARTING_ALL_MESSAGE = "The container is removed because RestartAllContainers in place"
RESTARTING_ALL_CODE = 137
_CONDITION = "AllContainersRestarting"


def restart_conditions(spec: api.PodSpec, phase: str, *, is_restarting: bool) -> dict[str, ConditionStatus]:
    """Builds the condition of a pod with a RestartAllContainers rule. `is_restarting` is true during such a restart."""
    if not can_restart_all(spec):
        return {}
    if phase in ("Succeeded", "Failed"):
        return {_CONDITION: ConditionStatus("False", "PodCompleted" if phase == "Succeeded" else "PodFailed")}
    if not is_restarting:
        return {_CONDITION: ConditionStatus("False")}
    return {
        _CONDITION: ConditionStatus("True", "RestartAllContainersStarted", "container exited with restart policy rule")
    }


class BackOff:
    """Exponential backoff for container restarts and image pulls.

    The first retry follows at once and the second after 10 s. The delay then doubles, up to 5 minutes, and is reset
    after ten minutes without a failure. Source: the Kubernetes documentation on the pod lifecycle, and client-go
    util/flowcontrol.
    """

    __slots__ = ("_since_s", "delay_s")

    def __init__(self) -> None:
        self.delay_s = 0.0
        self._since_s = 0.0

    def ready_s(self, failed_s: float) -> float:
        """Returns when the next retry is allowed after a failure at `failed_s`."""
        return failed_s if self._has_expired(failed_s) else failed_s + self.delay_s

    def next(self, failed_s: float, now_s: float) -> None:
        """Records that a retry starts now, after a failure at `failed_s`."""
        self.delay_s = FIRST_S if self._has_expired(failed_s) else min(self.delay_s * 2, LAST_S)
        self._since_s = now_s

    def _has_expired(self, failed_s: float) -> bool:
        return not self.delay_s or failed_s - self._since_s > RESET_AFTER_S
