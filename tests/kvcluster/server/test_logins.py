"""Tokens in WebSockets, as etcd 3.7.5 reads them, and what happens when authentication ends. No token reaches the log."""

from __future__ import annotations

import asyncio
import logging

import aiohttp
import pytest

from kvcluster import connect
from kvcluster.errors import ConfigError, KvClusterError
from kvcluster.server import MemberServer, listener
from tests.helpers.waiting import WAIT_S

from .conftest import StartServer, dial

PASSWORD = "made-up-password"


async def enable_auth(server: MemberServer) -> None:
    async with connect(server.client_url) as client:
        await client.user_add("root", PASSWORD)
        await client.user_grant_role("root", "root")
        await client.auth_enable()


async def log_in(server: MemberServer, session: aiohttp.ClientSession) -> str:
    await enable_auth(server)
    login = {"name": "root", "password": PASSWORD}
    async with session.post(f"{server.client_url}/v3/auth/authenticate", json=login) as response:
        return (await response.json())["token"]


async def test_a_websocket_logs_in_with_a_subprotocol_or_a_cookie(
    start: StartServer, session: aiohttp.ClientSession, caplog: pytest.LogCaptureFixture
):
    caplog.set_level(logging.DEBUG)
    server = await start(bcrypt_cost=4)
    token = await log_in(server, session)
    for options, protocol, reason in [
        ({"protocols": ["Bearer", token]}, "Bearer", ""),
        ({"protocols": ["other", "Bearer", token]}, None, ""),
        ({"protocols": ["Bearer", "wrong"], "headers": {"Cookie": f"a=b; token={token}"}}, "Bearer", ""),
        ({"protocols": [token]}, None, "invalid auth token"),
        ({"headers": {"Authorization": token}}, None, "user name is empty"),
    ]:
        async with session.ws_connect(f"{server.client_url}/v3/watch", **options) as socket:
            await socket.send_json({"create_request": {"key": "YQ=="}})
            result = (await socket.receive_json())["result"]
            assert (socket.protocol, result.get("cancel_reason", "").rpartition(": ")[2]) == (protocol, reason)
    assert token not in caplog.text


async def test_no_library_logs_a_token_or_a_password(
    start: StartServer, session: aiohttp.ClientSession, caplog: pytest.LogCaptureFixture
):
    caplog.set_level(logging.DEBUG)
    server = await start(bcrypt_cost=4)
    token = await log_in(server, session)
    for line in (f"Authorization : {token}", f"Authorization: {token}\x01", f"Authorization: {token}{'a' * 10_000}"):
        reader, writer = await dial(server)
        writer.write(f"POST /v3/kv/range HTTP/1.1\r\nHost: localhost\r\n{line}\r\n\r\n".encode())
        assert b" 400 " in await reader.readline()
        writer.close()
    async with connect(server.client_url, user="root", password=PASSWORD) as client:
        await client.put(b"a", b"1")
    assert PASSWORD not in caplog.text
    assert not [token for token in server.member.auth.tokens if token.partition(".")[0] in caplog.text]


async def test_the_end_of_authentication_closes_the_connections_of_other_users(
    start: StartServer, monkeypatch: pytest.MonkeyPatch
):
    server = await start(bcrypt_cost=4, only_owner=True)
    await enable_auth(server)
    reader, writer = await dial(server)
    stranger = writer.get_extra_info("sockname")
    monkeypatch.setattr(listener, "ask_kernel", lambda connection: connection.getpeername() == stranger)
    async with connect(server.client_url, user="root", password=PASSWORD) as client:
        await client.auth_disable()
    assert await asyncio.wait_for(reader.read(), WAIT_S) == b""
    writer.close()


async def test_grpcio_never_serves_a_port_of_its_owner_without_authentication(start: StartServer, tmp_path):
    flags = {"bcrypt_cost": 4, "only_owner": True, "data_dir": str(tmp_path / "data")}
    first = await start(**flags)
    await enable_auth(first)
    await first.stop()
    server = await start(transport="grpcio", **flags)
    async with connect(server.client_url, user="root", password=PASSWORD) as client:
        with pytest.raises(KvClusterError, match="would admit all users"):
            await client.auth_disable()
    server.member.auth.disable()  # as if another member had accepted the request
    server.driver.wake()
    with pytest.raises(ConfigError, match="cannot tell which user"):
        await server.driver.failed
