"""A second event inside each retry, wait and relist of the storage layer changes no result.

The first part tries each sequence of two errors on each call of the store. The second part injects changes and faults
wherever a client of a watch cache waits, and compares each result with the history of the store.
"""

from __future__ import annotations

import asyncio
import itertools
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from random import Random
from types import SimpleNamespace
from typing import Any, NamedTuple

import orjson
import pytest

from apiserver.errors import StatusError
from apiserver.server.storage import (
    Indexer,
    JsonRender,
    ObjectStore,
    PageRequest,
    Replacement,
    Stored,
    StoreWatch,
    Term,
    WatchCache,
    encode_value,
    indexes,
    long_work,
    put_if_unchanged,
    quorum,
    watch_cache,
)
from apiserver.server.storage.initial_lists import InitialLists
from apiserver.server.storage.pagination import decode_continue
from apiserver.server.storage.watches import WatchCacheLimits
from kvcluster import AsyncCluster, errors
from tests.apiserver.server.storage.conftest import LosableWatcher, Recorder, thing, value
from tests.apiserver.server.stores import virtual_time
from tests.helpers.repetitions import divide_seeds

# ---- retries ----

NOT_ACCEPTED = [errors.NoLeaderError(), errors.ProposalDroppedError(), errors.ConnectionLostError("", maybe_sent=False)]
MAYBE_ACCEPTED = [
    TimeoutError(),
    errors.RequestTimeoutError(),
    errors.LeaderChangedError(),
    errors.StoppedError(),
    errors.ConnectionLostError("", maybe_sent=True),
]
Call = Callable[[ObjectStore, Stored], Awaitable[object]]
RELATED = [Replacement(b"/registry/others/a", b"{}", 0)]
WRITES: dict[str, Call] = {
    "create": lambda store, old: store.create("ns", "new", value("new")),
    "replace": lambda store, old: store.replace(old, value("old", x=1)),
    "remove": lambda store, old: store.remove(old),
    "create with related": lambda store, old: store.create("ns", "new", value("new"), related=RELATED),
    "replace with related": lambda store, old: store.replace(old, value("old", x=1), related=RELATED),
    "remove with related": lambda store, old: store.remove(old, related=RELATED),
    "put": lambda store, old: put_if_unchanged(store.kv, old.key, b"{}", mod_revision=old.revision),
}
READS: dict[str, Call] = {
    "find": lambda store, old: store.find("ns", "old"),
    "find_revision": lambda store, old: store.find_revision(old.key),
    "settle": lambda store, old: store.settle("ns", "old"),
    "revision": lambda store, old: store.revision(),
    "is_compacted": lambda store, old: store.is_compacted(old.revision),
    "list": lambda store, old: store.list(),
    "list_all": lambda store, old: store.list_all(10),
}


class FailingKv:
    """A client of the store whose next calls raise the errors in `failures`. None lets a call pass."""

    def __init__(self, kv: Any) -> None:
        self._kv = kv
        self.failures: list[Exception | None] = []

    def __getattr__(self, name: str) -> Any:
        async def call(*arguments: Any, **named: Any) -> Any:
            if self.failures and (failure := self.failures.pop(0)) is not None:
                raise failure
            return await getattr(self._kv, name)(*arguments, **named)

        return call


@virtual_time
async def test_a_read_is_always_retried_and_a_write_only_until_it_may_have_been_accepted():
    async with AsyncCluster(members=1, fast_elections=False) as etcd:
        kv = FailingKv(etcd.client())
        store = ObjectStore(kv, "/registry/things")
        old = await store.create("ns", "old", value("old"))
        for name, call in (READS | WRITES).items():
            for failures in itertools.product(NOT_ACCEPTED + MAYBE_ACCEPTED, repeat=2):
                kv.failures = list(failures)
                raised = None
                try:
                    await call(store, old)
                except (TimeoutError, errors.KvClusterError) as error:
                    raised = error
                unknown = [failure for failure in failures if name in WRITES and failure in MAYBE_ACCEPTED]
                assert raised is (unknown[0] if unknown else None), (name, failures)


@virtual_time
async def test_a_deferred_change_that_cannot_be_applied_fails_only_the_next_write_of_its_key():
    async with AsyncCluster(members=1, fast_elections=False) as etcd:
        direct, kv = etcd.client(), FailingKv(etcd.client())
        things, quotas = ObjectStore(kv, "/registry/things"), ObjectStore(kv, "/registry/resourcequotas")
        related = [Replacement(quotas.key("ns", name), value(name), 0) for name in ("first", "second")]
        lease = (await direct.grant(60)).id
        kv.failures = [None, errors.RequestTimeoutError()]
        assert await things.create("ns", "a", value("a"), lease=lease, related=related) is not None
        assert [each.lease for each in (await direct.range(b"/", b"0")).kvs] == [0, 0, lease]

        kv.failures = [None, errors.RequestTimeoutError()]
        with pytest.raises(errors.RequestTimeoutError):  # None would tell the client that the object exists
            await quotas.create("ns", "second", value("second"))

        await direct.put(related[1].key, value("second", by="kube-apiserver"))
        await quotas.settle("ns", "second")
        assert (await quotas.find("ns", "second")).obj["by"] == "kube-apiserver"


@virtual_time
async def test_no_quorum_is_lost_if_a_leader_was_elected_while_the_read_timed_out():
    leaders = itertools.chain([0], itertools.repeat(1))

    async def status() -> SimpleNamespace:
        return SimpleNamespace(leader=next(leaders))

    with pytest.raises(TimeoutError):
        async with asyncio.timeout(30):
            await quorum.wait_for_lost_quorum(SimpleNamespace(status=status, get=lambda key: asyncio.sleep(60)))


# ---- the watch cache ----

State = dict[bytes, dict[str, Any]]
Hook = Callable[[], Awaitable[None]]
PREFIX_NUMBERS = itertools.count()
BY_COLOR = Indexer("color", lambda stored: [stored.obj["color"]])
SETTLE_S = 0.001
"""In virtual time, even this wait ends only when everything else is waiting, too."""


async def do_nothing() -> None: ...


class Selector(NamedTuple):
    """Selects the objects of a namespace and a color; "" stands for all."""

    namespace: str = ""
    color: str = ""
    is_indexed: bool = False

    @property
    def accepts(self) -> Callable[[Stored], bool] | None:
        return (lambda stored: stored.obj["color"] == self.color) if self.color else None

    @property
    def terms(self) -> list[Term]:
        return [Term(BY_COLOR, (self.color,))] if self.color and self.is_indexed else []


class HookedKv:
    """A client of the store that lets a test act wherever its caller waits.

    Attributes:
        on_wait: Runs before each request, and before each response is returned.
        on_batch: Runs before the watch returns a batch of events.
        may_watch: While this event is not set, a lost watch cannot reopen.
        find_revision: With `is_in_process`, the shortcut that tells the store's revision without a request.
    """

    share_packed = None

    def __init__(self, kv: Any, is_in_process: bool) -> None:
        self.find_revision = kv.find_revision if is_in_process else None
        self.on_wait: Hook = do_nothing
        self.on_batch: Hook = do_nothing
        self.may_watch = asyncio.Event()
        self.may_watch.set()
        self._kv = kv
        self._watcher: LosableWatcher | None = None

    def __getattr__(self, name: str) -> Any:
        async def call(*arguments: Any, **named: Any) -> Any:
            if asyncio.current_task().get_name() == "store watch":
                await self.may_watch.wait()
                return await getattr(self._kv, name)(*arguments, **named)
            await self.on_wait()
            result = await getattr(self._kv, name)(*arguments, **named)
            await self.on_wait()
            return result

        return call

    async def watch(self, *arguments: Any, **named: Any) -> LosableWatcher:
        self._watcher = LosableWatcher(await self._kv.watch(*arguments, **named), lambda: self.on_batch())
        return self._watcher

    def lose_watch(self) -> None:
        if self._watcher is not None:
            self._watcher.lose()


class Scene:
    """A watch cache of a new resource, and its clients. `check` compares all their results with the history of the store.

    Attributes:
        newest: The revision of the last write.
    """

    def __init__(
        self, etcd: AsyncCluster, monkeypatch: pytest.MonkeyPatch, is_in_process: bool = False, **options: Any
    ) -> None:
        prefix = f"/registry/things{next(PREFIX_NUMBERS)}"
        self.kv = HookedKv(etcd.client(), is_in_process)
        self.cache = WatchCache(ObjectStore(self.kv, prefix), StoreWatch(self.kv), **options)
        self.newest = 1
        self._direct = ObjectStore(etcd.client(), prefix)
        self._changes: dict[int, tuple[bytes, dict[str, Any] | None]] = {}
        self._checks: list[Callable[[], None]] = []

        # All long work takes many steps, and the hook also runs between them.
        async def sleep(delay_s: float) -> None:
            await asyncio.sleep(delay_s)
            await self.kv.on_wait()

        monkeypatch.setattr(indexes, "STEP_BYTES", 1)
        monkeypatch.setattr(watch_cache, "LIST_KEYS", 3)
        monkeypatch.setattr(long_work, "MAX_TURNS", 1)
        for module in (indexes, long_work, watch_cache):
            monkeypatch.setattr(module, "unpatched", SimpleNamespace(sleep=sleep))

    async def check(self) -> None:
        """Checks all results and the final state of the cache, and stops the cache."""
        self.kv.on_wait = self.kv.on_batch = do_nothing
        await self.list(Selector(), PageRequest())
        for check in self._checks:
            check()
        await self.cache.stop()
        await self.cache.store_watch.stop()

    # Changes and faults

    async def write(self, path: str, color: str | None, *, is_local: bool = False) -> None:
        """Sets the color of an object, or deletes it. A local writer hands its object to the cache, as the registry does."""
        namespace, name = path.split("/")
        old, key = await self._direct.find(namespace, name), self._direct.key(namespace, name)
        if color is None:
            if old is not None and (removed := await self._direct.remove(old)) is not None:
                self._record(removed.revision, key, None)
            return
        obj = thing(name, namespace, color=color, based_on=self.newest)
        encoded = encode_value(obj)
        if is_local:
            self.cache.expect(key, encoded, obj)
            await self.kv.on_batch()
        stored = await (self._direct.replace(old, encoded) if old else self._direct.create(namespace, name, encoded))
        if stored is not None:
            self._record(stored.revision, key, orjson.loads(stored.encoded))
        if is_local:
            self.cache.cancel_expected(key)
            if stored is not None:
                self.cache.add(stored, obj)

    def _record(self, revision: int, key: bytes, obj: dict[str, Any] | None) -> None:
        self._changes[revision] = key, obj
        self.newest = max(self.newest, revision)

    async def compact(self) -> None:
        with suppress(errors.CompactedError):
            await self._direct.kv.compact(self.newest)

    async def leave_gap(self, change: Hook) -> None:
        """Makes the store watch miss a change, and returns when it is open again."""
        self.kv.may_watch.clear()
        self.kv.lose_watch()
        await asyncio.sleep(SETTLE_S)
        await change()
        self.kv.may_watch.set()
        await asyncio.sleep(SETTLE_S)

    # Reads. Those of an old revision may raise 410.

    async def get(self, path: str, minimum: int | None) -> None:
        namespace, name = path.split("/")
        first = minimum or self.newest
        stored = await self.cache.read(namespace, name, minimum)
        last, key = await self._direct.revision(), self._direct.key(namespace, name)
        found = None if stored is None else stored.obj

        def check() -> None:
            assert found in [self._state_at(revision).get(key) for revision in range(first, last + 1)]

        self._checks.append(check)

    async def list(self, selector: Selector, request: PageRequest) -> None:
        minimum = request.revision or self.newest
        page = await self.cache.read_page(selector.namespace, selector.accepts, request, selector.terms)
        revision, items = page.revision, [stored.obj for stored in page.items]
        assert revision == request.exact_revision if request.exact_revision else revision >= minimum
        while page.token:
            assert len(page.items) == request.limit
            await self.kv.on_wait()
            following = PageRequest(limit=request.limit, position=decode_continue(page.token))
            page = await self.cache.read_page(selector.namespace, selector.accepts, following, selector.terms)
            assert page.revision == revision
            items += [stored.obj for stored in page.items]

        def check() -> None:
            assert items == [*self._state_at(revision, selector.namespace, selector.color).values()], request

        self._checks.append(check)

    async def watch(self, selector: Selector, after: int) -> None:
        await self.cache.start()
        subscriber = await self.cache.subscribe(
            after, selector.color, selector.accepts, JsonRender(), is_first=False, terms=selector.terms
        )
        watcher = Recorder(subscriber)

        def check() -> None:
            events, expected = [orjson.loads(line) for line in watcher.lines], self._events_after(after, selector.color)
            assert events == (expected[: len(events)] if watcher.has_ended else expected)

        self._checks.append(check)

    # The oracle

    def _state_at(self, revision: int, namespace: str = "", color: str = "") -> State:
        newest = dict(change for at, change in sorted(self._changes.items()) if at <= revision)
        prefix = self._direct.key_prefix(namespace)
        return {
            key: obj
            for key, obj in sorted(newest.items())
            if obj is not None and key.startswith(prefix) and color in ("", obj["color"])
        }

    def _events_after(self, after: int, color: str) -> Sequence[dict[str, Any]]:
        state, events = self._state_at(after, color=color), []
        for revision, (key, obj) in sorted(self._changes.items()):
            if revision <= after:
                continue
            old = state.pop(key, None)
            if obj is not None and color in ("", obj["color"]):
                state[key] = obj
                events.append({"type": "ADDED" if old is None else "MODIFIED", "object": obj})
            elif old is not None:
                metadata = {**old["metadata"], "resourceVersion": str(revision)}
                events.append({"type": "DELETED", "object": {**old, "metadata": metadata}})
        return events


async def unless_expired(read: Awaitable[None]) -> bool:
    """Returns whether a read succeeded. Its only other result may be 410."""
    try:
        await read
    except StatusError as error:
        assert error.code == 410
        return False
    return True


RED, INDEXED_RED = Selector(color="red"), Selector(color="red", is_indexed=True)
OPERATIONS: dict[str, Callable[[Scene, int], Awaitable[None]]] = {
    "get": lambda scene, old: scene.get("a/z", None),
    "list": lambda scene, old: scene.list(RED, PageRequest()),
    "list with an index": lambda scene, old: scene.list(INDEXED_RED, PageRequest(limit=2)),
    "exact list with an index": lambda scene, old: scene.list(INDEXED_RED, PageRequest(old, is_exact=True)),
    "watch": lambda scene, old: scene.watch(Selector(), old),
    "watch with an index": lambda scene, old: scene.watch(INDEXED_RED, old),
    "relist": lambda scene, old: scene.list(Selector(), PageRequest()),
}
"""Each gets a scene, and a revision before its last changes."""


async def interrupt(scene: Scene, event: str) -> None:
    """Changes objects at both ends of the list, together with a fault."""

    async def change() -> None:
        for path, color in (("a/x", "blue"), ("a/z", "red"), ("b/y", None)):
            await scene.write(path, color)

    if event == "gap":
        await scene.leave_gap(change)
        return
    await change()
    await asyncio.sleep(SETTLE_S)
    if event == "eviction":
        scene.cache.evict_changes(scene.newest)
    elif event == "compaction":
        await scene.compact()


async def run_interrupted(scene: Scene, operation: str, event: str, position: int) -> bool:
    """Runs an operation, with an event in its wait of this number. Returns whether it had that many waits."""
    for path in ("a/x", "a/y", "b/y"):
        await scene.write(path, "red")
    old = scene.newest
    await scene.cache.start()
    for path, color in (("a/y", "blue"), ("b/x", "red")):
        await scene.write(path, color)
    await asyncio.sleep(SETTLE_S)
    if operation == "relist":
        await scene.leave_gap(do_nothing)
    waits = 0

    async def on_wait() -> None:
        nonlocal waits
        if waits == position:
            scene.kv.on_wait = do_nothing
            await interrupt(scene, event)
        waits += 1

    scene.kv.on_wait = on_wait
    has_succeeded = await unless_expired(OPERATIONS[operation](scene, old))
    assert has_succeeded or (event != "changes" and operation not in ("get", "list", "relist"))
    await scene.check()
    return waits > position


@pytest.mark.parametrize("operation", OPERATIONS)
@virtual_time
async def test_each_event_in_each_wait_of_a_read(monkeypatch: pytest.MonkeyPatch, operation: str):
    async with AsyncCluster(members=1, fast_elections=False) as etcd:
        for event in ("changes", "eviction", "compaction", "gap"):
            position = 0
            while await run_interrupted(Scene(etcd, monkeypatch), operation, event, position):
                position += 1
            assert position, "the operation never waited"


@virtual_time
async def test_a_read_that_begins_in_any_wait_of_earlier_reads_sees_all_earlier_writes(monkeypatch: pytest.MonkeyPatch):
    async with AsyncCluster(members=1, fast_elections=False) as etcd:
        scene = Scene(etcd, monkeypatch)
        await scene.cache.start()
        remaining = iter(range(8))

        async def read() -> None:
            minimum = scene.newest
            assert await scene.cache.store_watch.newest_revision() >= minimum

        async def write_and_read() -> None:
            if next(remaining, None) is not None:
                await scene.write("a/x", "red")
                reads.create_task(read())
                await asyncio.sleep(SETTLE_S)

        scene.kv.on_wait = write_and_read
        async with asyncio.TaskGroup() as reads:
            await read()
        await scene.check()


@virtual_time
async def test_initial_lists_are_invalid_after_a_gap(monkeypatch: pytest.MonkeyPatch):
    async with AsyncCluster(members=1, fast_elections=False) as etcd:
        scene = Scene(etcd, monkeypatch)
        lists, prefix = InitialLists(scene.cache.store_watch), scene.cache.store.prefix.rstrip("/")
        await lists.read({prefix: scene.cache.store}, skipped=())
        assert lists.has(prefix)
        await scene.leave_gap(lambda: scene.write("a/x", "red"))
        assert lists.take(prefix) is None
        await scene.check()


PATHS = ["a/x", "a/y", "a/z", "b/x", "b/y", "b/z"]
WRITES_PER_WRITER = 60
FAULT_RATE = 0.03
"""The chance of a fault in each wait. Many more faults would leave the cache no time to serve anything."""


class RandomClients:
    """Readers, watchers and two writers that work at once, with random delays and faults."""

    def __init__(self, scene: Scene, random: Random) -> None:
        self._scene = scene
        self._random = random
        self._is_writing = True
        self.successes = 0

    async def run(self) -> None:
        self._scene.kv.on_wait, self._scene.kv.on_batch = self._disturb, self._pause
        async with asyncio.TaskGroup() as tasks:
            for _ in range(3):
                tasks.create_task(self._read())
            await asyncio.gather(self._write(is_local=True), self._write(is_local=False))
            self._is_writing = False

    async def _pause(self) -> None:
        if self._random.random() < 0.3:
            await asyncio.sleep(self._random.choice([0.001, 0.002, 0.01]))
        for _ in range(self._random.randrange(3)):
            await asyncio.sleep(0)

    async def _disturb(self) -> None:
        await self._pause()
        if self._is_writing and self._random.random() < FAULT_RATE:
            await interrupt(self._scene, self._random.choice(["eviction", "compaction", "gap"]))

    async def _write(self, *, is_local: bool) -> None:
        for _ in range(WRITES_PER_WRITER):
            path = PATHS[0]  # so several changes of one object are often on their way to the cache
            if self._random.random() < 0.5:
                await asyncio.sleep(self._random.choice([0.001, 0.005, 0.02]))
                path = self._random.choice(PATHS)
            await self._scene.write(path, self._random.choice(["red", "red", "blue", "blue", None]), is_local=is_local)

    async def _read(self) -> None:
        scene, choice = self._scene, self._random.choice
        while self._is_writing:
            await asyncio.sleep(0.002)
            revision = max(scene.newest - choice([0, 1, 3, 6]), 1)
            selector = Selector(choice(["", "a"]), choice(["", "red", "blue"]), choice([False, True]))
            request = PageRequest(choice([None, revision]), is_exact=choice([False, True]), limit=choice([0, 2]))
            match choice(["get", "list", "list", "watch"]):
                case "get":
                    read = scene.get(choice(PATHS), request.revision)
                case "list":
                    read = scene.list(selector, request)
                case _:
                    read = scene.watch(selector, revision)
            if await unless_expired(read):
                self.successes += 1


@pytest.mark.parametrize("seed", divide_seeds(test=2, ci=8, total=300))
@virtual_time
async def test_random_events_among_concurrent_clients(monkeypatch: pytest.MonkeyPatch, seed: int):
    async with AsyncCluster(members=1, fast_elections=False) as etcd:
        scene = Scene(
            etcd,
            monkeypatch,
            seed % 3 == 1,
            limits=WatchCacheLimits(ring=[100, 4][seed % 2]),
            keeps_decoded=seed % 4 < 3,
        )
        if seed % 5 in (1, 2):
            scene.cache.keep_listed(lambda error: pytest.fail(repr(error)))
        clients = RandomClients(scene, Random(seed))
        await clients.run()
        await scene.check()
    assert clients.successes > 10, "the run proves too little"
