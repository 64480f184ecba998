"""Client URLs of the form unix:///PATH, as in etcd: a socket file that only its owner can connect to."""

from __future__ import annotations

import asyncio
import os
import socket
import stat
import subprocess
from collections.abc import Callable
from pathlib import Path

import aiohttp
import pytest
import uvloop

from kvcluster.client import connect
from kvcluster.errors import ConfigError, ConnectionLostError
from kvcluster.server import MemberServer

from .conftest import StartServer, build_config


@pytest.fixture
def path(tmp_path: Path) -> Path:
    return tmp_path / "store.sock"


@pytest.mark.parametrize("loop_factory", [asyncio.new_event_loop, uvloop.new_event_loop], ids=["asyncio", "uvloop"])
def test_clients_connect_to_a_unix_socket(path: Path, loop_factory: Callable[[], asyncio.AbstractEventLoop]):
    async def serve() -> None:
        url = f"unix://{path}"
        server = MemberServer(build_config(listen_client_urls=(url,)))
        await server.start()
        try:
            await server.ready()
            assert server.client_url == url
            assert stat.S_IMODE(os.stat(path).st_mode) == 0o600
            async with await connect(url) as client:
                assert str((await client.members())[0].client_urls[0]) == url
                watcher = await client.watch(b"k", start_revision=1)
                await client.put(b"k", b"v")
                assert (await anext(watcher)).events[0].kv.value == b"v"
            command = ["etcdctl", "--endpoints", url, "get", "k", "--print-value-only"]
            run = await asyncio.to_thread(subprocess.run, command, capture_output=True, text=True)
            assert (run.stdout, run.stderr) == ("v\n", "")
            connector = aiohttp.UnixConnector(str(path))
            async with (
                aiohttp.ClientSession(connector=connector) as session,
                session.get("http://a/health") as response,
            ):
                assert "true" in await response.text()
        finally:
            await server.stop()
        assert os.listdir(path.parent) == []

    with asyncio.Runner(loop_factory=loop_factory) as runner:
        runner.run(serve())


async def test_each_connection_to_a_unix_socket_is_a_client_of_its_own(path: Path, start: StartServer):
    """The server shares its work fairly between clients, which it distinguishes by their addresses."""
    server = await start(listen_client_urls=(f"unix://{path}",))
    async with await connect(server.client_url) as one, await connect(server.client_url) as other:
        await asyncio.gather(one.put(b"k", b"v"), other.put(b"k", b"v"))
        connections = server.client_port.connections
        assert len({connection.wire.peer for connection in connections}) == len(connections) == 2


async def test_socket_file_of_a_killed_server_is_replaced(path: Path, start: StartServer):
    with socket.socket(socket.AF_UNIX) as killed:
        killed.bind(str(path))
    server = await start(listen_client_urls=(f"unix://{path}",))
    async with await connect(server.client_url) as client:
        await client.put(b"k", b"v")


async def test_path_that_is_in_use_or_too_long_is_rejected(path: Path, start: StartServer):
    url = f"unix://{path}"
    first = await start(listen_client_urls=(url,))
    with pytest.raises(ConfigError, match=f"--listen-client-urls: cannot listen on {path}: Address already in use"):
        await start(listen_client_urls=(url,))
    async with await connect(first.client_url) as client:
        await client.put(b"k", b"v")
    notes = path.with_name("notes.txt")
    notes.write_text("not a socket")
    with pytest.raises(ConfigError, match="Address already in use"):
        await start(listen_client_urls=(f"unix://{notes}",))
    assert notes.read_text() == "not a socket"
    with pytest.raises(ConfigError, match="a unix socket must not exceed 107 bytes"):
        await start(listen_client_urls=(f"unix://{path}{'x' * 107}",))


async def test_client_reports_a_missing_socket_file(path: Path):
    with pytest.raises(ConnectionLostError, match=f"unix://{path}: No such file or directory"):
        await connect(f"unix://{path}", timeout_s=0.1)
