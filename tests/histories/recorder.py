"""Reads the truth from the store, past the API servers and the proxies. The values must be JSON."""

from __future__ import annotations

import asyncio
import json
from collections import Counter
from collections.abc import Iterator

from kvcluster.client import Client, Event, prefix_end
from tests.histories.history import Change, Key, State, state_of
from tests.histories.leftovers import SERVICES, Contents

PREFIXES = {"configmaps": "/registry/configmaps/", "services": SERVICES}
REGISTRY = b"/registry/"


class Recorder:
    """Records every change of a ConfigMap or a Service since the store's first revision, which must not be compacted.

    Attributes:
        deletions: How many objects of each resource were deleted, by the first element of their keys.
    """

    def __init__(self, store: Client, moments: Iterator[int]) -> None:
        self.changes: list[Change] = []
        self.deletions: Counter[str] = Counter()
        self._store = store
        self._moments = moments
        self._states: dict[Key, State | None] = {}
        self._revision = 0
        self._progress = asyncio.Condition()

    async def run(self) -> None:
        """Records until cancelled. It watches all keys, so that each revision has an event for `catch_up`."""
        async with await self._store.watch(b"\0", b"\0", start_revision=1) as watcher:
            async for batch in watcher:
                async with self._progress:
                    for event in batch.events:
                        self._record(event)
                    self._progress.notify_all()

    def _record(self, event: Event) -> None:
        self._revision = event.kv.mod_revision
        path = event.kv.key.decode()
        if event.is_delete and event.kv.key.startswith(REGISTRY):
            self.deletions[path.split("/")[2]] += 1
        for resource, prefix in PREFIXES.items():
            if path.startswith(prefix):
                key = Key(resource, *path.removeprefix(prefix).split("/"))
                after = None if event.is_delete else state_of(json.loads(event.kv.value), self._revision)
                self.changes.append(Change(key, self._revision, self._states.get(key), after, next(self._moments)))
                self._states[key] = after

    async def catch_up(self) -> None:
        """Returns when all changes until now are recorded."""
        revision = (await self._store.get(REGISTRY)).revision
        async with self._progress:
            await self._progress.wait_for(lambda: self._revision >= revision)


async def read_contents(store: Client) -> Contents:
    result = await store.range(REGISTRY, prefix_end(REGISTRY))
    return {kv.key.decode(): json.loads(kv.value) for kv in result.kvs if kv.value.startswith(b"{")}
