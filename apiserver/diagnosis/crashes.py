"""Explains how a container crashed: its exit code, or the binary that could not be started.

An exit with code 0 is a crash too if the pod restarts the container, because the kubelet backs off in the same way.
"""

from __future__ import annotations

import re
from typing import NamedTuple

from apiserver.client import is_deleting, is_finished
from apiserver.objects import api
from apiserver.objects.semantics.restarts import should_restart

START_ERRORS = ("StartError", "ContainerCannotRun")
"""The reasons that containerd and Docker give for a container whose process never ran."""
_EXEC_ERROR = re.compile(r'exec: ("[^"]*"): (?:stat [^:]*: )?(.*?)(?:: unknown)?$', re.S)
"""The end of the message of runc, and of the process runtime, if the binary is missing or not executable."""


class Crash(NamedTuple):
    """The last failed run of a container.

    Attributes:
        container: The container's name.
        terminated: The `terminated` state of that run.
        is_previous: Whether the run is in `lastState`, so that its log is the previous one.
    """

    container: str
    terminated: api.ContainerStateTerminated
    is_previous: bool

    @property
    def has_started(self) -> bool:
        """Whether the container's process ran, and may have written a log."""
        return self.terminated.get("reason") not in START_ERRORS

    def __str__(self) -> str:
        """Returns `ending`, and says why an exit with code 0 is a problem."""
        if self.terminated.get("exitCode"):
            return self.ending
        return "the command ended with exit code 0, and the pod restarts it"

    @property
    def ending(self) -> str:
        """A phrase such as "exit code 137 (OOMKilled)" or 'cannot run "wbe": permission denied'."""
        reason, message = self.terminated.get("reason", "Error"), self.terminated.get("message", "")
        if self.has_started or not message:
            return f"exit code {self.terminated['exitCode']}" + (
                "" if reason in ("Error", "Completed") else f" ({reason})"
            )
        match = _EXEC_ERROR.search(message)
        return f"cannot run {match[1]}: {match[2]}" if match else f"cannot run its command: {message}"


def find_crash(pod: api.Pod, container: api.ContainerStatus) -> Crash | None:
    """Returns the last run in a container's status if it has failed, and None otherwise."""
    for state, is_previous in ((container.get("state"), False), (container.get("lastState"), True)):
        if terminated := (state or {}).get("terminated"):
            has_failed = terminated.get("exitCode") or _should_have_kept_running(pod, container, is_previous)
            return Crash(container["name"], terminated, is_previous) if has_failed else None
    return None


def _should_have_kept_running(pod: api.Pod, status: api.ContainerStatus, is_previous: bool) -> bool:
    """Whether a container that has exited with code 0 is restarted, and the kubelet had no reason to stop it.

    Each change of the pod's spec, such as a resize or a new image, is a reason for one restart.
    """
    spec, name = pod["spec"], status["name"]
    exits = status.get("restartCount", 0) + (not is_previous)
    if is_deleting(pod) or is_finished(pod) or exits < pod["metadata"].get("generation", 1):
        return False
    if is_sidecar(pod, name):
        return True
    policy = spec.get("restartPolicy", "Always")
    return any(each["name"] == name and should_restart(each, 0, policy) for each in spec.get("containers") or ())


def list_crashes(pod: api.Pod) -> list[Crash]:
    """Returns the crashes of a pod's containers that are not ready, those of init containers first.

    Those of sidecars come last, because the kubelet stops a sidecar when another container has failed.
    """
    status = pod.get("status") or {}
    containers = status.get("initContainerStatuses", []) + status.get("containerStatuses", [])
    containers.sort(key=lambda container: is_sidecar(pod, container["name"]))
    return [crash for container in containers if not container.get("ready") and (crash := find_crash(pod, container))]


def is_sidecar(pod: api.Pod, name: str) -> bool:
    init_containers = (pod.get("spec") or {}).get("initContainers") or ()
    return any(each["name"] == name and each.get("restartPolicy") == "Always" for each in init_containers)


def is_simulated(status: api.ContainerStatus | api.ContainerStateTerminated) -> bool:
    """Whether the status of a container, or its `terminated` state, comes from a simulated node."""
    return str(status.get("containerID", "")).startswith("simulated://")
