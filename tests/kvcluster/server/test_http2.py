"""Plain HTTP over HTTP/2, beside gRPC on the same TLS connection. The statuses are those of etcd 3.6.4."""

from __future__ import annotations

import asyncio
import base64
import json
import ssl
import tracemalloc
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Any

import aiohttp
import pytest
from h2.errors import ErrorCodes

from kvcluster.server import MemberServer
from kvcluster.server.http import http2_exchange
from kvcluster.support.configuration.tls_files import TlsFiles
from kvcluster.watch import WatcherState
from tests.helpers.http2_client import Headers, Http2Client, Stream, StreamResetError, connect_http2
from tests.helpers.ports import free_ports

from .conftest import StartServer, build_member_config
from .gateway_cases import HEADERS, RECORDING, REQUESTS, normalize
from .test_tls import Authority, server_files

TLS: dict[str, Any] = {"listen_client_urls": ("https://127.0.0.1:0",), "client_tls": TlsFiles(is_auto=True)}
GRPC = [("content-type", "application/grpc")]
GRPC_RANGE = ("POST", "/etcdserverpb.KV/Range", b"\0\0\0\0\3\n\1a")
KEY = b'{"key": "YQ=="}'
LARGE_VALUE = base64.b64encode(bytes(300_000)).decode()
LARGE_PUT = json.dumps({"key": "YQ==", "value": LARGE_VALUE}).encode()


@pytest.fixture
async def server(start: StartServer) -> MemberServer:
    return await start(**TLS)


@pytest.fixture
async def client(server: MemberServer) -> AsyncIterator[Http2Client]:
    async with connect_http2(server.client_url, window_bytes=65_535) as client:
        yield client


async def send(client: Http2Client, method: str, path: str, body: bytes = b"", headers: Headers = ()) -> Stream:
    stream = client.open(method, path, headers, has_body=bool(body))
    if body:
        await stream.send(body)
    return stream


async def status_of(client: Http2Client, method: str, path: str, body: bytes = b"", headers: Headers = ()) -> int:
    stream = await send(client, method, path, body, headers)
    return await stream.status()


async def open_watch(client: Http2Client) -> Stream:
    watch = client.open("POST", "/v3/watch", has_body=True)
    await watch.send(b'{"create_request": %s}' % KEY, end=False)
    assert (await watch.read_event())["result"]["created"]
    return watch


async def test_each_stream_is_dispatched_by_its_content_type(client: Http2Client):
    assert await status_of(client, *GRPC_RANGE, GRPC) == 200
    assert await status_of(client, *GRPC_RANGE) == 404
    assert await status_of(client, *GRPC_RANGE, [("content-type", "application/grpc-web")]) == 415
    assert await status_of(client, "GET", "/health", headers=GRPC) == 405
    assert await status_of(client, "GET", "/%68ealth?serializable=true") == 200
    assert await client.open("HEAD", "/version").read() == b""
    assert await status_of(client, "POST", "/v3/kv/put", KEY, [("origin", "https://localhost")]) == 200
    assert await status_of(client, "POST", "/v3/kv/put", KEY, [("origin", "https://other.example")]) == 403


@pytest.mark.integration
async def test_gateway_gives_the_responses_that_were_recorded_from_etcd(start: StartServer):
    server = await start(**TLS, cors=("*",), bcrypt_cost=4)
    async with connect_http2(server.client_url) as client:
        for (method, path, body, *token), line in zip(REQUESTS, RECORDING.read_text().splitlines(), strict=True):
            stream = await send(
                client, method, path, body.encode(), [("authorization", token[0])] if any(token) else []
            )
            text = normalize((await stream.read()).decode())
            received = {name.decode(): value.decode() for name, value in stream.headers}
            headers = {name: received[name.lower()] for name in HEADERS if name.lower() in received}
            assert [await stream.status(), headers, text] == json.loads(line)[1:]


async def test_watch_that_is_not_read_delays_no_other_stream(server: MemberServer, client: Http2Client):
    watch = await open_watch(client)
    puts = 0
    while not server.member.hub.count(WatcherState.UNSYNCED):
        assert puts < 50, "the server buffers without a limit"
        assert await status_of(client, "POST", "/v3/kv/put", LARGE_PUT) == 200
        puts += 1
    received = b""
    while received.count(b"mod_revision") < puts:
        received += await watch.read_some()
    watch.cancel()
    await server.driver.until(lambda: not len(server.member.hub))


@pytest.mark.parametrize("path", ["/v3/kv/range", "/v3/watch"])
async def test_unread_calls_hold_no_copy_of_a_large_value(server: MemberServer, path: str):
    body = b'{"create_request": {"key": "YQ==", "start_revision": 1}}' if path == "/v3/watch" else KEY
    window_bytes = 1000
    async with connect_http2(server.client_url, window_bytes=window_bytes) as client:
        assert await status_of(client, "POST", "/v3/kv/put", LARGE_PUT) == 200
        tracemalloc.start()
        try:
            streams = [await send(client, "POST", path, body) for _ in range(10)]
            await client.wait(lambda: all(len(stream.unread) == window_bytes for stream in streams))
            for _ in range(30):  # turns in which the server could convert more
                await client.ping()
            held_bytes, _ = tracemalloc.get_traced_memory()
        finally:
            tracemalloc.stop()
    assert held_bytes / len(streams) < len(LARGE_VALUE) / 2


@pytest.mark.parametrize("headers", [[], [("content-length", str(len(LARGE_PUT)))]], ids=["unknown size", "known size"])
async def test_bodies_take_turns_on_a_full_server(server: MemberServer, client: Http2Client, headers: Headers):
    port = server.client_port
    port.intake.limit_bytes = 100_000
    unfinished = client.open("POST", "/v3/kv/put", headers, has_body=True)
    await unfinished.send(LARGE_PUT[:200_000], end=False)
    await client.ping()
    assert port.intake.size_bytes == 200_000 and port.intake.granted_bytes
    assert await status_of(client, "POST", "/v3/kv/put", KEY) == 200

    puts = asyncio.gather(*(status_of(client, "POST", "/v3/kv/put", LARGE_PUT, headers) for _ in range(3)))
    await client.ping()
    unfinished.cancel()
    assert await puts == [200] * 3
    read = await send(client, "POST", "/v3/kv/range", KEY)
    assert json.loads(await read.read())["kvs"][0]["value"] == LARGE_VALUE
    assert port.intake.size_bytes == port.intake.granted_bytes == port.intake.header_bytes == 0
    assert port.backlog.size_bytes == 0


async def test_body_has_a_deadline(server: MemberServer, client: Http2Client):
    server.client_port.http.body_s = 0
    stream = client.open("POST", "/v3/kv/put", has_body=True)
    assert await stream.status() == 504
    await client.wait(lambda: stream.reset_code == ErrorCodes.NO_ERROR)


async def test_malformed_request_loses_only_its_stream(client: Http2Client):
    for header in (("content-length", "3"), ("content-length", "99"), ("content-length", "x"), (":other", "1")):
        with pytest.raises(StreamResetError):
            await status_of(client, "POST", "/v3/kv/put", KEY, [header])
    read = await send(client, "POST", "/v3/kv/range", KEY)
    assert list(json.loads(await read.read())) == ["header"]


async def test_requests_of_a_connection_are_limited(client: Http2Client, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(http2_exchange, "MAX_REQUESTS", 1)
    await open_watch(client)
    refused = client.open("GET", "/health")
    await client.wait(lambda: refused.reset_code == ErrorCodes.REFUSED_STREAM)
    assert await status_of(client, *GRPC_RANGE, GRPC) == 200


async def test_watch_learns_that_the_server_stops(server: MemberServer, client: Http2Client):
    watch = await open_watch(client)
    await server.stop()
    assert (await watch.read_event())["error"]["code"] == 14


async def test_metrics_url_serves_no_calls_and_does_not_wait_for_a_leader():
    metrics, own, absent = (f"127.0.0.1:{port}" for port in free_ports(3))
    peers = {"a": f"http://{own}", "b": f"http://{absent}"}
    server = MemberServer(build_member_config("a", peers, **TLS, listen_metrics_urls=(f"https://{metrics}",)))
    await server.start()
    try:
        async with connect_http2(f"https://{metrics}") as client:
            assert await status_of(client, "GET", "/metrics") == 200
            assert await status_of(client, "GET", "/debug/vars") == 404  # it would list the members
            assert await status_of(client, *GRPC_RANGE, GRPC) == 404
            assert await status_of(client, "POST", "/v3/kv/range", KEY) == 404
    finally:
        await server.stop()


async def test_member_that_waits_for_a_leader_responds_only_over_http1(session: aiohttp.ClientSession):
    peers = {name: f"http://127.0.0.1:{port}" for name, port in zip("ab", free_ports(2), strict=True)}
    first, second = (MemberServer(build_member_config(name, peers, **TLS)) for name in peers)
    async with AsyncExitStack() as stack:
        await first.start()
        stack.push_async_callback(first.stop)
        client = await stack.enter_async_context(connect_http2(first.client_url, waits_for_settings=False))
        held = client.open("GET", "/version")
        async with session.get(f"{first.client_url}/livez", ssl=False) as response:
            assert response.status == 200
        assert not client.has_settings

        await second.start()
        stack.push_async_callback(second.stop)
        assert await held.status() == 200


async def test_gateway_rejects_a_common_name_once_authentication_is_enabled(
    start: StartServer, session: aiohttp.ClientSession, tmp_path: Path
):
    authority = Authority(tmp_path)
    files = server_files(authority, trusted_ca_file=authority.ca_file, client_cert_auth=True)
    server = await start(**TLS | {"client_tls": files}, bcrypt_cost=4)
    root = authority.issue("root")
    async with connect_http2(server.client_url, certificate=root) as client:
        assert await status_of(client, "POST", "/v3/auth/user/add", b'{"name": "root", "password": "x"}') == 200
        assert await status_of(client, "POST", "/v3/auth/user/grant", b'{"user": "root", "role": "root"}') == 200
        assert await status_of(client, "POST", "/v3/auth/enable") == 200
        assert await status_of(client, "GET", "/version") == 200
        rejection = await (await send(client, "POST", "/v3/kv/range", KEY)).read()
    assert rejection.startswith(b"CommonName of client")
    context = ssl.create_default_context(cafile=authority.ca_file)
    context.load_cert_chain(*root)
    async with session.post(f"{server.client_url}/v3/kv/range", data=KEY, ssl=context) as response:
        assert (response.status, await response.read()) == (400, rejection)
