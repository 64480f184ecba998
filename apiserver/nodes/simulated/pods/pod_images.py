"""The image pulls of a simulated pod. An image counts as present, unless its pull fails or a rule delays it."""

from __future__ import annotations

from typing import NamedTuple

from apiserver.nodes.pods import ActionFailure, PodAction
from apiserver.nodes.reports.container_events import describe_present_image
from apiserver.nodes.runtime import full_name
from apiserver.nodes.simulated.containers.image_names import not_found
from apiserver.nodes.simulated.containers.node_images import NEVER_PULL, find_image_failure
from apiserver.nodes.simulated.faults.rule_effects import Effect
from apiserver.nodes.simulated.pods.simulated_pod import RUNTIME, SimulatedPod
from apiserver.objects import api
from kvcluster.support.configuration.settings import format_duration


class SlowPull(NamedTuple):
    """An image pull that a rule delays. It ends when the container's present `pull_s` has passed."""

    action: PodAction
    since_s: float


class PodImages:
    """Pulls the images of one pod, and records the Events about them.

    Attributes:
        slow_pull: The pull in progress. A pod has at most one.
    """

    __slots__ = ("_announced", "_pod", "_pulled", "slow_pull")

    def __init__(self, pod: SimulatedPod) -> None:
        self._pod = pod
        self.slow_pull: SlowPull | None = None
        # These are tuples because they are empty for most pods, and an empty set takes over 200 bytes.
        self._pulled: tuple[tuple[str, str], ...] = ()  # the containers whose slow pull is over, with the image
        self._announced: tuple[str, ...] = ()  # those whose next start has its Events about the image already

    def report(self) -> None:
        """Tells the state machine which images are present, and which pulls are slow."""
        machine = self._pod.machine
        machine.slow_pulls = [name for name in machine.trackers if self._is_pull_slow(name)]
        for name, tracker in machine.trackers.items():
            if name in machine.slow_pulls:
                tracker.image = ""
            elif not tracker.image and self.find_failure(name) is None:
                tracker.image = f"{RUNTIME}://{full_name(tracker.spec.get('image', ''))}"

    def find_failure(self, name: str) -> ActionFailure | None:
        """Returns why the node cannot get the image of a container, or None."""
        spec = self._pod.machine.trackers[name].spec
        node = self._pod.context.nodes.get(self._pod.node.name) or {}
        return find_image_failure(node, spec, self._pod.behaviors[name].pull_failure)

    def pull(self, action: PodAction, now_s: float) -> None:
        """Begins a slow pull, or fails the action. The state machine asks for no other pulls."""
        if action.name not in self._pod.machine.slow_pulls:
            self._pod.machine.finish(action, now_s, self._fail_pull(action))
            return
        assert self.slow_pull is None
        self.slow_pull = SlowPull(action, now_s)
        spec = self._pod.machine.trackers[action.name].spec
        if spec.get("imagePullPolicy") != "Never":
            self._pod.record_event("Normal", "Pulling", f'Pulling image "{spec.get("image", "")}"', action.name)

    def end_of(self, pull: SlowPull) -> float:
        """Returns the time at which a pull ends under the present rules."""
        return pull.since_s + self._pod.behaviors[pull.action.name].pull_s

    def try_end_slow_pull(self, now_s: float) -> bool:
        """Ends the slow pull if its time has come, or if the pod terminates. Returns whether it has ended."""
        pull = self.slow_pull
        if pull is None:
            return False
        machine, name = self._pod.machine, pull.action.name
        behavior, spec = self._pod.behaviors[name], machine.trackers[name].spec
        if not machine.is_terminating and now_s < self.end_of(pull):
            self._pod.context.on_effect(Effect.PULL_WAITS, behavior)
            return False
        self.slow_pull = None
        self._pulled += ((name, machine.trackers[name].requested_image),)
        if machine.is_terminating:
            machine.finish(pull.action, now_s, ActionFailure("", "context canceled"))
            return True
        self._pod.context.on_effect(Effect.PULL_IS_RELEASED, behavior)
        if self.find_failure(name) is not None:
            machine.finish(pull.action, now_s, self._fail_pull(pull.action, has_begun=True))
            return True
        if spec.get("imagePullPolicy") != "Never":
            self._pod.record_event(
                "Normal", "Pulled", _describe_pull(spec.get("image", ""), now_s - pull.since_s), name
            )
            self._announced += (name,)
        machine.finish(pull.action, now_s)
        return True

    def announce(self, container: api.Container) -> None:
        """Records the events for the image of a container that is about to start."""
        name, image = container["name"], container.get("image", "")
        if name in self._announced:
            self._announced = tuple(other for other in self._announced if other != name)
            return
        if not self._pod.has_start_events:
            return
        if container.get("imagePullPolicy") == "Always":
            self._pod.record_event("Normal", "Pulling", f'Pulling image "{image}"', name)
            message = _describe_pull(image, 0.0)
        else:
            message = describe_present_image(image)
        self._pod.record_event("Normal", "Pulled", message, name)

    def _is_pull_slow(self, name: str) -> bool:
        """Returns whether a rule delays the pull of a container's image. Later runs find the image on the node."""
        if not self._pod.behaviors[name].pull_s:
            return False
        tracker = self._pod.machine.trackers[name]
        if (name, tracker.spec.get("image", "")) in self._pulled:
            return False
        if self.slow_pull is not None and self.slow_pull.action.name == name:
            return True
        failure = self.find_failure(name)
        is_rejected = failure is not None and bool(failure.reason)  # such as an invalid name, which is never pulled
        is_new_image = tracker.current is None or tracker.has_outdated_image
        return is_new_image and not tracker.is_busy and not is_rejected

    def _fail_pull(self, action: PodAction, *, has_begun: bool = False) -> ActionFailure:
        """Simulates a failed image pull. Other images count as already present, unless their pull is slow."""
        failure = self.find_failure(action.name)
        image = self._pod.machine.trackers[action.name].spec.get("image", "")
        assert failure is not None
        if failure == self._pod.behaviors[action.name].pull_failure:
            self._pod.context.on_effect(Effect.PULL_FAILS, self._pod.behaviors[action.name])
        message = failure.message or not_found(image)
        if failure.reason == NEVER_PULL:
            self._pod.record_event("Warning", NEVER_PULL, message, action.name)
        elif failure.reason:
            self._pod.record_event("Warning", "InspectFailed", message, action.name)
        else:
            if not has_begun:
                self._pod.record_event("Normal", "Pulling", f'Pulling image "{image}"', action.name)
            self._pod.record_event("Warning", "Failed", f'Failed to pull image "{image}": {message}', action.name)
            if self._pod.pull_warning is not None:
                self._pod.record_event(*self._pod.pull_warning)
        return ActionFailure(failure.reason, message)


def _describe_pull(image: str, seconds: float) -> str:
    """Returns the message of the Event Pulled. A kubelet shows milliseconds."""
    milliseconds = round(seconds * 1000)
    took = f"{milliseconds}ms" if 0 < milliseconds < 1000 else format_duration(milliseconds / 1000)
    return f'Successfully pulled image "{image}" in {took} ({took} including waiting). Image size: 0 bytes.'
