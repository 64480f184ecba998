"""Records which version of its ConfigMaps and Secrets each container has started with, to find missing restarts.

A missing restart leaves no trace in the objects: the ConfigMap is new, and the pod looks like its replacement would.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import NamedTuple

from apiserver.client import Object
from apiserver.explore.differences import ObjectName
from apiserver.objects.semantics.references import find_references


class PodInput(NamedTuple):
    """A ConfigMap or Secret that a container reads.

    Attributes:
        source: The ConfigMap or Secret.
        keys: The keys that the container uses; () for all.
        is_refreshed: Whether a kubelet passes changes on to the running container, as for a volume without a subPath.
        version: The object at the container's start; None if it did not exist.
    """

    source: ObjectName
    keys: tuple[str, ...]
    is_refreshed: bool
    version: Object | None

    def is_outdated(self, objects: Mapping[ObjectName, Object]) -> bool:
        """Returns whether the data that the container uses has changed since its start."""
        return self._read(self.version) != self._read(objects.get(self.source))

    def _read(self, obj: Object | None) -> dict[str, str]:
        data = {} if obj is None else {**(obj.get("data") or {}), **(obj.get("binaryData") or {})}
        return {key: value for key, value in data.items() if not self.keys or key in self.keys}


class ContainerStart(NamedTuple):
    """The newest start of a container: its number of earlier starts, and what it has read."""

    restarts: int
    inputs: tuple[PodInput, ...]


def update_starts(
    known: Mapping[str, ContainerStart], pod: Object, objects: Mapping[ObjectName, Object]
) -> dict[str, ContainerStart]:
    """Returns the latest start of each container of a pod, by the container's name.

    A start that is not in `known` has just happened, so it is recorded with the ConfigMaps and Secrets in `objects`.
    """
    spec, status = pod["spec"], pod.get("status") or {}
    containers = {container["name"]: container for container in (*spec.get("initContainers", ()), *spec["containers"])}
    starts = dict(known)
    for reported in (*(status.get("initContainerStatuses") or ()), *(status.get("containerStatuses") or ())):
        name, restarts = reported["name"], reported.get("restartCount", 0)
        has_started = not {"running", "terminated"}.isdisjoint(reported.get("state") or ())
        if has_started and name in containers and (name not in known or known[name].restarts != restarts):
            starts[name] = ContainerStart(restarts, tuple(_find_inputs(pod, containers[name], objects)))
    return starts


def _find_inputs(pod: Object, container: Object, objects: Mapping[ObjectName, Object]) -> Iterator[PodInput]:
    volumes = {volume["name"]: volume for volume in pod["spec"].get("volumes") or ()}
    parts: list[tuple[Object, bool, str]] = [({"containers": [container]}, False, "")]
    for mount in container.get("volumeMounts") or ():
        is_refreshed = not (mount.get("subPath") or mount.get("subPathExpr"))
        parts.append(({"volumes": [volumes.get(mount["name"], {})]}, is_refreshed, mount.get("subPath", "")))
    for spec, is_refreshed, file in parts:
        for reference in find_references("Pod", {"metadata": pod["metadata"], "spec": spec}):
            if reference.kind in ("ConfigMap", "Secret"):
                source = ObjectName(reference.kind, reference.namespace, reference.name)
                keys = reference.keys or ((file,) if file else ())
                yield PodInput(source, keys, is_refreshed, objects.get(source))
