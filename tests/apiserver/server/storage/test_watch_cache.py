"""The watch cache: the events that watchers receive, what they share, and how watches end."""

from __future__ import annotations

import asyncio
import random
import weakref
from unittest.mock import Mock

import orjson
import pytest

from apiserver.errors import StatusError
from apiserver.server.storage import Indexer, JsonRender, Stored, Term, WatchCache, indexes
from apiserver.server.storage.watches import WatchCacheLimits
from kvcluster.client.interface import WatchBatch
from tests.apiserver.server.storage.conftest import Recorder, lose_watch, value
from tests.helpers.repetitions import integration_after
from tests.helpers.waiting import WAIT_S

RENDER = JsonRender()


async def next_events(watcher: Recorder, count: int) -> list[tuple[str, str, int]]:
    """Returns the (type, name, revision) of the next events."""
    events = [orjson.loads(line) for line in await watcher.next(count)]
    return [
        (event["type"], event["object"]["metadata"]["name"], int(event["object"]["metadata"]["resourceVersion"]))
        for event in events
    ]


async def watch_all(cache: WatchCache, after: int) -> Recorder:
    """Watches all changes after this revision."""
    return Recorder(await cache.subscribe(after, "all", None, RENDER, is_first=True))


async def test_a_watcher_receives_all_changes_after_its_revision(store, cache):
    first = await store.create("ns", "a", value("a"))
    early = await watch_all(cache, first.revision)
    second = await store.replace(first, value("a", x=1))
    third = await store.remove(second)
    expected = [("MODIFIED", "a", second.revision), ("DELETED", "a", third.revision)]
    assert await next_events(early, 2) == expected
    late = await watch_all(cache, first.revision)
    assert await next_events(late, 2) == expected, "the cache must keep recent changes"


async def test_old_objects_are_compressed_here_and_in_the_store(store, cache, kv):
    """Compression is transparent: reads, also of the store and in the past, and watches of past changes return the same."""
    text = "x" * 15_000
    created = [await store.create("ns", f"a{number}", value(f"a{number}", text=text)) for number in range(1200)]
    replaced = [await store.replace(old, value(f"b{number}", text=text)) for number, old in enumerate(created[:32])]
    watcher = await watch_all(cache, created[0].revision)
    assert [name for _, name, _ in await next_events(watcher, 1231)][-2:] == ["b30", "b31"]
    found = [await cache.read("ns", f"a{number}") for number in (0, 40, 1199)]
    assert [each.is_packed for each in found] == [False, True, False]
    assert found[1].value == created[40].value and orjson.loads(found[1].encoded)["text"] == text
    assert (await kv.get(created[40].key)).kv.value == created[40].value
    assert (await kv.get(created[0].key, revision=created[0].revision)).kv.value == created[0].value
    assert (await kv.get(created[0].key)).kv.value == replaced[0].value


async def test_objects_are_freed_when_the_store_gets_another_state(kv, store, cache, store_watch):
    created = await store.create("ns", "a", value("a"))
    await store_watch.wait_for_revision(created.revision)
    reference = weakref.ref(cache.find("ns", "a"))
    assert reference() is not None
    await lose_watch(kv, store_watch)
    assert reference() is None


async def test_a_watcher_ahead_of_the_cache_gets_no_event_twice(store, cache):
    """Its revision comes from a list of the store, which may be newer than the cache."""
    created = [await store.create("ns", f"a{number}", value("a")) for number in range(5)]
    ahead = await watch_all(cache, created[-1].revision)
    last = await store.create("ns", "z", value("z"))
    assert await next_events(ahead, 1) == [("ADDED", "z", last.revision)]


async def test_many_watchers_get_changes_in_quick_succession_together(store, cache):
    base = await store.create("ns", "a", value("a"))
    watchers = [Recorder(await cache.subscribe(base.revision, "all", None, RENDER, is_first=False)) for _ in range(100)]
    made = [
        ("ADDED", f"b{number}", (await store.create("ns", f"b{number}", value(f"b{number}"))).revision)
        for number in range(50)
    ]
    for watcher in watchers:
        assert await next_events(watcher, 50) == made
    assert len(watchers[0].pieces) < 50, "each change was sent to each of many clients on its own"


async def test_lines_are_encoded_and_framed_once_for_all_watchers(store, cache):
    base = await store.create("ns", "a", value("a"))
    watchers = [Recorder(await cache.subscribe(base.revision, "all", None, RENDER, is_first=False)) for _ in range(50)]
    framed: list[bytes] = []

    def frame(data: bytes) -> bytes:
        framed.append(data)
        return data

    await store.replace(base, value("a", x=1))
    for watcher in watchers:
        await watcher.next(1)
        watcher.pieces[0].framed(frame)
    assert all(watcher.pieces[0] is watchers[0].pieces[0] for watcher in watchers)
    assert len(framed) == 1


async def test_the_first_line_of_a_watch_can_be_encoded_differently(store, cache):
    class FirstOrLater:
        key = "first or later"

        def __call__(self, type: str, stored: Stored, first: bool) -> bytes:
            return b"first\n" if first else b"later\n"

    base = await store.create("ns", "a", value("a"))
    early = Recorder(await cache.subscribe(base.revision, "all", None, FirstOrLater(), is_first=True))
    second = await store.replace(base, value("a", x=1))
    assert await early.next(1) == [b"first"]
    late = Recorder(await cache.subscribe(second.revision, "all", None, FirstOrLater(), is_first=True))
    await store.replace(second, value("a", x=2))
    assert (await early.next(1), await late.next(1)) == ([b"later"], [b"first"])


async def test_watchers_with_the_same_selector_evaluate_it_once(store, cache):
    base = await store.create("ns", "a", value("a"))
    await next_events(await watch_all(cache, base.revision - 1), 1)  # waits until the cache has it
    evaluated: list[int] = []

    def accepts(stored: Stored) -> bool:
        evaluated.append(stored.revision)
        return True

    watchers = [
        Recorder(await cache.subscribe(base.revision, "the same", accepts, RENDER, is_first=True)) for _ in range(50)
    ]
    await store.replace(base, value("a", x=1))
    for watcher in watchers:
        await next_events(watcher, 1)
    assert len(evaluated) == 2, "the selector was not evaluated once for each of the two states"


async def test_terms_avoid_evaluating_all_selectors(store, cache):
    """1,000 nodes watch their pods. A change concerns only the node that the pod is on, and the one that it was on."""
    evaluated: list[str] = []

    async def watch(node: str) -> Recorder:
        def accepts(stored: Stored) -> bool:
            evaluated.append(node)
            return stored.obj["node"] == node

        term = Term(Indexer("node", lambda stored: [stored.obj["node"]]), (node,))
        return Recorder(await cache.subscribe(cache.revision, node, accepts, RENDER, is_first=True, terms=[term]))

    nodes = {f"n{number}": await watch(f"n{number}") for number in range(1000)}
    created = await store.create("ns", "pod", value("pod", node="n7"))
    moved = await store.replace(created, value("pod", node="n8"))
    assert await next_events(nodes["n7"], 2) == [("ADDED", "pod", created.revision), ("DELETED", "pod", moved.revision)]
    assert await next_events(nodes["n8"], 1) == [("ADDED", "pod", moved.revision)]
    assert set(evaluated) == {"n7", "n8"}
    for watcher in nodes.values():
        cache.unsubscribe(watcher.subscriber)
    assert (len(cache.watches), cache.watches.count()) == (0, 0)


async def test_lists_reuse_decoded_objects_of_the_cache(store, cache):
    base = await store.create("ns", "a", value("a"))
    await next_events(await watch_all(cache, base.revision - 1), 1)
    (listed,) = (await store.list(known=cache.known)).items
    (again,) = (await store.list(known=cache.known)).items
    assert listed is again
    newer = await store.replace(base, value("a", x=1))
    (listed,) = (await store.list(known=cache.known)).items
    assert listed.revision == newer.revision, "an outdated object of the cache was used"


async def test_pages_of_the_cache_equal_those_of_the_store(store, cache):
    for name in ("b", "a", "c"):
        last = await store.create("ns", name, value(name))
    await store.create("ns2", "x", value("x"))
    await next_events(await watch_all(cache, last.revision), 1)
    for namespace in ("", "ns", "ns2", "n"):
        expected = await store.list(namespace)
        found = cache.page(namespace)
        assert [each.encoded for each in found.items] == [each.encoded for each in expected.items]


@pytest.mark.parametrize("limits", [WatchCacheLimits(ring=3), WatchCacheLimits(ring_bytes=3 * 300)])
async def test_a_watch_from_an_evicted_revision_gets_410(store, store_watch, limits: WatchCacheLimits):
    cache = WatchCache(store, store_watch, limits)
    await cache.start()
    created = [await store.create("ns", "a", value("a"))]
    for number in range(6):
        created.append(await store.replace(created[-1], value("a", x=number)))
    await next_events(await watch_all(cache, created[-2].revision), 1)
    assert len(await next_events(await watch_all(cache, created[3].revision), 3)) == 3
    with pytest.raises(StatusError) as expired:
        await watch_all(cache, created[2].revision)
    assert (expired.value.code, expired.value.reason) == (410, "Expired")
    await cache.stop()


async def test_compacted_changes_are_not_delivered(store, cache):
    first = await store.create("ns", "a", value("a"))
    second = await store.replace(first, value("a", x=1))
    third = await store.replace(second, value("a", x=2))
    await next_events(await watch_all(cache, first.revision - 1), 3)
    cache.evict_changes(second.revision)
    with pytest.raises(StatusError, match="too old resource version"):
        await watch_all(cache, first.revision)
    assert await next_events(await watch_all(cache, second.revision), 1) == [("MODIFIED", "a", third.revision)]


async def test_a_slow_watcher_is_terminated_without_delaying_others(store, cache):
    after = await store.revision()
    slow = Recorder(await cache.subscribe(after, "all", None, RENDER, is_first=False), capacity=3)
    other = await watch_all(cache, after)
    for number in range(6):
        await store.create("ns", f"a{number}", value("a"))
        await next_events(other, 1)
    assert slow.has_ended
    assert len(slow.lines) == 3, "the lines delivered before must remain readable"
    assert slow.error is None, "the stream must end without an error, so that the client resumes"
    assert (cache.watches.count(), cache.watches.dropped) == (1, 1)


@pytest.mark.parametrize("limits", [WatchCacheLimits(queue=3), WatchCacheLimits(queue_bytes=500)])
async def test_the_queue_of_a_watcher_that_does_not_read_yet_is_limited(store, store_watch, limits: WatchCacheLimits):
    """Sending the existing objects may take minutes. The changes that happen meanwhile wait in a queue."""
    cache = WatchCache(store, store_watch, limits)
    await cache.start()
    waiting = Recorder(await cache.subscribe(cache.revision, "all", None, RENDER, is_first=False), attached=False)
    other = await watch_all(cache, cache.revision)
    for number in range(6):
        await store.create("ns", f"a{number}", value("a", filler="x" * 100))
        await next_events(other, 1)
    waiting.subscriber.attach(waiting.deliver, waiting.end)
    assert waiting.has_ended
    assert 0 < len(waiting.lines) <= 3
    await cache.stop()


async def test_a_watcher_that_begins_to_read_gets_its_whole_queue_and_then_new_changes(store, cache):
    waiting = Recorder(await cache.subscribe(cache.revision, "all", None, RENDER, is_first=False), attached=False)
    other = await watch_all(cache, cache.revision)
    for name in "abc":
        if name == "c":
            waiting.subscriber.attach(waiting.deliver, waiting.end)
        await store.create("ns", name, value(name))
        await next_events(other, 1)
    assert [name for _, name, _ in await next_events(waiting, 3)] == ["a", "b", "c"]


async def test_after_a_restart_only_watches_from_the_current_revision_can_begin(kv, store, cache):
    created = await store.create("ns", "a", value("a"))
    await cache.store_watch.wait_for_revision((await kv.put(b"/registry/others/a", b"{}")).revision)
    cache.restart()
    with pytest.raises(StatusError, match="too old resource version"):
        await watch_all(cache, created.revision)
    watcher = await watch_all(cache, cache.revision)
    removed = await store.remove(created)
    assert await next_events(watcher, 1) == [("DELETED", "a", removed.revision)]


async def test_losing_the_store_watch_terminates_all_watches_and_relists(kv, store, cache):
    created = await store.create("ns", "a", value("a"))
    watcher = await watch_all(cache, created.revision - 1)
    await next_events(watcher, 1)
    listing = asyncio.Event()
    kv.before["range"] = listing.wait
    kv.watchers[0].lose()
    await watcher.ended()
    assert watcher.error.code == 410
    restart = asyncio.create_task(cache.start())
    with pytest.raises(StatusError) as expired:
        await watch_all(cache, created.revision)
    assert expired.value.code == 410, "the cache cannot know the changes between the two lists"
    await store.replace(created, value("a", x=1))
    listing.set()
    async with asyncio.timeout(WAIT_S):
        await restart
    assert [each.obj["x"] for each in cache.page().items] == [1]
    following = await watch_all(cache, cache.revision)
    last = await store.create("ns", "b", value("b"))
    assert await next_events(following, 1) == [("ADDED", "b", last.revision)]


async def test_changes_during_the_first_list_are_delivered_once(kv, store, store_watch):
    """The watch of the store begins before the list, so that a change may be in both."""
    cache = WatchCache(store, store_watch)
    created = await store.create("ns", "a", value("a"))

    async def write() -> None:
        await store.create("ns", "b", value("b"))

    kv.before["range"] = write
    await cache.start()
    assert [each.obj["metadata"]["name"] for each in cache.page().items] == ["a", "b"]
    watcher = await watch_all(cache, cache.revision)
    changed = await store.replace(created, value("a", x=1))
    assert await next_events(watcher, 1) == [("MODIFIED", "a", changed.revision)]
    await cache.stop()


async def test_the_progress_of_a_lagging_member_does_not_lower_the_revision(kv, store, cache, store_watch):
    watcher = await watch_all(cache, cache.revision)
    kv.watchers[-1].injected.append(WatchBatch([], cache.revision))
    created = await store.create("ns", "a", value("a"))
    await watcher.next(1)
    assert not kv.watchers[-1].injected
    assert store_watch.revision == cache.page().revision == created.revision


async def test_values_that_are_not_objects_are_skipped(kv, store, store_watch):
    """Other clients may write to the store. Lists still succeed, and watches continue."""
    for name in ("binary", "later"):
        await kv.put(store.key("ns", name), b"k8s\x00\x0a\x02v1")
    cache = WatchCache(store, store_watch)
    await cache.start()
    watcher = await watch_all(cache, cache.revision)
    await kv.put(store.key("ns", "binary"), b"k8s\x00other")
    await kv.delete(store.key("ns", "later"))
    last = await store.create("ns", "z", value("z"))
    assert await next_events(watcher, 1) == [("ADDED", "z", last.revision)]
    assert len(cache) == len((await store.list()).items) == 1
    await cache.stop()


async def test_stopping_the_cache_ends_all_watches(store, cache):
    watchers = [await watch_all(cache, cache.revision) for _ in range(3)]
    await cache.stop()
    assert all(watcher.has_ended and watcher.error is None for watcher in watchers)


async def test_unsubscribing_removes_groups_without_watchers(store, cache):
    watchers = [
        await cache.subscribe(cache.revision, f"selector {number % 3}", None, RENDER, is_first=True)
        for number in range(9)
    ]
    for watcher in watchers:
        cache.unsubscribe(watcher)
        cache.unsubscribe(watcher)
    assert len(cache.watches) == 0


@pytest.mark.parametrize("seed", integration_after(1, range(4)))
async def test_applying_all_events_gives_the_listed_state(store, cache, seed: int):
    """Random writes, and watchers with and without a selector that apply their events to a dict."""
    dice = random.Random(seed)

    def is_even(stored: Stored) -> bool:
        return stored.obj["x"] % 2 == 0

    for number in range(3):
        await store.create("ns", f"n{number}", value(f"n{number}", x=number))
    views = []
    for accepts, key in ((None, "all"), (is_even, "even")):
        page = await store.list(accepts=accepts)
        state = {each.obj["metadata"]["name"]: each.obj["x"] for each in page.items}
        views.append(
            (accepts, state, Recorder(await cache.subscribe(page.revision, key, accepts, RENDER, is_first=True)))
        )
    for step in range(60):
        name = f"n{dice.randrange(6)}"
        old = await store.find("ns", name)
        if old is None:
            await store.create("ns", name, value(name, x=step))
        elif dice.random() < 0.3:
            await store.remove(old)
        else:
            await store.replace(old, value(name, x=dice.randrange(100)))
    end = await store.revision()
    async with asyncio.timeout(WAIT_S):
        marker = await watch_all(cache, end)
        await store.create("ns", "end", value("end", x=0))
        await next_events(marker, 1)
    for accepts, state, watcher in views:
        last = 0
        for line in watcher.lines:
            event = orjson.loads(line)
            name = event["object"]["metadata"]["name"]
            revision = int(event["object"]["metadata"]["resourceVersion"])
            assert revision > last, "the events are not in the order of their revisions"
            last = revision
            assert (event["type"] == "ADDED") == (name not in state), "the type does not fit the previous state"
            if event["type"] == "DELETED":
                del state[name]
            else:
                state[name] = event["object"]["x"]
        listed = (await store.list(accepts=accepts)).items
        assert state == {each.obj["metadata"]["name"]: each.obj["x"] for each in listed}


async def test_a_read_that_lists_the_objects_of_a_removed_resource_fails_and_is_not_cancelled(kv, store, store_watch):
    listing = asyncio.Event()

    async def hold() -> None:
        listing.set()
        await asyncio.Event().wait()

    kv.before["range"] = hold
    cache = WatchCache(store, store_watch)
    read = asyncio.create_task(cache.start())
    await listing.wait()
    await cache.stop()
    with pytest.raises(StatusError) as error:
        await read
    assert error.value.code == 503


@pytest.mark.logs_errors("an object cannot be rendered in a watch")
async def test_an_object_that_one_watch_cannot_render_terminates_only_that_watch(store, cache, caplog):
    class Failing:
        key = "failing"

        def __call__(self, type: str, stored: Stored, first: bool) -> bytes:
            raise TypeError("this object cannot be rendered")

    failing = Recorder(await cache.subscribe(cache.revision, "failing", None, Failing(), is_first=False))
    following = await watch_all(cache, cache.revision)
    made = await store.create("ns", "a", value("a"))
    assert await next_events(following, 1) == [("ADDED", "a", made.revision)]
    assert failing.has_ended and failing.error is not None and failing.error.code == 500
    assert cache.watches.count() == len(cache.watches) == 1
    assert [each.revision for each in cache.changes_after(made.revision - 1) or ()] == [made.revision]
    assert "cannot be rendered" in caplog.text


async def test_the_missed_changes_of_a_watcher_do_not_count_against_its_queue(store, store_watch):
    cache = WatchCache(store, store_watch, WatchCacheLimits(queue=3, queue_bytes=500))
    await cache.start()
    revisions = [(await store.create("ns", f"a{number}", value("a", filler="x" * 100))).revision for number in range(6)]
    await store_watch.wait_for_revision(revisions[-1])
    late = await watch_all(cache, revisions[0])
    assert [revision for _, _, revision in await next_events(late, 5)] == revisions[1:]
    assert not late.has_ended
    await cache.stop()


async def test_changes_that_arrive_while_the_missed_ones_are_selected_are_delivered_once(store, cache, monkeypatch):
    monkeypatch.setattr(indexes, "STEP_BYTES", 1)  # yields to the event loop after each change
    revisions = [(await store.create("ns", f"a{number}", value("a"))).revision for number in range(30)]
    await cache.store_watch.wait_for_revision(revisions[-1])
    subscribing = asyncio.create_task(watch_all(cache, revisions[0]))
    await asyncio.sleep(0)
    revisions.append((await store.create("ns", "b", value("b"))).revision)
    await cache.store_watch.wait_for_revision(revisions[-1])
    assert not subscribing.done(), "the change must arrive in between"
    watcher = await subscribing
    revisions.append((await store.create("ns", "c", value("c"))).revision)
    assert [revision for _, _, revision in await next_events(watcher, 31)] == revisions[1:]


async def test_a_cache_that_loses_a_change_to_a_bug_relists(store, cache, store_watch, monkeypatch):
    watcher = await watch_all(cache, cache.revision)
    monkeypatch.setattr(cache, "on_event", Mock(side_effect=KeyError("planted")))
    report = Mock()
    monkeypatch.setattr("apiserver.server.storage.store_watch.report_bug", report)
    made = await store.create("ns", "a", value("a"))
    await store_watch.wait_for_revision(made.revision)
    report.assert_called_once()
    assert watcher.error.code == 410
    assert await cache.read("ns", "a") is not None


@pytest.mark.logs_errors("is unreadable")
@pytest.mark.parametrize("garbage", [b"{", b'{"metadata":1}'])
async def test_an_unreadable_value_is_no_bug_and_causes_no_relist(store, cache, store_watch, garbage: bytes):
    made = await store.create("ns", "a", value("a"))
    assert (await cache.read("ns", "a")).shared  # so the next version is decoded at once
    await store_watch.wait_for_revision((await store.replace(made, garbage)).revision)
    assert cache.has_history(made.revision)


async def test_a_bug_in_the_delivery_of_a_change_does_not_end_the_shared_watch(store, cache, store_watch, monkeypatch):
    report, generation = Mock(), store_watch.generation
    monkeypatch.setattr("apiserver.server.storage.store_watch.report_bug", report)
    monkeypatch.setattr(cache, "flush", Mock(side_effect=KeyError("planted")))
    store_watch.on_events.append(Mock(side_effect=KeyError("planted")))
    made = await store.create("ns", "a", value("a"))
    await store_watch.wait_for_revision(made.revision)
    assert (report.call_count, store_watch.generation) == (2, generation)
