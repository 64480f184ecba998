"""ImageLocality: prefers nodes that already have the pod's images, if these are large.

The size of an image is multiplied by the share of nodes that have it, so that a single node with the image does not get all pods.

The size thresholds are kube-scheduler's.

Upstream: pkg/scheduler/framework/plugins/imagelocality.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Hashable, Iterable, Mapping
from typing import Any

from apiserver.scheduler.framework import MAX_NODE_SCORE, SUCCESS, Status
from apiserver.scheduler.node_info import NodeInfo
from apiserver.scheduler.pod_info import PodInfo

MIN_BYTES, MAX_BYTES_PER_CONTAINER = 23 * 1024 * 1024, 1000 * 1024 * 1024
"""Upstream's minThreshold and maxContainerThreshold. Less than the first scores 0, and more than the second 100."""


def _images(pod: PodInfo) -> tuple[str, ...]:
    """Returns the image of each container with a tag, as nodes report images."""
    containers = [*(pod.spec.get("initContainers") or ()), *(pod.spec.get("containers") or ())]
    names = [container.get("image") or "" for container in containers]
    return tuple(name if name.rfind(":") > name.rfind("/") else f"{name}:latest" for name in names)


class ImageTracker:
    """Tracks the pod's images on nodes. A node's group is the size of each image there, or 0 if it is absent."""

    filters = False

    def __init__(self, images: tuple[str, ...]) -> None:
        self._images = images
        self._sizes: dict[str, tuple[int, ...]] = {}
        self._nodes: Counter[int] = Counter()  # the number of nodes that have each image, by image index

    def copy_for(self, pod: PodInfo) -> ImageTracker:
        clone = ImageTracker(self._images)
        clone._sizes, clone._nodes = self._sizes.copy(), self._nodes.copy()
        return clone

    def add_node(self, node: NodeInfo) -> None:
        known = {
            name: int(image.get("sizeBytes") or 0)
            for image in (node.node.get("status") or {}).get("images") or ()
            for name in image.get("names") or ()
            if name in self._images
        }
        self._sizes[node.name] = tuple(known.get(name, 0) for name in self._images) if known else ()
        for index, size in enumerate(self._sizes[node.name]):
            self._nodes[index] += size > 0

    def remove_node(self, name: str) -> None:
        self._nodes.subtract(index for index, size in enumerate(self._sizes.pop(name, ())) if size)

    def add_pod(self, pod: PodInfo, node_name: str) -> None:
        """Does nothing, because pods do not affect the score."""

    def remove_pod(self, pod: PodInfo, node_name: str) -> None:
        """Does nothing, because pods do not affect the score."""

    def group(self, node_name: str) -> tuple[int, ...]:
        return self._sizes[node_name]

    def filter(self, group: tuple[int, ...]) -> Status:
        return SUCCESS

    def score(self, groups: Mapping[tuple[int, ...], int]) -> dict[Any, int]:
        if not any(groups):
            return {}
        max_bytes = MAX_BYTES_PER_CONTAINER * len(self._images)
        scores = {}
        for sizes in groups:
            total = sum(int(size * (self._nodes[index] / len(self._sizes))) for index, size in enumerate(sizes))
            scores[sizes] = (
                MAX_NODE_SCORE * (min(max(total, MIN_BYTES), max_bytes) - MIN_BYTES) // (max_bytes - MIN_BYTES)
            )
        return scores


class ImageLocality:
    name = "ImageLocality"
    events = ()

    def sign(self, pod: PodInfo) -> Hashable:
        return _images(pod)

    def track(self, pod: PodInfo, topology_keys: Iterable[str]) -> ImageTracker:
        return ImageTracker(_images(pod))
