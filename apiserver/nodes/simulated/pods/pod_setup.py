"""What a simulated pod goes through before its first container: admission, a delay, volumes, devices and a sandbox."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from math import inf

from apiserver.client import ServerUnreachableError
from apiserver.errors import StatusError
from apiserver.features import is_enabled
from apiserver.nodes.pods import (
    ActionFailure,
    PodAction,
    VolumeError,
    find_hostname_problem,
    list_used_volumes,
    mount_failure,
)
from apiserver.nodes.pods.container_fields import name_used_volumes
from apiserver.nodes.runtime import RuntimeFailure, Sandbox
from apiserver.nodes.simulated.containers.behaviors import FAILED_MOUNT, FAILED_SANDBOX, Behavior
from apiserver.nodes.simulated.containers.usage import STARVED, has_too_little_memory_for_sandbox
from apiserver.nodes.simulated.faults.rule_effects import Effect
from apiserver.nodes.simulated.node.addresses import AddressesExhaustedError
from apiserver.nodes.simulated.pods.pod_images import PodImages
from apiserver.nodes.simulated.pods.simulated_pod import SimulatedPod
from apiserver.objects import api


class PodSetup:
    """Prepares one pod for its containers. It delays the pod's start by holding back the mount action.

    The `retry` argument of a method is called when a missing object appears.
    """

    __slots__ = ("_are_references_found", "_devices", "_has_checked_references", "_mount", "_pod")

    def __init__(self, pod: SimulatedPod) -> None:
        self._pod = pod
        self._mount: PodAction | None = None  # waits until the pod may start
        self._has_checked_references = False  # for `report_waiting`, since the last change of a referenced object
        self._are_references_found = False  # whether that check has found them all
        self._devices: Mapping[str, list[api.ResourceStatus]] = {}

    def admit(self, pod: api.Pod) -> None:
        """Rejects a new pod that does not fit its node, and skips the mount action if it would do nothing."""
        rejection = self._pod.context.find_rejection(pod)
        if rejection is not None:
            self._pod.machine.reject(rejection)
        may_fail = self._pod.context.references.has_volumes(pod) or self._find_setup_failure(FAILED_MOUNT)
        self._pod.machine.has_volumes = not (self.start_delay_s or may_fail)

    def restore(self, statuses: Mapping[str, api.ContainerStatus]) -> None:
        """Restores a finished setup from the statuses of the containers, by name."""
        self._devices = {
            name: container_status["allocatedResourcesStatus"]
            for name, container_status in statuses.items()
            if "allocatedResourcesStatus" in container_status
        }
        machine = self._pod.machine
        machine.has_volumes = not any(map(machine.awaits_new_volumes, machine.of_role("ephemeral")))

    # ------------------------------------------------------------------------------------------------ the delay

    def hold_mount(self, mount: PodAction) -> None:
        self._mount = mount

    def release_mount(self, now_s: float) -> PodAction | None:
        """Ends the wait and returns the mount action, if the delay is over or the pod was deleted."""
        if not self._pod.machine.is_deleted and now_s < self.start_s:
            return None
        mount, self._mount = self._mount, None
        return mount

    @property
    def is_waiting(self) -> bool:
        return self._mount is not None

    @property
    def start_s(self) -> float:
        """The time at which the delay is over."""
        return self._pod.machine.started_s + self.start_delay_s

    @property
    def start_delay_s(self) -> float:
        """How long the pod waits before it gets its sandbox; inf while a rule holds it."""
        return max(
            self._pod.context.delays.pod_start_s, *(behavior.start_s for behavior in self._pod.behaviors.values())
        )

    def report_waiting(self, images: PodImages) -> list[Behavior]:
        """Reports the containers that keep the pod from starting. A shorter delay of another container has no effect.

        Neither has a finite delay while the pod could not start anyway, because an image or an object that it needs is missing.
        The cluster's usual delay is left out, so that a verdict does not depend on `delays`.

        Returns the behaviors whose report needs API requests. The caller passes them to `check_references`.
        """
        delay_s = max(behavior.start_s for behavior in self._pod.behaviors.values())
        waiting = [
            behavior
            for behavior in self._pod.behaviors.values()
            if behavior.start_s == delay_s and "start_s" in behavior.set_by
        ]
        if not waiting or delay_s == 0:
            return []

        if delay_s == inf:  # `hold` counts once a pod has taken it
            self._report_waits(waiting)
            return []
        for name in self._pod.machine.trackers:
            # A pull that a rule makes fail is the next step of the test, and no obstacle.
            if "pull_failure" not in self._pod.behaviors[name].set_by and images.find_failure(name) is not None:
                return []

        pod, references = self._pod.machine.pod, self._pod.context.references
        specs = [tracker.spec for tracker in self._pod.machine.trackers.values()]
        needs_objects = references.has_volumes(pod) or any(map(references.has_env_references, specs))
        if self._are_references_found or not needs_objects:
            self._report_waits(waiting)
        elif not self._has_checked_references:
            self._has_checked_references = True
            return waiting
        return []

    async def check_references(self, pod: api.Pod, waiting: list[Behavior], retry: Callable[[], None]) -> bool:
        """Reports `waiting` if all objects that the pod needs exist. Returns False if a request failed."""
        try:
            await self._pod.context.references.check_references(pod, retry)
        except RuntimeFailure:
            return True
        except StatusError, ServerUnreachableError:
            self._has_checked_references = False
            return False
        self._are_references_found = True
        self._report_waits(waiting)
        return True

    def on_reference_change(self) -> None:
        self._has_checked_references = False

    @property
    def awaits_references(self) -> bool:
        """Whether the pod is delayed, and a check has not found all objects that it needs."""
        return self._mount is not None and self._has_checked_references and not self._are_references_found

    def _report_waits(self, waiting: list[Behavior]) -> None:
        for behavior in waiting:
            self._pod.context.on_effect(Effect.WAITS, behavior)

    # ------------------------------------------------------------------------------------------------ the steps

    def try_finish_mount(self, mount: PodAction, now_s: float) -> bool:
        """Finishes the mount action if that needs no API request. Otherwise returns False, and the caller runs `mount`."""
        machine, references = self._pod.machine, self._pod.context.references
        volumes = list_used_volumes(machine.pod)
        if volumes and not machine.is_deleted and (cause := self._fail_setup(FAILED_MOUNT)):
            error = mount_failure(volumes[0], VolumeError(cause))
            machine.finish(mount, now_s, ActionFailure(error.reason, error.message))
            return True
        if machine.is_deleted or not references.has_volumes(machine.pod):
            machine.finish(mount, now_s)
            return True
        return False

    async def mount(self, retry: Callable[[], None]) -> None:
        """Simulates mounting the pod's volumes and preparing its devices. Raises as `check_volumes` does."""
        machine = self._pod.machine
        pod = machine.pod
        if machine.sandbox is not None:  # An ephemeral container needs more. The sources of the others may be gone.
            mounted = name_used_volumes(tracker.spec for tracker in machine.of_role("init", "sidecar", "main"))
            volumes = [volume for volume in pod["spec"].get("volumes") or () if volume["name"] not in mounted]
            pod = {**pod, "spec": {**pod["spec"], "volumes": volumes}}
        self._devices = await self._pod.context.references.check_volumes(pod, self._pod.node, retry)
        warning = await self._pod.context.references.check_pull_secrets(pod)
        if is_enabled("PullSecretWarningNeedsFailure"):
            self._pod.pull_warning = warning
        elif warning:
            self._pod.record_event(*warning)

    def add_device_health(self, status: api.PodStatus) -> None:
        """Adds the prepared devices and their health to the containers in `status`."""
        if self._devices and "containerStatuses" in status and is_enabled("ResourceHealthStatus"):
            statuses: list[api.ContainerStatus] = [
                {**container_status, "allocatedResourcesStatus": self._devices[container_status["name"]]}
                if self._devices.get(container_status["name"])
                else container_status
                for container_status in status["containerStatuses"]
            ]
            status["containerStatuses"] = self._pod.node.devices.with_health(statuses)

    def create_sandbox(self, action: PodAction, now_s: float) -> Sandbox | ActionFailure:
        """Returns a sandbox with an address, or why the pod gets none."""
        if cause := self._fail_setup(FAILED_SANDBOX) or find_hostname_problem(self._pod.machine.pod):
            return ActionFailure("", cause)
        if has_too_little_memory_for_sandbox(self._pod.machine.pod["spec"]):
            return ActionFailure("", f"rpc error: code = Unknown desc = {STARVED}")
        metadata = self._pod.machine.pod["metadata"]
        uid, is_on_host = metadata["uid"], self._pod.machine.pod["spec"].get("hostNetwork")
        node = self._pod.node
        allocate = node.pods.allocate_new if action.attempt else node.pods.allocate
        try:
            address = node.address if is_on_host else allocate(uid)
        except AddressesExhaustedError as error:
            return ActionFailure("", str(error))
        if node.lost_sandboxes:
            node.lost_sandboxes -= {uid}
        id = self._pod.sandbox_id
        sandbox = Sandbox(id, metadata["name"], metadata["namespace"], uid, address, True, now_s, action.attempt)
        for behavior in self._pod.behaviors.values():
            if len(behavior.set_by.get("start_s", ())) > 1:
                self._pod.context.on_effect(Effect.IS_RELEASED, behavior)
            if len(behavior.set_by.get("pull_s", ())) > 1 and not behavior.pull_s:
                self._pod.context.on_effect(Effect.PULL_IS_RELEASED, behavior)
        return sandbox

    def _find_setup_failure(self, reason: str) -> Behavior | None:
        """Returns a behavior by which the step fails whose Event has this reason, or None."""
        for behavior in self._pod.behaviors.values():
            if behavior.setup_failure is not None and behavior.setup_failure.reason == reason:
                return behavior
        return None

    def _fail_setup(self, reason: str) -> str:
        """Returns the cause if a rule makes this step fail, and reports that as the rule's effect. Otherwise returns ""."""
        behavior = self._find_setup_failure(reason)
        if behavior is None or behavior.setup_failure is None:
            return ""
        self._pod.context.on_effect(Effect.SETUP_FAILS, behavior)
        return behavior.setup_failure.message
