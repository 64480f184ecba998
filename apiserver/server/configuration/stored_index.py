"""An index of stored objects, such as roles, that is synced from their watch caches.

Before each decision, `refresh` applies the changes that the caches have received since the previous call. If a cache has
lost its watch on the store, it relists, and the index has its last objects until then. With a `Lag`, each change reaches the
index that much later.

Upstream uses informers for this.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import NamedTuple, Protocol

from apiserver.objects.meta import Object
from apiserver.server.configuration.watches import ConfigurationWatch
from apiserver.server.registry import Registry
from apiserver.server.storage import WatchCache
from kvcluster.support.timing.timers import TimerClock, for_step


class ObjectIndex(Protocol):
    """An index that receives every change of its objects. `plural` names their resource."""

    def set(self, plural: str, namespace: str, name: str, obj: Object | None) -> None:
        """Adds or updates an object, or deletes it if `obj` is None."""

    def replace(self, plural: str, objects: Iterable[Object]) -> None:
        """Replaces all objects of a resource."""


class Lag(NamedTuple):
    """How long an index lags behind its watch caches, and on which clock."""

    clock: TimerClock
    delay_s: float


@dataclass(slots=True)
class _IndexedCache:
    """A watch cache and how far it is indexed: the cache's relist count (`listing`) and its revision."""

    plural: str
    cache: WatchCache
    listing: int = 0
    revision: int = 0


class StoredIndex:
    """Keeps an index in sync. `resources` are (group, plural) pairs. Await `start` before the first `refresh`."""

    def __init__(
        self, registry: Registry, index: ObjectIndex, resources: Sequence[tuple[str, str]], lag: Lag | None = None
    ) -> None:
        self._lag = lag
        self._pending: deque[tuple[float, Callable[[], None]]] = deque()  # updates of the index, with their due times
        self._watches: list[ConfigurationWatch] = []
        self._index = index
        self._registry = registry
        self._resources = resources
        self._caches: list[_IndexedCache] = []

    async def start(self) -> None:
        """Starts the watch caches of the served resources, and fills the index. Propagates store errors."""
        for group, plural in self._resources:
            resource = self._registry.catalog.find(group, "v1", plural)
            if resource is not None:
                cache = await self._registry.cache(resource)
                cache.keep_listed(self._registry.mark_failed)
                self._caches.append(_IndexedCache(plural, cache))
                if self._lag is not None:  # the lag must begin at the change, not at the next decision
                    self._watches.append(ConfigurationWatch(self._registry, resource, lambda _: self.refresh()))
        self.refresh()
        for watch in self._watches:
            await watch.start()

    async def stop(self) -> None:
        for watch in self._watches:
            await watch.stop()

    def refresh(self) -> None:
        for indexed in self._caches:
            cache = indexed.cache
            if cache.changed_revision != indexed.revision or cache.listings != indexed.listing:
                self._update_index(indexed)
        if self._pending:
            self._apply_due()  # in a busy event loop, a request can overtake the timer

    def _update_index(self, indexed: _IndexedCache) -> None:
        plural, cache = indexed.plural, indexed.cache
        changes = cache.changes_after(indexed.revision) if cache.listings == indexed.listing else None
        if changes is None:
            objects = (stored.obj for _, stored in sorted(cache.last_objects.items()))
            if indexed.listing:
                self._submit(partial(self._index.replace, plural, list(objects)))
            else:  # the objects that exist at the start take effect at once
                self._index.replace(plural, objects)
        for change in changes or ():
            stored = change.now or change.before
            if stored is not None:
                metadata = stored.obj["metadata"]
                obj = None if change.now is None else stored.obj
                self._submit(partial(self._index.set, plural, metadata.get("namespace", ""), metadata["name"], obj))
        indexed.listing, indexed.revision = cache.listings, cache.changed_revision

    def _submit(self, update: Callable[[], None]) -> None:
        if self._lag is None:
            update()
            return
        clock, delay_s = self._lag
        self._pending.append((clock.monotonic_s() + delay_s, update))
        for_step(clock, delay_s).call_later(delay_s, self._apply_due)

    def _apply_due(self) -> None:
        assert self._lag is not None
        now_s = self._lag.clock.monotonic_s()
        while self._pending and self._pending[0][0] <= now_s:
            _, update = self._pending.popleft()
            update()
