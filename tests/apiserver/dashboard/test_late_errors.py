"""An error after the headers of a stream never becomes a second response."""

import asyncio
from types import SimpleNamespace

from aiohttp import web

from apiserver.dashboard.handlers import DashboardHandler
from apiserver.errors import ServerUnreachableError


async def test_a_log_that_fails_breaks_its_connection(monkeypatch):
    async def read_log(*_):
        yield b"hello"
        raise ServerUnreachableError("the server is gone")

    monkeypatch.setattr(DashboardHandler, "_read_log", read_log)
    handler = web.Server(DashboardHandler(None, None, SimpleNamespace(authenticate=lambda *_: ["log"])).handle)
    async with await asyncio.get_running_loop().create_server(handler, "127.0.0.1", 0) as server:
        reader, writer = await asyncio.open_connection(*server.sockets[0].getsockname())
        writer.write(b"GET /log HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n")
        received = await reader.read()
        writer.close()
        await handler.shutdown()
    assert received.count(b"HTTP/1.1") == 1 and received.endswith(b"hello\n\r\n")
