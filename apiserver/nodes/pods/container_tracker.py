"""The state of one container in the state machine of its pod. No I/O.

Each restart creates a new container in the runtime, with the next `attempt`. `current` is the newest one, and `previous`
is its predecessor.

Upstream: pkg/kubelet/kuberuntime/kuberuntime_container.go.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Sequence
from math import inf
from typing import Final, Literal, NamedTuple

from apiserver.nodes.pods.probing import PROBE_FIELDS, PROBE_KINDS, ProbeState
from apiserver.nodes.reports.restarts import RESTARTING_ALL, RESTARTING_ALL_CODE, RESTARTING_ALL_MESSAGE, BackOff
from apiserver.nodes.runtime import Container, full_name
from apiserver.objects import api
from apiserver.objects.semantics.restarts import RESTART_ALL, find_rule, should_restart

ReadTime = Callable[[str], float]
"""Converts a timestamp in a pod's status to the time that the state machine gets as `now_s`."""
Role = Literal["init", "sidecar", "main", "ephemeral"]
IMAGE = "nodes.kvcluster/image"
"""The runtime container annotation that holds the image name from the pod's spec."""
RESOURCES = "nodes.kvcluster/resources"
"""The runtime container annotation that holds the container's resources as JSON."""
POD: Final = "pod"
"""The key under which a container's resources include the pod-level resources, which also limit it."""
KILLED = 137
STATUS_UNKNOWN = "ContainerStatusUnknown"
LOST_MESSAGE = "The container could not be located when the pod was deleted.  The container used to be Running"


class WaitingState(NamedTuple):
    """Why a container is not running, for its status."""

    reason: str
    message: str = ""


class Termination:
    """The progress of a container's graceful termination.

    Attributes:
        deadline_s: When its grace period ends.
        step: "hook" while preStop runs, "ready" when SIGTERM can be sent, and "sent" after that.
        sent_deadline_s: The end of the grace period in the last request to the runtime.
    """

    __slots__ = ("deadline_s", "sent_deadline_s", "step")

    def __init__(self, deadline_s: float) -> None:
        self.deadline_s = deadline_s
        self.sent_deadline_s = 0.0
        self.step: Literal["hook", "ready", "sent"] = "ready"


class ContainerTracker:
    """The state of one container of a pod.

    Attributes:
        spec: The container in the pod's spec.
        restart_policy: "Always", "OnFailure" or "Never".
        current: The latest run in the runtime.
        previous: The run before that.
        waiting: Why it is not running. It is reported instead of the last termination.
        is_busy: Whether its image is being pulled, or it is being started.
        follows_kill: Whether the latest pull or start was for the successor of a container that the kubelet has killed.
        image: The ID of the pulled image.
        requested_image: The name of the image at the time of the latest pull or start. The spec may have changed since.
        is_replaced: Whether it is stopped for a new image. It then gets one attempt to start, whatever its policy is.
        not_before_s: The earliest time of the next attempt after a failure.
        starts: The backoff between starts.
        pulls: The backoff between pulls.
        reported_backoff: The attempt after which the latest Event BackOff was recorded.
        reported_pull_s: The time of the latest failed pull whose backoff has got its Events.
        resources: The resources of the current container.
        resize_s: The earliest time of the next resize, or None during a resize.
        post_start: The state of the postStart hook; "" if there is none, or if it has succeeded.
        termination: Set while the container is being stopped.
        kill_deadline_s: Set if the container must stop although the pod continues.
    """

    __slots__ = (
        "_adopted",
        "_discarded_attempt",
        "current",
        "follows_kill",
        "image",
        "is_busy",
        "is_replaced",
        "kill_deadline_s",
        "name",
        "not_before_s",
        "post_start",
        "previous",
        "probes",
        "pull_failure",
        "pulls",
        "reported_backoff",
        "reported_pull_s",
        "requested_image",
        "resize_s",
        "resources",
        "restart_policy",
        "role",
        "spec",
        "starts",
        "termination",
        "waiting",
    )

    def __init__(
        self, spec: api.Container, role: Role, pod_policy: str, status: api.ContainerStatus | None, read_time: ReadTime
    ) -> None:
        self.spec = spec
        self.name: str = spec["name"]
        self.role = role
        self.restart_policy = _policy(spec, role, pod_policy)
        self.waiting: WaitingState | None = None
        self.is_busy = self.follows_kill = False
        self.image = self.requested_image = ""
        self.is_replaced = False
        self.not_before_s = 0.0
        self.starts = BackOff()
        self.pulls = BackOff()
        self.reported_backoff = -1
        self.reported_pull_s: float | None = None
        self.pull_failure: tuple[float, WaitingState] | None = None
        self.post_start: Literal["", "due", "running", "failed"] = ""
        self.termination: Termination | None = None
        self.kill_deadline_s: float | None = None
        self.probes: list[ProbeState] = []
        self._adopted = status or {}
        self._discarded_attempt = -1  # The last attempt before all containers were restarted.
        self.resources: api.ResourceRequirements = self._adopted.get("resources") or spec.get("resources") or {}
        self.resize_s: float | None = 0.0
        self.current = _container_of(self._adopted.get("state"), self._adopted, read_time)
        self.previous = _container_of(self._adopted.get("lastState"), self._adopted, read_time)
        if self.current is None and self.previous is not None:  # It was waiting for a restart.
            self.current, self.previous = self.previous._replace(attempt=self._adopted["restartCount"]), None
        if self.current is not None:
            annotations = {IMAGE: _name_in_spec(self._adopted.get("image", ""), spec)}
            self.current = self.current._replace(image=self._adopted.get("imageID", ""), annotations=annotations)

    # ------------------------------------------------------------------------------------------------ properties

    @property
    def is_running(self) -> bool:
        return self.current is not None and self.current.state == "running"

    @property
    def has_exited(self) -> bool:
        return self.current is not None and self.current.state == "exited"

    @property
    def has_succeeded(self) -> bool:
        return self.has_exited and self.current is not None and self.current.exit_code == 0

    @property
    def may_start(self) -> bool:
        """Whether its restart rules and restart policy allow it to be started or restarted."""
        current = self.current
        if current is None or current.reason == RESTARTING_ALL or self.is_replaced:
            return True
        if current.state != "exited":
            return self.restart_policy != "Never"
        return should_restart(self.spec, current.exit_code, self.restart_policy)

    @property
    def restarts_all(self) -> bool:
        """Whether its exit triggers a restart of all containers of the pod."""
        current = self.current
        if current is None or current.state != "exited" or current.reason == RESTARTING_ALL or self.is_replaced:
            return False
        return find_rule(self.spec, current.exit_code) == RESTART_ALL

    @property
    def has_outdated_image(self) -> bool:
        """Whether the spec names another image than that of the latest run. Another spelling counts, as for a kubelet."""
        image = None if self.current is None else self.current.annotations.get(IMAGE)
        return image is not None and image != self.spec.get("image", "")

    @property
    def is_being_replaced(self) -> bool:
        """Whether it is being started after a kill, or is created after an exit and still has the old reason for waiting."""
        is_created = self.current is not None and self.current.state == "created"
        return self.is_busy and (self.follows_kill or (is_created and self.previous is not None))

    @property
    def missed_s(self) -> float:
        """When the readiness probe of a killed container fails, if its successor is still being started; otherwise inf."""
        probe = self.spec.get("readinessProbe")
        if not (probe and self.is_busy and self.follows_kill and self.has_exited):
            return inf
        assert self.current is not None
        return self.current.finished_s + (probe.get("periodSeconds") or 10) * (probe.get("failureThreshold") or 3)

    @property
    def next_attempt(self) -> int:
        return 0 if self.current is None else self.current.attempt + 1

    @property
    def has_run(self) -> bool:
        """Whether it is running or has run. Until its first postStart hook has succeeded, it is still being created."""
        return self.previous is not None or self.has_exited or (self.is_running and not self.post_start)

    @property
    def is_started(self) -> bool:
        """Whether it is running, its postStart hook has succeeded, and its startup probe has succeeded."""
        return self.is_running and not self.post_start and self.result("startup", default=True)

    @property
    def is_ready(self) -> bool:
        if self.role == "init":
            return self.has_succeeded
        return self.is_started and self.result("readiness", default=True)

    def result(self, kind: str, *, default: bool) -> bool:
        """Returns the result of a probe, or `default` if there is no such probe. Liveness starts out successful."""
        for probe in self.probes:
            if probe.kind == kind:
                return kind == "liveness" if probe.result is None else probe.result
        return default

    # ------------------------------------------------------------------------------------------------ changes

    def update(self, spec: api.Container) -> None:
        """Takes the latest spec. A new image must be pulled, and does not inherit the backoffs of the old one."""
        if spec.get("image") != self.spec.get("image"):
            self.image = ""
            self.reported_backoff = -1
            self.retry()
        self.spec = spec

    def on_runtime_change(self, containers: Sequence[Container], now_s: float) -> None:
        """Updates the state from the runtime's containers of this name, oldest first."""
        containers = [container for container in containers if container.attempt > self._discarded_attempt]
        known, newest = self.current, containers[-1] if containers else None
        if newest is None:
            if self.is_running:
                self.current = self._as_lost(now_s)
            return
        is_new = known is None or newest.id != known.id
        if is_new:
            self._begin()
            annotation = newest.annotations.get(RESOURCES)
            self.resources = json.loads(annotation) if annotation else self.spec.get("resources") or {}
        if newest.state == "created":
            if known is not None and not is_new and known.state == "exited":
                newest = known  # it could not be started
            elif not self.is_busy:
                newest = _as_start_failure(newest, "", now_s)
        # A container that was restored from an earlier kubelet's status has no sandbox ID.
        was_running = not is_new and known is not None and known.state == "running" and known.sandbox_id != ""
        self.current = newest
        if len(containers) > 1 and containers[-2].state == "exited":
            self.previous = containers[-2]
        if newest.state == "running" and not was_running:
            self._run(newest)
        elif newest.state == "exited" and is_new:  # it exited before it was observed running
            self.waiting = None

    def restart(self, next_s: float) -> None:
        """Prepares an exited container for a restart of all containers: it may start at `next_s`, whatever its policy."""
        if self.current is None:
            return
        self._discarded_attempt, self.kill_deadline_s = self.current.attempt, None
        self.current = Container(
            "",
            "",
            self.name,
            self._discarded_attempt,
            "exited",
            exit_code=RESTARTING_ALL_CODE,
            reason=RESTARTING_ALL,
            message=RESTARTING_ALL_MESSAGE,
        )
        self.waiting = WaitingState(RESTARTING_ALL, RESTARTING_ALL_MESSAGE)
        self.starts = BackOff()
        self.not_before_s = next_s

    def fail_to_start(self, message: str, now_s: float) -> None:
        """Records that the runtime could not create or start the container. A created container counts as exited."""
        self.image = ""
        if self.current is not None and self.current.state == "created":
            self.current = _as_start_failure(self.current, message, now_s)

    def wait(self, reason: str, message: str = "") -> bool:
        """Sets the reason for waiting. Returns whether it is new."""
        is_new = self.waiting is None or self.waiting.reason != reason
        self.waiting = WaitingState(reason, message)
        return is_new

    def retry(self) -> None:
        """Cancels all backoffs, because the cause of earlier failures may be gone."""
        self.retry_start()
        self.retry_pull()

    def retry_start(self) -> None:
        """Cancels the backoff between restarts."""
        self.starts = BackOff()

    def retry_pull(self) -> None:
        """Cancels the backoff after a failed pull, or after a failure to create the container."""
        self.pulls = BackOff()
        self.not_before_s, self.pull_failure = 0.0, None

    def set_probe_results(self, *, is_ready: bool, is_started: bool = True) -> None:
        """Sets constant results for all probes instead of running them.

        The readiness probe reports `is_ready`, the startup probe is pending unless `is_started`, and liveness succeeds.
        """
        self.probes = [] if is_ready else [ProbeState.constant("readiness", False)]
        if not is_started:
            self.probes.append(ProbeState.constant("startup", None))

    def resume_liveness_probe(self, now_s: float) -> None:
        """Runs the liveness probe again, after `set_probe_results` has made it succeed."""
        if all(probe.kind != "liveness" for probe in self.probes):
            self.probes.append(ProbeState("liveness", {**self.spec["livenessProbe"], "initialDelaySeconds": 0}, now_s))

    def _begin(self) -> None:
        """Resets the state for a new container in the runtime."""
        if self.current is not None and self.current.state == "exited":
            self.previous = self.current
        self.post_start = "due" if self.is_busy and "postStart" in (self.spec.get("lifecycle") or {}) else ""
        self.termination = self.kill_deadline_s = None
        self.is_replaced = False
        self.image = ""
        self.resize_s = 0.0
        self.probes = []

    def _run(self, running: Container) -> None:
        self.waiting = None
        self.probes = [
            ProbeState(kind, self.spec[PROBE_FIELDS[kind]], running.started_s)
            for kind in PROBE_KINDS
            if self.spec.get(PROBE_FIELDS[kind])
        ]
        if _id_of(self._adopted) == running.id:  # pods stay ready when the kubelet restarts
            known = {"startup": self._adopted.get("started"), "readiness": self._adopted.get("ready")}
            for probe in self.probes:
                probe.result = known.get(probe.kind) or None

    def _as_lost(self, now_s: float) -> Container:
        assert self.current is not None
        return self.current._replace(
            state="exited", exit_code=KILLED, reason=STATUS_UNKNOWN, message=LOST_MESSAGE, finished_s=now_s
        )


def _as_start_failure(created: Container, message: str, now_s: float) -> Container:
    return created._replace(
        state="exited", exit_code=128, reason="StartError", message=message, finished_s=created.finished_s or now_s
    )


def _policy(spec: api.Container, role: Role, pod_policy: str) -> str:
    if role == "ephemeral":
        return "Never"
    policy = str(spec.get("restartPolicy") or pod_policy)
    return "OnFailure" if role == "init" and policy == "Always" else policy  # A successful init container is not rerun.


def _name_in_spec(reported_image: str, spec: api.Container) -> str:
    """Returns the name by which a container was started, given the runtime's full name from its status."""
    image = spec.get("image", "")
    return image if not reported_image or full_name(reported_image) == full_name(image) else reported_image


def _id_of(status: api.ContainerStatus | api.ContainerStateTerminated) -> str:
    """Returns the runtime ID from a containerID of the form "RUNTIME://ID"."""
    return str(status.get("containerID") or "").partition("://")[2]


def _container_of(
    state: api.ContainerState | None, status: api.ContainerStatus, read_time: ReadTime
) -> Container | None:
    """Returns the container that `state` in a container status describes, or None if it has not run."""
    running, terminated = (state or {}).get("running"), (state or {}).get("terminated")
    attempt = status.get("restartCount") or 0
    if running:
        return Container(
            _id_of(status), "", status["name"], attempt, "running", started_s=read_time(running["startedAt"])
        )
    if not terminated:
        return None
    return Container(
        _id_of(terminated),
        "",
        status["name"],
        attempt,
        "exited",
        started_s=read_time(terminated["startedAt"]) if terminated.get("startedAt") else 0.0,
        finished_s=read_time(terminated["finishedAt"]) if terminated.get("finishedAt") else 0.0,
        exit_code=terminated.get("exitCode") or 0,
        reason=terminated.get("reason") or "",
        message=terminated.get("message") or "",
    )
