"""Over HTTP/2, the limit on unfinished bodies makes clients wait, and a higher one rejects them.

The limits, the windows and the bodies here are about a sixteenth of the real ones.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack

import httpx
import pytest

from apiserver.server.http.transport import http2, uploads
from apiserver.server.http.transport.uploads import BodyReader
from kvcluster.wire import frames
from kvcluster.wire.intake import SLOW_CHECKS
from tests.apiserver.http2_clients import open_tls
from tests.apiserver.server.http.conftest import CONFIGMAPS, Http, serve, until
from tests.helpers.http2_client import Http2Client, Stream, connect_http2
from tests.helpers.waiting import WAIT_S

STREAM_WINDOW_BYTES = 16 * 1024
SMALL_BYTES = 4 * 1024
MAX_BODY_BYTES = 192 * 1024
BODY_BYTES = 40_000
LIMIT_BYTES = 2 * BODY_BYTES
OBJECT = b'{"metadata": {"generateName": "a"}}'
Connect = Callable[[], Awaitable[Http2Client]]


@pytest.fixture
async def http(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Http]:
    monkeypatch.setattr(http2, "STREAM_WINDOW_BYTES", STREAM_WINDOW_BYTES)
    monkeypatch.setattr(uploads, "SMALL_BYTES", SMALL_BYTES)
    monkeypatch.setattr(uploads, "MAX_BODY_BYTES", MAX_BODY_BYTES)
    monkeypatch.setattr(uploads, "WAITING_BYTES", LIMIT_BYTES)
    monkeypatch.setattr(uploads, "GRANTED_BYTES", LIMIT_BYTES)
    monkeypatch.setattr("apiserver.server.http.transport.connections.SWEEP_S", 3600)  # the tests run the checks
    async with serve() as http:
        await http.create("first")  # the first connection creates the HTTP server
        yield http


@pytest.fixture
async def connect(http: Http) -> AsyncIterator[Connect]:
    url = await open_tls(http.server)
    async with AsyncExitStack() as stack:
        yield lambda: stack.enter_async_context(connect_http2(url))


@pytest.fixture
def reader(http: Http) -> BodyReader:
    return http.connections._shared.uploads


@pytest.fixture
def max_bytes(monkeypatch: pytest.MonkeyPatch) -> int:
    """Lowers the limit above which bodies are rejected."""
    monkeypatch.setattr(uploads, "MAX_UNFINISHED_BYTES", 3 * LIMIT_BYTES)
    return 3 * LIMIT_BYTES


def begin(client: Http2Client, length: int | None) -> Stream:
    headers = [("content-type", "application/json")]
    if length is not None:
        headers.append(("content-length", str(length)))
    return client.open("POST", CONFIGMAPS, headers, has_body=True)


async def create(client: Http2Client, size_bytes: int = BODY_BYTES, *, has_length: bool = True) -> int:
    stream = begin(client, size_bytes if has_length else None)
    await stream.send(OBJECT.ljust(size_bytes))
    return await stream.status()


async def stall(client: Http2Client, count: int, *, has_length: bool = True) -> dict[Stream, int]:
    """Sends bodies in turns, as far as the windows allow, but not their ends. Returns the sent bytes of each."""
    sent = {begin(client, BODY_BYTES if has_length else None): 0 for _ in range(count)}
    while True:
        before = dict(sent)
        for stream in sent:
            size = min(client.h2.local_flow_control_window(stream.id), BODY_BYTES - len(OBJECT) - sent[stream], 8192)
            if size > 0:
                await stream.send(b" " * size, end=False)
                sent[stream] += size
        await client.open("GET", "/healthz").read()  # afterward, the readers of the bodies have had their turn
        if sent == before:
            return sent


async def finish(stream: Stream, sent_bytes: int) -> int:
    await stream.send(OBJECT.rjust(BODY_BYTES - sent_bytes))
    return await stream.status()


@pytest.mark.parametrize(("connections", "streams", "has_length"), [(1, 12, True), (4, 3, False), (6, 1, True)])
async def test_half_received_bodies_stay_within_the_limit_and_all_succeed(
    connect: Connect, reader: BodyReader, connections: int, streams: int, has_length: bool
):
    sent: dict[Stream, int] = {}
    for _ in range(connections):
        sent |= await stall(await connect(), streams, has_length=has_length)
    assert LIMIT_BYTES < sum(sent.values()) <= 2 * LIMIT_BYTES + len(sent) * STREAM_WINDOW_BYTES
    assert set(await asyncio.gather(*map(finish, sent, sent.values(), strict=False))) == {201}
    assert (reader.size_bytes, reader.intake.granted_bytes) == (0, 0)


async def test_one_stalled_connection_delays_no_other(connect: Connect):
    await stall(await connect(), 10)
    assert await create(await connect()) == 201


async def test_many_stalled_connections_delay_only_large_bodies_and_only_for_some_checks(http: Http, connect: Connect):
    stalled = [*await stall(await connect(), 10), *await stall(await connect(), 10)]
    client = await connect()
    [(stream, sent_bytes)] = (await stall(client, 1)).items()
    assert client.h2.local_flow_control_window(stream.id) <= 0
    assert await create(client, SMALL_BYTES) == 201
    await http.create("over-http1", filler="x" * (SMALL_BYTES // 2))
    for _ in range(SLOW_CHECKS + 1):
        http.connections.expire(0)
    assert await finish(stream, sent_bytes) == 201
    await until(lambda: any(each.reset_code == frames.INTERNAL_ERROR for each in stalled))


@pytest.mark.parametrize("ending", ["reset", "disconnect", "timeout"])
async def test_a_request_that_ends_early_frees_its_room(http: Http, connect: Connect, reader: BodyReader, ending):
    client = await connect()
    streams = await stall(client, 10)
    assert reader.intake.granted_bytes
    if ending == "reset":
        for stream in streams:
            stream.cancel()
    elif ending == "disconnect":
        client.writer.transport.abort()
    else:
        http.connections.expire(asyncio.get_running_loop().time() + 61)
    await until(lambda: (reader.size_bytes, reader.intake.granted_bytes) == (0, 0))


async def test_a_burst_shrinks_no_window(connect: Connect):
    client = await connect()
    sent = await stall(client, 10)
    assert client.h2.remote_settings.initial_window_size == STREAM_WINDOW_BYTES
    assert min(client.h2.local_flow_control_window(stream.id) for stream in sent) == 0


async def test_the_oldest_bodies_without_a_grant_make_room_for_other_clients(
    connect: Connect, reader: BodyReader, max_bytes: int
):
    sent = await stall(await connect(), 20)
    assert reader.size_bytes <= max_bytes
    assert await create(await connect()) == 201
    statuses = await asyncio.gather(*map(finish, sent, sent.values(), strict=False))
    assert set(statuses) == {201, 429}
    assert statuses[-1] == 201
    rejected = list(sent)[statuses.index(429)]
    assert (b"retry-after", b"1") in rejected.headers
    assert json.loads(await rejected.read())["reason"] == "TooManyRequests"
    assert (reader.size_bytes, reader.intake.granted_bytes) == (0, 0)


async def test_the_oldest_body_is_not_rejected_if_it_has_a_grant(connect: Connect, reader: BodyReader, max_bytes: int):
    client = await connect()
    oldest = begin(client, BODY_BYTES)
    await oldest.send(b" ", end=False)
    fillers = await stall(client, 2)  # they stay just below the limit, so they get no grant
    await oldest.send(b" " * (BODY_BYTES // 2), end=False)
    await until(lambda: reader.intake.granted_bytes)

    flood = await stall(await connect(), 20)

    assert await next(iter(fillers)).status() == 429
    assert await finish(oldest, 1 + BODY_BYTES // 2) == 201
    assert 201 in await asyncio.gather(*map(finish, flood, flood.values(), strict=False))


async def post_with_httpx(http: Http, count: int) -> set[int]:
    """Creates objects concurrently on one connection, and returns the statuses."""
    url = await open_tls(http.server)
    async with httpx.AsyncClient(http2=True, verify=False, base_url=url, timeout=WAIT_S) as client:
        assert (await client.get("/healthz")).http_version == "HTTP/2"
        body, headers = OBJECT.ljust(BODY_BYTES), {"content-type": "application/json"}
        posts = [client.post(CONFIGMAPS, content=body, headers=headers) for _ in range(count)]
        return {response.status_code for response in await asyncio.gather(*posts)}


@pytest.mark.integration
async def test_httpx_completes_a_burst_that_has_to_wait(http: Http):
    """httpx fails if a window becomes negative, and hangs if the server is silent while some of its streams have none."""
    assert await post_with_httpx(http, 12) == {201}


@pytest.mark.integration
async def test_httpx_gets_a_status_for_each_body_that_is_rejected(http: Http, max_bytes: int):
    assert await post_with_httpx(http, 24) == {201, 429}


async def test_a_body_without_a_length_is_rejected_when_it_exceeds_its_grant(connect: Connect):
    assert await create(await connect(), 2 * MAX_BODY_BYTES, has_length=False) == 413
