"""The client for a member in the same process: its costs, and its differences from other clients.

Behavior that all clients share is tested in tests/kvcluster/client.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from types import SimpleNamespace
from typing import Any

import pytest

from kvcluster import AsyncCluster, ClientClosedError, ServerConfig
from kvcluster.client import Client, KeyValue, prefix_end
from tests.helpers.call_counter import CountedCalls
from tests.helpers.waiting import WAIT_S


@pytest.fixture
async def cluster() -> AsyncIterator[AsyncCluster]:
    async with AsyncCluster() as cluster:
        yield cluster


async def count_calls(action: Callable[[], Any]) -> int:
    """Returns how many calls of kvcluster's functions `action()` causes, including those by the event loop.

    This is the smallest number of five runs, because the member's timer may call functions during some of them.
    """
    counts = []
    for _ in range(5):
        with CountedCalls("kvcluster") as calls:
            await action()
        counts.append(len(calls.names))
    return min(counts)


async def test_a_read_from_a_single_member_costs_at_most_12_calls(cluster: AsyncCluster):
    client = cluster.client()
    await client.put(b"a", b"1")
    assert await count_calls(lambda: client.get(b"a")) <= 12


async def test_a_put_costs_at_most_100_calls(cluster: AsyncCluster):
    client = cluster.client()
    await client.put(b"a", b"1")
    assert await count_calls(lambda: client.put(b"a", b"2")) <= 100


async def test_concurrent_puts_cost_at_most_21_calls_each():
    few_ticks = ServerConfig(heartbeat_interval=1000, election_timeout=10_000)
    async with AsyncCluster(server=few_ticks) as cluster:
        client = cluster.client()
        await client.put(b"a", b"1")

        async def many() -> None:
            await asyncio.gather(*(client.put(b"a", b"x") for _ in range(100)))

        assert await count_calls(many) / 100 <= 21


async def test_a_single_member_reports_the_newest_revisions_without_waiting(cluster: AsyncCluster):
    client = cluster.client()
    first, second = await client.put(b"a", b"1"), await client.put(b"b", b"1")
    assert client.find_revision() == client.find_revision(b"b") == second.revision
    assert client.find_revision(b"a") == first.revision
    assert client.find_revision(b"nobody") == 0


async def test_a_loop_of_reads_does_not_block_the_event_loop(cluster: AsyncCluster):
    client = cluster.client()
    has_run = asyncio.Event()
    asyncio.get_running_loop().call_soon(has_run.set)
    for _ in range(1000):
        await client.get(b"a")
        if has_run.is_set():
            return
    raise AssertionError("the event loop ran nothing else during a thousand reads")


async def test_results_have_the_types_of_the_client_interface(cluster: AsyncCluster):
    client: Client = cluster.client()
    await client.put(b"a", b"1")
    found = await client.get(b"a")
    assert type(found.kv) is KeyValue
    assert type((await client.range(b"a", b"b")).kvs[0]) is KeyValue
    assert (await client.range(b"a", b"b", keys_only=True)).kvs[0]._replace(value=b"1") == found.kv


async def test_a_caller_may_change_the_events_it_receives(cluster: AsyncCluster):
    client = cluster.client()
    one, two = await client.watch(b"a"), await client.watch(b"a")
    await client.put(b"a", b"1")
    (await anext(one)).events.clear()
    assert len((await anext(two)).events) == 1


async def test_closing_a_client_closes_only_its_own_watches(cluster: AsyncCluster):
    client, other = cluster.client(), cluster.client()
    watcher = await client.watch(b"a")
    async with client:
        await client.put(b"a", b"1")
    with pytest.raises(ClientClosedError, match="the client is closed"):
        await client.get(b"a")
    with pytest.raises(ClientClosedError, match="the client is closed"):
        await client.watch(b"a")
    with pytest.raises(StopAsyncIteration):
        await anext(watcher)
    assert (await other.get(b"a")).kv is not None
    assert len(cluster.inspect_member(0).hub) == 0, "the hub still has the watches of the closed client"


async def test_progress_is_reported_after_all_events(cluster: AsyncCluster):
    client = cluster.client()
    for number in range(50):
        last = await client.put(b"a", b"%d" % number)
    watcher = await client.watch(b"a", start_revision=2)
    await watcher.request_progress()
    revisions: list[int] = []
    while True:
        batch = await anext(watcher)
        if not batch.events:
            break
        revisions += [event.kv.mod_revision for event in batch.events]
    assert revisions == list(range(2, last.revision + 1)) and batch.revision == last.revision
    await watcher.close()


@pytest.mark.parametrize("count", [1, 30])
async def test_progress_follows_the_history_without_a_timer(
    cluster: AsyncCluster, monkeypatch: pytest.MonkeyPatch, count: int
):
    """This holds even if the history is larger than the watcher's queue."""
    monkeypatch.setattr("kvcluster.embedded.PROGRESS_RETRY_S", 3600)
    client = cluster.client()
    for _ in range(count):
        await client.put(b"a", bytes(1 << 20))
    last = await client.put(b"other", b"1")
    watcher = await client.watch(b"a", start_revision=2)
    await watcher.request_progress()
    async with asyncio.timeout(WAIT_S):
        while (batch := await anext(watcher)).events:
            count -= len(batch.events)
    assert (count, batch.revision) == (0, last.revision)
    await watcher.close()


async def test_progress_is_reported_while_writes_outpace_their_many_watchers(cluster: AsyncCluster):
    client = cluster.client()
    quiet = await client.watch(b"quiet")
    hub = cluster.inspect_member(0).hub
    receiver = SimpleNamespace(deliver=lambda *_: True)
    for _ in range(40_000):
        hub.subscribe(b"busy", receiver=receiver)

    requested = await client.put(b"busy", b"")
    await quiet.request_progress()
    progress = asyncio.ensure_future(anext(quiet))
    for _ in range(30):
        await client.put(b"busy", b"")
        assert hub.is_lagging
    assert progress.result().revision >= requested.revision
    await quiet.close()


async def test_progress_requests_that_wait_for_the_same_lag_share_one_response(cluster: AsyncCluster):
    client = cluster.client()
    quiet = await client.watch(b"quiet")
    hub = cluster.inspect_member(0).hub
    receiver = SimpleNamespace(deliver=lambda *_: True)
    for _ in range(40_000):
        hub.subscribe(b"busy", receiver=receiver)

    await client.put(b"busy", b"")
    assert hub.is_lagging
    await quiet.request_progress()
    await quiet.request_progress()
    await client.put(b"quiet", b"")
    assert not (await anext(quiet)).events
    assert (await anext(quiet)).events
    await quiet.close()


async def test_progress_is_not_reported_before_a_future_start_revision(cluster: AsyncCluster):
    client = cluster.client()
    now = await client.put(b"a", b"1")
    watcher = await client.watch(b"b", start_revision=now.revision + 3)
    await watcher.request_progress()
    for _ in range(3):
        last = await client.put(b"a", b"2")
    batch = await anext(watcher)
    assert (batch.events, batch.revision) == ([], last.revision)
    await watcher.close()


async def test_embedded_and_remote_clients_get_the_same_results(cluster: AsyncCluster):
    from kvcluster import connect

    embedded = cluster.client()
    async with await connect(await cluster.listen()) as remote:
        watcher = await embedded.watch(b"", b"\x00", prev_kv=True)
        other = await remote.watch(b"", b"\x00", prev_kv=True)
        await remote.put(b"a", b"1")
        await embedded.put(b"a", b"2")
        await remote.delete(b"a")
        for client in (embedded, remote):
            await client.put_if(b"b", b"x", mod_revision=0)
        seen = [[event async for event in _events(each, 4)] for each in (watcher, other)]
        assert seen[0] == seen[1]
        assert await embedded.range(b"b", prefix_end(b"b")) == await remote.range(b"b", prefix_end(b"b"))
        assert await embedded.members() == await remote.members()
        assert await embedded.status() == await remote.status()


async def _events(watcher: Any, count: int) -> AsyncIterator[Any]:
    seen = 0
    while seen < count:
        for event in (await anext(watcher)).events:
            seen += 1
            yield event
