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

from apiserver.client import Object, PropagationPolicy, is_deleting, key_of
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
from apiserver.objects import api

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
        self.queue.add_after(Task.REDISCOVER, self._delays.controller_reaction_s, is_brief=True)

    def _crd_changed(self, crd: api.PartialObjectMetadata) -> None:
        self.queue.add_after(Task.REDISCOVER, REDISCOVER_SOON_S, is_brief=True)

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

    async def _check_owners(self, location: ObjectLocation, dependent: api.PartialObjectMetadata) -> None:
        """Deletes the object if all its owners are gone or in foreground deletion.

        If the object still has a live owner, it is kept, and only its references to the other owners are removed.
        """
        solid, waiting, dangling = [], [], []
        for reference in dependent["metadata"].get("ownerReferences") or ():
            try:
                owner = await self._find_owner(reference, location, dependent)
            except _InvalidOwnerNamespaceError:
                self._report_invalid_namespace(location, dependent, reference)
                return
            if owner is None:
                dangling.append(reference)
            elif waits_for_dependents(owner):
                waiting.append(reference)
            else:
                solid.append(reference)
        if solid:
            if dangling or waiting:
                await self._set_owner_references(location, dependent, solid)
            if any(self._graph.find(reference["uid"]) is None for reference in solid):
                self.queue.add_after(_uid(dependent), UNOBSERVED_OWNER_S, is_routine=True)
            return
        if not waiting and not dangling:
            return
        owner_uid = (waiting or dangling)[0]["uid"]
        delay_s = self._find_delay_s(dependent, owner_uid)
        if delay_s > 0:
            self.queue.add_after(_uid(dependent), delay_s, is_brief=True)
            return
        children = self._graph.dependents(_uid(dependent)) if waiting else []
        if children:
            if any(waits_for_dependents(child) for _, child in children):
                await self._clear_block_owner_deletion(location, dependent)  # a cycle: each would wait for the other
            await self._delete(location, dependent, "Foreground")
        else:
            finalizers = dependent["metadata"].get("finalizers") or ()
            policy: PropagationPolicy = (
                "Orphan" if ORPHAN in finalizers else "Foreground" if FOREGROUND in finalizers else "Background"
            )
            await self._delete(location, dependent, policy)
        self._deletable_from_s.get(owner_uid, {}).pop(_uid(dependent), None)

    def _find_delay_s(self, dependent: api.PartialObjectMetadata, owner_uid: str) -> float:
        """Returns how long the deletion of a dependent must still wait. Only a replacement waits."""
        now_s = self._clock.monotonic_s()
        times_s = self._deletable_from_s.get(owner_uid)
        if times_s is None:
            times_s = {_uid(sibling): now_s for _, sibling in self._graph.dependents(owner_uid)}
            self._deletable_from_s[owner_uid] = times_s
            if len(self._deletable_from_s) > MAX_REMEMBERED_OWNERS:
                del self._deletable_from_s[next(iter(self._deletable_from_s))]
        return times_s.setdefault(_uid(dependent), now_s + REPLACEMENT_DELAY_S) - now_s

    async def _clear_block_owner_deletion(self, location: ObjectLocation, dependent: api.PartialObjectMetadata) -> None:
        references: list[api.OwnerReference] = [
            {**reference, "blockOwnerDeletion": False} if reference.get("blockOwnerDeletion") else reference
            for reference in dependent["metadata"]["ownerReferences"]
        ]
        await self._set_owner_references(location, dependent, references)

    async def _find_owner(
        self, reference: api.OwnerReference, location: ObjectLocation, dependent: api.PartialObjectMetadata
    ) -> api.PartialObjectMetadata | Object | None:
        """Returns the owner from an informer or else from the server, or None if it does not exist.

        Raises _InvalidOwnerNamespaceError if a cluster-scoped object references a namespaced owner.
        """
        resource = self._graph.find_kind(reference["apiVersion"], reference["kind"])
        if resource is None:
            # The kind may be served again later, so nothing is deleted.
            raise StatusError(404, "NotFound", f"{reference['apiVersion']} {reference['kind']} is not served")
        namespace = dependent["metadata"].get("namespace")
        cached = self._graph.find(reference["uid"])
        if cached is not None:
            owner_namespace = cached["metadata"].get("namespace")
            if owner_namespace and not namespace:
                raise _InvalidOwnerNamespaceError
            if (not owner_namespace or owner_namespace == namespace) and self._graph.matches_owner(cached, reference):
                return cached
            if owner_namespace and owner_namespace != namespace:
                self._report_invalid_namespace(location, dependent, reference)
        if resource.namespaced and not namespace:
            raise _InvalidOwnerNamespaceError
        owner_namespace = namespace if resource.namespaced else None
        owner = await find_object(self._client, resource.name, reference["name"], owner_namespace)
        return owner if owner is not None and owner["metadata"]["uid"] == reference["uid"] else None

    def _report_invalid_namespace(
        self, location: ObjectLocation, dependent: api.PartialObjectMetadata, reference: api.OwnerReference
    ) -> None:
        """Records an Event that the owner does not exist in the object's namespace."""
        namespace = dependent["metadata"].get("namespace") or ""
        identity = f"{reference['apiVersion']}/{reference['kind']}, namespace: {namespace}, name: {reference['name']}"
        message = f'ownerRef [{identity}, uid: {reference["uid"]}] does not exist in namespace "{namespace}"'
        involved: api.PartialObjectMetadata = {
            "apiVersion": location.resource.api_version,
            "kind": location.resource.kind,
            "metadata": dependent["metadata"],
        }
        self._recorder.event(involved, "Warning", "OwnerRefInvalidNamespace", message)

    # ------------------------------------------------------------------------------------------------ the policies

    async def _delete_dependents_first(self, location: ObjectLocation, owner: api.PartialObjectMetadata) -> None:
        """Foreground deletion: queues the dependents, and removes the finalizer when none of them blocks."""
        dependents = [dependent for _, dependent in self._graph.dependents(_uid(owner))]
        blocking = [dependent for dependent in dependents if self._blocks_owner_deletion(dependent, _uid(owner))]
        for dependent in dependents:
            if not is_deleting(dependent):
                self.queue.add(_uid(dependent))
        if not blocking:
            await set_finalizer(self._client, location.resource.name, owner, FOREGROUND, present=False)

    async def _orphan(self, location: ObjectLocation, owner: api.PartialObjectMetadata) -> None:
        for resource, dependent in self._graph.dependents(_uid(owner)):
            kept = [
                reference for reference in dependent["metadata"]["ownerReferences"] if reference["uid"] != _uid(owner)
            ]
            await self._set_owner_references(ObjectLocation(resource, key_of(dependent)), dependent, kept)
        await set_finalizer(self._client, location.resource.name, owner, ORPHAN, present=False)

    def _blocks_owner_deletion(self, dependent: api.PartialObjectMetadata, uid: str) -> bool:
        references = dependent["metadata"].get("ownerReferences") or ()
        return any(reference["uid"] == uid and reference.get("blockOwnerDeletion") for reference in references)

    # ------------------------------------------------------------------------------------------------ writes

    async def _delete(
        self, location: ObjectLocation, dependent: api.PartialObjectMetadata, policy: PropagationPolicy
    ) -> None:
        version = dependent["metadata"]["resourceVersion"]
        await delete_object(
            self._client, location.resource.name, dependent, resource_version=version, propagation_policy=policy
        )

    async def _set_owner_references(
        self, location: ObjectLocation, dependent: api.PartialObjectMetadata, references: list[api.OwnerReference]
    ) -> None:
        await patch_metadata(self._client, location.resource.name, dependent, {"ownerReferences": references})


def _uid(obj: api.PartialObjectMetadata) -> str:
    return obj["metadata"]["uid"]
