"""No HTTP server logs the token of a malformed request, which aiohttp does by default."""

import asyncio
import logging
import re
from pathlib import Path

import pytest
from aiohttp import web

from kvcluster.support.security.http_logs import AiohttpServer

ROOT = Path(__file__).resolve().parents[2]
TOKEN = "made-up-token"
CREATES_SERVER = re.compile(r"web\.(Server|Application|AppRunner|run_app)\(|\(web\.Server\)")


def test_every_server_of_aiohttp_is_created_in_one_place():
    sources = [path for top in ("kvcluster", "apiserver") for path in (ROOT / top).rglob("*.py")]
    creators = {path.relative_to(ROOT).as_posix() for path in sources if CREATES_SERVER.search(path.read_text())}
    assert creators == {
        "kvcluster/support/security/http_logs.py",
        "apiserver/server/http/transport/connections.py",  # it creates the connections itself, with `aiohttp_log`
    }, "use AiohttpServer (kvcluster.support.security.http_logs)"


@pytest.mark.logs_errors("Error handling request")
@pytest.mark.parametrize(("server_class", "is_logged"), [(web.Server, True), (AiohttpServer, False)])
async def test_a_malformed_header_is_not_logged_but_a_bug_is(server_class, is_logged, caplog):
    async def handle(request):
        raise RuntimeError("a bug of the handler")

    caplog.set_level(logging.DEBUG)
    server = server_class(handle)
    async with await asyncio.get_running_loop().create_server(server, "127.0.0.1", 0) as listener:
        for header, status in [("Authorization", b" 500 "), ("Authorization ", b" 400 ")]:
            reader, writer = await asyncio.open_connection(*listener.sockets[0].getsockname())
            writer.write(f"GET / HTTP/1.1\r\nHost: localhost\r\n{header}: Bearer {TOKEN}\r\n\r\n".encode())
            assert status in await reader.read()
            writer.close()
        await server.shutdown()
    assert "a bug of the handler" in caplog.text
    assert (TOKEN in caplog.text) is is_logged
