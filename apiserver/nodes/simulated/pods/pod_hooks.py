"""The postStart and preStop hooks of a simulated pod."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from math import inf
from typing import NamedTuple

from apiserver.nodes.pods import ActionFailure, PodAction
from apiserver.nodes.pods.probing import hook_of
from apiserver.nodes.reports.assumptions import Outcome, build_assumption
from apiserver.nodes.runtime import Container
from apiserver.nodes.simulated.containers.behaviors import SUCCESS
from apiserver.nodes.simulated.containers.command_outcomes import Exit
from apiserver.nodes.simulated.pods.simulated_pod import SimulatedPod
from apiserver.nodes.simulated.pods.step_timers import Due
from apiserver.nodes.stand_ins import StandIn
from apiserver.objects import api


class RunningHook(NamedTuple):
    """A hook with its predicted end and result. `end_s` is inf if it never ends."""

    end_s: float
    action: PodAction
    failure: ActionFailure | None
    duration_s: float


class PodHooks:
    """The running hooks of one pod."""

    __slots__ = ("_pod", "_real", "_running")

    def __init__(self, pod: SimulatedPod) -> None:
        self._pod = pod
        self._running: list[RunningHook] = []
        self._real: tuple[tuple[PodAction, StandIn], ...] = ()  # the hooks that the owner of a process runs

    def run(self, action: PodAction, now_s: float) -> None:
        """Simulates a hook, unless the container has a real process.

        A sleep action takes its configured time, a command that is predicted to fail returns an error, and other hooks succeed at
        once.
        """
        container = self._pod.machine.trackers[action.name].spec
        handler, end = hook_of(container, action.detail), SUCCESS
        stand_in = self._pod.find_stand_in(action.name)
        # An operator's process follows only the termination of its pod, and its owner answers for its postStart hook.
        if stand_in is not None and (stand_in.command is not None or self._pod.machine.is_terminating):
            stand_in.is_stopping |= action.detail == "preStop"
            if stand_in.calls_hooks and "sleep" not in handler:
                self._real += ((action, stand_in),)
                if action.detail == "preStop":
                    stand_in.begin_pre_stop(action.time_s)
                return
        if prediction := self._pod.behaviors[action.name].predictions.get(action.detail):
            end = prediction.end
        if "sleep" in handler:
            end = Exit(float(handler["sleep"].get("seconds") or 0))
        timeout_s = action.time_s or inf
        has_failed = end.exit_code != 0 or end.after_s > timeout_s
        failure = ActionFailure("", "") if has_failed else None
        duration_s = min(end.after_s, timeout_s)
        self._running.append(RunningHook(now_s + duration_s, action, failure, duration_s))

    def update_post_start(self, name: str, containers: Mapping[str, Container]) -> None:
        """Predicts the running postStart hook of a container again, because it may wait for a Service."""
        hooks = (action for _, action, _, _ in self._running if action.name == name and action.detail == "postStart")
        running = [action for action in hooks if action.id in containers]
        self._running = [hook for hook in self._running if hook.action not in running]
        for action in running:
            self.run(action, containers[action.id].started_s)

    def finish_due(self, now_s: float) -> list[PodAction]:
        """Reports the hooks whose time has come to the state machine, and returns their actions."""
        for action, stand_in in self._real:
            if action.detail in stand_in.hook_results or stand_in.exit_code is not None:
                self._real = tuple(other for other in self._real if other[0] is not action)
                failure = ActionFailure("", "") if stand_in.hook_results.get(action.detail) else None
                self._pod.machine.finish(action, now_s, failure)
                return [action]
        if not self._running:
            return []
        ended = [hook for hook in self._running if hook.end_s <= now_s]
        self._running = [hook for hook in self._running if hook.end_s > now_s]
        for _, action, failure, _ in ended:
            self._pod.machine.finish(action, now_s, failure)
            if action.detail == "postStart" and failure is not None:
                self._record_failed_post_start(action.name)
        return [hook.action for hook in ended]

    def list_due(self) -> Iterator[Due]:
        for hook in self._running:
            yield Due(hook.end_s, hook.duration_s)

    def list_finite(self) -> list[PodAction]:
        """Returns the actions of the hooks that will end by themselves."""
        return [hook.action for hook in self._running if hook.end_s < inf]

    def _record_failed_post_start(self, name: str) -> None:
        """Records the failure of a postStart hook, which stops its container, if that failure rests on an assumption."""
        prediction = self._pod.behaviors[name].predictions.get("postStart")
        if prediction is not None and prediction.assumptions:
            pod, spec = self._pod.machine.pod, self._pod.machine.trackers[name].spec
            hook: api.Container = {**spec, "command": spec["lifecycle"]["postStart"]["exec"]["command"], "args": []}
            self._pod.context.assumptions.add(build_assumption(pod, hook, Outcome.FAILS), pod["metadata"]["name"])
