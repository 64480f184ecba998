"""The informer event handlers that update the scheduler's cache and queue.

Upstream: pkg/scheduler/eventhandlers.go.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import partial

from apiserver.client import InformerFactory, Object
from apiserver.client import key_of as object_key
from apiserver.scheduler.cache import Cache
from apiserver.scheduler.framework import Code, Status
from apiserver.scheduler.permits import Permits
from apiserver.scheduler.pod_info import PodInfo, PodKey, key_of, scheduler_of
from apiserver.scheduler.profile import SchedulingProfile
from apiserver.scheduler.queue import SchedulingQueue
from apiserver.scheduler.reports import Reporter


class EventHandlers:
    """Applies informer events to the cache and the queue.

    `profiles` holds the profiles by name; pods that name none of them belong to another scheduler. `wake` is called
    when a pod may have become ready to be scheduled.
    """

    def __init__(
        self,
        cache: Cache,
        queue: SchedulingQueue,
        permits: Permits,
        reporter: Reporter,
        profiles: Mapping[str, SchedulingProfile],
        wake: Callable[[], object],
    ) -> None:
        self._cache = cache
        self._queue = queue
        self._permits = permits
        self._reporter = reporter
        self._profiles = profiles
        self._wake = wake

    def register(self, informers: InformerFactory) -> None:
        """Watches pods, nodes, and the resources that plugins name in their `events`."""
        for resource in dict.fromkeys(
            resource for profile in self._profiles.values() for resource in profile.watched_resources
        ):
            informers.informer(resource).add_handler(
                on_add=partial(self._on_other, f"{resource}/Add"),
                on_update=partial(self._on_other, f"{resource}/Update"),
                on_delete=partial(self._on_other, f"{resource}/Delete"),
            )
        informers.informer("nodes").add_handler(
            on_add=partial(self._on_node, "Node/Add"),
            on_update=lambda old, node: self._on_node("Node/Update", node),
            on_delete=self._on_node_deleted,
        )
        informers.informer("pods").add_handler(
            on_add=partial(self._on_pod, "Pod/Add"), on_update=self._on_pod_changed, on_delete=self._on_pod_deleted
        )

    def on_event(self, event: str) -> None:
        """Handles a cluster event that may make a pod schedulable, such as "Node/Add"."""
        self._queue.on_event(event)
        self._wake()

    def _on_pod(self, event: str, pod: Object) -> None:
        if not pod["spec"].get("nodeName") and scheduler_of(pod) not in self._profiles:
            return
        info = PodInfo(pod)
        if info.node_name:
            self._on_pod_bound(info.key)
            old_node = self._cache.node_of(info.key)
            self._cache.set_pod(info)
            is_removed = old_node is not None and self._cache.node_of(info.key) is None
            self.on_event("Pod/Delete" if is_removed else event)
        elif info.is_terminating or info.is_finished:
            self._queue.remove(info.key)  # it may be queued, if a finalizer keeps the pod after its deletion
            self._cache.clear_nomination(info.key)
        elif not self._cache.is_assumed(info.key):
            nominated = (pod.get("status") or {}).get("nominatedNodeName")
            if nominated and info.key not in self._queue:  # nominated before the scheduler was restarted
                self._cache.nominate(info, nominated)
            self._queue.add(info)
            self._wake()

    def _on_pod_bound(self, key: PodKey) -> None:
        self._queue.remove(key)
        self._reporter.forget(key)

    def _on_pod_changed(self, old: Object, pod: Object) -> None:
        key = key_of(pod)
        if key_of(old) != key:  # deleted and recreated while no watch was open
            self._on_pod_deleted(old)
        elif pod["spec"].get("nodeName") and self._cache.refresh(key, pod):
            if not old["spec"].get("nodeName"):  # bound to the node where it was assumed to be
                self._on_pod_bound(key)
                self.on_event("Pod/Update")
            return
        self._on_pod("Pod/Update", pod)

    def _on_pod_deleted(self, pod: Object) -> None:
        key = key_of(pod)
        self._queue.remove(key)
        self._cache.clear_nomination(key)
        self._reporter.forget(key)
        self._permits.resolve(key, Status(Code.UNSCHEDULABLE, "pod was deleted"))
        self._cache.remove_pod(key)
        self.on_event("Pod/Delete")

    def _on_node(self, event: str, node: Object) -> None:
        if self._cache.set_node(node):
            self.on_event(event)

    def _on_node_deleted(self, node: Object) -> None:
        self._cache.remove_node(node["metadata"]["name"])
        self.on_event("Node/Delete")

    def _on_other(self, event: str, *objects: Object) -> None:
        if any(profile.queueing_hint(event, *objects) for profile in self._profiles.values()):
            self.on_event(event)
        self.on_event(f"{event} {object_key(objects[-1])}")
