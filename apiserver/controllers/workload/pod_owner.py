"""The base class of controllers whose objects own pods: ReplicaSets, StatefulSets, DaemonSets and Jobs.

It watches the owners and the pods. It reconciles an owner when one of its pods changes, once the owner's expectations
are satisfied.

Upstream: the pod event handlers in pkg/controller/replicaset, statefulset, daemon and job.
"""

from __future__ import annotations

from abc import abstractmethod
from collections.abc import Callable, Hashable
from typing import Any, Never

from apiserver.client import Informer, controller_of, is_deleting, key_of
from apiserver.client.selection import SelectorIndex
from apiserver.controllers.controller import Controller, ControllerContext
from apiserver.controllers.workload.ownership import Workload, index_orphans, owner_of, selector_matches, selector_of
from apiserver.controllers.workload.pod_control import EXPIRY_S, Expectations, PodControl
from apiserver.controllers.workload.pods import is_relevant_change, next_available_s
from apiserver.objects import api


class PodOwnerController[Owner: Workload, OtherKey: Hashable = Never](Controller[OtherKey]):
    """A controller of pod owners. Subclasses set `resource`, `kind`, and the `component` that records Events.

    The type arguments are the owner's type, and the type of the queue keys that are not strings, or `Never`.
    """

    resource: str
    kind: str
    component: str

    def __init__(self, context: ControllerContext, **delays_s: float) -> None:
        super().__init__(context, **delays_s)
        owners: Informer[Any] = context.informers.informer(self.resource)
        self._owners: Informer[Owner] = owners  # the subclass declares the type of its resource
        self._pods = context.informers.informer(api.PODS)
        self._expectations = Expectations(context.clock)
        self._recorder = context.recorder(self.component)
        self._control = PodControl(context.client, self._recorder, self._expectations, self._some_pods_changed)
        index_orphans(self._pods)
        self._selectors = SelectorIndex()
        self._selectors.follow(self._owners, selector_of)
        self._owners.add_handler(on_add=self.enqueue, on_update=self._owner_updated, on_delete=self._owner_deleted)
        self._pods.add_handler(on_add=self._pod_added, on_update=self._pod_updated, on_delete=self._pod_deleted)

    @abstractmethod
    def _delay_s(self, owner: Owner) -> float:
        """Returns the seconds for which pod changes are batched before the owner is reconciled."""

    def matcher(self, owner: Owner) -> Callable[[api.Pod], bool]:
        """Returns the predicate for the pods that the owner may control."""
        return selector_matches(owner)

    def _owner_updated(self, old: Owner, owner: Owner) -> None:
        self.enqueue(owner)

    def _owner_deleted(self, owner: Owner) -> None:
        self._expectations.forget(key_of(owner))
        self.enqueue(owner)

    def _pod_added(self, pod: api.Pod) -> None:
        if is_deleting(pod):
            self._pod_deleted(pod)
            return
        owner = owner_of(pod, self.kind, self._owners)
        if owner is None:
            self._enqueue_adopters(pod)
        else:
            self._expectations.creation_seen(key_of(owner))
            self._pods_changed(owner)

    def _pod_updated(self, old: api.Pod, pod: api.Pod) -> None:
        if not self._owners.store:
            return
        owner = former = owner_of(pod, self.kind, self._owners)
        if old["metadata"].get("ownerReferences") != pod["metadata"].get("ownerReferences"):
            former = owner_of(old, self.kind, self._owners)
        if owner is not None and is_deleting(pod):
            # A pod that is being deleted counts as gone: its replacement need not wait for the grace period.
            self._expectations.deletion_seen(key_of(owner), pod["metadata"]["uid"])
        if former is not None and former is not owner:
            self.enqueue(former)
        if owner is not None:
            if former is not owner or self._is_relevant(old, pod):
                self._pods_changed(owner)
        elif any(old["metadata"].get(field) != pod["metadata"].get(field) for field in ("labels", "ownerReferences")):
            self._enqueue_adopters(pod)

    def _pod_deleted(self, pod: api.Pod) -> None:
        owner = owner_of(pod, self.kind, self._owners)
        if owner is not None:
            self._expectations.deletion_seen(key_of(owner), pod["metadata"]["uid"])
            self._pods_changed(owner)

    def _is_relevant(self, old: api.Pod, pod: api.Pod) -> bool:
        return is_relevant_change(old, pod)

    def _pods_changed(self, owner: Owner) -> None:
        if self._expectations.satisfied(key_of(owner)):
            self.queue.add_after(key_of(owner), self._delay_s(owner), is_brief=True)

    def _some_pods_changed(self, key: str) -> None:
        if (owner := self._owners.store.find(key)) is not None:
            self._pods_changed(owner)

    def _enqueue_adopters(self, pod: api.Pod) -> None:
        """Enqueues the owners that may adopt a pod without a controller."""
        if controller_of(pod) is None:
            for key in self._selectors.find_selecting(pod):
                owner = self._owners.store.find(key)
                assert owner is not None, "the index follows the informer"
                if self.matcher(owner)(pod):
                    self.enqueue(owner)

    def _reconcile_when_available(
        self,
        key: str,
        owner: api.DaemonSet | api.ReplicaSet | api.ReplicationController | api.StatefulSet,
        pods: list[api.Pod],
        now_s: float,
    ) -> None:
        """Requeues the owner when a pod reaches minReadySeconds or the expectations expire. Neither causes an event.

        `now_s` must be the time at which this reconcile evaluated availability. With a later time, a pod that became
        available in between would be missed.
        """
        available_s = next_available_s(pods, owner["spec"].get("minReadySeconds") or 0, now_s)
        self.reconcile_after(key, available_s, self._expiry_s(key))

    def _expiry_s(self, key: str) -> float | None:
        """Returns the seconds until unsatisfied expectations expire, or None if they are satisfied."""
        return None if self._expectations.satisfied(key) else EXPIRY_S
