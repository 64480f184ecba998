"""Reads the truth from the store's own watch, past the API servers and the proxies."""

from __future__ import annotations

import json

from kvcluster.client import Client, Event
from tests.histories.faults import wait_until
from tests.histories.reads.history import RESOURCES, Change, Item, Resource, item_of
from tests.histories.recorder import REGISTRY


class Oracle:
    """Records every change of the resources that informers read.

    Attributes:
        revision: The revision up to which the changes are recorded. The store must not be compacted beyond it.
    """

    def __init__(self, store: Client) -> None:
        self.store = store
        self.changes: dict[Resource, list[Change]] = {resource: [] for resource in RESOURCES}
        self.revision = 0
        self._objects: dict[Resource, dict[bytes, Item]] = {resource: {} for resource in RESOURCES}

    def count_changes(self) -> int:
        return sum(map(len, self.changes.values()))

    async def run(self) -> None:
        """Records until cancelled. It watches all keys, so that each revision has an event for `catch_up`."""
        async with await self.store.watch(b"\0", b"\0", start_revision=1) as watcher:
            async for batch in watcher:
                for event in batch.events:
                    self._record(event)

    def _record(self, event: Event) -> None:
        key, self.revision = event.kv.key, event.kv.mod_revision
        for resource, objects in self._objects.items():
            if key.startswith(resource.prefix.encode()):
                before = objects.pop(key, None)
                if not event.is_delete:
                    objects[key] = item_of(resource, json.loads(event.kv.value), self.revision)
                self.changes[resource].append(Change(self.revision, before, objects.get(key), tuple(objects.values())))

    async def catch_up(self) -> None:
        """Returns when all changes until now are recorded."""
        revision = (await self.store.get(REGISTRY)).revision
        await wait_until(lambda: self.revision >= revision)
