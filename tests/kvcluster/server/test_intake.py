"""The limits on unfinished requests with real clients: gRPC's C core, and HTTP/1.1."""

from __future__ import annotations

import asyncio
import base64
from dataclasses import replace
from unittest.mock import Mock

import aiohttp
import pytest

from kvcluster.server import MemberServer
from kvcluster.server.http.metering import RequestMeter
from kvcluster.wire import Grants, ServerIntake
from kvcluster.wire.intake import SLOW_CHECKS
from tests.helpers.repetitions import integration_after

from .conftest import StartServer, Stubs, dial, grpc_channel

VALUE = bytes(600_000)
PUT = {"key": "YQ==", "value": base64.b64encode(VALUE).decode()}
LIMIT_BYTES = 1_000_000


@pytest.fixture
async def server(start: StartServer) -> MemberServer:
    server = await start()
    port = server.client_port
    port.limits = replace(port.limits, max_unfinished_bytes=LIMIT_BYTES // 2)
    port.intake.limit_bytes = LIMIT_BYTES
    return server


async def post_put(server: MemberServer, session: aiohttp.ClientSession, body: dict[str, str]) -> int:
    async with session.post(f"{server.client_url}/v3/kv/put", json=body) as response:
        return response.status


@pytest.mark.integration
async def test_concurrent_large_requests_all_succeed(server: MemberServer, session: aiohttp.ClientSession):
    async with grpc_channel(server) as channel:
        puts = [Stubs(channel).Put(key=b"a", value=VALUE) for _ in range(12)]
        posts = [post_put(server, session, PUT) for _ in range(8)]
        results = await asyncio.gather(*puts, *posts)
    assert results[12:] == [200] * 8
    assert server.member.store.revision == 21
    intake = server.client_port.intake
    assert (intake.size_bytes, intake.header_bytes, intake.granted_bytes) == (0, 0, 0)


UNFINISHED = {
    "body": b"POST /v3/kv/put HTTP/1.1\r\nHost: localhost\r\nContent-Length: 900000\r\n\r\n",
    "stream": b'POST /v3/watch HTTP/1.1\r\nHost: localhost\r\nTransfer-Encoding: chunked\r\n\r\nfffff\r\n{"a":"',
    "websocket": b"GET /v3/watch HTTP/1.1\r\nHost: localhost\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n"
    b"Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\r\n",
}
WEBSOCKET_FRAME_HEADER = b"\x81\xff" + (900_000).to_bytes(8, "big") + bytes(4)


@pytest.mark.parametrize("kind", integration_after(1, UNFINISHED))
async def test_stalled_http_requests_wait_and_are_dropped_for_other_clients(
    server: MemberServer, session: aiohttp.ClientSession, kind: str
):
    intake = server.client_port.intake
    writers = []
    for _ in range(6):
        reader, writer = await dial(server)
        writer.write(UNFINISHED[kind])
        if kind == "websocket":
            await reader.readuntil(b"\r\n\r\n")
            writer.write(WEBSOCKET_FRAME_HEADER)
        writer.write(b"x" * 850_000)
        writers.append(writer)
    await server.driver.until(lambda: intake.granted_bytes > 0)
    assert await post_put(server, session, {"key": "YQ=="}) == 200
    assert intake.size_bytes < 4 * 850_000

    large = asyncio.ensure_future(post_put(server, session, PUT))
    while not large.done():
        for _ in range(SLOW_CHECKS + 1):
            intake.check()
        # These round trips give the request with the next grant more turns than it needs.
        for _ in range(10):
            assert await post_put(server, session, {"key": "YQ=="}) == 200
    assert await large == 200
    for writer in writers:
        writer.transport.abort()


async def test_time_in_which_a_body_waits_for_the_server_does_not_count_toward_its_timeout():
    intake = ServerIntake(limit_bytes=1)
    other = Grants(intake, 1, on_grant=lambda request: None, on_stall=lambda request: None)
    other.ask("another request", 1)
    transport = Mock(asyncio.Transport, **{"is_closing.return_value": False})
    meter = RequestMeter(asyncio.Protocol(), intake, max_message_bytes=LIMIT_BYTES)
    meter.connection_made(transport)
    meter.data_received(VALUE)
    meter.data_received(b"more")
    transport.pause_reading.assert_called_once()
    has_waited = False
    with pytest.raises(TimeoutError):
        async with meter.receiving_body(LIMIT_BYTES, timeout_s=0.001):
            await asyncio.wait([asyncio.Future()], timeout=0.01)  # the loop's timers fire in order
            has_waited = True
            other.release_all()
            await asyncio.Future()
    assert has_waited
    transport.resume_reading.assert_called_once()
    assert (intake.size_bytes, intake.granted_bytes) == (0, 0)
