"""The served resources, each with its store and the watch cache that serves reads and watches.

If a client requests a version other than the stored one (a view, see kinds/resource.py), objects are converted after they are
read. `serve` replaces the catalog of resources when custom resources change.

Upstream: apiserver/pkg/registry/generic/registry/storage_factory.go.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any, TypeVar, overload

from apiserver.errors import no_such_resource, not_found, service_unavailable
from apiserver.features import FeatureSet, using_features
from apiserver.objects.kinds.catalogs import Catalog
from apiserver.objects.kinds.resource import Resource
from apiserver.objects.meta import Object, deep_copy, split_api_version
from apiserver.server.admission.chain import FullName
from apiserver.server.registry.conversion import Call, RecentEvents, convert_by_webhook
from apiserver.server.registry.keys import check_key
from apiserver.server.registry.stored_protobuf import convert_stored
from apiserver.server.registry.writers import Writers
from apiserver.server.storage import (
    NEWEST,
    CacheLag,
    InitialLists,
    LongWork,
    ObjectStore,
    Page,
    PageRequest,
    PastCaches,
    RevisionExpiry,
    Stored,
    StoreWatch,
    Term,
    WatchCache,
    clear_interned,
    decode_continue,
    encode_value,
    expired_list,
    find_prefix,
)
from kvcluster.client import Client, Event
from kvcluster.support.timing.clock import Clock

Kind = TypeVar("Kind")

Objects = list[Object]  # because in ServedResources, `list` is a method
StoredObjects = list[Stored]
ListOf = list[Kind]

TOUCHED_KEY = b"/registry/touched"
"""The key that `bump_revision` writes and deletes. It belongs to no object."""


class ServedResources:
    def __init__(self, catalog: Catalog, kv: Client, clock: Clock, features: FeatureSet) -> None:
        self.features = features
        self.clock = clock
        self._kv = kv
        self._store_watch = StoreWatch(kv, self._on_unclaimed)
        self._initial_lists = InitialLists(self._store_watch)
        self.expiry = RevisionExpiry(self._store_watch, self.bump_revision)
        self.long_work = LongWork()
        self.writers = Writers(clock)
        # By storage prefix, because a custom resource whose CRD changes becomes another Resource with the same objects.
        self._stored: Mapping[str, Resource] = {}
        self._by_name: dict[str, Resource] = {}
        self._stores: dict[str, ObjectStore] = {}
        self._caches: dict[str, WatchCache] = {}
        self._is_stopped = False
        self._has_failed = False
        self.call_webhook: Call | None = None
        """The function that calls conversion webhooks."""
        self.on_catalog_change: Callable[[], None] | None = None
        """Called when `serve` has replaced the catalog."""
        self.catalog = catalog
        """The resources that are served now. `serve` may replace it between two requests."""
        self.serve(catalog)

    def serve(self, catalog: Catalog) -> list[WatchCache]:
        """Replaces the catalog. Returns the watch caches of removed resources, which the caller has to stop."""
        self.catalog = catalog
        if self.on_catalog_change is not None:
            self.on_catalog_change()
        self._versions: dict[Resource, Sequence[Resource]] = {}
        self._events: dict[Resource, RecentEvents] = {}
        stored = catalog.stored
        to_json, record = self.to_json, self.writers.record  # one bound method for all stores
        for prefix, resource in stored.items():
            if prefix not in self._stores:
                self._stores[prefix] = ObjectStore(self._kv, prefix, to_json, record)
            elif self._stored[prefix] is not resource:  # its CRD has changed
                self._initial_lists.take(prefix)  # a watch could resume from the revision of that list
                if prefix in self._caches:
                    self._caches[prefix].restart()
        removed = [prefix for prefix in self._stores if prefix not in stored]
        for prefix in removed:
            del self._stores[prefix]
            self._initial_lists.take(prefix)
        self._stored = stored
        self._by_name = {resource.full_name: resource for resource in stored.values()}
        return [self._caches.pop(prefix) for prefix in removed if prefix in self._caches]

    def to_json(self, value: bytes) -> bytes | None:
        """Returns a value of the store in JSON, or None if it is unreadable. A large built-in object is in protobuf."""
        with using_features(self.features):  # any task may call it
            return convert_stored(self.catalog, value)

    async def start(self) -> None:
        """Reads the objects of all resources, so that a watch can resume from any later list. Raises store errors."""
        await self._initial_lists.read(self._stores, skipped=list(self._caches))
        await self.follow(self._stored.values())

    async def follow(self, resources: Iterable[Resource]) -> None:
        """Makes sure that a watch of these resources can start at any later revision. Raises store errors."""
        for resource in list(resources):
            if not self._initial_lists.has(resource.storage_prefix):
                await self.cache(resource)

    async def stop(self) -> None:
        """Terminates all watches, and prevents new ones from starting."""
        self._is_stopped = True
        for cache in self._caches.values():
            await cache.stop()
        await self._store_watch.stop()
        clear_interned()

    def mark_failed(self, error: Exception) -> None:
        """Makes the health checks fail from now on. It is the `on_failure` of the tasks that the server needs."""
        self._has_failed = True

    @property
    def has_failed(self) -> bool:
        return self._has_failed or self._store_watch.has_failed

    @property
    def is_store_watch_missing(self) -> bool:
        """Whether the server has had no watch of the store for so long that its caches may be stale."""
        return self._store_watch.is_missing

    def store(self, resource: Resource) -> ObjectStore:
        """Returns the store of a resource. Raises NotFound if the catalog no longer has it."""
        store = self._stores.get(resource.storage_prefix)
        if store is None:
            raise no_such_resource()
        return store

    async def cache(self, resource: Resource) -> WatchCache:
        """Returns the watch cache of a resource, started. Raises ServiceUnavailable after `stop`."""
        if self._is_stopped:
            raise service_unavailable("the server is shutting down")
        cache = self._caches.get(resource.storage_prefix)
        if cache is None:
            cache = self._create_cache(resource)
        if not cache.is_listed:
            await cache.start()
        return cache

    def create_cache_of_keys(self, prefix: str) -> WatchCache:
        """Creates a watch cache for keys that belong to no resource. The caller starts and stops it."""
        return WatchCache(ObjectStore(self._kv, prefix), self._store_watch)

    def _create_cache(self, resource: Resource) -> WatchCache:
        """Creates a watch cache. It is unlisted if the resource has no initial list."""
        prefix = resource.storage_prefix
        cache = WatchCache(
            self.store(resource), self._store_watch, keeps_decoded=not resource.lifetime_s, long_work=self.long_work
        )
        self._caches[prefix] = cache
        if (items := self._initial_lists.take(prefix)) is not None:
            cache.fill(items, self._initial_lists.revision)
        return cache

    def _find_cache(self, resource: Resource) -> WatchCache | None:
        """Returns the watch cache of a resource, or None if it would take a request to the store to create it."""
        cache = self._caches.get(resource.storage_prefix)
        if cache is None and self._initial_lists.has(resource.storage_prefix) and not self._is_stopped:
            return self._create_cache(resource)
        return cache

    def _on_unclaimed(self, key: bytes) -> WatchCache | None:
        """Creates the watch cache of a resource at its first change."""
        prefix = find_prefix(key, self._stored)
        if prefix is None:
            return None
        cache = self._find_cache(self._stored[prefix])
        self._initial_lists.take(prefix)  # a list that is still being read may miss the change
        return cache if cache is not None and cache.is_listed else None

    def caches(self) -> list[tuple[Resource, WatchCache]]:
        """Returns the watch caches of all resources."""
        caches = ((resource, self._find_cache(resource)) for resource in self._stored.values())
        return [(resource, cache) for resource, cache in caches if cache is not None]

    def evict_changes(self, revision: int) -> None:
        """Frees memory: drops encoded lists, and the changes up to `revision`. Watches can no longer start earlier."""
        for cache in self._caches.values():
            cache.evict_changes(revision)

    def forget_history(self) -> None:
        """Lets no client resume a watch from before now, as when kube-apiserver fills its watch caches again."""
        for prefix, resource in self._stored.items():
            if resource.lifetime_s:
                # Upstream watches Events in the store, so they keep their history, from the initial list on.
                self._find_cache(resource)
            elif prefix in self._caches:
                self._caches[prefix].forget_history()
        self._initial_lists.advance()

    # ---- reading ----

    async def get(
        self,
        resource: Resource,
        namespace: str,
        name: str,
        revision: int | None = None,
        *,
        named_as: Resource | None = None,
    ) -> Stored:
        """Returns an object. Raises NotFound, 504, or the errors of `check_key`.

        `revision` is None for the newest state, 0 for any state, or the minimum revision. `named_as` is the view that
        errors name, if that is another resource.
        """
        stored = await (await self.cache(resource)).read(namespace, name, revision)
        if stored is None:
            check_key(resource, namespace, name)
            raise not_found((named_as or resource).group, resource.plural, name)
        return stored if resource.hub is None else await self.view(resource, stored, is_fresh=revision is None)

    async def read_newest(self, resource: Resource, namespace: str, name: str) -> Stored | None:
        """Returns the newest state of an object in the storage version, or None. Unlike `get`, it starts no watch cache."""
        cache = None if resource.hub is not None else self._caches.get(resource.storage_prefix)
        if cache is None or not cache.is_listed:
            return await self.store(resource).find(namespace, name)
        return await cache.read(namespace, name)

    def peek(self, resource: Resource, namespace: str, name: str) -> Object | None:
        """Returns an object if it is in memory in this version, perhaps in an older state. It is read-only."""
        cache = None if resource.hub is not None else self._caches.get(resource.storage_prefix)
        stored = None if cache is None else cache.find(namespace, name)
        return None if stored is None else stored.obj

    async def check_expiry(self, resource: Resource, request: PageRequest) -> None:
        """Raises 410 if a client's continue token or exact revision has expired, even if the watch cache has that state."""
        revision = request.exact_revision
        if revision and await self.has_expired(resource, revision):
            raise expired_list(request.position)

    async def has_expired(self, resource: Resource, revision: int) -> bool:
        """Returns whether a revision is compacted, in the store or on the cluster's clock. Raises store errors."""
        return self.expiry.has_expired(revision) or await self.store(resource).is_compacted(revision)

    async def list(
        self,
        resource: Resource,
        namespace: str = "",
        request: PageRequest = NEWEST,
        *,
        accepts: Callable[[Stored], bool] | None = None,
        accepts_view: Callable[[Stored], bool] | None = None,
        terms: Sequence[Term] = (),
        lag: CacheLag | None = None,
    ) -> Page:
        """Returns a page of objects. Raises 410 or 504.

        The predicate `accepts` receives objects in the storage version. `accepts_view` receives them in the requested
        version. Each object that `accepts` selects must satisfy all `terms`, by which the watch cache finds the candidates.
        With a `lag`, the request must be a result of its `resolve`.
        """
        cache = await self.cache(resource)
        if lag is not None and lag.serves(request):
            cache = lag.caches.get(resource, cache.store)
        if resource.lifetime_s:
            request = cache.as_uncached(request)
        page = await cache.read_page(namespace, accepts, request, terms)
        if resource.hub is None:
            return page
        if accepts_view is None:
            return page._replace(items=await self.views(resource, page.items))
        items = [view for view in await self.views(resource, page.items) if accepts_view(view)]
        while page.token and len(items) < request.limit:
            rest = request._replace(limit=request.limit - len(items), position=decode_continue(page.token))
            page = await cache.read_page(namespace, accepts, rest, terms)
            items += [view for view in await self.views(resource, page.items) if accepts_view(view)]
        return page._replace(items=items, remaining=None, shared=None)

    async def view(self, resource: Resource, stored: Stored, *, is_fresh: bool = False) -> Stored:
        """Converts a stored object to the version of the resource. Raises the errors of a conversion webhook.

        If `is_fresh`, the webhook is called even if the result is cached. Kubernetes calls it on every read from etcd.
        """
        if resource.conversion is not None and (is_fresh or not stored.has_view(resource)):
            await self._convert_stored(resource, resource.conversion, [stored])
        return as_served(resource, stored)

    async def views(self, resource: Resource, items: Sequence[Stored]) -> StoredObjects:
        """Converts stored objects to the version of the resource. Raises the errors of a conversion webhook."""
        if resource.conversion is not None:
            # The cached views are collected first, because the cache may drop them during the call.
            known = {stored: as_served(resource, stored) for stored in items if stored.has_view(resource)}
            known |= await self._convert_stored(
                resource, resource.conversion, [stored for stored in items if stored not in known]
            )
            return [known.get(stored) or as_served(resource, stored) for stored in items]
        return [as_served(resource, stored) for stored in items]

    async def event_views(self, resource: Resource, objects: Sequence[Object]) -> StoredObjects:
        """Works like `views`, for the objects of watch events. All watches of a version share one conversion."""
        events = self._events.get(resource)
        if events is None:
            events = self._events[resource] = RecentEvents()
        async with events.lock:
            return await self.views(resource, [events.find(obj) for obj in objects])

    async def _convert_stored(
        self, resource: Resource, webhook: Mapping[str, Any], items: Sequence[Stored]
    ) -> dict[Stored, Stored]:
        """Converts the objects that are stored in another version, with one webhook call, and caches the results."""
        foreign = [stored for stored in items if stored.obj["apiVersion"] != resource.api_version]
        if not foreign:
            return {}
        objects = [_prune_and_default(resource, stored.obj) for stored in foreign]
        converted = await self._convert(webhook, objects, resource.api_version)
        for obj in converted:
            resource.prune(obj)
        return {stored: stored.set_view(resource, obj) for stored, obj in zip(foreign, converted, strict=True)}

    async def _convert(self, webhook: Mapping[str, Any], objects: Sequence[Object], api_version: str) -> Objects:
        if self.call_webhook is None:
            raise service_unavailable("this server does not call webhooks")
        return await convert_by_webhook(self.call_webhook, webhook, objects, api_version)

    async def to_stored(self, resource: Resource, obj: Object) -> Object:
        """Converts an object to the storage version of a resource that is a view. May change the object."""
        if resource.conversion is not None and resource.api_version != resource.stored.api_version:
            (obj,) = await self._convert(resource.conversion, [obj], resource.stored.api_version)
            resource.versions[obj["apiVersion"]].prune(obj)
        return resource.to_hub(obj)

    @overload
    async def find_cached[Kind](self, resource_name: FullName[Kind], namespace: str, name: str) -> Kind | None: ...
    @overload
    async def find_cached(self, resource_name: str, namespace: str, name: str) -> Any | None: ...
    async def find_cached(self, resource_name: str, namespace: str, name: str) -> Any:
        """Returns an object, possibly without managedFields, or None. `resource_name` is a `Resource.full_name`."""
        resource = self._by_name.get(resource_name)
        if resource is None:
            return None
        cache = self._caches.get(resource.storage_prefix)
        if cache is None:  # hot path: the usual case makes no call
            cache = self._find_cache(resource)
        stored = cache.find(namespace, name) if cache is not None and cache.is_listed else None
        if stored is None:  # the cache may be slightly behind the store; `read` makes sure that there is no such object
            stored = await (await self.cache(resource)).read(namespace, name)
        return None if stored is None else stored.content

    @overload
    async def list_cached[Kind](self, resource_name: FullName[Kind], namespace: str = "") -> ListOf[Kind]: ...
    @overload
    async def list_cached(self, resource_name: str, namespace: str = "") -> ListOf[Any]: ...
    async def list_cached(self, resource_name: str, namespace: str = "") -> Any:
        """Returns the objects of a resource or of one namespace from the watch cache, which may be slightly stale."""
        resource = self._by_name.get(resource_name)
        return [] if resource is None else (await self.cache(resource)).objects(namespace)

    def peek_all(self, resource_name: str) -> Objects:
        """Works like `list_cached`, but never asks the store: it returns nothing for a resource that is not in memory."""
        resource = self._by_name.get(resource_name)
        cache = None if resource is None else self._find_cache(resource)
        return cache.objects() if cache is not None and cache.is_listed else []

    def find_kind(self, api_version: str, kind: str) -> Resource | None:
        """Returns the resource of a kind, or None if it is not served."""
        return self.catalog.find_kind(*split_api_version(api_version), kind)

    def versions_of(self, resource: Resource) -> Sequence[Resource]:
        """Returns the resource in every served version."""
        stored = resource.stored
        versions = self._versions.get(stored)
        if versions is None:
            versions = self._versions[stored] = [
                served for served in self.catalog.resources() if served.stored is stored
            ]
        return versions

    async def convert(self, obj: Object, old: Resource, new: Resource) -> Object:
        """Converts an object to another version of its resource. Raises the errors of a conversion webhook.

        A custom resource is neither pruned nor defaulted, unless it comes from the store (`old` is the hub).
        """
        if old is new:
            return obj
        if not new.is_custom:
            return new.from_hub(old.to_hub(deep_copy(obj)))
        if old.hub is None:
            revision = int(obj["metadata"]["resourceVersion"])
            return (await self.view(new, Stored(b"", encode_value(obj), revision))).obj
        if new.conversion is None or obj["apiVersion"] == new.api_version:
            return {**deep_copy(obj), "apiVersion": new.api_version}
        return (await self._convert(new.conversion, [obj], new.api_version))[0]

    @overload
    async def list_newest[Kind](self, resource_name: FullName[Kind], namespace: str) -> ListOf[Kind]: ...
    @overload
    async def list_newest(self, resource_name: str, namespace: str) -> ListOf[Any]: ...
    async def list_newest(self, resource_name: str, namespace: str) -> Any:
        """Returns the objects of a namespace, with a consistent read."""
        return [one.obj for one in (await self.list(self._by_name[resource_name], namespace)).items]

    # ---- store changes ----

    def expire_watches(self) -> None:
        """Terminates all watches with 410."""
        for cache in self._caches.values():
            cache.expire()

    def observe_changes(self, observer: Callable[[Sequence[Event]], None], on_lost: Callable[[], None]) -> None:
        """Sets the function that gets the changes of all keys, without a watch cache for their resources.

        `on_lost` is called if it may have missed some.
        """
        self._store_watch.on_events.append(observer)
        self._store_watch.on_lost.append(on_lost)

    def stop_observing_changes(self, observer: Callable[[Sequence[Event]], None], on_lost: Callable[[], None]) -> None:
        """Removes the two functions of a call of `observe_changes`."""
        self._store_watch.on_events.remove(observer)
        self._store_watch.on_lost.remove(on_lost)

    @property
    def observed_revision(self) -> int | None:
        """The revision after which a new observer gets all changes; None while the watch of the store is lost."""
        return self._store_watch.revision if self._store_watch.is_open else None

    async def wait_until_observed(self, revision: int, timeout_s: float) -> bool:
        """Waits until the observers have got every change up to a revision. Returns False after the timeout."""
        return await self._store_watch.wait_for_revision(revision, timeout_s)

    def find_stored(self, key: bytes) -> Resource | None:
        """Returns the resource to which a key of the store belongs."""
        return self._stored.get(find_prefix(key, self._stored) or "")

    async def read_past(self, revision: int) -> PastCaches:
        """Returns watch caches that have stopped at a revision. Raises the errors of `PastCaches.read`."""
        return await PastCaches.read(self._kv, revision)

    async def catch_up(self) -> None:
        """Waits until the watch caches have received every change that the store has now."""
        await self._store_watch.catch_up()

    async def bump_revision(self) -> int:
        """Increases the store's revision without changing an object.

        Returns the new revision once all watch caches have reached it.
        """
        await self._kv.put(TOUCHED_KEY, b"")
        revision = (await self._kv.delete(TOUCHED_KEY)).revision
        await self._store_watch.wait_for_revision(revision)
        return revision


def _prune_and_default(resource: Resource, stored: Object) -> Object:
    """Returns a stored custom resource with the pruning and defaults of the version in which it is stored."""
    return resource.versions.get(stored["apiVersion"], resource).from_hub(deep_copy(stored))


def as_served(resource: Resource, stored: Stored) -> Stored:
    """Returns a stored object in the version of the resource. A webhook conversion must already be cached."""
    if resource.hub is None or stored.origin is not None:
        return stored
    return stored.view(resource, resource.from_hub, resource.hub.needs_no_conversion)
