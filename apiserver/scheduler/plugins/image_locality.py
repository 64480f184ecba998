"""ImageLocality: prefers nodes that already have the pod's images, if these are large.

The size of an image is multiplied by the share of nodes that have it, so that a single node with the image does not get all pods.

The size thresholds are kube-scheduler's.

Upstream: pkg/scheduler/framework/plugins/imagelocality.
"""

from __future__ import annotations

from collections.abc import Hashable

from apiserver.features import is_enabled
from apiserver.objects import api
from apiserver.scheduler.cache.cache import Cache
from apiserver.scheduler.cache.node_index import NodeIndex
from apiserver.scheduler.cache.node_sets import NodeSet, add_nodes, add_up, union
from apiserver.scheduler.cache.pod_info import PodInfo
from apiserver.scheduler.framework import MAX_NODE_SCORE, Reads
from apiserver.scheduler.runtime.plugin_results import ClusterPlugin, PluginResults

MIN_BYTES, MAX_BYTES_PER_CONTAINER = 23 * 1024 * 1024, 1000 * 1024 * 1024
"""Upstream's minThreshold and maxContainerThreshold. Less than the first scores 0, and more than the second 100."""


def _images(pod: PodInfo) -> tuple[str, ...]:
    """Returns the image of each container and image volume with a tag, as nodes report images."""
    containers: list[api.Container] = [*(pod.spec.get("initContainers") or ()), *(pod.spec.get("containers") or ())]
    names = [container.get("image") or "" for container in containers]
    volumes: list[api.Volume] = [volume for volume in pod.spec.get("volumes") or () if "image" in volume]
    if volumes and is_enabled("ImageVolumesScored"):
        names += [volume["image"].get("reference") or "" for volume in volumes]
    return tuple(name if name.rfind(":") > name.rfind("/") else f"{name}:latest" for name in names)


class ImageScores(PluginResults):
    """Scores nodes from the index of their images, so it has no state."""

    def __init__(self, index: NodeIndex) -> None:
        super().__init__()
        self._index = index

    def score(self, pod: PodInfo, nodes: NodeSet) -> dict[int, NodeSet]:
        if not self._index.images:
            return {}
        images = _images(pod)
        by_total: dict[int, NodeSet] = {0: nodes}
        for image in images:
            by_size = self._index.images.get(image, {})
            share = union(by_size.values()).bit_count() / len(self._index.slots)
            by_scaled_size: dict[int, NodeSet] = {}
            for size, members in by_size.items():
                add_nodes(by_scaled_size, int(size * share), members)
            by_total = add_up(by_total, by_scaled_size)
        if not any(by_total):
            return {}

        max_bytes = MAX_BYTES_PER_CONTAINER * len(images)
        by_score: dict[int, NodeSet] = {}
        for total, members in by_total.items():
            limited = min(max(total, MIN_BYTES), max_bytes)
            add_nodes(by_score, MAX_NODE_SCORE * (limited - MIN_BYTES) // (max_bytes - MIN_BYTES), members)
        return by_score


class ImageLocality(ClusterPlugin):
    name = "ImageLocality"
    events = ()

    def sign(self, pod: PodInfo) -> Hashable:
        if type(self) is not ImageLocality:
            return _images(pod)  # a subclass may add `filter`, `score` or `track`, whose results are cached
        return None  # nothing is cached for a pod's images, and they do not change where it fits

    def reads(self, pod: PodInfo) -> Reads:
        return Reads.NODE

    def create_results(self, pod: PodInfo, cache: Cache) -> ImageScores:
        return ImageScores(cache.index)
