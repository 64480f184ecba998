"""Watches with every kind of client: all events exactly once and in order, progress, errors, and closing."""

from __future__ import annotations

import asyncio

import pytest

from kvcluster import errors
from kvcluster.client import Client, DeleteOp, Event, PutOp, Watcher, prefix_end
from kvcluster.client.errors import ClientClosedError
from kvcluster.client.interface import WatchBatch
from kvcluster.client.namespace import Namespaced

from .conftest import Key


async def take(watcher: Watcher, count: int) -> list[Event]:
    """Returns the next `count` events. Asserts that revisions ascend, and that none is split over two batches."""
    events: list[Event] = []
    last = 0
    while len(events) < count:
        batch = await anext(watcher)
        revisions = [event.kv.mod_revision for event in batch.events]
        assert revisions == sorted(revisions) and (not revisions or revisions[0] > last)
        assert batch.revision >= (revisions[-1] if revisions else last)
        last = revisions[-1] if revisions else last
        events += batch.events
    assert len(events) == count
    return events


async def progress(watcher: Watcher) -> WatchBatch:
    """Waits for the next batch without events, which is a progress notification."""
    while True:
        batch = await anext(watcher)
        if not batch.events:
            return batch


@pytest.mark.parametrize("is_namespaced", [False, True])
async def test_a_watcher_is_closed_at_the_end_of_its_block(client: Client, key: Key, is_namespaced: bool):
    keys = Namespaced(client, key("space/")) if is_namespaced else client
    async with await keys.watch(key("a")) as watcher:
        await keys.put(key("a"), b"1")
        await take(watcher, 1)
    assert [batch async for batch in watcher] == []


async def test_watch_gets_later_puts_and_deletes(client: Client, key: Key):
    await client.put(key("a"), b"before")
    watcher = await client.watch(key("a"))
    put = await client.put(key("a"), b"1")
    await client.put(key("other"), b"")
    delete = await client.delete(key("a"))
    first, second = await take(watcher, 2)
    assert (first.is_delete, first.kv.value, first.kv.mod_revision) == (False, b"1", put.revision)
    assert first.prev_kv is None
    assert second.is_delete
    assert second.kv == (key("a"), b"", 0, delete.revision, 0, 0), "the delete event has more than key and revision"
    await watcher.close()


async def test_watch_of_a_prefix_from_a_past_revision_with_prev_kv(client: Client, key: Key):
    first = await client.put(key("a"), b"1")
    await client.put(key("b"), b"2")
    await client.put(key("a"), b"3")
    await client.delete(key(""), prefix_end(key("")))
    watcher = await client.watch(key(""), prefix_end(key("")), start_revision=first.revision, prev_kv=True)
    events = await take(watcher, 5)
    assert [event.kv.key for event in events] == [key("a"), key("b"), key("a"), key("a"), key("b")]
    assert [event.prev_kv and event.prev_kv.value for event in events] == [None, None, b"1", b"3", b"2"]
    assert [event.is_delete for event in events] == [False, False, False, True, True]
    assert events[3].kv.mod_revision == events[4].kv.mod_revision
    await watcher.close()


async def test_events_of_a_transaction_are_one_batch_in_order(client: Client, key: Key):
    await client.put(key("z"), b"")
    watcher = await client.watch(key(""), prefix_end(key("")))
    done = await client.txn(success=[PutOp(key("b"), b"1"), DeleteOp(key("z")), PutOp(key("a"), b"2")])
    batch = await anext(watcher)
    assert batch.revision == done.revision
    assert [(event.kv.key, event.is_delete) for event in batch.events] == [
        (key("b"), False),
        (key("z"), True),
        (key("a"), False),
    ]
    await watcher.close()


async def test_watch_from_a_future_revision_skips_earlier_events(client: Client, key: Key):
    now = await client.put(key("a"), b"1")
    watcher = await client.watch(key("a"), start_revision=now.revision + 2)
    await client.put(key("a"), b"2")
    await client.put(key("a"), b"3")
    assert [event.kv.value for event in await take(watcher, 1)] == [b"3"]
    await watcher.close()


async def test_events_of_concurrent_puts_arrive_once(client: Client, key: Key):
    watcher = await client.watch(key(""), prefix_end(key("")))
    await asyncio.gather(*(client.put(key(str(number % 7)), b"%d" % number) for number in range(500)))
    values = [int(event.kv.value) for event in await take(watcher, 500)]
    assert sorted(values) == list(range(500))
    await watcher.close()


async def test_many_watchers_of_one_client(client: Client, key: Key):
    watchers = await asyncio.gather(*(client.watch(key(str(number))) for number in range(60)))
    for number in range(60):
        await client.put(key(str(number)), b"%d" % number)
    for number, watcher in enumerate(watchers):
        assert [event.kv.value for event in await take(watcher, 1)] == [b"%d" % number]
    for watcher in watchers[::2]:
        await watcher.close()
    await client.put(key("1"), b"again")
    assert (await take(watchers[1], 1))[0].kv.value == b"again", "closing other watchers has ended this one"
    for watcher in watchers[1::2]:
        await watcher.close()


async def test_close_stops_the_iteration(client: Client, key: Key):
    watcher = await client.watch(key("a"))

    async def read() -> list[WatchBatch]:
        return [batch async for batch in watcher]

    reading = asyncio.ensure_future(read())
    await client.put(key("a"), b"1")
    await asyncio.sleep(0)
    await watcher.close()
    assert len(await reading) <= 1
    with pytest.raises(StopAsyncIteration):
        await anext(watcher)
    await watcher.close()


async def test_second_concurrent_reader_is_an_error(client: Client, key: Key):
    watcher = await client.watch(key("a"))
    reading = asyncio.ensure_future(anext(watcher))
    await asyncio.sleep(0)
    with pytest.raises(RuntimeError, match="another task"):
        await anext(watcher)
    await client.put(key("a"), b"1")
    assert len((await reading).events) == 1
    await watcher.close()


async def test_cancelled_read_loses_no_event(client: Client, key: Key):
    watcher = await client.watch(key("a"))
    reading = asyncio.ensure_future(anext(watcher))
    await asyncio.sleep(0)
    reading.cancel()
    await asyncio.gather(reading, return_exceptions=True)
    await client.put(key("a"), b"1")
    assert [event.kv.value for event in await take(watcher, 1)] == [b"1"]
    await watcher.close()


async def test_watch_from_a_compacted_revision_is_an_error(client: Client, key: Key):
    first = await client.put(key("a"), b"1")
    last = await client.put(key("a"), b"2")
    await client.compact(last.revision)
    watcher = await client.watch(key("a"), start_revision=first.revision)
    with pytest.raises(errors.CompactedError) as compacted:
        await anext(watcher)
    assert compacted.value.compact_revision == last.revision
    with pytest.raises(errors.CompactedError):
        await anext(watcher)
    kept = await client.watch(key("a"), start_revision=last.revision)
    assert [event.kv.value for event in await take(kept, 1)] == [b"2"], (
        "the revision of the compaction cannot be watched"
    )
    await kept.close()


async def test_invalid_range_or_revision_is_an_error(client: Client, key: Key):
    with pytest.raises(errors.WatchRangeEmptyError):
        await client.watch(key("b"), key("a"))
    with pytest.raises(errors.CompactedError):  # etcd before 3.6 creates the watch and then cancels it
        await anext(await client.watch(key("a"), start_revision=-5))
    watcher = await client.watch(key("a"))
    await client.put(key("a"), b"1")
    assert len(await take(watcher, 1)) == 1, "a later watch does not work"
    await watcher.close()


async def test_watch_of_all_keys(client: Client, key: Key):
    watcher = await client.watch(b"", b"\x00")
    await client.put(key("a"), b"1")
    assert (await take(watcher, 1))[0].kv.key == key("a")
    await watcher.close()


async def test_requested_progress_arrives_after_the_events(client: Client, key: Key):
    watcher = await client.watch(key("a"))
    put = await client.put(key("a"), b"1")
    await take(watcher, 1)
    other = await client.put(key("other"), b"")
    await watcher.request_progress()
    first = await progress(watcher)
    assert put.revision < first.revision and first.revision <= other.revision
    if first.revision < other.revision:  # the watch may not have processed the last put yet
        await watcher.request_progress()
        assert (await progress(watcher)).revision == other.revision
    await watcher.close()


async def test_regular_progress_notifications(client: Client, key: Key):
    watcher = await client.watch(key("a"), progress_notify=True)
    other = await client.put(key("other"), b"")
    while (await progress(watcher)).revision < other.revision:
        pass
    await watcher.close()


async def test_closed_client_closes_its_watches_and_rejects_calls(client: Client, key: Key):
    watcher = await client.watch(key("a"))
    await client.close()
    with pytest.raises(StopAsyncIteration):
        await anext(watcher)
    with pytest.raises(ClientClosedError):
        await client.put(key("a"), b"")
    with pytest.raises(ClientClosedError):
        await client.get(key("a"))
    with pytest.raises(ClientClosedError):
        await client.watch(key("a"))
    await client.close()
