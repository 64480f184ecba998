"""A view of the watch caches that has stopped at an earlier revision, for the fault `lag`.

This is what kube-apiserver 1.34.3 does while a proxy holds back its watches of etcd:

    resourceVersion     get             list                        watch with initial events
    "0", or an old one  the old state   the old state               the old state
    a newer one         504 after 3 s   504 after 3 s               an ERROR event with 504 after 3 s
    none                the newest      the newest, after 3 s       an ERROR event with 504 after 3 s

A continue token counts as its resourceVersion. No watch gets a newer change until the cache catches up.

The old state is read when the lag begins, so it outlasts a compaction. A watch from that state is always accepted. If the
server no longer has the changes since then, the watch gets 410 when the lag ends.

Upstream: waitUntilFreshAndBlock in apiserver/pkg/storage/cacher.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import NamedTuple

from apiserver.errors import expired_watch, too_large_resource_version
from apiserver.objects.kinds.resource import Resource
from apiserver.server.storage.changes import Accepts
from apiserver.server.storage.object_store import ObjectStore, read_with_retries
from apiserver.server.storage.pagination import Page
from apiserver.server.storage.store_watch import PREFIX, StoreWatch
from apiserver.server.storage.watch_cache import LIST_KEYS, WAIT_S, PageRequest, WatchCache
from kvcluster.client import Client, KeyValue, prefix_end
from kvcluster.errors import CompactedError, FutureRevisionError


class PastCaches:
    """Watch caches that have the objects of one revision, and receive no changes. Each is built on first use."""

    def __init__(self, revision: int, kvs: list[KeyValue]) -> None:
        self.revision = revision
        self._kvs = kvs
        self._caches: dict[Resource, WatchCache] = {}  # not by prefix, because a changed CRD needs new indexes

    @classmethod
    async def read(cls, kv: Client, revision: int) -> PastCaches:
        """Reads all objects at a revision. Raises ValueError if the store does not have it, and store errors."""
        try:
            # The past is the same on each member that has it, so the first attempt needs no quorum.
            with suppress(FutureRevisionError):
                return cls(revision, await _read_all(kv, revision, serializable=True))
            return cls(revision, await _read_all(kv, revision, serializable=False))
        except CompactedError:
            raise ValueError(f"resource_version {revision}: the store compacted it") from None
        except FutureRevisionError:
            raise ValueError(f"resource_version {revision}: the store has not reached it") from None

    def get(self, resource: Resource, store: ObjectStore) -> WatchCache:
        """Returns the cache of a resource, whose objects are in `store`."""
        cache = self._caches.get(resource.stored)
        if cache is None or cache.store is not store:  # a fault of a baseline outlives its server
            prefix = store.key_prefix()
            objects = (store.read(kv) for kv in self._kvs if kv.key.startswith(prefix))
            never_started = StoreWatch(store.kv)
            cache = self._caches[resource.stored] = WatchCache(store, never_started)
            cache.fill([stored for stored in objects if stored is not None], self.revision)
        return cache

    def expire_watches(self) -> None:
        """Terminates the watches of these caches with 410. Reads that are under way can still finish."""
        for cache in self._caches.values():
            cache.watches.terminate_all(expired_watch())


async def _read_all(kv: Client, revision: int, *, serializable: bool) -> list[KeyValue]:
    kvs: list[KeyValue] = []
    start, end = PREFIX, prefix_end(PREFIX)
    while True:
        read = partial(kv.range, start, end, revision=revision, limit=LIST_KEYS, serializable=serializable)
        result = await read_with_retries(read)
        kvs += result.kvs
        if not result.more:
            return kvs
        start = kvs[-1].key + b"\x00"


class LaggingRead(NamedTuple):
    """The objects that a request asks for. `cache` is the current watch cache of `resource`."""

    resource: Resource
    cache: WatchCache
    namespace: str
    accepts: Accepts | None


class CacheLag(NamedTuple):
    """The lag of the cache that serves a request.

    Attributes:
        caches: The state at which the caches have stopped.
        caught_up: Is set when the lag ends.
        on_read: Is called for a read that gets the old state or has to wait. Its argument says whether the client can
            notice that: it is False if the selected objects have not changed since.
    """

    caches: PastCaches
    caught_up: asyncio.Event
    on_read: Callable[[bool], None]

    @property
    def revision(self) -> int:
        return self.caches.revision

    def serves(self, request: PageRequest) -> bool:
        """Returns whether a read is for the state of `caches`."""
        return request.exact_revision == self.revision

    def choose_watched(self, resource: Resource, current: WatchCache, after: int) -> WatchCache:
        """Returns the cache for a watch that starts after a revision. Only `current` can send the missed changes later."""
        if current.has_history(after) or self.caught_up.is_set():
            return current
        self.on_read(True)  # the watch expires when the lag ends
        return self.caches.get(resource, current.store)

    async def resolve(self, request: PageRequest, read: LaggingRead, *, may_use_store: bool = False) -> PageRequest:
        """Returns the read that gives the result of `request` on the lagging cache.

        Raises 504 if the cache does not reach the required revision within WAIT_S of real time. With `may_use_store`, a
        read of the newest state succeeds after that time.
        """
        named = request.exact_revision or request.revision
        required = await read.cache.store.revision() if named is None else named
        if self.caught_up.is_set():
            return request

        if required > self.revision:
            self.on_read(True)
            with suppress(TimeoutError):
                await asyncio.wait_for(self.caught_up.wait(), WAIT_S)
            if self.caught_up.is_set() or (named is None and may_use_store):
                return request
            raise too_large_resource_version(required, self.revision)

        if named is None or request.exact_revision:
            return request
        self.on_read(await self._has_changed(read))
        limit = request.limit if named else 0  # resourceVersion 0 ignores the limit
        return PageRequest(self.revision, is_exact=True, limit=limit)

    async def _has_changed(self, read: LaggingRead) -> bool:
        """Returns whether the selected objects differ between the old state and the current cache."""
        past = self.caches.get(read.resource, read.cache.store)
        old = await past.read_page(read.namespace, read.accepts, PageRequest(self.revision, is_exact=True))
        new = await read.cache.read_page(read.namespace, read.accepts, PageRequest(0))
        return _list_versions(old) != _list_versions(new)


def _list_versions(page: Page) -> list[tuple[bytes, int]]:
    return [(stored.key, stored.revision) for stored in page.items]
