"""Admission of in-place pod resizes on simulated nodes.

    spec changed ─► PodSizes.find_rejection ─► none: in progress, and completed at once
                                          └──► Deferred: retried when a pod on the node terminates or shrinks

Upstream: pkg/kubelet/allocation.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping

from apiserver.client import find_condition, is_finished
from apiserver.nodes.reports.admit import ResizeRejection, find_resize_rejection
from apiserver.nodes.reports.resizing import resize_rank
from apiserver.objects import api
from apiserver.objects.semantics.resizing import DEFERRED, RESIZE_PENDING, allocated_spec


class PodSizes:
    """The resources that the nodes of a fleet have allocated to pods.

    Args:
        pods_on: Returns the pods on the node with this name.
        allocatable: Returns the allocatable resources of the node with this name.
        resume: Called with a pod whose resize is now admitted, or is deferred for another reason.
    """

    def __init__(
        self,
        pods_on: Callable[[str], list[api.Pod]],
        allocatable: Callable[[str], Mapping[str, str]],
        resume: Callable[[api.Pod], object],
    ) -> None:
        self._pods_on = pods_on
        self._allocatable = allocatable
        self._resume = resume
        self._granted: dict[str, api.Pod] = {}  # The pods by UID, with their last allocated resources.
        self._waiting: dict[str, ResizeRejection] = {}

    def find_rejection(self, pod: api.Pod) -> ResizeRejection | None:
        """Returns why the resize is not admitted, or None if it is.

        After an admission, the node's deferred resizes are retried.
        """
        rejection = self._try_admit_resize(pod)
        if rejection is None:
            self.retry(pod["spec"]["nodeName"])
        return rejection

    def _try_admit_resize(self, pod: api.Pod) -> ResizeRejection | None:
        uid, node = pod["metadata"]["uid"], pod["spec"]["nodeName"]
        others = [other for other in self._pods_on(node) if other["metadata"]["uid"] != uid and not is_finished(other)]
        rejection = find_resize_rejection(pod, map(self._allocated, others), self._allocatable(node))
        self._waiting.pop(uid, None)
        if rejection is None:
            self._granted[uid] = pod
        elif rejection.reason == DEFERRED:
            self._waiting[uid] = rejection
        return rejection

    def adopt(self, pod: api.Pod) -> None:
        """Records the deferred resize of a pod that already existed, if it has one."""
        if (find_condition(pod, RESIZE_PENDING) or {}).get("reason") == DEFERRED:
            self._waiting[pod["metadata"]["uid"]] = ResizeRejection(DEFERRED, "", "")

    def remove(self, pod: api.Pod) -> None:
        """Frees the resources of a pod that has terminated or was deleted."""
        self._granted.pop(pod["metadata"]["uid"], None)
        self._waiting.pop(pod["metadata"]["uid"], None)
        self.retry(pod["spec"]["nodeName"])

    def retry(self, node: str) -> None:
        """Retries the deferred resizes on this node."""
        if not self._waiting:
            return
        waiting = [pod for pod in self._pods_on(node) if pod["metadata"]["uid"] in self._waiting]
        for pod in sorted(waiting, key=resize_rank):
            before = self._waiting[pod["metadata"]["uid"]]
            if self._try_admit_resize(pod) != before:
                self._resume(pod)

    def _allocated(self, pod: api.Pod) -> api.Pod:
        return self._granted.get(pod["metadata"]["uid"]) or {**pod, "spec": allocated_spec(pod)}
