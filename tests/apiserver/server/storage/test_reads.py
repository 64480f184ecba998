"""Reads with each kind of resourceVersion, and how often they need the store instead of the cache."""

from __future__ import annotations

import asyncio

import pytest

from apiserver.errors import StatusError
from apiserver.server.storage import ObjectStore, PageRequest, StoreWatch, WatchCache, decode_continue, encode_value
from apiserver.server.storage.store_watch import is_progress_exact
from kvcluster import AsyncCluster
from kvcluster.errors import CompactedError, PermissionDeniedError
from tests.apiserver.server.storage.conftest import lose_watch, thing, value
from tests.helpers.waiting import WAIT_S


def names(page) -> list[str]:
    return [stored.key.decode().rsplit("/", 1)[1] for stored in page.items]


async def test_reads_see_all_writes_acknowledged_before(store, cache):
    """The cache serves the read, so it waits until the watch has delivered the write."""
    for number in range(20):
        created = await store.create("ns", f"n{number:02}", value("n"))
        found = await cache.read("ns", f"n{number:02}")
        assert found.revision == created.revision
        assert len((await cache.read_page("ns", None)).items) == number + 1
    assert await cache.read("ns", "nobody") is None


async def test_lists_need_only_the_revision_of_the_store(kv, store, cache):
    await store.create("ns", "a", value("a"))
    kv.calls.clear()
    page = await cache.read_page("ns", None)
    again = await cache.read_page("ns", None)
    assert set(kv.calls) <= {"get"}
    assert page.items[0] is again.items[0], "the object was built again"


async def test_lists_need_no_request_to_a_store_in_the_same_process(kv, store):
    created = await store.create("ns", "a", value("a"))
    kv.find_revision = lambda: created.revision
    cache = WatchCache(store, StoreWatch(kv))
    await cache.read_page("ns", None)
    kv.calls.clear()
    assert names(await cache.read_page("ns", None)) == ["a"]
    assert kv.calls == []
    await cache.stop()
    await cache.store_watch.stop()


@pytest.mark.parametrize("is_watch_lost", [False, True])
async def test_a_store_that_lost_data_during_a_read_is_listed_again_once(kv, store, cache, is_watch_lost: bool):
    for name in "abc":
        await store.create("ns", name, value(name))
    await cache.read("ns", "c")
    generation = cache.store_watch.generation
    async with AsyncCluster(members=1) as restored:
        await ObjectStore(restored.client(), store.prefix).create("ns", "old", value("old"))

        async def restore() -> None:
            kv.switch_to(restored.client())
            if is_watch_lost:
                await lose_watch(kv, cache.store_watch)

        kv.before["get"] = restore
        async with asyncio.timeout(WAIT_S):
            assert names(await cache.read_page("ns", None)) == ["old"]
        assert cache.store_watch.generation == generation + 1
        await cache.store_watch.stop()


async def test_a_write_that_the_store_lost_is_not_mistaken_for_the_next_one_at_its_revision(kv, store, cache):
    is_restored = asyncio.Event()

    async def lose_event() -> None:
        await is_restored.wait()
        raise CompactedError(compact_revision=1)

    kv.watchers[-1].delay = lose_event
    lost = cache.add(await store.create("ns", "a", value("a")), thing("a"))
    async with AsyncCluster(members=1) as restored:
        kv.switch_to(restored.client())
        is_restored.set()
        await lose_watch(kv, cache.store_watch)
        await cache.start()
        created = await store.create("ns", "a", value("a", size=2))
        assert created.revision == lost.revision
        assert (await cache.read("ns", "a")).encoded == created.encoded
        await cache.store_watch.stop()


async def test_a_cache_whose_list_failed_does_not_collect_changes(kv, store, store_watch):
    async def deny() -> None:
        raise PermissionDeniedError

    cache, kv.before["range"] = WatchCache(store, store_watch), deny
    with pytest.raises(PermissionDeniedError):
        await cache.start()
    await store_watch.wait_for_revision((await store.create("ns", "a", value("a"))).revision)
    assert not cache._held


async def test_an_unchanged_object_is_read_at_once_while_others_are_written(kv, store):
    """A store in the same process reports whether the cache has the newest version of the object."""
    created = await store.create("ns", "a", value("a"))
    revisions = {
        b"": created.revision + 1,
        created.key: created.revision,
    }  # the watch has not delivered a write elsewhere
    kv.find_revision = lambda key=b"": revisions[key]
    store_watch = StoreWatch(kv)
    cache = WatchCache(store, store_watch)
    await cache.start()
    await cache.read("ns", "a", 0)
    kv.calls.clear()
    reads = [await cache.read("ns", "a") for _ in range(50)]
    assert {found.revision for found in reads} == {created.revision}
    assert len(kv.calls) <= 1, "unchanged objects were not read from memory"
    revisions[created.key] += 1
    changed = await store.replace(created, value("a", size=2))
    assert (await cache.read("ns", "a")).revision == changed.revision
    await cache.stop()
    await store_watch.stop()


async def test_concurrent_reads_share_a_request_for_the_revision(kv, store_watch, cache):
    requested, proceed = asyncio.Event(), asyncio.Event()

    async def hold() -> None:
        requested.set()
        await proceed.wait()

    kv.calls.clear()
    kv.before["get"] = hold
    first = asyncio.create_task(store_watch.newest_revision())
    await requested.wait()
    others = [asyncio.create_task(store_watch.newest_revision()) for _ in range(50)]
    await asyncio.sleep(0)
    proceed.set()
    assert len({await task for task in (first, *others)}) == 1
    assert kv.calls == ["get", "get"], "reads during a request did not share a second one"


async def test_a_read_during_a_request_for_the_revision_sees_newer_writes(kv, store, store_watch, cache):
    """The response to the earlier request may be older than the write, so the read must send its own."""
    proceed, requested = asyncio.Event(), asyncio.Event()

    async def hold() -> None:
        requested.set()
        await proceed.wait()

    kv.before["get"] = hold
    early = asyncio.create_task(cache.read("ns", "a"))
    await requested.wait()
    created = await store.create("ns", "a", value("a"))
    late = asyncio.create_task(cache.read("ns", "a"))
    await asyncio.sleep(0)
    proceed.set()
    await early
    assert (await late).revision == created.revision


async def test_writes_outside_the_prefix_do_not_delay_reads(kv, store, cache):
    """They raise the revision without an event. A progress notification confirms that there is nothing to wait for."""
    created = await store.create("ns", "a", value("a"))
    await kv.put(b"/other/key", b"x")
    async with asyncio.timeout(WAIT_S):
        page = await cache.read_page("", None)
    assert page.revision > created.revision
    assert cache.revision >= page.revision


async def test_with_unreliable_progress_notifications_the_store_is_read(kv, store, cache, store_watch):
    """Old versions of etcd may send a progress notification before earlier events (etcd#15220)."""
    kv.version = "3.5.0"
    await lose_watch(kv, store_watch)
    await store.create("ns", "a", value("a"))
    await store.create("ns", "b", value("b"))
    await cache.read("ns", "b")
    await kv.put(b"/other/key", b"x")
    kv.calls.clear()
    async with asyncio.timeout(WAIT_S):
        page = await cache.read_page("ns", None, PageRequest(None, limit=1))
        assert (names(page), page.remaining) == (["a"], 1)
        assert (await cache.read("ns", "b")).revision == cache.find("ns", "b").revision
    assert kv.calls.count("range") == 1
    assert cache.revision < page.revision


def test_versions_of_etcd_with_reliable_progress_notifications():
    versions = {"3.4.30": False, "3.4.31": True, "3.5.0": False, "3.5.1": False, "3.5.12": False, "3.5.13": True}
    versions |= {"3.6.0": True, "3.6.6+kvcluster": True, "": False}
    assert {version: is_progress_exact(version) for version in versions} == versions


async def test_revision_0_reads_the_whole_cache_without_the_store(kv, store, cache):
    for name in ("a", "b", "c"):
        await store.create("ns", name, value(name))
    await cache.read_page("", None)
    kv.calls.clear()
    page = await cache.read_page("ns", None, PageRequest(0, limit=1))
    assert (names(page), page.token, kv.calls) == (["a", "b", "c"], "", [])


async def test_a_minimum_revision_waits_for_the_watch(store, cache):
    created = await store.create("ns", "a", value("a"))
    page = await cache.read_page("ns", None, PageRequest(created.revision))
    assert names(page) == ["a"]
    assert (await cache.read("ns", "a", created.revision)).revision == created.revision


async def test_an_exact_revision_reads_the_past(kv, store, cache):
    created = await store.create("ns", "a", value("a"))
    other = await store.create("ns", "b", value("b"))
    await store.remove(other)
    assert names(await cache.read_page("ns", None, PageRequest(other.revision, is_exact=True))) == ["a", "b"]
    page = await cache.read_page("ns", None, PageRequest(created.revision, is_exact=True))
    assert (names(page), page.revision) == (["a"], created.revision)
    await kv.compact(other.revision)
    with pytest.raises(StatusError) as expired:
        await cache.read_page("ns", None, PageRequest(created.revision, is_exact=True))
    assert expired.value.code == 410


@pytest.mark.parametrize("is_changed", [False, True])
async def test_all_pages_show_the_same_revision(kv, store, cache, is_changed: bool):
    """The cache serves reads as long as nothing changes. After a change, the history of the store is read."""
    for number in range(7):
        await store.create("ns", f"n{number}", value("n"))
    await store.create("other", "x", value("x"))
    page = await cache.read_page("ns", None, PageRequest(None, limit=3))
    revision, found, remaining = page.revision, names(page), [page.remaining]
    if is_changed:
        await store.create("ns", "n00", value("n"))
        await cache.read_page("ns", None)
    kv.calls.clear()
    while page.token:
        page = await cache.read_page("ns", None, PageRequest(None, limit=3, position=decode_continue(page.token)))
        assert page.revision == revision
        found += names(page)
        remaining.append(page.remaining)
    assert found == [f"n{number}" for number in range(7)]
    assert remaining == [4, 1, None]
    assert ("range" in kv.calls) is is_changed


async def test_pages_with_a_selector_have_no_remaining_item_count(store, cache):
    for number in range(7):
        await store.create("ns", f"n{number}", value("n", x=number))
    page = await cache.read_page("ns", lambda stored: stored.obj["x"] % 2 == 0, PageRequest(None, limit=2))
    assert (names(page), page.remaining) == (["n0", "n2"], None)
    rest = PageRequest(None, limit=9, position=decode_continue(page.token))
    assert names(await cache.read_page("ns", lambda stored: stored.obj["x"] % 2 == 0, rest)) == ["n4", "n6"]


async def test_after_a_compaction_a_list_can_be_continued_inconsistently(kv, store, cache):
    for name in ("a", "b", "d"):
        await store.create("ns", name, value(name))
    page = await cache.read_page("ns", None, PageRequest(None, limit=1))
    last = await store.create("ns", "c", value("c"))
    assert await cache.read("ns", "c")  # The cache can serve the old page until it has this change.
    await kv.compact(last.revision)
    with pytest.raises(StatusError) as expired:
        await cache.read_page("ns", None, PageRequest(None, limit=1, position=decode_continue(page.token)))
    assert expired.value.code == 410
    position = decode_continue(expired.value.continue_token)
    rest = await cache.read_page("ns", None, PageRequest(None, limit=2, position=position))
    assert (names(rest), rest.revision) == (["b", "c"], last.revision)


async def test_the_cache_relists_if_the_store_has_lost_its_data(kv, store, store_watch):
    """A store without a disk begins at a low revision after a restart. The objects in the caches do not exist there."""
    cache = WatchCache(store, store_watch)
    await store.create("ns", "a", value("a"))
    await cache.start()
    generation = store_watch.generation
    store_watch.revision += 1000  # as if the store had been there before a restart
    await store_watch.newest_revision()
    assert not cache.is_listed
    async with asyncio.timeout(WAIT_S):
        page = await cache.read_page("ns", None)
    assert names(page) == ["a"]
    assert store_watch.generation == generation + 1
    await cache.stop()


async def test_waiting_for_a_revision_ends_with_its_timeout(store_watch, cache):
    waiting = asyncio.create_task(store_watch.wait_for_revision(10**9, 0.05))
    await asyncio.sleep(0)
    assert await waiting is False


async def test_all_resources_share_one_watch_of_the_store(kv, store_watch):
    caches = [
        WatchCache(ObjectStore(kv, f"/registry/{name}"), store_watch)
        for name in ("a", "b", "group.io/a", "services/specs")
    ]
    await asyncio.gather(*(cache.start() for cache in caches))
    assert kv.calls.count("watch") == 1
    for cache in caches:
        created = await cache.store.create("ns", "x", value("x"))
        assert (await cache.read("ns", "x")).revision == created.revision
    assert [len(cache) for cache in caches] == [1, 1, 1, 1]
    for cache in caches:
        await cache.stop()


async def test_the_objects_of_writes_are_not_decoded_again(kv, store, cache):
    may_deliver = asyncio.Event()
    kv.watchers[-1].delay = may_deliver.wait
    written = {}
    for name in "ab":
        obj = thing(name)
        written[name] = obj, cache.add(await store.create("ns", name, encode_value(obj)), obj)
    may_deliver.set()
    for name, (obj, created) in written.items():
        assert await cache.read("ns", name) is created
        assert created.obj is obj
        assert obj["metadata"]["resourceVersion"] == str(created.revision)


async def test_a_write_that_overtakes_the_events_of_earlier_ones_does_not_replace_them(kv, store, cache):
    after, may_deliver = cache.revision, asyncio.Event()
    kv.watchers[-1].delay = may_deliver.wait
    first = await store.create("ns", "a", value("a"))
    obj = thing("a", size=2)
    cache.expect(first.key, encode_value(obj), obj)
    second = cache.add(await store.replace(first, encode_value(obj)), obj)
    may_deliver.set()
    await cache.read("ns", "a")
    assert [change.now.encoded for change in cache.changes_after(after)] == [first.encoded, second.encoded]


async def test_the_object_of_a_write_is_used_if_the_event_came_first(store, cache):
    obj = thing("a")
    created = await store.create("ns", "a", encode_value(obj))
    received = await cache.read("ns", "a")
    assert received is not created
    assert cache.add(created, obj) is received
    assert received.obj is obj


async def test_the_event_of_an_expected_write_is_not_decoded(store, cache):
    obj = thing("a")
    written = encode_value(obj)
    cache.expect(store.key("ns", "a"), written, obj)
    created = await store.create("ns", "a", written)
    received = await cache.read("ns", "a")
    assert received.value is written and received.obj is obj
    assert cache.add(created, obj) is received
    cache.expect(store.key("ns", "a"), value("a", x=1), thing("a", x=1))
    await store.replace(created, value("a", x=2))
    assert (await cache.read("ns", "a")).obj["x"] == 2, "another client's write was taken for the expected one"


async def test_without_decoded_objects_the_bytes_are_shared_with_the_store(store, store_watch):
    """A store in the same process keeps the key and the value of the write, and the cache must use these too."""
    cache = WatchCache(store, store_watch, keeps_decoded=False)
    await cache.start()
    obj = thing("a")
    created = await store.create("ns", "a", encode_value(obj))
    await cache.read("ns", "a")
    assert cache.add(created, obj) is created
    created.encoded  # noqa: B018 - encodes it, as the response does
    kept = await cache.read("ns", "a")
    assert kept is not created and kept.key is created.key and kept.value is created.value
    await cache.stop()


async def test_old_states_are_kept_as_json_only(store, cache):
    """Thousands are kept for late watchers, and decoded objects take five times the memory."""
    created = await store.create("ns", "a", value("a", x=1))
    before = await cache.read("ns", "a")
    decoded = before.obj
    assert decoded["x"] == 1
    await store.replace(created, value("a", x=2))
    await cache.read("ns", "a")
    assert before.obj is not decoded, "the decoded object was kept"
    assert before.obj["x"] == 1, "the old state cannot be decoded again"


async def test_a_list_is_built_once_until_something_changes(store, cache):
    created = await store.create("ns", "a", value("a"))
    first, second = await cache.read_page("ns", None), await cache.read_page("ns", None)
    assert first.items is second.items
    assert first.shared is second.shared
    await store.replace(created, value("a", x=1))
    third = await cache.read_page("ns", None)
    assert third.shared is not first.shared
    assert names(third) == ["a"] and third.items[0].obj["x"] == 1


async def test_reads_that_wait_for_the_store_are_served_when_its_watch_is_stopped(kv, store_watch, cache):
    asked, go_on = asyncio.Event(), asyncio.Event()

    async def hold() -> None:
        asked.set()
        await go_on.wait()

    for _ in range(2):
        asked.clear()
        go_on.clear()
        kv.before["get"] = hold
        reads = [asyncio.create_task(store_watch.newest_revision())]
        await asked.wait()
        reads += [asyncio.create_task(store_watch.newest_revision()) for _ in range(2)]
        await asyncio.sleep(0)
        await store_watch.stop()
        go_on.set()
        async with asyncio.timeout(WAIT_S):
            assert all(isinstance(each, int) for each in await asyncio.gather(*reads, return_exceptions=True))


async def test_a_read_that_waits_for_a_revision_does_not_restart_a_stopped_watch(store_watch, cache):
    read = asyncio.create_task(store_watch.wait_for_revision(cache.revision + 100))
    await asyncio.sleep(0)
    await store_watch.stop()
    with pytest.raises(StatusError) as error:
        await read
    assert error.value.code == 503
    assert "store watch" not in {task.get_name() for task in asyncio.all_tasks()}
