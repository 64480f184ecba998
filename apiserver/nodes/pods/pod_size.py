"""The desired and allocated resources of a pod and its containers, for in-place resizes. No I/O.

The kubelet sets `rejection` while a resize does not fit on the node. The containers then keep their resources.
Upstream: pkg/kubelet/allocation and pkg/kubelet/kuberuntime.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import TypedDict

from apiserver.client import AnyObject
from apiserver.nodes.pods.actions import PodEvent
from apiserver.nodes.pods.container_tracker import POD, ContainerTracker
from apiserver.nodes.reports.admit import ResizeRejection
from apiserver.nodes.reports.resizing import Resizing, reported_resources
from apiserver.objects import api
from apiserver.objects.meta import format_quantity, parse_quantity, quantity_format


class _WithPodLevel(TypedDict, total=False):
    """The resources of a container, with the key POD. Other modules see them as ResourceRequirements."""

    claims: list[api.CoreV1ResourceClaim]
    limits: dict[str, str]
    requests: dict[str, str]
    pod: AnyObject


class PodSize:
    """The resources of one pod. `trackers` has the state of its containers by name."""

    def __init__(self, pod: api.Pod, trackers: Mapping[str, ContainerTracker]) -> None:
        self.update(pod)
        self.rejection: ResizeRejection | None = None
        self.resizing = Resizing(pod)
        self._trackers = trackers

    def update(self, pod: api.Pod) -> None:
        """Handles an update of the pod in the API."""
        spec, shared = pod["spec"], pod["spec"].get("resources")
        containers: list[api.Container] = [*(spec.get("initContainers") or ()), *(spec.get("containers") or ())]
        self.pod = pod
        self._desired: dict[str, _WithPodLevel] = {}
        for container in containers:
            own = container.get("resources") or {}
            self._desired[container["name"]] = {**own, POD: shared} if shared else {**own}

    @property
    def has_pending_resize(self) -> bool:
        """Whether the spec's resources differ from those of the containers, including any that wait for a restart."""
        trackers = [tracker for tracker in self._trackers.values() if tracker.current is not None]
        return any(
            tracker.resources != self._desired.get(tracker.name, {})
            for tracker in trackers
            if tracker.is_running or tracker.may_start
        )

    @property
    def allocated_pod(self) -> api.Pod:
        """The pod with its allocated resources."""
        if self.rejection is None:
            return self.pod
        spec = self.pod["spec"].copy()
        for field in ("initContainers", "containers"):
            if spec.get(field):
                spec[field] = [
                    {**container, "resources": self.allocated_resources(self._trackers[container["name"]])}
                    for container in spec[field]
                ]
        if spec.get("resources"):
            allocated = [pod_level_of(tracker.resources) for tracker in self._running() if POD in tracker.resources]
            spec["resources"] = allocated[0] if allocated else spec["resources"]
        return {**self.pod, "spec": spec}

    def allocated_resources(self, tracker: ContainerTracker) -> api.ResourceRequirements:
        """Returns the resources that are allocated to a container."""
        is_kept = self.rejection is not None and tracker.current is not None
        return tracker.resources if is_kept else self._desired.get(tracker.name, {})

    def new_events(self) -> Iterator[PodEvent]:
        """Yields the resize events since the last call."""
        is_done = all(tracker.resources == self.allocated_resources(tracker) for tracker in self._running())
        for event in self.resizing.update(self.pod, self.rejection, is_done=is_done):
            yield PodEvent(*event)

    def fail(self, error: str) -> list[PodEvent]:
        """Records that a running container could not be resized, and returns the events."""
        return [PodEvent(*event) for event in self.resizing.fail(self.pod, error)]

    def _running(self) -> Iterator[ContainerTracker]:
        """Returns the containers that are running, or are being restarted for a resize."""
        return (
            tracker for tracker in self._trackers.values() if tracker.is_running or tracker.kill_deadline_s is not None
        )


def with_pod_resources(pod: api.Pod, status: api.ContainerStatus) -> api.ContainerStatus:
    """Adds the pod-level resources to a container status that an earlier kubelet has written."""
    if not pod["spec"].get("resources") or status.get("resources") is None:
        return status
    resources: _WithPodLevel = {**status["resources"], POD: reported_resources(pod)}
    return {**status, "resources": resources}


def as_in_runtime(resources: api.ResourceRequirements) -> api.ResourceRequirements:
    """Returns the resources for the status of a running container, in which a memory limit of 64M reads 62500Ki."""
    own = without_pod_level(resources)
    limit = (own.get("limits") or {}).get("memory")
    if limit is not None and not limit.endswith("i") and parse_quantity(limit) % 1024 == 0:
        own["limits"] = {**own["limits"], "memory": format_quantity(parse_quantity(limit), quantity_format("1Ki"))}
    return own


def as_in_spec(container: api.Container, resources: api.ResourceRequirements) -> api.ResourceRequirements:
    """Undoes `as_in_runtime` in resources that an earlier kubelet has reported, so that they do not look like a resize."""
    wanted = ((container.get("resources") or {}).get("limits") or {}).get("memory")
    limit = (resources.get("limits") or {}).get("memory")
    if wanted is None or limit is None or limit == wanted or parse_quantity(limit) != parse_quantity(wanted):
        return resources
    return {**resources, "limits": {**resources["limits"], "memory": wanted}}


def pod_level_of(resources: AnyObject) -> api.ResourceRequirements:
    """Returns the pod-level resources that those of a container include, or {}."""
    return resources.get(POD) or {}


def without_pod_level(resources: api.ResourceRequirements) -> api.ResourceRequirements:
    """Returns a copy of a container's resources as the API has them."""
    own: _WithPodLevel = {**resources}
    own.pop(POD, None)
    return own
