"""Upgraded connections that the API server proxies for its clients."""

from __future__ import annotations

import asyncio
import socket

from aiohttp import web

from apiserver.protocols.upgrading import upgrade_and_proxy


async def test_the_other_side_can_write_after_it_has_read_what_a_lost_client_has_sent():
    """A connection that is closed while input is unread loses it with the first output."""
    near, far = socket.socketpair()

    async def serve(request: web.BaseRequest) -> web.StreamResponse:
        return await upgrade_and_proxy(
            request, {"Connection": "Upgrade", "Upgrade": "tcp"}, *await asyncio.open_connection(sock=near)
        )

    aiohttp_server = web.Server(serve, handler_cancellation=True)
    server = await asyncio.get_running_loop().create_server(aiohttp_server, "127.0.0.1", 0)
    received, client = await asyncio.open_connection(*server.sockets[0].getsockname())
    client.write(b"GET / HTTP/1.1\r\nHost: a\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n\r\n")
    await received.readuntil(b"\r\n\r\n")
    client.write(b"input")
    client.close()
    reader, writer = await asyncio.open_connection(sock=far)
    assert await reader.read() == b"input"
    assert far.send(b"output") == 6
    writer.close()
    await aiohttp_server.shutdown()
    server.close()
