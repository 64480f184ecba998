"""Servers on real sockets, and a gRPC client that does not share code with them: grpc.aio."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from typing import Any

import aiohttp
import grpc
import pytest

from kvcluster import pb
from kvcluster.config import ServerConfig
from kvcluster.server import MemberServer

StartServer = Callable[..., Awaitable[MemberServer]]

_METHODS = {
    "KV": ("Range", "Put", "DeleteRange", "Txn"),
    "Lease": ("LeaseGrant", "LeaseRevoke", "LeaseTimeToLive"),
    "Cluster": ("MemberList", "MemberAdd", "MemberRemove", "MemberUpdate", "MemberPromote"),
    "Maintenance": ("Status", "MoveLeader"),
}


class Stubs:
    """Calls of a grpc.aio channel: `await stubs.Put(key=b"a", value=b"b")`, and the streams `watch` and `keep_alive`."""

    def __init__(self, channel: grpc.aio.Channel) -> None:
        self.channel = channel
        for service, methods in _METHODS.items():
            for method in methods:
                setattr(self, method, self._unary(service, method))

    def _unary(self, service: str, method: str) -> Callable[..., Any]:
        request = getattr(pb, f"{method}Request")
        call = self.channel.unary_unary(
            f"/etcdserverpb.{service}/{method}",
            request_serializer=request.SerializeToString,
            response_deserializer=getattr(pb, f"{method}Response").FromString,
        )
        return lambda **fields: call(request(**fields))

    def watch(self) -> Any:
        return self.channel.stream_stream(
            "/etcdserverpb.Watch/Watch",
            request_serializer=pb.WatchRequest.SerializeToString,
            response_deserializer=pb.WatchResponse.FromString,
        )()

    def keep_alive(self) -> Any:
        return self.channel.stream_stream(
            "/etcdserverpb.Lease/LeaseKeepAlive",
            request_serializer=pb.LeaseKeepAliveRequest.SerializeToString,
            response_deserializer=pb.LeaseKeepAliveResponse.FromString,
        )()


def build_config(**changes: Any) -> ServerConfig:
    """Builds the configuration of a single member on free ports."""
    fields: dict[str, Any] = {
        "listen_client_urls": ("http://127.0.0.1:0",),
        "listen_peer_urls": ("http://127.0.0.1:0",),
    }
    return ServerConfig(**(fields | changes))


def build_member_config(name: str, peer_urls: Mapping[str, str], **changes: Any) -> ServerConfig:
    """Builds the configuration of one member of a cluster. `peer_urls` has those of all members, by name."""
    fields: dict[str, Any] = {
        "name": name,
        "listen_peer_urls": (peer_urls[name],),
        "initial_advertise_peer_urls": (peer_urls[name],),
        "initial_cluster": ",".join(f"{member}={url}" for member, url in peer_urls.items()),
        "heartbeat_interval": 20,
        "election_timeout": 200,
    }
    return build_config(**(fields | changes))


def address_of(server: MemberServer) -> tuple[str, int]:
    """Returns the host and port for clients."""
    host, _, port = server.client_url.partition("://")[2].rpartition(":")
    return host, int(port)


async def dial(server: MemberServer) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    return await asyncio.open_connection(*address_of(server))


def grpc_channel(server: MemberServer) -> grpc.aio.Channel:
    return grpc.aio.insecure_channel(server.client_url.partition("://")[2])


@pytest.fixture
async def start() -> AsyncIterator[StartServer]:
    """`await start(**config)` returns a server that is ready. All servers are stopped at the end."""
    servers: list[MemberServer] = []

    async def start(**changes: Any) -> MemberServer:
        server = MemberServer(build_config(**changes))
        servers.append(server)
        await server.start()
        await server.ready()
        return server

    yield start
    for server in servers:
        await server.stop()


@pytest.fixture
async def server(start: StartServer) -> MemberServer:
    return await start()


@pytest.fixture
async def session() -> AsyncIterator[aiohttp.ClientSession]:
    async with aiohttp.ClientSession() as session:
        yield session
