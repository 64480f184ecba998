"""The desired and allocated resources of a pod and its containers, for in-place resizes. No I/O.

The kubelet sets `rejection` while a resize does not fit on the node. The containers then keep their resources.
Upstream: pkg/kubelet/allocation and pkg/kubelet/kuberuntime.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from apiserver.client import Object
from apiserver.nodes.pods.actions import PodEvent
from apiserver.nodes.pods.container_life import POD, ContainerLife
from apiserver.nodes.reports import ResizeRejection, Resizing, reported_resources


class PodSize:
    """The resources of one pod. `lives` has the state of its containers by name."""

    def __init__(self, pod: Object, lives: Mapping[str, ContainerLife]) -> None:
        self.update(pod)
        self.rejection: ResizeRejection | None = None
        self.resizing = Resizing(pod)
        self._lives = lives

    def update(self, pod: Object) -> None:
        """Called when the pod has changed in the API."""
        spec, shared = pod["spec"], pod["spec"].get("resources")
        containers = [each for field in ("initContainers", "containers") for each in spec.get(field) or ()]
        self.pod = pod
        self._wanted = {
            each["name"]: {**(each.get("resources") or {}), **({POD: shared} if shared else {})} for each in containers
        }

    @property
    def is_resized(self) -> bool:
        """Whether the spec has other resources than the containers, including those that wait for a restart."""
        lives = [life for life in self._lives.values() if life.current is not None]
        return any(
            life.resources != self._wanted.get(life.name, {}) for life in lives if life.is_running or life.is_restarted
        )

    @property
    def granted_pod(self) -> Object:
        """The pod, with the resources that the node gives it."""
        if self.rejection is None:
            return self.pod
        spec = dict(self.pod["spec"])
        for field in ("initContainers", "containers"):
            if spec.get(field):
                spec[field] = [{**each, "resources": self.granted(self._lives[each["name"]])} for each in spec[field]]
        if spec.get("resources"):
            held = [life.resources[POD] for life in self._running() if POD in life.resources]
            spec["resources"] = held[0] if held else spec["resources"]
        return {**self.pod, "spec": spec}

    def granted(self, life: ContainerLife) -> Object:
        """The resources that the node gives a container."""
        is_kept = self.rejection is not None and life.current is not None
        return life.resources if is_kept else self._wanted.get(life.name, {})

    def follow(self) -> Iterator[PodEvent]:
        """The events about resizes since the last call."""
        is_done = all(life.resources == self.granted(life) for life in self._running())
        for event in self.resizing.follow(self.pod, self.rejection, is_done=is_done):
            yield PodEvent(*event)

    def fail(self, error: str) -> PodEvent:
        """Called when a running container could not be resized."""
        return PodEvent(*self.resizing.fail(self.pod, error))

    def _running(self) -> Iterator[ContainerLife]:
        """The containers that run, or that are restarted to get other resources."""
        return (life for life in self._lives.values() if life.is_running or life.kill_by_s is not None)


def adopt_size(pod: Object, status: Object) -> Object:
    """The status of a container that an earlier kubelet has written, with the pod's own resources in its `resources`."""
    if not pod["spec"].get("resources") or status.get("resources") is None:
        return status
    return {**status, "resources": {**status["resources"], POD: reported_resources(pod)}}
