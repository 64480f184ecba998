"""The indexes of the watch cache change no result, and make a read cost what it returns."""

from __future__ import annotations

import asyncio
import gc
import random
import sys
import weakref
from collections.abc import Callable
from typing import Any

import pytest

from apiserver.errors import StatusError
from apiserver.features import DEFAULT_VERSION
from apiserver.objects.kinds.builtin import catalog_of
from apiserver.server.http import parse_selection
from apiserver.server.http.query import SelectionPredicate
from apiserver.server.storage import (
    JsonRender,
    ObjectStore,
    PageRequest,
    Stored,
    WatchCache,
    decode_continue,
    encode_value,
    indexes,
)
from apiserver.server.storage.watches import WatchCacheLimits
from tests.apiserver.server.storage.conftest import Recorder, lose_watch
from tests.helpers.call_counter import CountedCalls
from tests.helpers.repetitions import divide_seeds

RENDER = JsonRender()


@pytest.fixture
def store(kv) -> ObjectStore:
    return ObjectStore(kv, "/registry/pods")


def select(namespace: str = "", labels: str = "", fields: str = "") -> SelectionPredicate:
    pods = catalog_of(DEFAULT_VERSION).builtin("", "v1", "pods")
    return parse_selection(pods, namespace, "", {"labelSelector": labels, "fieldSelector": fields})


def pod(namespace: str, name: str, labels: dict[str, str], node: str = "", phase: str = "Pending") -> bytes:
    metadata = {"name": name, "namespace": namespace, "labels": labels}
    content = {"spec": {"nodeName": node}, "status": {"phase": phase}}
    return encode_value({"kind": "Pod", "apiVersion": "v1", "metadata": metadata, **content})


async def watch(cache: WatchCache, selection: SelectionPredicate, after: int) -> Recorder:
    key = (selection.key, selection.terms == ())
    return Recorder(await cache.subscribe(after, key, selection.accepts, RENDER, is_first=False, terms=selection.terms))


# ---- the same results with and without indexes

NAMESPACES, NAMES = ("a", "a-b", "b"), ("p", "p1", "q", "r")
LABEL_KEYS, LABEL_VALUES = ("app", "tier", "zone"), ("", "x", "y")
FIELDS = {
    "spec.nodeName": ("", "n1", "n2"),
    "status.phase": ("Pending", "Running"),
    "metadata.name": NAMES,
    "metadata.namespace": (*NAMESPACES, ""),
}


def random_selection(dice: random.Random) -> SelectionPredicate:
    forms = ("{0}={1}", "{0}={1}", "{0} in ({1},{2})", "{0}!={1}", "{0}", "!{0}")
    labels = [
        dice.choice(forms).format(dice.choice(LABEL_KEYS), *dice.sample(LABEL_VALUES, 2))
        for _ in range(dice.choice((0, 1, 1, 2)))
    ]
    fields = [
        field + dice.choice(("=", "=", "!=")) + dice.choice(FIELDS[field])
        for field in dice.choices(list(FIELDS), weights=(3, 2, 1, 1), k=dice.choice((0, 0, 1, 1, 2)))
    ]
    return select(dice.choice(("", "", *NAMESPACES)), ",".join(labels), ",".join(fields))


async def write_randomly(store: ObjectStore, dice: random.Random) -> None:
    namespace, name = dice.choice(NAMESPACES), dice.choice(NAMES)
    if dice.random() < 0.2:
        await store.kv.delete(store.key(namespace, name))
        return
    labels = {key: dice.choice(LABEL_VALUES) for key in dice.sample(LABEL_KEYS, dice.randint(0, 3))}
    value = pod(namespace, name, labels, dice.choice(FIELDS["spec.nodeName"]), dice.choice(FIELDS["status.phase"]))
    await store.kv.put(store.key(namespace, name), value)


async def assert_pages_equal_those_of_the_store(
    cache: WatchCache, selection: SelectionPredicate, request: PageRequest
) -> None:
    """The store has no indexes, and can read each page at the revision that the cache has used."""
    namespace, accepts = selection.key[0], selection.namespace_filter
    limit, position = request.limit, None
    while True:
        page = await cache.read_page(namespace, accepts, request._replace(position=position), selection.terms)
        assert request.revision in (None, page.revision)
        expected = await cache.store.list(
            namespace, revision=page.revision, limit=limit, position=position, accepts=accepts
        )
        assert [each.encoded for each in page.items] == [each.encoded for each in expected.items], selection.key
        assert (page.token, page.remaining) == (expected.token, expected.remaining), selection.key
        if not page.token:
            return
        position = decode_continue(page.token)


@pytest.mark.parametrize("seed", divide_seeds(test=4, ci=6, total=40))
async def test_reads_and_watches_have_the_same_results_with_and_without_indexes(
    kv, store, store_watch, monkeypatch, seed: int
):
    """Writes also happen while indexes are built and read. The limits are so low that all of them are reached."""
    dice = random.Random(seed)
    monkeypatch.setattr(indexes, "STEP_BYTES", dice.choice((1, 500)))
    monkeypatch.setattr(indexes, "MAX_VALUES", 2)
    limits = WatchCacheLimits(ring=25, indexes=dice.choice((2, 16, 16)))
    cache = WatchCache(store, store_watch, limits, keeps_decoded=dice.random() < 0.5)
    await cache.start()
    pairs: list[tuple[SelectionPredicate, Recorder, Recorder]] = []

    async def write(count: int) -> None:
        for _ in range(count):
            await write_randomly(store, dice)

    async def watch_twice(selection: SelectionPredicate) -> None:
        after = cache.revision - dice.randrange(20)
        try:
            indexed = await watch(cache, selection, after)
            plain = await watch(cache, selection._replace(terms=()), after)
        except StatusError as error:
            assert error.code == 410 and cache.changes_after(after) is None
        else:
            pairs.append((selection, indexed, plain))

    await write(20)
    for _ in range(60):
        past = dice.choice((None, None, max(cache.revision - dice.randrange(30), 1)))
        request = PageRequest(past, is_exact=True, limit=dice.choice((0, 0, 1, 2)))
        await asyncio.gather(
            write(dice.choice((0, 1, 3))),
            assert_pages_equal_those_of_the_store(cache, random_selection(dice), request),
            watch_twice(random_selection(dice)),
        )
        assert len(cache.indexes) <= limits.indexes
        await store_watch.catch_up()
        chance = dice.random()
        if chance < 0.02:
            cache.restart()
        elif chance < 0.04:
            await lose_watch(kv, store_watch)
            await cache.start()
        elif chance < 0.08:
            cache.evict_changes(cache.revision - dice.randrange(10))
        elif chance < 0.2:
            cache.indexes.clear()  # so that many builds are tested
        elif chance < 0.3 and pairs:
            for watcher in dice.choice(pairs)[1:]:
                watcher.subscriber.group.flush()
                cache.unsubscribe(watcher.subscriber)
    await cache.stop()
    for selection, indexed, plain in pairs:
        assert indexed.lines == plain.lines, selection.key
    assert sum(bool(selection.terms and indexed.lines) for selection, indexed, _ in pairs) >= 3


async def test_an_object_that_cannot_be_indexed_fails_the_same_reads_as_without_indexes(store, cache):
    await cache.read_page("", select(labels="app=x").accepts, terms=select(labels="app=x").terms)
    await store.kv.put(store.key("a", "odd"), b'{"metadata":{"labels":["app"]}}')
    await store.create("b", "p", pod("b", "p", {"app": "x"}))
    assert len(await read(cache, select("b", "app=x"))) == 1
    for selection in (select("a", "app=x"), select("a", "app=x")._replace(terms=())):
        with pytest.raises(AttributeError):
            await read(cache, selection)


# ---- costs

PODS = 100


@pytest.fixture
async def filled(store, cache) -> WatchCache:
    """A cache with PODS pods. Each has its own node, namespace, value of a label, and key of a label."""
    for number in range(PODS):
        labels = {"app": "web", "instance": f"i{number}", f"key{number}": "yes"}
        await store.create(f"ns{number}", f"p{number}", pod(f"ns{number}", f"p{number}", labels, f"n{number}"))
    await cache.store_watch.catch_up()
    return cache


async def read(cache: WatchCache, selection: SelectionPredicate, limit: int = 0) -> list[Stored]:
    page = await cache.read_page(selection.key[0], selection.accepts, PageRequest(limit=limit), selection.terms)
    return page.items


SELECTING_ONE: dict[str, Callable[[int], SelectionPredicate]] = {
    "field": lambda number: select(fields=f"spec.nodeName=n{number}"),
    "name": lambda number: select(fields=f"metadata.name=p{number}"),
    "namespace": lambda number: select(f"ns{number}"),
    "common and rare label": lambda number: select(labels=f"app=web,instance=i{number}"),
    "common field and rare label": lambda number: select(
        "", f"instance in (i{number},j{number})", "status.phase=Pending"
    ),
    "ever new label keys": lambda number: select(labels=f"key{number}=yes"),
}


def count_examined(calls: CountedCalls) -> int:
    """Returns how often an object was indexed, or tested against a selector."""
    return sum(name in ("values", "accepts") for name in calls.names)


@pytest.mark.pure
async def test_a_read_or_a_resumed_watch_examines_only_what_it_returns(filled: WatchCache):
    start = filled.revision - PODS
    for title, selecting in SELECTING_ONE.items():
        await read(filled, selecting(0))  # these two build the indexes
        await watch(filled, selecting(0), start)
        with CountedCalls("apiserver.server") as calls:
            assert len(await read(filled, selecting(50))) == 1
            assert len(await read(filled, selecting(51), limit=500)) == 1
            assert len((await watch(filled, selecting(52), start)).lines) == 1
        assert count_examined(calls) == 3, title


@pytest.mark.pure
async def test_a_later_page_uses_the_index_after_a_change_and_expires_with_the_store(kv, store, filled: WatchCache):
    selection = select(labels="instance in (i1,i98)")
    first = await filled.read_page("", selection.accepts, PageRequest(limit=1), selection.terms)
    deleted = await store.remove(filled.find("ns98", "p98"))
    await filled.store_watch.catch_up()
    request = PageRequest(limit=1, position=decode_continue(first.token))
    with CountedCalls("apiserver.server") as calls:
        second = await filled.read_page("", selection.accepts, request, selection.terms)
    assert [stored.key for stored in second.items] == [deleted.key]
    assert count_examined(calls) == 1
    await kv.compact(deleted.revision)
    with pytest.raises(StatusError, match="continue parameter is too old"):
        await filled.read_page("", selection.accepts, request, selection.terms)


@pytest.mark.pure
async def test_a_change_is_tested_against_few_of_many_selectors(store, filled: WatchCache):
    for title, selecting in SELECTING_ONE.items():
        watchers = [await watch(filled, selecting(number), filled.revision) for number in range(PODS)]
        old: Any = filled.find("ns50", "p50")
        with CountedCalls("apiserver.server.storage.watches") as calls:
            await store.replace(old, old.value)
            await watchers[50].next(1)
        assert calls.names.count("filter") <= 2, title
        for watcher in watchers:
            filled.unsubscribe(watcher.subscriber)


@pytest.mark.pure
async def test_the_build_of_an_index_yields_and_the_next_read_continues_a_cancelled_one(filled, monkeypatch):
    monkeypatch.setattr(indexes, "STEP_BYTES", 2000)
    with CountedCalls("apiserver.server.storage.indexes") as calls:
        first = asyncio.create_task(read(filled, select(labels="instance=i99")))
        await asyncio.sleep(0)
        first.cancel()
        assert 0 < calls.names.count("values") < PODS / 4
        assert len(await read(filled, select(labels="instance=i99"))) == 1
    assert calls.names.count("values") == PODS


async def test_only_a_complete_index_has_candidates(store, cache, monkeypatch):
    monkeypatch.setattr(indexes, "STEP_BYTES", 1)
    for name, node in (("a", "n1"), ("b", "n2"), ("c", "n1")):
        await store.create("ns", name, pod("ns", name, {}, node))
    await cache.read("ns", "c")
    (term,) = select(fields="spec.nodeName=n1").terms
    assert cache.find_candidates(term) is None
    building = asyncio.create_task(cache.build_indexes([term]))
    await asyncio.sleep(0)
    assert cache.find_candidates(term) is None
    await building
    assert cache.find_candidates(term) == [cache.find("ns", "a"), cache.find("ns", "c")]


async def test_an_index_does_not_keep_replaced_objects_beyond_the_ring(store, store_watch):
    cache = WatchCache(store, store_watch, WatchCacheLimits(ring=3))
    await cache.start()
    await read(cache, select(labels="app=x"))
    references = []
    for number in range(10):
        await store.kv.put(store.key("a", "p"), pod("a", "p", {"app": "x", "version": f"v{number}"}))
        references.append(weakref.ref((await read(cache, select(labels="app=x")))[0]))
    assert [reference() is not None for reference in references] == [False] * 6 + [True] * 4
    await cache.stop()


@pytest.mark.parametrize("keeps_decoded", [False, True])
@pytest.mark.parametrize("selector", [{"labels": "app=other"}, {"fields": "spec.nodeName=other"}], ids=str)
async def test_building_an_index_leaves_no_object_decoded(store, store_watch, monkeypatch, keeps_decoded, selector):
    cache = WatchCache(store, store_watch, keeps_decoded=keeps_decoded)
    await cache.start()
    start = cache.revision
    for node in ("n1", "n2"):
        await store.kv.put(store.key("a", "p"), pod("a", "p", {"app": "web"}, node))
    await cache.read("a", "p")
    selection = select(**selector)
    await cache.read_page("", selection.namespace_filter, PageRequest(), selection.terms)
    await watch(cache, selection, start)

    decoded = []
    decode = Stored.decode
    monkeypatch.setattr(Stored, "decode", lambda stored: decoded.append(stored) or decode(stored))
    versions = [change.now for change in cache.changes_after(start)]
    assert [stored.obj["spec"]["nodeName"] for stored in versions] == ["n1", "n2"]
    assert decoded == versions
    await cache.stop()


# ---- the memory budget

BUDGET_BYTES = 400_000


def unique_labels(number: int, count: int = 20) -> dict[str, str]:
    return {f"k{key}": f"v{number}" for key in range(count)}


def measure_bytes(cache: WatchCache) -> int:
    """Returns the real memory of the indexes, and of the ring with the replaced objects."""
    seen = {id(cache._objects), id(cache._keys), *map(id, cache._objects.values())}
    pending: list[object] = [cache.indexes]
    size_bytes = 0
    while pending:
        each = pending.pop()
        if id(each) not in seen and not callable(each):
            seen.add(id(each))
            size_bytes += sys.getsizeof(each)
            pending += gc.get_referents(each)
    return size_bytes


@pytest.mark.pure
@pytest.mark.parametrize(("label_count", "is_read_first"), [(20, True), (20, False), (100, True)])
async def test_indexes_and_labels_of_recent_changes_stay_within_the_budget(
    store, store_watch, label_count: int, is_read_first: bool
):
    cache = WatchCache(store, store_watch, WatchCacheLimits(ring_bytes=BUDGET_BYTES))
    await cache.start()
    start = cache.revision
    selection = select(labels="k0=v199")
    if is_read_first:
        await read(cache, selection)
    for number in range(200):
        await store.kv.put(store.key("a", "p"), pod("a", "p", unique_labels(number, label_count)))
    await store_watch.catch_up()
    with pytest.raises(StatusError, match="too old resource version"):
        await watch(cache, selection, start)
    assert BUDGET_BYTES / 3 < measure_bytes(cache) < BUDGET_BYTES
    assert len((await watch(cache, selection, cache.revision - 5)).lines) == 1
    await cache.stop()


@pytest.mark.pure
async def test_the_field_values_that_a_resumed_watch_has_read_stay_within_the_budget(store, store_watch):
    cache = WatchCache(store, store_watch, WatchCacheLimits(ring_bytes=BUDGET_BYTES))
    await cache.start()
    for number in range(1000):
        await store.kv.put(store.key("a", "p"), pod("a", "p", {}, node=f"{number:0250}"))
    await store_watch.catch_up()
    after = cache.revision - 500
    assert cache.has_history(after)
    await watch(cache, select(fields="spec.nodeName!=,spec.host!=,status.phase!=Pending"), after)
    assert not cache.has_history(after)
    assert measure_bytes(cache) < BUDGET_BYTES
    await cache.stop()


@pytest.mark.pure
@pytest.mark.parametrize("is_read_first", [True, False])
async def test_an_index_that_is_too_large_for_its_objects_is_dropped(store, store_watch, is_read_first: bool):
    cache = WatchCache(store, store_watch, WatchCacheLimits(ring_bytes=BUDGET_BYTES))
    await cache.start()
    start = cache.revision
    selection = select(labels="k0=v7")
    if is_read_first:
        await read(cache, selection)
    for number in range(100):
        await store.kv.put(store.key("a", f"p{number}"), pod("a", f"p{number}", unique_labels(number)))
    await store_watch.catch_up()
    assert len(await read(cache, selection)) == 1
    assert len(cache.indexes) == 0
    assert len((await watch(cache, selection, start)).lines) == 1

    for number in range(10, 100):
        await store.kv.delete(store.key("a", f"p{number}"))
    await store_watch.catch_up()
    assert len(await read(cache, selection)) == 1
    assert len(cache.indexes) == 1
    await cache.stop()
