"""Server and client on uvloop, the event loop of the commands: its transports differ from asyncio's in details."""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine
from typing import Any

import pytest
import uvloop

from kvcluster import AsyncCluster
from kvcluster.client.channel import open_channel
from kvcluster.client.endpoints import Endpoint, parse_endpoints
from kvcluster.errors import ConnectionLostError
from kvcluster.server import MemberServer

from .conftest import Stubs, build_config, dial, grpc_channel


def run[T](main: Coroutine[Any, Any, T]) -> T:
    with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
        return runner.run(main)


async def _call_over_http1_and_grpc() -> None:
    server = MemberServer(build_config())
    await server.start()
    await server.ready()
    reader, writer = await dial(server)
    writer.write(b"GET /health HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n")
    assert b'{"health":"true"' in await reader.read()
    writer.close()
    async with grpc_channel(server) as channel:
        stubs = Stubs(channel)
        value = bytes(1_000_000)
        assert (await stubs.Put(key=b"big", value=value)).header.revision == 2
        assert (await stubs.Range(key=b"big")).kvs[0].value == value
        reader, writer = await dial(server)
        writer.write(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + bytes(9))  # DATA before SETTINGS
        assert b"the first frame is not SETTINGS" in await reader.read()
        writer.close()
        await server.stop()
    await server.stop()


def test_server_on_uvloop_serves_http1_and_grpc():
    run(_call_over_http1_and_grpc())


async def _call_until_the_connection_is_lost() -> list[dict[str, Any]]:
    """Starts a call in every turn of the event loop, also in the one that loses the connection. Returns the loop's errors."""
    errors: list[dict[str, Any]] = []
    asyncio.get_running_loop().set_exception_handler(lambda _, context: errors.append(context))
    connected: asyncio.Future[asyncio.StreamWriter] = asyncio.get_running_loop().create_future()

    def greet(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(bytes(3) + b"\x04" + bytes(5))  # SETTINGS
        connected.set_result(writer)

    listening = await asyncio.start_server(greet, "127.0.0.1", 0)
    host, port = listening.sockets[0].getsockname()
    channel = await open_channel(Endpoint(host, port))
    (await connected).transport.abort()
    calls = []
    while not channel.is_closed:
        calls.append(asyncio.ensure_future(channel.call("/etcdserverpb.KV/Put", bytes(1000))))
        await asyncio.sleep(0)
    await asyncio.gather(*calls, return_exceptions=True)
    listening.close()
    return errors


def test_calls_while_the_connection_is_lost_report_no_errors_to_the_loop():
    assert run(_call_until_the_connection_is_lost()) == []


def test_a_call_directly_after_the_close_of_its_channel_raises_connection_lost():
    """An idle connection writes a request immediately, and uvloop raises RuntimeError for a write to a closed transport."""

    async def call_after_close() -> None:
        async with AsyncCluster(members=1) as cluster:
            channel = await open_channel(*parse_endpoints(await cluster.listen()))
            await channel.call("/etcdserverpb.Maintenance/Status", b"")
            channel.close()
            with pytest.raises(ConnectionLostError):
                await channel.call("/etcdserverpb.Maintenance/Status", b"")

    run(call_after_close())
