"""The garbage collector's dependency graph, built from the owner references of all objects.

Informers watch every resource that can be listed, watched and deleted. They are metadata-only, unless another
controller watches whole objects. They index objects by owner UID, and a table here maps each UID to its object.

Upstream: pkg/controller/garbagecollector/graph_builder.go.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from functools import partial
from typing import NamedTuple, cast

from apiserver.client import (
    Client,
    Discovery,
    Informer,
    InformerFactory,
    Object,
    ServedResource,
    discover,
    is_deleting,
    key_of,
)
from apiserver.objects import api

log = logging.getLogger(__name__)

FOREGROUND = "foregroundDeletion"
SYNC_S = 30.0
"""The timeout for the initial sync of new resources, so that an unlistable resource does not block the others.

It equals the sync period of upstream's garbage collector.
"""
CRDS = ("apiextensions.k8s.io", "customresourcedefinitions")
IGNORED = {("", "events"), ("events.k8s.io", "events")}
"""The resources that are ignored, as upstream. Events are numerous, short-lived and have no owners."""


class ObjectLocation(NamedTuple):
    """An object's resource and its cache key."""

    resource: ServedResource
    key: str


class DependencyGraph:
    """The graph. Call `discover_resources` before anything else, and again when the served resources change.

    `enqueue` is called with the UID of each object whose owners or dependents need a check. `on_crd_changed` is called
    when the served resources may have changed.
    """

    def __init__(
        self,
        client: Client,
        informers: InformerFactory,
        enqueue: Callable[[str], object],
        on_crd_changed: Callable[[api.PartialObjectMetadata], object],
    ) -> None:
        self._client = client
        self._informers = informers
        self._enqueue = enqueue
        self._on_crd_changed = on_crd_changed
        self._discovery = Discovery([], [])
        self._monitors: dict[tuple[str, str], tuple[ServedResource, Informer[api.PartialObjectMetadata]]] = {}
        self._locations: dict[str, ObjectLocation] = {}
        self._synced = asyncio.Event()

    # ---- queries ----

    async def synced(self) -> None:
        """Waits until the informers of all resources have synced."""
        await self._synced.wait()

    def find(self, uid: str) -> api.PartialObjectMetadata | None:
        location = self._locations.get(uid)
        if location is None:
            return None
        monitor = self._monitors.get((location.resource.name.group, location.resource.name.plural))
        obj = None if monitor is None else monitor[1].store.find(location.key)
        return obj if obj is not None and obj["metadata"]["uid"] == uid else None

    def location_of(self, uid: str) -> ObjectLocation:
        """Returns the resource and key of an object that `find` returns."""
        return self._locations[uid]

    def dependents(self, uid: str) -> list[tuple[ServedResource, api.PartialObjectMetadata]]:
        """Returns the objects that reference this owner, each with its resource."""
        dependents = []
        for _, monitor in self._monitors.values():
            for dependent in monitor.owned_by(uid):
                location = self._locations.get(dependent["metadata"]["uid"])
                if location is not None:
                    dependents.append((location.resource, dependent))
        return dependents

    def find_kind(self, api_version: str, kind: str) -> ServedResource | None:
        """Returns the resource of a kind, or None if it is not served in this version."""
        resource = self._discovery.find_referenced(api_version.rpartition("/")[0], kind)
        if resource is None or not self._discovery.serves(api_version, resource.kind):
            return None
        return resource

    def matches_owner(self, owner: api.PartialObjectMetadata, reference: api.OwnerReference) -> bool:
        """Returns whether an owner reference, whose UID matches `owner`, also matches its group, kind and name."""
        resource = self.location_of(owner["metadata"]["uid"]).resource
        identity = (resource.name.group, resource.kind, owner["metadata"]["name"])
        return identity == (reference["apiVersion"].rpartition("/")[0], reference["kind"], reference["name"])

    # ---- resources ----

    async def discover_resources(self) -> None:
        """Starts monitors for new resources, and stops those of removed ones.

        Raises StatusError or ServerUnreachableError.
        """
        self._discovery = discovery = await discover(self._client)
        served = {
            (resource.name.group, resource.name.plural): resource
            for resource in discovery.resources
            if {"list", "watch", "delete"} <= resource.verbs
        }
        for key, (resource, monitor) in list(self._monitors.items()):
            known = served.get(key)
            # A group whose discovery failed may still be served. The core group has no name.
            prefixes = (f"{key[0]}/",) if key[0] else ("/", "v1:")
            if known is None and any(failure.startswith(prefixes) for failure in discovery.failed):
                continue
            if known is None or known.name != resource.name:
                self._stop_monitor(key, monitor)
        fresh = [
            self._start_monitor(key, served[key]) for key in served if key not in self._monitors and key not in IGNORED
        ]
        if fresh:
            self._synced.clear()
        try:
            async with asyncio.timeout(SYNC_S):
                for monitor in fresh:
                    await monitor.synced()
        except TimeoutError:
            log.warning("some resources cannot be listed, so their objects are not garbage-collected")
        self._synced.set()

    def _start_monitor(self, key: tuple[str, str], resource: ServedResource) -> Informer[api.PartialObjectMetadata]:
        # The resource is known only at run time, but all kinds have the same metadata.
        monitor = cast(
            "Informer[api.PartialObjectMetadata]", self._informers.informer(resource.name, metadata_only=True)
        )
        self._monitors[key] = (resource, monitor)
        monitor.add_handler(
            on_add=partial(self._on_add, resource),
            on_update=self._on_update,
            on_delete=self._on_delete,
        )
        if key == CRDS:
            monitor.add_handler(on_change=self._on_crd_changed, on_delete=self._on_crd_changed)
        return monitor

    def _stop_monitor(self, key: tuple[str, str], monitor: Informer[api.PartialObjectMetadata]) -> None:
        """Stops watching a resource that is no longer served, and treats all its objects as deleted."""
        del self._monitors[key]
        self._informers.drop(monitor)
        for obj in monitor.store.objects():
            self._on_delete(obj)

    # ---- informer events ----

    def _on_add(self, resource: ServedResource, obj: api.PartialObjectMetadata) -> None:
        self._locations[obj["metadata"]["uid"]] = ObjectLocation(resource, key_of(obj))
        self._enqueue_if_needed(obj)

    def _enqueue_if_needed(self, obj: api.PartialObjectMetadata) -> None:
        metadata = obj["metadata"]
        # Most objects need no check, because they have no owner or their owners exist.
        owners, namespace = metadata.get("ownerReferences"), metadata.get("namespace")
        is_dangling = owners and not all(self._is_valid_owner(owner, namespace) for owner in owners)
        if is_dangling or (is_deleting(obj) and metadata.get("finalizers")):
            self._enqueue(metadata["uid"])

    def _on_update(self, old: api.PartialObjectMetadata, obj: api.PartialObjectMetadata) -> None:
        self._enqueue_if_needed(obj)
        before, now = old["metadata"].get("ownerReferences"), obj["metadata"].get("ownerReferences")
        if before and before != now:
            blocked = {owner["uid"] for owner in now or () if owner.get("blockOwnerDeletion")}
            for owner in before:
                if owner.get("blockOwnerDeletion") and owner["uid"] not in blocked:
                    self._enqueue(owner["uid"])  # the owner may have been waiting for this dependent

    def _on_delete(self, obj: api.PartialObjectMetadata) -> None:
        uid = obj["metadata"]["uid"]
        self._locations.pop(uid, None)
        for _, dependent in self.dependents(uid):
            self._enqueue(dependent["metadata"]["uid"])
        for owner in obj["metadata"].get("ownerReferences") or ():
            waiting = self.find(owner["uid"])
            if waiting is not None and waits_for_dependents(waiting):
                self._enqueue(owner["uid"])

    def _is_valid_owner(self, reference: api.OwnerReference, namespace: str | None) -> bool:
        """Returns whether the owner exists, may own objects of this namespace, and is not waiting for dependents."""
        owner = self.find(reference["uid"])
        if owner is None or waits_for_dependents(owner) or not self.matches_owner(owner, reference):
            return False
        return owner["metadata"].get("namespace") in (None, namespace)


def waits_for_dependents(owner: api.PartialObjectMetadata | Object) -> bool:
    """Returns whether an object is in foreground deletion, and so waits for its dependents."""
    return is_deleting(owner) and FOREGROUND in (owner["metadata"].get("finalizers") or ())
