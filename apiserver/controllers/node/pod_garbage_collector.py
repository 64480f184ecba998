"""The pod garbage collector (PodGC): deletes the pods of deleted nodes, and terminating pods without a node.

Pods are first set to Failed, so that their Job counts them; the pods of a deleted node also get the condition DisruptionTarget.
A node may register again, so it counts as deleted only after it has been missing for QUARANTINE_S and the server confirms it.
Terminating pods are removed immediately if their node is not ready and has the taint out-of-service. The oldest finished pods
beyond THRESHOLD are deleted, too.

Upstream: pkg/controller/podgc.
"""

from __future__ import annotations

from enum import Enum, auto

from apiserver.client import is_deleting, is_finished, is_ready, key_of
from apiserver.controllers.controller import (
    Controller,
    ControllerContext,
    delete_object,
    find_object,
    mark_disrupted,
    patch_status,
)
from apiserver.controllers.polls import Polls
from apiserver.controllers.workload.pods import index_by_node, node_name_of, oldest_first, pods_on
from apiserver.objects import api

QUARANTINE_S = 40.0
"""Upstream's quarantineTime."""
THRESHOLD = 12_500
"""The default of kube-controller-manager's --terminated-pod-gc-threshold."""
CHECK_S = 20.0
"""Upstream's gcCheckPeriod."""
OUT_OF_SERVICE = "node.kubernetes.io/out-of-service"


class Task(Enum):
    """The queue key that triggers a count of the finished pods, every CHECK_S."""

    COUNT_FINISHED = auto()


class PodGarbageCollector(Controller[Task]):
    """Deletes orphaned and surplus finished pods. Queue keys are pods, and a Task."""

    workers = 4

    def __init__(self, context: ControllerContext) -> None:
        super().__init__(context)
        self._polls = Polls(context, self.queue)
        self._pods = context.informers.informer(api.PODS)
        self._nodes = context.informers.informer(api.NODES)
        self._missing_since_s: dict[str, float] = {}
        index_by_node(self._pods)
        self._pods.add_handler(on_change=self._on_pod_event, on_delete=self._pod_deleted)
        self._nodes.add_handler(
            on_add=lambda node: self._missing_since_s.pop(node["metadata"]["name"], None),
            on_update=self._node_updated,
            on_delete=self._node_deleted,
        )
        self.queue.add_after(Task.COUNT_FINISHED, CHECK_S, is_routine=True)

    def _on_pod_event(self, pod: api.Pod) -> None:
        name = node_name_of(pod)
        node = self._nodes.get(name) if name else None
        deleting = is_deleting(pod)
        if (name and node is None) or (deleting and (node is None or _is_out_of_service(node))):
            self._enqueue_at_resync(key_of(pod), self._delays.pod_collection_s)

    def _pod_deleted(self, pod: api.Pod) -> None:
        if self._delays.pod_collection_s:
            self.enqueue(pod)  # drops its timer, which `settle` would wait for
        name = node_name_of(pod)
        if name in self._missing_since_s and not pods_on(name, self._pods):
            del self._missing_since_s[name]

    def _node_updated(self, old: api.Node, node: api.Node) -> None:
        if _is_out_of_service(node) and not _is_out_of_service(old):
            self._node_deleted(node)

    def _node_deleted(self, node: api.Node) -> None:
        for pod in pods_on(node["metadata"]["name"], self._pods):
            self._enqueue_at_resync(key_of(pod), self._delays.pod_collection_s)

    async def reconcile(self, key: str | Task) -> None:
        if key is Task.COUNT_FINISHED:
            await self._collect_terminated()
            return
        pod = self._pods.store.find(key)
        if pod is None:
            return
        node_name = node_name_of(pod)
        if not node_name:
            if is_deleting(pod):
                await self._fail_and_delete(pod)
            return
        node = self._nodes.get(node_name)
        if node is not None:
            if is_deleting(pod) and _is_out_of_service(node):
                await self._fail_and_delete(pod)
            return
        now_s = self._clock.monotonic_s()
        missing_s = now_s - self._missing_since_s.setdefault(node_name, now_s)
        if missing_s < QUARANTINE_S:
            self.queue.add_after(key, QUARANTINE_S - missing_s)
        elif await find_object(self._client, api.NODES, node_name) is None:
            await self._delete_orphan(pod)

    async def _collect_terminated(self) -> None:
        if self._polls.skip(Task.COUNT_FINISHED):
            return
        self.queue.add_after(Task.COUNT_FINISHED, CHECK_S, is_routine=True)
        if len(self._pods.store) > THRESHOLD:
            finished = [pod for pod in self._pods.list() if is_finished(pod)]
            for pod in oldest_first(finished)[: max(len(finished) - THRESHOLD, 0)]:
                await self._delete(pod)
        self._polls.mark_idle(Task.COUNT_FINISHED, CHECK_S)

    async def _fail_and_delete(self, pod: api.Pod) -> None:
        if not is_finished(pod):
            await patch_status(self._client, api.PODS, pod, {"phase": "Failed"})
        await self._delete(pod)

    async def _delete_orphan(self, pod: api.Pod) -> None:
        if not is_finished(pod):
            message, now_s = "PodGC: node no longer exists", self._clock.now_s()
            await mark_disrupted(self._client, pod, "DeletionByPodGC", message, now_s, phase="Failed")
        await self._delete(pod)

    async def _delete(self, pod: api.Pod) -> None:
        await delete_object(self._client, api.PODS, pod, grace_period_s=0)


def _is_out_of_service(node: api.Node) -> bool:
    """Returns whether the node has the taint and is not ready. The kubelet of a ready node still stops its own pods."""
    taints = (node.get("spec") or {}).get("taints") or ()
    return any(taint.get("key") == OUT_OF_SERVICE for taint in taints) and not is_ready(node)
