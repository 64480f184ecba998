"""A store with fault injection, objects for it, and a watcher that records its events."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from typing import Any

import pytest

from apiserver.errors import StatusError
from apiserver.server.storage import EncodedLines, ObjectStore, StoreWatch, Subscriber, WatchCache, encode_value
from kvcluster import AsyncCluster
from kvcluster.client import Watcher
from kvcluster.client.interface import WatchBatch
from kvcluster.errors import CompactedError
from tests.helpers.waiting import WAIT_S


class LosableWatcher:
    """A watch of the store that fails when the test calls `lose`, as if the store had compacted missing events.

    `delay` is awaited before each batch of events is returned. The batches in `injected` follow the one that is
    being awaited.
    """

    def __init__(self, watcher: Watcher, delay: Callable[[], Awaitable[None]] | None = None) -> None:
        self._watcher = watcher
        self.delay = delay
        self.injected: list[WatchBatch] = []
        self._lost = asyncio.get_running_loop().create_future()

    def __aiter__(self) -> LosableWatcher:
        return self

    async def __anext__(self) -> Any:
        if self.injected:
            return self.injected.pop(0)
        event = asyncio.ensure_future(self._watcher.__anext__())
        try:
            await asyncio.wait({event, self._lost}, return_when=asyncio.FIRST_COMPLETED)
        finally:
            if not event.done():
                event.cancel()
        if self._lost.done():
            raise CompactedError(compact_revision=1)
        if self.delay is not None:
            await self.delay()
        return await event

    def lose(self) -> None:
        if not self._lost.done():
            self._lost.set_result(None)

    @property
    def is_established(self) -> bool:
        return self._watcher.is_established

    async def request_progress(self) -> None:
        await self._watcher.request_progress()

    async def close(self) -> None:
        await self._watcher.close()


class FaultyKv:
    """A client of the store that records calls and injects faults.

    Attributes:
        calls: The names of the called methods.
        watchers: All watches.
        version: The store's version.
        before: Hooks that run before the next call of a method, by its name. They may write, wait or raise.
    """

    def __init__(self, kv: Any) -> None:
        self._kv = kv
        self.calls: list[str] = []
        self.before: dict[str, Callable[[], Awaitable[None]]] = {}
        self.watchers: list[LosableWatcher] = []
        self.version = ""

    find_revision = None  # Otherwise, reads would query the store's revision without a call.

    def switch_to(self, kv: Any) -> None:
        """Sends all further calls to another store, as after the restore of a backup."""
        self._kv = kv

    def share_packed(self, *arguments: Any) -> None:
        self._kv.share_packed(*arguments)

    def __getattr__(self, name: str) -> Any:
        getattr(self._kv, name)  # raises AttributeError for a method that the client lacks

        async def call(*arguments: Any, **named: Any) -> Any:
            self.calls.append(name)
            interference = self.before.pop(name, None)
            if interference is not None:
                await interference()
            result = await getattr(self._kv, name)(*arguments, **named)
            if name == "watch":
                result = LosableWatcher(result)
                self.watchers.append(result)
            if name == "status" and self.version:
                result = result._replace(version=self.version)
            return result

        return call


async def lose_watch(kv: FaultyKv, store_watch: StoreWatch) -> None:
    """Breaks the watch of the store, and waits until it is open again."""
    generation = store_watch.generation
    kv.watchers[-1].lose()
    async with asyncio.timeout(WAIT_S):
        while store_watch.generation == generation:  # noqa: ASYNC110 - the watch has no event for this
            await asyncio.sleep(0)


class Recorder:
    """A client's watch that records its lines.

    After `capacity` unread lines, it counts as too slow. If `attached`, it receives lines immediately.
    """

    def __init__(self, subscriber: Subscriber, capacity: int = 1_000_000, attached: bool = True) -> None:
        self.subscriber = subscriber
        self.lines: list[bytes] = []
        self.pieces: list[EncodedLines] = []
        self.has_ended = False
        self.error: StatusError | None = None
        self._capacity = capacity
        self._changed = asyncio.Event()
        if attached:
            subscriber.attach(self.deliver, self.end)

    def deliver(self, lines: EncodedLines) -> bool:
        if len(self.lines) + lines.count > self._capacity:
            return False
        assert lines.data.count(b"\n") == lines.count
        self.pieces.append(lines)
        self.lines += lines.data.splitlines()
        self._changed.set()
        return True

    def end(self, error: StatusError | None) -> None:
        assert not self.has_ended
        self.has_ended = True
        self.error = error
        self._changed.set()

    async def next(self, count: int) -> list[bytes]:
        """Waits for the next `count` lines, and removes them from `lines`."""
        async with asyncio.timeout(WAIT_S):
            while len(self.lines) < count:
                assert not self.has_ended, f"the watch ended after {self.lines}: {self.error}"
                self._changed.clear()
                await self._changed.wait()
        first, self.lines = self.lines[:count], self.lines[count:]
        return first

    async def ended(self) -> None:
        """Waits for the end of the watch."""
        async with asyncio.timeout(WAIT_S):
            while not self.has_ended:
                self._changed.clear()
                await self._changed.wait()


def thing(name: str, namespace: str = "ns", **fields: object) -> dict[str, Any]:
    return {"kind": "Thing", "apiVersion": "v1", "metadata": {"name": name, "namespace": namespace}, **fields}


def value(name: str, namespace: str = "ns", **fields: object) -> bytes:
    """The encoded `thing`."""
    return encode_value(thing(name, namespace, **fields))


@pytest.fixture
async def store_watch(kv) -> AsyncIterator[StoreWatch]:
    watch = StoreWatch(kv)
    yield watch
    await watch.stop()


@pytest.fixture
async def kv() -> AsyncIterator[FaultyKv]:
    async with AsyncCluster(members=1) as store:
        yield FaultyKv(store.client())


@pytest.fixture
def store(kv: FaultyKv) -> ObjectStore:
    return ObjectStore(kv, "/registry/things")


@pytest.fixture
async def cache(store: ObjectStore, store_watch: StoreWatch) -> AsyncIterator[WatchCache]:
    cache = WatchCache(store, store_watch)
    await cache.start()
    yield cache
    await cache.stop()
