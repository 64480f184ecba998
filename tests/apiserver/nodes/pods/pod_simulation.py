"""Simulates the container runtime for the state machine of one pod (PodStateMachine), in virtual time."""

from __future__ import annotations

import json
from collections.abc import Callable
from typing import NamedTuple

from apiserver.client import Object
from apiserver.nodes.pods.actions import ActionFailure, PodAction
from apiserver.nodes.pods.container_tracker import RESOURCES
from apiserver.nodes.pods.pod_report import HostInfo, build_status
from apiserver.nodes.pods.state_machine import PodStateMachine
from apiserver.nodes.runtime import Container, Sandbox
from tests.helpers import builders

START_S = 1_700_000_000.0


class Behavior(NamedTuple):
    """The behavior of a container.

    Attributes:
        runs_s: How long it runs, or None to run until it is stopped.
        stops_s: How long it continues after SIGTERM.
        hook_s: The duration of its hooks.
        probes: Returns whether a probe succeeds, given its kind and the seconds since the container's start.
        fails: Returns the ActionFailure of an action or None, given its verb and attempt.
    """

    runs_s: float | None = None
    exit_code: int = 0
    stops_s: float = 0.0
    probes: Callable[[str, float], bool] = lambda kind, age_s: True
    hook_s: float = 0.0
    fails: Callable[[str, int], ActionFailure | None] = lambda verb, attempt: None


class PodSimulation:
    """Runs each action at once, unless the Behavior of its container says otherwise.

    Attributes:
        done: All actions so far, with their times.
        killed: The containers that did not exit in time, with the times of their SIGKILL.
    """

    def __init__(self, pod: Object, **behaviors: Behavior) -> None:
        self.now_s = START_S
        self.behaviors = behaviors
        self.sandboxes: list[Sandbox] = []
        self.containers: dict[str, Container] = {}
        self.done: list[tuple[float, PodAction]] = []
        self.killed: list[tuple[str, float]] = []
        self.is_removed = False
        self._later: list[tuple[float, Callable[[], None]]] = []
        self.state_machine = PodStateMachine(pod, self.now_s)
        self.settle()

    # ---- reading

    @property
    def status(self) -> Object:
        return build_status(self.state_machine, HostInfo("10.0.0.1", "fake"), self.now_s)

    def verbs(self, *verbs: str) -> list[str]:
        """Returns the actions with these verbs so far, such as "start web"."""
        return [f"{action.verb} {action.name or action.id}".strip() for _, action in self.done if action.verb in verbs]

    def times(self, verb: str, name: str) -> list[float]:
        """Returns the times of these actions, in seconds since the start."""
        return [at_s - START_S for at_s, action in self.done if (action.verb, action.name) == (verb, name)]

    def state(self, name: str) -> str:
        """Returns the container's state in the pod's status: "running", "waiting: REASON" or "terminated: REASON"."""
        fields = ("containerStatuses", "initContainerStatuses", "ephemeralContainerStatuses")
        found = next(each for field in fields for each in self.status.get(field, ()) if each["name"] == name)
        ((kind, details),) = found["state"].items()
        return f"{kind}: {details['reason']}" if "reason" in details else kind

    @property
    def events(self) -> list[str]:
        return [f"{event.reason}: {event.message}" for event in self.state_machine.events]

    @property
    def running(self) -> set[str]:
        return {each.name for each in self.containers.values() if each.state == "running"}

    # ---- changing

    def advance(self, seconds: float) -> None:
        """Advances the time. Everything that is due meanwhile happens at its exact time."""
        until_s = self.now_s + seconds
        while True:
            due = [at_s for at_s, _ in self._later]
            due += [self.state_machine.due_s] if self.state_machine.due_s is not None else []
            next_s = min(due, default=until_s + 1)
            if next_s > until_s:
                break
            assert next_s >= self.now_s
            self.now_s = next_s
            self.settle()
        self.now_s = until_s

    def settle(self) -> None:
        """Runs actions until the state machine returns no more at this time."""
        for _ in range(1000):
            due = [each for each in self._later if each[0] <= self.now_s]
            self._later = [each for each in self._later if each[0] > self.now_s]
            for _, call in due:
                call()
            self._show_containers()
            actions = [] if self.is_removed else self.state_machine.advance(self.now_s)
            for action in actions:
                self.done.append((self.now_s, action))
                self._execute(action)
            if not actions and not due:
                return
        raise AssertionError(f"the state machine returns more and more actions: {self.done[-10:]}")

    def _show_containers(self) -> None:
        self.state_machine.on_runtime_change(self.sandboxes, list(self.containers.values()), self.now_s)

    def delete(self, grace_s: int = 30) -> None:
        metadata = {
            **self.state_machine.pod["metadata"],
            "deletionTimestamp": "now",
            "deletionGracePeriodSeconds": grace_s,
        }
        self.state_machine.update({**self.state_machine.pod, "metadata": metadata})
        self.settle()

    def restart_kubelet(self) -> None:
        """Starts a new state machine from the pod's status and the containers. Call `settle` to run its first actions."""
        self.state_machine = PodStateMachine({**self.state_machine.pod, "status": self.status}, self.now_s)
        self.done = []
        self._show_containers()

    def lose_containers(self) -> None:
        """Removes all containers without an event, as if the node had been switched off."""
        self.sandboxes, self.containers = [], {}
        self.settle()

    # ---- the runtime

    def _execute(self, action: PodAction) -> None:
        behavior = self.behaviors.get(action.name, Behavior())
        failure = behavior.fails(action.verb, action.attempt)
        if failure is not None:
            self._finish(action, failure)
        elif action.verb == "run_sandbox":
            id = f"sandbox-{action.attempt}"
            self.sandboxes.append(Sandbox(id, "", "", "", "10.0.0.9", True, self.now_s, action.attempt))
            self._finish(action)
        elif action.verb in ("stop_sandbox", "remove_sandbox"):
            self.sandboxes = [each._replace(is_ready=each.is_ready and each.id != action.id) for each in self.sandboxes]
            self._finish(action)
        elif action.verb == "start":
            id = f"{action.name}-{len(self.done)}"
            sandbox = self.sandboxes[-1]
            assert sandbox.is_ready
            resources = self.state_machine.size.allocated_resources(self.state_machine.trackers[action.name])
            self.containers[id] = Container(
                id, sandbox.id, action.name, action.attempt, "running", started_s=self.now_s,
                annotations={RESOURCES: json.dumps(resources)},
            )  # fmt: skip
            if behavior.runs_s is not None:
                self._after(behavior.runs_s, lambda: self.exit(id, behavior.exit_code))
            self._finish(action)
        elif action.verb == "stop":
            if behavior.stops_s < action.time_s:
                self._after(behavior.stops_s, lambda: self.exit(action.id, 143))
            else:
                self._after(action.time_s, lambda: self._kill(action.id))
            self._finish(action)
        elif action.verb == "probe":
            age_s = self.now_s - self.containers[action.id].started_s
            is_well = behavior.probes(action.detail, age_s)
            self._finish(action, None if is_well else ActionFailure("", "HTTP probe failed with statuscode: 500"))
        elif action.verb == "hook":
            self._after(behavior.hook_s, lambda: self._finish(action))
        elif action.verb == "remove_container":
            del self.containers[action.id]
            self._finish(action)
        else:
            self.is_removed = self.is_removed or action.verb == "remove_pod"
            self._finish(action, "image-1" if action.verb == "pull" else None)

    def _finish(self, action: PodAction, result: ActionFailure | str | None = None) -> None:
        self._show_containers()
        self.state_machine.finish(action, self.now_s, result)

    def _after(self, delay_s: float, call: Callable[[], None]) -> None:
        self._later.append((self.now_s + delay_s, call))

    def _kill(self, id: str) -> None:
        if self.containers[id].state == "running":
            self.killed.append((self.containers[id].name, self.now_s - START_S))
            self.exit(id, 137)

    def exit(self, id: str, exit_code: int) -> None:
        container = self.containers.get(id)
        if container is not None and container.state == "running":
            self.containers[id] = container._replace(state="exited", exit_code=exit_code, finished_s=self.now_s)


def shop_pod(*containers: Object, **spec: object) -> Object:
    """Returns a pod with these containers, by default one named "web"."""
    containers = containers or (builders.container("web", "web:1"),)
    return builders.pod("shop", metadata={"uid": "u1", "generation": 1}, containers=list(containers), **spec)
