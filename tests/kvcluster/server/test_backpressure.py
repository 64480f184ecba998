"""Limits on unsent responses make work wait. They fail only clients that read nothing."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from dataclasses import replace

import pytest

from kvcluster import pb
from kvcluster.server import MemberServer, connections
from kvcluster.server.keepalive import RunningClock
from kvcluster.wire import codes
from tests.helpers.repetitions import integration_after

from .conftest import StartServer
from .in_memory import Client

LIMIT_BYTES = 400_000
LIST_BYTES = 200_000
LIST = pb.RangeRequest(key=b"k", range_end=b"l")
HEAD_START_S = 3600
"""How far the time of these tests is ahead of the loop's. The server's own ticks then lie in the past, and check nothing."""


@pytest.fixture
async def server(start: StartServer) -> AsyncIterator[MemberServer]:
    """A server with small limits, and with 100 keys that LIST reads."""
    server = await start()
    port = server.client_port
    port.limits = replace(port.limits, max_queued_bytes=LIMIT_BYTES, max_bulk_streams=2)
    port.clock = RunningClock(lambda: 0.0, tick_s=1.0)
    port.backlog.limit_bytes = 4 * LIMIT_BYTES
    pass_time(server, checks=0)
    client = Client(server)
    for number in range(100):
        client.start("KV/Put", pb.PutRequest(key=b"k%d" % number, value=bytes(LIST_BYTES // 100)))
    client.start("KV/Put", pb.PutRequest(key=b"big", value=bytes(LIST_BYTES)))
    await client.exchange()
    yield server
    for connection in list(port.connections):
        connection.abort()
    assert port.backlog.size_bytes == 0 and not port.backlog.waiting


def pass_time(server: MemberServer, checks: int) -> None:
    server.client_port.expire(asyncio.get_running_loop().time() + HEAD_START_S + checks * connections.STALLED_S)


READS = {
    "range": ("KV/Range", LIST),
    "get": ("KV/Range", pb.RangeRequest(key=b"big")),
    "txn": ("KV/Txn", pb.TxnRequest(success=[{"request_range": LIST}])),
    "stream": ("KV/RangeStream", LIST),
}
WRITES = {
    "put": ("KV/Put", pb.PutRequest(key=b"big", ignore_value=True, prev_kv=True)),
    "txn": ("KV/Txn", pb.TxnRequest(success=[{"request_range": LIST}, {"request_put": {"key": b"a"}}])),
}


@pytest.mark.parametrize("name", integration_after(2, READS))
async def test_reads_wait_until_their_client_reads(server: MemberServer, name: str):
    client = Client(server)
    for _ in range(30):
        client.start(*READS[name])
    await client.send()
    assert 0 < client.protocol.unread_bytes < 3 * LIMIT_BYTES
    assert await client.exchange() == [codes.OK] * 30


@pytest.mark.parametrize("name", WRITES)
async def test_writes_with_large_responses_wait_until_their_client_reads(server: MemberServer, name: str):
    client = Client(server)
    for _ in range(30):
        client.start(*WRITES[name])
        await client.send()
    assert 0 < client.protocol.unread_bytes < 3 * LIMIT_BYTES
    assert await client.exchange() == [codes.OK] * 30


async def test_burst_of_writes_that_read_ranges_is_proposed_as_its_client_reads(server: MemberServer):
    client = Client(server)
    before = server.member.store.revision
    for _ in range(60):
        client.start(*WRITES["txn"])
    await client.send()
    assert server.member.store.revision - before <= 10
    assert await client.exchange() == [codes.OK] * 60


async def test_one_huge_response_that_is_not_read_delays_no_other_call(server: MemberServer):
    client = Client(server)
    unread = client.start("KV/Txn", pb.TxnRequest(success=[{"request_range": LIST}] * 10))
    unread.hold()
    for check in (1, 2, 3):
        client.start("KV/Range", LIST)
        assert await client.exchange() == [codes.OK]
        pass_time(server, check)
    unread.release()
    assert await client.exchange() == [codes.OK]


async def test_watches_that_are_not_read_delay_no_other_call(server: MemberServer):
    client = Client(server)
    for _ in range(8):
        client.start("Watch/Watch", pb.WatchRequest(create_request={"key": b"big", "start_revision": 1})).hold()
    await client.exchange()
    assert client.protocol.unread_bytes > 2 * LIMIT_BYTES
    client.start("KV/Range", LIST)
    client.start("KV/RangeStream", LIST)
    assert await client.exchange() == [codes.OK] * 2


async def test_small_calls_overtake_the_reads_that_wait(server: MemberServer):
    client = Client(server)
    for _ in range(10):
        client.start("KV/Range", LIST).hold()
    await client.exchange()
    client.start("KV/Put", pb.PutRequest(key=b"a"))
    client.start("KV/Range", pb.RangeRequest(key=b"a"))
    client.start("KV/Range", pb.RangeRequest(key=b"a", range_end=b"b"))
    assert await client.exchange() == [codes.OK] * 3


async def test_clients_that_read_nothing_are_closed_if_others_wait_for_them(server: MemberServer):
    *idle, healthy = clients = [Client(server) for _ in range(12)]
    for client in clients:
        client.start("KV/Range", LIST)
        client.start("KV/Range", LIST)
        await client.send()
    backlog = server.client_port.backlog
    assert backlog.limit_bytes <= backlog.size_bytes < backlog.limit_bytes + LIST_BYTES
    assert await healthy.exchange() == []
    pass_time(server, 1)
    pass_time(server, 2)
    assert any(client.is_aborted for client in idle)
    assert await healthy.exchange() == [codes.OK] * 2


async def test_pause_of_the_server_makes_no_client_look_stalled(server: MemberServer):
    now_s = 0.0
    server.client_port.clock = RunningClock(lambda: now_s, tick_s=1.0)
    clients = [Client(server) for _ in range(12)]
    for client in clients:
        client.start("KV/Range", LIST)
        await client.send()
    pass_time(server, 1)
    now_s += connections.STALLED_S
    pass_time(server, 2)
    for client in clients:
        assert await client.exchange() == [codes.OK]


async def test_unread_streams_of_a_busy_client_are_reset_at_the_limit_of_the_server(server: MemberServer):
    client = Client(server)
    watch = pb.WatchRequest(create_request={"key": b"big", "start_revision": 1})
    healthy = client.start("Watch/Watch", watch)
    unread = [client.start("Watch/Watch", watch) for _ in range(15)]
    for stream in unread:
        stream.hold()
    for check in (1, 2):
        client.start("KV/Range", LIST)
        assert await client.exchange() == [codes.OK]
        pass_time(server, check)
    assert await client.exchange() == [codes.RESOURCE_EXHAUSTED] * 15
    assert healthy.is_open
