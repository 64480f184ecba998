"""The objects that the store had when the server started, for the resources whose watch cache does not exist yet.

A watch cannot resume from a list that is older than its cache, so a server reads all objects before its first request.
But most resources are never used, so it reads them in one pass, and builds a cache only at the first read or change of
its resource. That needs no request to the store, and the cache is the same as if it had been built at the start.

Upstream: none; kube-apiserver starts a cache for each resource.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from functools import partial

from apiserver.server.storage.object_store import ObjectStore, read_with_retries
from apiserver.server.storage.store_watch import PREFIX, StoreWatch
from apiserver.server.storage.stored import Stored
from apiserver.server.storage.watch_cache import LIST_KEYS
from kvcluster.client import prefix_end
from kvcluster.errors import CompactedError


def find_prefix(key: bytes, prefixes: Mapping[str, object]) -> str | None:
    """Returns the storage prefix of a key, "/registry/<plural>" or "/registry/<group>/<plural>", if it is in `prefixes`."""
    path = key.decode(errors="replace")
    end = path.find("/", len(PREFIX))
    if end > 0 and path[:end] not in prefixes:
        end = path.find("/", end + 1)
    return path[:end] if end > 0 and path[:end] in prefixes else None


class InitialLists:
    """The lists, by storage prefix. Each is valid until it is taken, or until the store watch is lost.

    The owner must call `take` for each change that the store watch cannot deliver to a cache.
    """

    def __init__(self, store_watch: StoreWatch) -> None:
        self._store_watch = store_watch
        self._lists: dict[str, list[Stored]] = {}
        self._generation = 0
        self.revision = 0
        """The revision of all lists; 0 until they are complete."""

    async def read(self, stores: Mapping[str, ObjectStore], skipped: Iterable[str]) -> None:
        """Lists all `stores`, except those with the prefixes `skipped`. Raises store errors.

        A resource that changes meanwhile gets no list.
        """
        await self._store_watch.start()
        self._generation, self.revision = self._store_watch.generation, 0
        lists = self._lists = {prefix: [] for prefix in stores}
        bounds = [PREFIX]
        for prefix in sorted(f"{prefix}/" for prefix in skipped):
            del lists[prefix[:-1]]
            bounds += (prefix.encode(), prefix_end(prefix.encode()))
        bounds.append(prefix_end(PREFIX))
        revision = 0
        try:
            for start, end in zip(bounds[::2], bounds[1::2], strict=True):
                revision = await self._read_range(start, end, revision, stores)
        except CompactedError:
            lists.clear()
        self.revision = revision

    async def _read_range(self, start: bytes, end: bytes, revision: int, stores: Mapping[str, ObjectStore]) -> int:
        while True:
            read = partial(self._store_watch.kv.range, start, end, revision=revision, limit=LIST_KEYS)
            result = await read_with_retries(read)
            revision = revision or result.revision
            for kv in result.kvs:
                prefix = find_prefix(kv.key, self._lists)
                if prefix is not None and (stored := stores[prefix].read(kv)) is not None:
                    self._lists[prefix].append(stored)
            if not result.more:
                return revision
            start = result.kvs[-1].key + b"\x00"

    def advance(self) -> None:
        """Moves complete lists to the revision of the store watch. They are still valid, because a change takes its list."""
        if self.revision:
            self.revision = max(self.revision, self._store_watch.revision)

    def has(self, prefix: str) -> bool:
        """Returns whether the list of a prefix can be taken."""
        if self._generation != self._store_watch.generation or not self._store_watch.is_open:
            self._lists.clear()  # changes may have been missed
        return self.revision > 0 and prefix in self._lists

    def take(self, prefix: str) -> list[Stored] | None:
        """Removes the list of a prefix. Returns it, or None if there is no valid one."""
        is_valid = self.has(prefix)
        items = self._lists.pop(prefix, None)
        return items if is_valid else None
