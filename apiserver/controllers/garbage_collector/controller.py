"""The garbage collector: deletes objects whose owners are gone, and implements cascading deletion.

    Background   the owner is deleted first; then each dependent without any other existing owner
    Foreground   the owner keeps the finalizer foregroundDeletion until no dependent with blockOwnerDeletion is left
    Orphan       the owner keeps the finalizer orphan until its dependents no longer refer to it

dependency_graph.py tracks ownership. A missing owner is confirmed with the API server, because an informer may be
stale. Deletions have UID and resourceVersion preconditions, so that an object that has changed meanwhile is kept.

A queue key is the UID of an object whose owners or dependents must be checked, or REDISCOVER. That key resyncs the
watched resources with discovery, every 30 s and soon after a CRD has changed.

Upstream: pkg/controller/garbagecollector.
"""

from __future__ import annotations

from enum import Enum, auto

from apiserver.client import Object, Objects, PropagationPolicy, is_deleting, key_of
from apiserver.controllers.controller import (
    Controller,
    ControllerContext,
    delete_object,
    find_object,
    patch_metadata,
    set_finalizer,
)
from apiserver.controllers.garbage_collector.dependency_graph import (
    FOREGROUND,
    DependencyGraph,
    ObjectLocation,
    waits_for_dependents,
)
from apiserver.controllers.polls import DISCOVERY, Polls
from apiserver.errors import StatusError

ORPHAN = "orphan"

REDISCOVER_S = 30.0
"""The period of upstream's discovery. A new resource that is no CRD is noticed up to this much later."""
REDISCOVER_SOON_S = 0.3
"""The delay after a change of a CRD.

The server needs a moment to serve it, and CRDs that are applied together share one discovery.
"""
REPLACEMENT_DELAY_S = 0.5
"""How long a dependent stays that has appeared after the collection of its owner's dependents had begun.

A controller whose cache still has the owner replaces each deleted dependent. Kubernetes repeats that as fast as its requests
allow, until that cache is up to date. But requests take no time on a manual clock, so without a delay, the controller's watch
would never leave its backoff. The delay is shorter than the waits that a manual clock skips by itself.
"""
UNOBSERVED_OWNER_S = 30.0
"""The interval between the checks of an owner that the server has, but no informer.

If such an owner is deleted before its informer has listed again, no event ever reports that. Upstream repeats the check too,
with a backoff. The value is the longest backoff of an informer.
"""
MAX_REMEMBERED_OWNERS = 500
"""The size of upstream's cache of absent owners. The oldest owner is forgotten beyond it."""


class _InvalidOwnerNamespaceError(Exception):
    """An owner reference crosses namespaces. Retrying does not help."""


class Task(Enum):
    """The queue key that triggers a discovery of the resources."""

    REDISCOVER = auto()


class GarbageCollector(Controller[Task]):
    """Deletes or orphans the dependents of deleted owners. Queue keys are the UIDs of objects, and a Task."""

    workers = 10

    def __init__(self, context: ControllerContext) -> None:
        super().__init__(context)
        self._polls = Polls(context, self.queue)
        self._graph = DependencyGraph(self._client, context.informers, self.queue.add, self._crd_changed)
        self._recorder = context.recorder("garbage-collector-controller")
        # For each owner whose dependents are being deleted: the time from which each of them may be deleted, by UID.
        self._deletable_from_s: dict[str, dict[str, float]] = {}
        # In a fake cluster, the first deletion starts this controller. Discovery keeps the event loop busy for so long that
        # the client's next request would otherwise come after the reaction to that deletion.
        self.queue.add_after(Task.REDISCOVER, self._delays.controller_reaction_s)

    def _crd_changed(self, crd: Object) -> None:
        self.queue.add_after(Task.REDISCOVER, REDISCOVER_SOON_S)

    async def reconcile(self, key: str | Task) -> None:
        if key is Task.REDISCOVER:
            if self._polls.skip(key):
                return
            self.queue.add_after(Task.REDISCOVER, REDISCOVER_S, is_routine=True)
            await self._graph.discover_resources()
            self._polls.mark_idle(key, REDISCOVER_S, DISCOVERY)
            return
        await self._graph.synced()
        obj = self._graph.find(key)
        if obj is None:
            return
        location = self._graph.location_of(key)
        finalizers = obj["metadata"].get("finalizers") or ()
        if is_deleting(obj):
            if ORPHAN in finalizers:
                await self._orphan(location, obj)
            elif FOREGROUND in finalizers:
                await self._delete_dependents_first(location, obj)
            return
        await self._check_owners(location, obj)

    async def _check_owners(self, location: ObjectLocation, obj: Object) -> None:
        """Deletes the object if all its owners are gone or in foreground deletion.

        If the object still has a live owner, it is kept, and only its references to the other owners are removed.
        """
        solid, waiting, dangling = [], [], []
        for reference in obj["metadata"].get("ownerReferences") or ():
            try:
                owner = await self._find_owner(reference, location, obj)
            except _InvalidOwnerNamespaceError:
                self._report_invalid_namespace(location, obj, reference)
                return
            if owner is None:
                dangling.append(reference)
            elif waits_for_dependents(owner):
                waiting.append(reference)
            else:
                solid.append(reference)
        if solid:
            if dangling or waiting:
                await self._set_owner_references(location, obj, solid)
            if any(self._graph.find(reference["uid"]) is None for reference in solid):
                self.queue.add_after(_uid(obj), UNOBSERVED_OWNER_S, is_routine=True)
            return
        if not waiting and not dangling:
            return
        owner_uid = (waiting or dangling)[0]["uid"]
        delay_s = self._find_delay_s(obj, owner_uid)
        if delay_s > 0:
            self.queue.add_after(_uid(obj), delay_s)
            return
        dependents = self._graph.dependents(_uid(obj)) if waiting else []
        if dependents:
            if any(waits_for_dependents(dependent) for _, dependent in dependents):
                await self._clear_block_owner_deletion(location, obj)  # a cycle: each would wait for the other
            await self._delete(location, obj, "Foreground")
        else:
            finalizers = obj["metadata"].get("finalizers") or ()
            policy: PropagationPolicy = (
                "Orphan" if ORPHAN in finalizers else "Foreground" if FOREGROUND in finalizers else "Background"
            )
            await self._delete(location, obj, policy)
        self._deletable_from_s.get(owner_uid, {}).pop(_uid(obj), None)

    def _find_delay_s(self, obj: Object, owner_uid: str) -> float:
        """Returns how long the deletion of a dependent must still wait. Only a replacement waits."""
        now_s = self._clock.monotonic_s()
        times_s = self._deletable_from_s.get(owner_uid)
        if times_s is None:
            times_s = {_uid(dependent): now_s for _, dependent in self._graph.dependents(owner_uid)}
            self._deletable_from_s[owner_uid] = times_s
            if len(self._deletable_from_s) > MAX_REMEMBERED_OWNERS:
                del self._deletable_from_s[next(iter(self._deletable_from_s))]
        return times_s.setdefault(_uid(obj), now_s + REPLACEMENT_DELAY_S) - now_s

    async def _clear_block_owner_deletion(self, location: ObjectLocation, obj: Object) -> None:
        references = [
            {**r, "blockOwnerDeletion": False} if r.get("blockOwnerDeletion") else r
            for r in obj["metadata"]["ownerReferences"]
        ]
        await self._set_owner_references(location, obj, references)

    async def _find_owner(self, reference: Object, location: ObjectLocation, obj: Object) -> Object | None:
        """Returns the owner from an informer or else from the server, or None if it does not exist.

        Raises _InvalidOwnerNamespaceError if a cluster-scoped object references a namespaced owner.
        """
        resource = self._graph.find_kind(reference["apiVersion"], reference["kind"])
        if resource is None:
            # The kind may be served again later, so nothing is deleted.
            raise StatusError(404, "NotFound", f"{reference['apiVersion']} {reference['kind']} is not served")
        namespace = obj["metadata"].get("namespace")
        cached = self._graph.find(reference["uid"])
        if cached is not None:
            owner_namespace = cached["metadata"].get("namespace")
            if owner_namespace and not namespace:
                raise _InvalidOwnerNamespaceError
            if (not owner_namespace or owner_namespace == namespace) and self._graph.matches_owner(cached, reference):
                return cached
            if owner_namespace and owner_namespace != namespace:
                self._report_invalid_namespace(location, obj, reference)
        if resource.namespaced and not namespace:
            raise _InvalidOwnerNamespaceError
        owner_namespace = namespace if resource.namespaced else None
        owner = await find_object(self._client, resource.name, reference["name"], owner_namespace)
        return owner if owner is not None and owner["metadata"]["uid"] == reference["uid"] else None

    def _report_invalid_namespace(self, location: ObjectLocation, obj: Object, reference: Object) -> None:
        """Records an Event that the owner does not exist in the object's namespace."""
        namespace = obj["metadata"].get("namespace") or ""
        identity = f"{reference['apiVersion']}/{reference['kind']}, namespace: {namespace}, name: {reference['name']}"
        message = f'ownerRef [{identity}, uid: {reference["uid"]}] does not exist in namespace "{namespace}"'
        involved = {
            "apiVersion": location.resource.api_version,
            "kind": location.resource.kind,
            "metadata": obj["metadata"],
        }
        self._recorder.event(involved, "Warning", "OwnerRefInvalidNamespace", message)

    # ------------------------------------------------------------------------------------------------ the policies

    async def _delete_dependents_first(self, location: ObjectLocation, obj: Object) -> None:
        """Foreground deletion: queues the dependents, and removes the finalizer when none of them blocks."""
        dependents = [dependent for _, dependent in self._graph.dependents(_uid(obj))]
        blocking = [dependent for dependent in dependents if self._blocks_owner_deletion(dependent, _uid(obj))]
        for dependent in dependents:
            if not is_deleting(dependent):
                self.queue.add(_uid(dependent))
        if not blocking:
            await set_finalizer(self._client, location.resource.name, obj, FOREGROUND, present=False)

    async def _orphan(self, location: ObjectLocation, obj: Object) -> None:
        for resource, dependent in self._graph.dependents(_uid(obj)):
            kept = [r for r in dependent["metadata"]["ownerReferences"] if r["uid"] != _uid(obj)]
            await self._set_owner_references(ObjectLocation(resource, key_of(dependent)), dependent, kept)
        await set_finalizer(self._client, location.resource.name, obj, ORPHAN, present=False)

    def _blocks_owner_deletion(self, dependent: Object, uid: str) -> bool:
        references = dependent["metadata"].get("ownerReferences") or ()
        return any(reference["uid"] == uid and reference.get("blockOwnerDeletion") for reference in references)

    # ------------------------------------------------------------------------------------------------ writes

    async def _delete(self, location: ObjectLocation, obj: Object, policy: PropagationPolicy) -> None:
        version = obj["metadata"]["resourceVersion"]
        await delete_object(
            self._client, location.resource.name, obj, resource_version=version, propagation_policy=policy
        )

    async def _set_owner_references(self, location: ObjectLocation, obj: Object, references: Objects) -> None:
        await patch_metadata(self._client, location.resource.name, obj, {"ownerReferences": references})


def _uid(obj: Object) -> str:
    return str(obj["metadata"]["uid"])
