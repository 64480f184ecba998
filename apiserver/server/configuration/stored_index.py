"""An index of stored objects, such as roles, that follows their watch caches.

Before each decision, `refresh` gives the index the changes that the caches have seen since the last one. If a cache has lost the
watch of the store, it is listed again, and the index keeps its last state until then.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Protocol

from apiserver.errors import StatusError
from apiserver.objects.meta import Object
from apiserver.server.registry import Registry
from apiserver.server.storage import WatchCache
from kvcluster.errors import KvClusterError
from kvcluster.process.tasks import cancel_tasks


class ObjectIndex(Protocol):
    """Gets every change of the objects. plural: of their resource."""

    def set(self, plural: str, namespace: str, name: str, obj: Object | None) -> None:
        """Adds or updates an object, or deletes it if `obj` is None."""

    def replace(self, plural: str, objects: Iterable[Object]) -> None:
        """Replaces all objects of a resource."""


@dataclass(slots=True)
class _IndexedCache:
    """A watch cache, and the state of it that the index has."""

    plural: str
    cache: WatchCache
    listing: int = 0
    revision: int = 0


class StoredIndex:
    """Keeps an index current. resources: (group, plural) of its objects. `start` has to return before the first `refresh`."""

    def __init__(self, registry: Registry, index: ObjectIndex, resources: Sequence[tuple[str, str]]) -> None:
        self._index = index
        self._registry = registry
        self._resources = resources
        self._caches: list[_IndexedCache] = []
        self._listing: asyncio.Task[None] | None = None

    async def start(self) -> None:
        """Propagates store errors."""
        for group, plural in self._resources:
            cache = await self._registry.cache(self._registry.catalog.builtin(group, "v1", plural))
            self._caches.append(_IndexedCache(plural, cache))
        self.refresh()

    async def stop(self) -> None:
        if self._listing is not None:
            await cancel_tasks([self._listing])

    def refresh(self) -> None:
        for each in self._caches:
            cache = each.cache
            if not cache.is_listed:
                self._list_again()
            elif cache.changed_revision != each.revision or cache.listings != each.listing:
                self._update_index(each)

    def _update_index(self, indexed: _IndexedCache) -> None:
        plural, cache = indexed.plural, indexed.cache
        changes = cache.changes_after(indexed.revision) if cache.listings == indexed.listing else None
        if changes is None:
            self._index.replace(plural, (stored.obj for stored in cache.page().items))
        for change in changes or ():
            stored = change.now or change.before
            if stored is not None:
                metadata = stored.obj["metadata"]
                obj = None if change.now is None else stored.obj
                self._index.set(plural, metadata.get("namespace", ""), metadata["name"], obj)
        indexed.listing, indexed.revision = cache.listings, cache.changed_revision

    def _list_again(self) -> None:
        if self._listing is None or self._listing.done():
            self._listing = asyncio.get_running_loop().create_task(self._list(), name="listing objects of an index")

    async def _list(self) -> None:
        try:
            for each in self._caches:
                await each.cache.start()
        except (KvClusterError, StatusError, OSError, TimeoutError):
            pass  # the next decision lists again
