"""Keeps a simulated pod in each state for long enough that clients can see it. No I/O and no clock.

The steps of a simulated pod take no time. Without pacing, a container that exits at once would start and exit within one
status write. tests/apiserver/nodes/sequences has the states that a real kubelet reports.
"""

from __future__ import annotations

from enum import Enum, auto

from apiserver.nodes.pods.container_tracker import ContainerTracker
from apiserver.nodes.simulated.containers.behaviors import Behavior
from apiserver.nodes.simulated.containers.command_outcomes import COMMAND
from apiserver.objects import api
from apiserver.objects.semantics.restarts import should_restart

MAX_RULE_WAIT_S = 5.0
"""The longest delay of a probe that holds up a rule. A pod with a startup probe needs about as long to become ready."""


class Pace:
    """Decides when a pod may leave its state: after the state was written, and has lasted for its minimum duration.

    Attributes:
        until_s: The end of that duration.
        duration_s: That duration.
        is_paused: Whether every step waits for the end of the state. Otherwise only exits and probes do.
        is_waiting: Whether a step is due, and waits for the end of the state.
        is_published: Whether the status writer has got the state.
    """

    __slots__ = ("duration_s", "is_paused", "is_published", "is_waiting", "until_s")

    def __init__(self) -> None:
        self.until_s = 0.0
        self.duration_s = 0.0
        self.is_paused = False
        self.is_waiting = False
        self.is_published = True

    def enter_state(self, now_s: float, duration_s: float = 0.0, *, pauses: bool) -> None:
        self.until_s = now_s + duration_s
        self.duration_s = duration_s
        self.is_paused = self.is_paused or pauses
        self.is_published = False

    def try_leave_state(self, now_s: float, *, is_writing: bool) -> bool:
        """Returns whether the next step may run. If not, the caller tries again after the write, and at `until_s`."""
        self.is_waiting = not self.is_published or is_writing or now_s < self.until_s
        if not self.is_waiting:
            self.is_paused = False
        return not self.is_waiting


class Stage(Enum):
    """A state of a running container before it is ready."""

    NOT_STARTED = auto()
    NOT_READY = auto()


def find_stage_delay_s(container: api.Container, stage: Stage) -> float:
    """Returns the time after a container's start before which its probe cannot end a stage.

    As on a kubelet, the initial delay of the readiness probe counts from the start too, and not from the startup probe.
    """
    probe = container.get("startupProbe") if stage is Stage.NOT_STARTED else container.get("readinessProbe")
    if not probe:
        return 0.0
    further_successes = (probe.get("successThreshold") or 1) - 1
    return (probe.get("initialDelaySeconds") or 0) + further_successes * (probe.get("periodSeconds") or 10)


def rule_waits_for_probes(container: api.Container, behavior: Behavior) -> bool:
    """Returns whether a rule that acts at once, such as `finish()` or `evict()`, first lets the container become ready.

    Such a rule stands for a program that works, so it waits for a short delay of a probe. During a longer delay it acts
    without waiting, and the container is never ready.
    """
    evicts_at_once = behavior.eviction is not None and behavior.eviction.after_s == 0
    exits_at_once = behavior.once_for is not None and behavior.end.after_s == 0
    if not (evicts_at_once or exits_at_once):
        return False
    return 0 < max(find_stage_delay_s(container, stage) for stage in Stage) <= MAX_RULE_WAIT_S


def resume_stages(container: api.Container, status: api.ContainerStatus) -> list[Stage]:
    """Returns the stages of a restored running container that may still have to wait for a delay in its spec."""
    if status["ready"]:
        return []
    stages = [Stage.NOT_READY] if status.get("started") else [Stage.NOT_STARTED, Stage.NOT_READY]
    return [stage for stage in stages if find_stage_delay_s(container, stage) > 0]


def plan_stages(tracker: ContainerTracker, behavior: Behavior, *, shows_every_state: bool) -> list[Stage]:
    """Returns the stages of a container that has just been started, in order."""
    if shows_every_state and tracker.spec.get("startupProbe"):
        return [Stage.NOT_STARTED, Stage.NOT_READY]
    if exits_before_ready(tracker, behavior, shows_every_state=shows_every_state):
        # A sidecar that has started would make its pod Initialized.
        return [Stage.NOT_STARTED if tracker.role == "sidecar" else Stage.NOT_READY]
    if shows_every_state and tracker.spec.get("readinessProbe"):
        return [Stage.NOT_READY]
    return []


def exits_before_ready(tracker: ContainerTracker, behavior: Behavior, *, shows_every_state: bool) -> bool:
    """Returns whether a container exits at once, and must not be ready while its status says that it runs.

    One status with a ready container is enough for `kubectl rollout status` to accept a server that can never work.
    """
    end = behavior.end
    if end.after_s > 0:
        return False
    if not shows_every_state:
        return True
    if behavior.once_for is not None:  # `finish` and `fail` stand for a program that works until it exits.
        return False
    has_probe = tracker.spec.get("startupProbe") or tracker.spec.get("readinessProbe")
    if end.exit_code != 0 and (has_probe or tracker.role == "sidecar"):
        return True
    command = behavior.predictions.get(COMMAND)
    exits_by_command = command is not None and command.end == end
    return exits_by_command and should_restart(tracker.spec, end.exit_code, tracker.restart_policy)
