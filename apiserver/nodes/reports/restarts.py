"""Container restarts: the pod condition during a restart of all containers, and CrashLoopBackOff delays.

Upstream: pkg/kubelet/status/generate.go.
"""

from __future__ import annotations

from apiserver.nodes.reports.pod_conditions import Readiness
from apiserver.objects.meta import Object
from apiserver.objects.placement import can_restart_all

FIRST_S = 10.0
LAST_S = 300.0
FORGOTTEN_S = 600.0

RESTARTING_ALL = "RestartingAllContainers"
"""The reason in the status of containers that end, and wait, because of RESTART_ALL."""
RESTARTING_ALL_TEXT = "The container is removed because RestartAllContainers in place"
RESTARTING_ALL_CODE = 137
_CONDITION = "AllContainersRestarting"


def restart_conditions(spec: Object, phase: str, *, is_restarting: bool) -> dict[str, Readiness]:
    """Builds the condition of a pod with a RESTART_ALL rule. `is_restarting` tells whether such a restart is in
    progress.
    """
    if not can_restart_all(spec):
        return {}
    if phase in ("Succeeded", "Failed"):
        return {_CONDITION: Readiness("False", "PodCompleted" if phase == "Succeeded" else "PodFailed")}
    if not is_restarting:
        return {_CONDITION: Readiness("False")}
    return {_CONDITION: Readiness("True", "RestartAllContainersStarted", "container exited with restart policy rule")}


class BackOff:
    """The first retry follows at once, the second after 10 s; then the delay doubles with each retry, up to 5 minutes.

    After ten minutes without a failure, the delays start again. Source: Kubernetes' page on the pod lifecycle, and client-go
    util/flowcontrol.
    """

    __slots__ = ("_since_s", "delay_s")

    def __init__(self) -> None:
        self.delay_s = 0.0
        self._since_s = 0.0

    def ready_s(self, failed_s: float) -> float:
        """When the next retry is allowed after a failure at `failed_s`."""
        return failed_s if self._is_forgotten(failed_s) else failed_s + self.delay_s

    def next(self, failed_s: float, now_s: float) -> None:
        """Records that a retry starts now, after a failure at `failed_s`."""
        self.delay_s = FIRST_S if self._is_forgotten(failed_s) else min(self.delay_s * 2, LAST_S)
        self._since_s = now_s

    def _is_forgotten(self, failed_s: float) -> bool:
        return not self.delay_s or failed_s - self._since_s > FORGOTTEN_S
