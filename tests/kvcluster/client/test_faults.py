"""The remote client with lost connections, silent or invalid endpoints, slow readers, and members without a leader."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from functools import partial

import pytest

from kvcluster import AsyncCluster, connect, errors
from kvcluster.client import Client, Endpoint, Watcher, open_channel, prefix_end
from kvcluster.client.channel import SILENT_INTERVALS_TO_PING
from kvcluster.client.queue import WatchQueue
from tests.helpers.ports import free_ports
from tests.helpers.waiting import WAIT_S

from .conftest import Key
from .proxy import Proxy


@pytest.fixture
async def proxy(etcd_url: str) -> AsyncIterator[Proxy]:
    """A proxy of the real etcd."""
    proxy = Proxy(etcd_url)
    await proxy.start()
    yield proxy
    await proxy.stop()


async def take_values(watcher: Watcher, count: int) -> list[int]:
    """Returns the values of the next events, which must be numbers."""
    values: list[int] = []
    while len(values) < count:
        values += [int(event.kv.value) for event in (await anext(watcher)).events]
    return values


# -- lost connections -----------------------------------------------------------------------------------------------


async def test_watch_loses_no_event_when_connections_are_cut(remote: Client, proxy: Proxy, key: Key):
    async with await connect(proxy.url) as client:
        watcher = await client.watch(key(""), prefix_end(key("")))

        async def write_and_cut() -> None:
            for number in range(400):
                await remote.put(key(str(number % 5)), b"%d" % number)
                if number % 50 == 0:
                    await proxy.connected.wait()  # until the client has reconnected
                    proxy.connected.clear()
                    proxy.cut()

        writing = asyncio.ensure_future(write_and_cut())
        assert await take_values(watcher, 400) == list(range(400)), "events are lost, repeated or out of order"
        await writing
    assert proxy.connections >= 8


async def test_resumed_watch_starts_where_it_was_created(remote: Client, proxy: Proxy, key: Key):
    """This holds even if the connection was lost before the first event."""
    async with await connect(proxy.url) as client:
        watcher = await client.watch(key("a"))
        proxy.drops_requests = True
        proxy.cut()
        await remote.put(key("a"), b"1")
        proxy.drops_requests = False
        proxy.cut()
        assert await take_values(watcher, 1) == [1]


async def test_reads_are_retried_after_a_lost_connection(proxy: Proxy, key: Key):
    async with await connect(proxy.url) as client:
        await client.put(key("a"), b"1")
        for _ in range(10):
            reading = asyncio.ensure_future(client.get(key("a")))
            await asyncio.sleep(0)
            proxy.cut()
            found = await reading
            assert found.kv is not None and found.kv.value == b"1"


async def test_write_that_may_have_happened_is_not_retried(proxy: Proxy, key: Key):
    async with await connect(proxy.url) as client:
        await client.put(key("a"), b"1")
        proxy.drops_requests = True
        writing = asyncio.ensure_future(client.put(key("a"), b"2"))
        await proxy.swallowed.wait()
        proxy.cut()
        with pytest.raises(errors.ConnectionLostError) as lost:
            await writing
        assert lost.value.maybe_sent and isinstance(lost.value, ConnectionError)
        proxy.drops_requests = False
        found = await client.get(key("a"))
        assert found.kv is not None and found.kv.version == 1


async def test_calls_to_a_silent_server_time_out(proxy: Proxy, key: Key):
    async with await connect(proxy.url) as client:
        client.timeout_s = 0.1
        proxy.drops_requests = True
        with pytest.raises(TimeoutError):
            await client.get(key("a"))
        with pytest.raises(TimeoutError):
            await client.put(key("a"), b"1")
        with pytest.raises(TimeoutError):
            await client.watch(key("a"))


async def test_watch_leaves_a_connection_whose_pings_time_out(
    proxy: Proxy, remote: Client, key: Key, monkeypatch: pytest.MonkeyPatch
):
    monkeypatch.setattr("kvcluster.client.channel.KEEPALIVE_S", 0.05)
    async with await connect(proxy.url) as client:
        watcher = await client.watch(key("a"))
        proxy.drops_requests = True
        before = proxy.connections
        while proxy.connections == before:
            await remote.put(key("other"), b"")
        proxy.drops_requests = False
        proxy.cut()
        await remote.put(key("a"), b"1")
        assert await take_values(watcher, 1) == [1]


async def test_idle_watch_keeps_a_connection_whose_pings_are_acked(
    proxy: Proxy, remote: Client, key: Key, monkeypatch: pytest.MonkeyPatch
):
    monkeypatch.setattr("kvcluster.client.channel.KEEPALIVE_S", 3600.0)
    async with await connect(proxy.url) as client:
        watcher = await client.watch(key("a"))
        channel = await client._pool.acquire()
        received = asyncio.Event()
        channel.after_read = received.set
        for _ in range(30):  # enough pings for too_many_pings
            received.clear()
            channel._keepalive()
            if channel._silent_intervals == SILENT_INTERVALS_TO_PING:
                while not received.is_set() or channel.connection.call_count > 1:
                    received.clear()
                    await received.wait()
        await remote.put(key("a"), b"1")
        assert await take_values(watcher, 1) == [1] and proxy.connections == 1


# -- endpoints ------------------------------------------------------------------------------------------------------


async def test_connect_without_a_server_names_the_reason():
    with pytest.raises(errors.ConnectionLostError, match="http://127.0.0.1:1: Connection refused"):
        await connect("http://127.0.0.1:1", timeout_s=1)


async def test_connect_to_an_invalid_host_names_the_reason():
    with pytest.raises(errors.ConnectionLostError, match="label"):
        await open_channel(Endpoint("a" * 64, 2379))


async def test_connect_to_an_http1_server_names_the_reason():
    async def respond(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(b"HTTP/1.1 400 Bad Request\r\nContent-Length: 0\r\n\r\n")
        await writer.drain()
        writer.close()

    server = await asyncio.start_server(respond, "127.0.0.1", 0)
    async with server:
        with pytest.raises(errors.ConnectionLostError, match="does not speak gRPC"):
            await connect(f"127.0.0.1:{server.sockets[0].getsockname()[1]}", timeout_s=1)


async def test_endpoint_without_a_server_is_skipped(etcd_url: str, key: Key):
    async with await connect(["http://127.0.0.1:1", etcd_url]) as client:
        await client.put(key("a"), b"1")
        assert (await client.get(key("a"))).kv is not None


async def test_read_fails_over_from_a_silent_endpoint(proxy: Proxy, etcd_url: str, key: Key):
    async with await connect([proxy.url, etcd_url], timeout_s=4) as client:
        await client.put(key("a"), b"1")
        proxy.drops_requests = True
        found = await client.get(key("a"))
        assert found.kv is not None and found.kv.value == b"1"


async def test_connect_waits_for_a_server_that_starts_later(etcd_url: str, key: Key):
    (port,) = free_ports(1)
    connecting = asyncio.ensure_future(connect(f"http://127.0.0.1:{port}", timeout_s=WAIT_S))
    await asyncio.sleep(0)
    proxy = Proxy(etcd_url)
    await proxy.start(port)
    async with await connecting as client:
        await client.put(key("a"), b"1")
    await proxy.stop()


# -- slow readers ---------------------------------------------------------------------------------------------------


@pytest.fixture
def small_queues(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("kvcluster.client.watch.WatchQueue", partial(WatchQueue, max_batches=8))
    monkeypatch.setattr("kvcluster.embedded.WatchQueue", partial(WatchQueue, max_batches=8))


async def test_slow_reader_misses_nothing_and_does_not_delay_others(small_queues: None, client: Client, key: Key):
    slow = await client.watch(key("a"))
    fast = await client.watch(key("a"))
    reading = asyncio.ensure_future(take_values(fast, 200))
    for number in range(200):
        await client.put(key("a"), b"%d" % number)
    assert await reading == list(range(200)), "the other watcher on the same stream misses events"
    assert await take_values(slow, 200) == list(range(200))
    await client.put(key("a"), b"200")
    assert await take_values(slow, 1) == [200]
    await slow.close()
    await fast.close()


async def test_slow_reader_gets_an_error_if_its_events_are_compacted(small_queues: None, client: Client, key: Key):
    slow = await client.watch(key("a"))
    other = await client.watch(key("a"))
    reading = asyncio.ensure_future(take_values(other, 100))
    for number in range(100):
        put = await client.put(key("a"), b"%d" % number)
    await reading
    await client.compact(put.revision, physical=True)
    values: list[int] = []
    with pytest.raises(errors.CompactedError):
        while True:
            values += [int(event.kv.value) for event in (await anext(slow)).events]
    assert values == list(range(len(values))) and len(values) >= 8, "queued events are missing or out of order"
    await other.close()


# -- members that cannot serve --------------------------------------------------------------------------------------


async def test_watch_moves_away_from_a_member_without_a_leader():
    async with AsyncCluster(members=3) as cluster:
        urls = [await cluster.listen(member) for member in range(3)]
        isolated = (await cluster.wait_leader() + 1) % 3
        others = [member for member in range(3) if member != isolated]
        async with await connect([urls[isolated], *(urls[member] for member in others)]) as client:
            watcher = await client.watch(b"a")
            await client.put(b"a", b"1")
            await cluster.faults.partition([isolated], others)
            await cluster.client().put(b"a", b"2")
            assert await take_values(watcher, 2) == [1, 2]


@pytest.mark.logs_errors("cannot be decoded")
async def test_watch_is_resumed_after_an_invalid_response(monkeypatch: pytest.MonkeyPatch):
    async with AsyncCluster() as cluster, await connect(await cluster.listen()) as client:
        watcher = await client.watch(b"a")

        def fail_once(*arguments: object) -> object:
            monkeypatch.undo()
            raise ValueError("invalid")

        monkeypatch.setattr("kvcluster.client.watch.decode_events", fail_once)
        await client.put(b"a", b"1")
        assert await take_values(watcher, 1) == [1]
