"""The JSON gateway: its responses are those that gateway_cases.py has recorded from etcd 3.7.5."""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncIterator
from types import SimpleNamespace
from typing import Any

import aiohttp
import pytest

from kvcluster.server import MemberServer
from kvcluster.server.http.gateway import MAX_UNREAD_BYTES, Gateway, build_routes
from kvcluster.server.queued_call import QueuedCall
from kvcluster.watch import WatcherState
from kvcluster.wire import codes

from .conftest import StartServer, address_of, dial
from .gateway_cases import RECORDING, responses_of


@pytest.mark.integration
async def test_gateway_gives_the_same_responses_as_etcd(start: StartServer):
    """By default, etcd accepts requests from every origin. Ours does that with --cors=*."""
    server = await start(cors=("*",), bcrypt_cost=4)
    recorded = [json.loads(line) for line in RECORDING.read_text().splitlines()]
    responses = await responses_of(server.client_url)
    assert [pair for pair in zip(responses, recorded, strict=True) if pair[0] != pair[1]] == []


# ---- streams, timeouts and faults, which are not compared with etcd ----


async def post(session: aiohttp.ClientSession, server: MemberServer, path: str, **body: Any) -> Any:
    async with session.post(f"{server.client_url}/v3/{path}", json=body) as response:
        return await response.json()


async def test_watch_sends_each_response_as_one_chunk(server: MemberServer, session: aiohttp.ClientSession):
    """Some clients parse each chunk that they read as one JSON document."""
    create = {"create_request": {"key": "Zm9v", "progress_notify": True}}
    async with session.post(f"{server.client_url}/v3/watch", json=create) as response:
        chunk, _ = await response.content.readchunk()
        assert json.loads(chunk)["result"]["created"] is True
        for value in ("MQ==", "Mg=="):
            await post(session, server, "kv/put", key="Zm9v", value=value)
            chunk, _ = await response.content.readchunk()
            (event,) = json.loads(chunk)["result"]["events"]
            assert event["kv"]["value"] == value
        assert len(server.member.hub) == 1
    await server.driver.until(lambda: not len(server.member.hub))  # the client has disconnected


async def test_stream_requests_may_arrive_byte_by_byte(server: MemberServer):
    """So they are also split within a character, a string and an escape sequence."""
    first = '{"create_request": {"key": "Zm9v", "nothing": "{\\"é}"}}'.encode()
    second = b'{"progress_request": {}}'
    reader, writer = await dial(server)
    writer.write(b"POST /v3/watch HTTP/1.1\r\nHost: localhost\r\nTransfer-Encoding: chunked\r\n\r\n")
    for at in range(len(first + second)):
        writer.write(b"1\r\n" + (first + second)[at : at + 1] + b"\r\n")
        await writer.drain()
    lines = []
    while len(lines) < 2:
        line = await reader.readline()
        if line.startswith(b'{"result"'):
            lines.append(json.loads(line)["result"])
    assert (lines[0]["created"], lines[1]["watch_id"]) == (True, "-1")
    writer.close()


@pytest.mark.integration
async def test_watch_that_is_not_read_becomes_unsynced(server: MemberServer, session: aiohttp.ClientSession):
    """So its events do not pile up in the server's memory."""
    reader, writer = await asyncio.open_connection(*address_of(server), limit=1024)
    create = json.dumps({"create_request": {"key": "Zm9v"}}).encode()
    writer.write(b"POST /v3/watch HTTP/1.1\r\nHost: localhost\r\nContent-Length: %d\r\n\r\n%s" % (len(create), create))
    await reader.readuntil(b'"created":true')
    value = "A" * 400_000
    for _ in range(60):
        await post(session, server, "kv/put", key="Zm9v", value=value)
    assert server.member.hub.count(WatcherState.UNSYNCED) == 1
    writer.transport.abort()


async def test_requests_of_a_stream_wait_if_its_client_sends_on_without_reading(server: MemberServer):
    call = QueuedCall({}, "")
    handler = SimpleNamespace(on_message=lambda payload: call.send(bytes(10_000)), on_half_close=lambda: None)

    async def requests() -> AsyncIterator[bytes]:
        for _ in range(2000):
            yield b'{"ID":"1"}'

    gateway = Gateway(server.driver, {}, 1000, server.client_port.calls)
    feed = gateway._feed(requests(), lambda: None, build_routes()["lease/keepalive"], handler, call)  # type: ignore[arg-type]
    feeding = asyncio.ensure_future(feed)
    await asyncio.sleep(0)
    assert call.is_active and MAX_UNREAD_BYTES < call.buffered_bytes <= MAX_UNREAD_BYTES + 10_000
    call.record_written(call.buffered_bytes)
    await feeding
    assert call.responses.qsize() == 2000


async def test_lock_request_is_withdrawn_when_its_client_disconnects(
    server: MemberServer, session: aiohttp.ClientSession
):
    held = await post(session, server, "lock/lock", name="bg==")
    waiting = asyncio.ensure_future(post(session, server, "lock/lock", name="bg=="))
    while (await post(session, server, "kv/range", key="bi8=", range_end="bjA="))["count"] != "2":
        pass
    waiting.cancel()
    while (await post(session, server, "kv/range", key="bi8=", range_end="bjA="))["count"] != "1":
        pass
    await post(session, server, "lock/unlock", key=held["key"])


async def test_grpc_timeout_header_limits_a_request(server: MemberServer, session: aiohttp.ClientSession):
    await post(session, server, "lock/lock", name="bg==")
    async with session.post(
        f"{server.client_url}/v3/lock/lock", json={"name": "bg=="}, headers={"Grpc-Timeout": "10m"}
    ) as response:
        assert (response.status, (await response.json())["message"]) == (504, "context deadline exceeded")


async def test_grpc_timeout_header_ends_a_stream_with_an_error(server: MemberServer, session: aiohttp.ClientSession):
    create = {"create_request": {"key": "Zm9v"}}
    async with session.post(f"{server.client_url}/v3/watch", json=create, headers={"Grpc-Timeout": "50m"}) as response:
        *_, last = (await response.text()).splitlines()
    assert last == '{"error":{"code":4,"message":"context deadline exceeded"}}'
    await server.driver.until(lambda: not len(server.member.hub))


@pytest.mark.parametrize("path", ["watch", "lease/keepalive"])
@pytest.mark.parametrize("body", ["{", "nope", '{"ID":"x","create_request":{"key":"!"}}'])
async def test_invalid_request_fails_its_stream(
    server: MemberServer, session: aiohttp.ClientSession, path: str, body: str
):
    """etcd 3.6.6 reports nothing: its watch never responds, and its keep-alive ends with 200 and an empty body."""
    async with session.post(f"{server.client_url}/v3/{path}", data=body) as response:
        assert (response.status, (await response.json())["error"]["code"]) == (400, codes.INVALID_ARGUMENT)


async def test_watch_over_a_websocket(server: MemberServer, session: aiohttp.ClientSession):
    async with session.ws_connect(f"{server.client_url}/v3/watch") as socket:
        await socket.send_json({"create_request": {"key": "Zm9v"}})
        assert (await socket.receive_json())["result"]["created"] is True
        await post(session, server, "kv/put", key="Zm9v", value="MQ==")
        assert (await socket.receive_json())["result"]["events"][0]["kv"]["value"] == "MQ=="
        await socket.send_str("[")
        assert (await socket.receive_json())["error"]["code"] == codes.INVALID_ARGUMENT
    await server.driver.until(lambda: not len(server.member.hub))


@pytest.mark.parametrize(
    ("body", "status"),
    [
        (b"\xff\xfe", 400),
        (b'{"key":"' + b"A" * 12_000_000 + b'"}', 429),
        (b"[" * 100_000, 400),
        (b'{"success":' * 3_000, 400),
        (b'{"success":[{"request_txn":' * 240 + b"{}" + b"}]}" * 240, 400),
    ],
)
async def test_invalid_bodies_are_rejected(
    server: MemberServer, session: aiohttp.ClientSession, body: bytes, status: int
):
    async with session.post(f"{server.client_url}/v3/kv/txn", data=body) as response:
        assert response.status == status
    assert (await post(session, server, "kv/range", key="Zm9v"))["header"]["revision"] == "1"


async def test_livez_and_readyz(server: MemberServer, session: aiohttp.ClientSession):
    async def get(path: str) -> tuple[int, str]:
        async with session.get(server.client_url + path) as response:
            return response.status, await response.text()

    assert await get("/livez") == (200, "ok\n")
    assert await get("/livez?verbose") == (200, "[+]serializable_read ok\nok\n")
    everything = "[+]data_corruption ok\n[+]serializable_read ok\n[+]linearizable_read ok\n[+]non_learner ok\nok\n"
    assert await get("/readyz?verbose=1") == (200, everything)
    assert await get("/readyz/linearizable_read") == (200, "ok\n")
    assert (await get("/readyz/nothing"))[0] == 404
    server.member.applier.state.alarms[2, 1] = None
    status, text = await get("/readyz")
    assert (status, text.splitlines()[0]) == (503, "[-]data_corruption failed: alarm activated: CORRUPT")
    assert (await get("/readyz?exclude=data_corruption"))[0] == 200
    assert (await get("/readyz/data_corruption"))[0] == 503


async def test_debug_vars_have_the_raft_status(server: MemberServer, session: aiohttp.ClientSession):
    async with session.get(f"{server.client_url}/debug/vars") as response:
        raft = (await response.json())["raft.status"]
    assert (raft["id"], raft["raftState"]) == (f"{server.member.id:x}", "StateLeader")
