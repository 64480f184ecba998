"""Dead clients are dropped, and so are clients that ping too often. The numbers of pings are those of etcd 3.7.1."""

from __future__ import annotations

import socket
import sys
from collections.abc import AsyncIterator, Awaitable, Callable
from typing import Any

import pytest

from kvcluster import pb
from kvcluster.server import MemberServer
from kvcluster.server.keepalive import RunningClock

from .conftest import StartServer, dial
from .in_memory import Client


class Scene:
    """A server whose keepalive follows `now_s`, and one client."""

    def __init__(self, server: MemberServer, is_tls: bool) -> None:
        self.now_s = 0.0
        self.server = server
        server.client_port.clock = RunningClock(lambda: self.now_s, tick_s=1.0)
        self.client = Client(server, is_tls=is_tls)

    def run(self, seconds: int) -> None:
        self.server.client_port.expire(self.now_s)
        for _ in range(seconds):
            self.now_s += 1
            self.server.client_port.expire(self.now_s)

    async def ping(self) -> bool:
        """Returns whether the server has tolerated the ping."""
        self.client.wire.http2.ping(bytes(8))
        await self.client.send()
        assert self.client.is_aborted == (b"too_many_pings" in self.client.unread)
        return not self.client.is_aborted


Begin = Callable[..., Awaitable[Scene]]


@pytest.fixture
async def begin(start: StartServer) -> AsyncIterator[Begin]:
    scenes: list[Scene] = []

    async def begin(*, watches: bool = True, is_tls: bool = False, **config: Any) -> Scene:
        scene = Scene(await start(**config), is_tls)
        scenes.append(scene)
        if watches:
            scene.client.start("Watch/Watch", pb.WatchRequest(create_request={"key": b"a"}))
        await scene.client.exchange()
        return scene

    yield begin
    for scene in scenes:
        scene.client.abort()


@pytest.mark.parametrize(
    ("options", "interval_s", "is_tolerated"),
    [
        ({}, 4, False),
        ({}, 5, True),
        ({"watches": False}, 60, False),
        ({"grpc_keepalive_min_time_s": 1.0}, 1, True),
        ({"grpc_keepalive_min_time_s": 0.0}, 60, False),
        ({"is_tls": True}, 1, True),
        ({"is_tls": True, "listen_client_http_urls": ("http://127.0.0.1:0",)}, 1, False),
    ],
)
async def test_fourth_early_ping_closes_the_connection(
    begin: Begin, options: dict[str, Any], interval_s: int, is_tolerated: bool
):
    scene = await begin(**options)
    for _ in range(3):
        assert await scene.ping()
        scene.run(interval_s)
    assert await scene.ping() == is_tolerated


@pytest.mark.parametrize("key", [b"a", b""], ids=["message", "only trailers"])
async def test_any_response_clears_the_strikes(begin: Begin, key: bytes):
    scene = await begin()
    for _ in range(3):
        assert [await scene.ping() for _ in range(3)] == [True] * 3
        scene.client.start("KV/Range", pb.RangeRequest(key=key))
        await scene.client.exchange()


async def test_client_keeps_its_watch_only_while_it_responds_to_pings(begin: Begin):
    scene = await begin(grpc_keepalive_interval_s=10.0, grpc_keepalive_timeout_s=3.0)
    for _ in range(3):
        scene.run(12)
        await scene.client.exchange()
    assert len(scene.server.member.hub) == 1
    scene.run(13)
    assert scene.client.is_aborted and len(scene.server.member.hub) == 0


async def test_pause_of_the_server_is_not_held_against_a_client(begin: Begin):
    scene = await begin(grpc_keepalive_interval_s=10.0, grpc_keepalive_timeout_s=3.0)
    scene.run(11)
    scene.now_s += 3600
    scene.run(0)
    assert [await scene.ping() for _ in range(10)] == [True] * 10


@pytest.mark.skipif(sys.platform != "linux", reason="the options have other names elsewhere")
async def test_accepted_socket_has_tcp_keepalive(server: MemberServer):
    _, writer = await dial(server)
    await server.driver.until(lambda: bool(server.client_port.connections))
    (connection,) = server.client_port.connections
    assert connection.transport is not None
    accepted = connection.transport.get_extra_info("socket")
    assert accepted.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE)
    assert accepted.getsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE) == 30
    writer.close()
