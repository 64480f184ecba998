"""The desired and allocated resources of a pod and its containers, for in-place resizes. No I/O.

The kubelet sets `rejection` while a resize does not fit on the node. The containers then keep their resources.
Upstream: pkg/kubelet/allocation and pkg/kubelet/kuberuntime.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from apiserver.client import Object
from apiserver.nodes.pods.actions import PodEvent
from apiserver.nodes.pods.container_tracker import POD, ContainerTracker
from apiserver.nodes.reports.admit import ResizeRejection
from apiserver.nodes.reports.resizing import Resizing, reported_resources


class PodSize:
    """The resources of one pod. `trackers` has the state of its containers by name."""

    def __init__(self, pod: Object, trackers: Mapping[str, ContainerTracker]) -> None:
        self.update(pod)
        self.rejection: ResizeRejection | None = None
        self.resizing = Resizing(pod)
        self._trackers = trackers

    def update(self, pod: Object) -> None:
        """Handles an update of the pod in the API."""
        spec, shared = pod["spec"], pod["spec"].get("resources")
        containers = [container for field in ("initContainers", "containers") for container in spec.get(field) or ()]
        self.pod = pod
        self._desired = {
            container["name"]: {**(container.get("resources") or {}), **({POD: shared} if shared else {})}
            for container in containers
        }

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
    def allocated_pod(self) -> Object:
        """The pod with its allocated resources."""
        if self.rejection is None:
            return self.pod
        spec = dict(self.pod["spec"])
        for field in ("initContainers", "containers"):
            if spec.get(field):
                spec[field] = [
                    {**container, "resources": self.allocated_resources(self._trackers[container["name"]])}
                    for container in spec[field]
                ]
        if spec.get("resources"):
            allocated = [tracker.resources[POD] for tracker in self._running() if POD in tracker.resources]
            spec["resources"] = allocated[0] if allocated else spec["resources"]
        return {**self.pod, "spec": spec}

    def allocated_resources(self, tracker: ContainerTracker) -> Object:
        """Returns the resources that are allocated to a container."""
        is_kept = self.rejection is not None and tracker.current is not None
        return tracker.resources if is_kept else self._desired.get(tracker.name, {})

    def new_events(self) -> Iterator[PodEvent]:
        """Yields the resize events since the last call."""
        is_done = all(tracker.resources == self.allocated_resources(tracker) for tracker in self._running())
        for event in self.resizing.update(self.pod, self.rejection, is_done=is_done):
            yield PodEvent(*event)

    def fail(self, error: str) -> PodEvent:
        """Records that a running container could not be resized, and returns the event."""
        return PodEvent(*self.resizing.fail(self.pod, error))

    def _running(self) -> Iterator[ContainerTracker]:
        """Returns the containers that are running, or are being restarted for a resize."""
        return (
            tracker for tracker in self._trackers.values() if tracker.is_running or tracker.kill_deadline_s is not None
        )


def with_pod_resources(pod: Object, status: Object) -> Object:
    """Adds the pod-level resources to a container status that an earlier kubelet has written."""
    if not pod["spec"].get("resources") or status.get("resources") is None:
        return status
    return {**status, "resources": {**status["resources"], POD: reported_resources(pod)}}
