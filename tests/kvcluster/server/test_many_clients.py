"""All connections share the budget of a turn, and idle ones cost a tick nothing."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from kvcluster import pb
from kvcluster.server import MemberServer
from kvcluster.server.driver import TURN_FRAMES, TURN_WATCH_REQUESTS
from kvcluster.wire import ClientStream
from tests.helpers.call_counter import calls_of

from .in_memory import Client

CLIENTS, WATCHERS = 30, 200
CREATE = pb.WatchRequest(create_request=pb.WatchCreateRequest(key=b"a")).SerializeToString()


async def connect(server: MemberServer, count: int) -> list[Client]:
    clients = [Client(server) for _ in range(count)]
    await asyncio.gather(*(client.exchange() for client in clients))
    return clients


def open_watch(client: Client) -> ClientStream:
    return client.wire.open_stream("/etcdserverpb.Watch/Watch", lambda payload: None, client.outcomes.append)


def send_watchers(clients: list[Client]) -> None:
    for client in clients:
        stream = open_watch(client)
        for _ in range(WATCHERS):
            stream.send(CREATE)
        client.protocol.data_received(b"".join(client.wire.take_output()))


async def find_largest_step(count: Callable[[], int], start: int, goal: int) -> int:
    """Returns by how much `count` changes at most in one turn of the event loop, until it reaches the goal."""
    counts = [start, count()]
    while counts[-1] != goal:
        assert len(counts) < 1000
        await asyncio.sleep(0)
        counts.append(count())
    return max(abs(after - before) for before, after in zip(counts, counts[1:], strict=False))


async def test_watchers_of_many_connections_are_opened_over_several_turns(server: MemberServer):
    send_watchers(await connect(server, CLIENTS))
    step = await find_largest_step(lambda: len(server.member.hub), 0, CLIENTS * WATCHERS)
    assert step <= TURN_WATCH_REQUESTS + 2 * WATCHERS


async def test_a_keep_alive_overtakes_the_watchers_of_its_own_connection(server: MemberServer):
    clients = await connect(server, CLIENTS)
    send_watchers(clients)
    client, responses = clients[-1], []
    stream = client.wire.open_stream("/etcdserverpb.Lease/LeaseKeepAlive", responses.append, client.outcomes.append)
    stream.send(pb.LeaseKeepAliveRequest(ID=1).SerializeToString())
    client.protocol.data_received(b"".join(client.wire.take_output()))
    while not responses:
        await asyncio.sleep(0)
        client.wire.receive(bytes(client.unread))
        client.unread.clear()
    assert len(server.member.hub) < (CLIENTS - 1) * WATCHERS


async def test_waiting_requests_have_a_limit_and_none_is_lost(server: MemberServer):
    waiting = server.client_port.waiting_input
    waiting.limit_bytes = 5000
    send_watchers(await connect(server, CLIENTS))
    assert 0 < waiting.size_bytes < 2 * waiting.limit_bytes
    await find_largest_step(lambda: len(server.member.hub), 0, CLIENTS * WATCHERS)
    assert waiting.size_bytes == 0


async def test_the_waiting_requests_of_a_lost_connection_are_dropped(server: MemberServer):
    clients = await connect(server, CLIENTS)
    send_watchers(clients)
    for client in clients:
        client.abort()
    await find_largest_step(lambda: len(server.member.hub) + server.client_port.waiting_input.size_bytes, 0, 0)


async def test_calls_are_started_and_cancelled_over_several_turns(server: MemberServer):
    clients = await connect(server, CLIENTS)
    for client in clients:
        for _ in range(WATCHERS):
            open_watch(client)
        client.protocol.data_received(b"".join(client.wire.take_output()))
    service, total = server._services.watch, CLIENTS * WATCHERS
    assert await find_largest_step(lambda: service.stream_count, 0, total) <= TURN_FRAMES + WATCHERS
    for client in clients:
        client.abort()
    assert await find_largest_step(lambda: service.stream_count, total, 0) <= TURN_FRAMES


async def test_a_tick_visits_no_idle_connection(server: MemberServer):
    for client in await connect(server, CLIENTS):
        client.wire.open_stream(
            "/etcdserverpb.Watch/Watch", lambda payload: None, client.outcomes.append, timeout_s=3600
        )
        client.protocol.data_received(b"".join(client.wire.take_output()))
    port, now_s = server.client_port, asyncio.get_running_loop().time()
    port.expire(now_s + 10)
    assert len(calls_of(lambda: port.expire(now_s + 20))) < CLIENTS
    port.expire(now_s + 4000)
    assert server._services.watch.stream_count == 0, "the deadlines were forgotten"
