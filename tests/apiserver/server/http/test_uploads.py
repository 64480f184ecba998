"""Request bodies that arrive slowly or never, or whose clients have no permission."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from unittest.mock import Mock

import pytest

from apiserver.config import AccessConfig, ApiServerConfig
from apiserver.server import ApiServer
from apiserver.server.http.transport import uploads
from apiserver.server.http.transport.http1 import BODY_CHUNK_BYTES
from kvcluster import AsyncCluster
from kvcluster.wire.intake import MIN_PROGRESS_BYTES, SLOW_CHECKS
from tests.apiserver.server.http.conftest import CONFIGMAPS, HEADERS, Http, Wire, open_wire, serve, until
from tests.helpers.waiting import WAIT_S

LARGE = 3_000_000


def head(length: int, more: str = "") -> str:
    """Returns the head of a request whose body has this length. `more` has further headers."""
    return f"POST {CONFIGMAPS} HTTP/1.1\r\n{HEADERS}{more}Content-Type: application/json\r\nContent-Length: {length}\r\n\r\n"


@pytest.fixture
async def guarded() -> AsyncIterator[Wire]:
    """A connection to a server with authorization."""
    async with AsyncCluster(members=1) as store:
        access = AccessConfig(authorization_modes=("RBAC",))
        server = ApiServer(ApiServerConfig(access=access), store.client())
        await server.start()
        wire = await open_wire(server)
        yield wire
        wire.close()
        await server.stop()


@pytest.mark.parametrize(("header", "status"), [("Authorization: Bearer wrong\r\n", 401), ("", 403)])
async def test_requests_without_permission_are_rejected_before_their_body(guarded, header: str, status: int):
    guarded.send(head(LARGE, header))
    assert (await guarded.response())[0] == status


async def test_a_connection_can_be_used_again_after_a_rejected_body(guarded):
    guarded.send(head(LARGE))
    assert (await guarded.response())[0] == 403
    guarded.send(b"x" * LARGE)
    guarded.send(f"GET /version HTTP/1.1\r\n{HEADERS}\r\n")
    assert (await guarded.response())[0] == 200


async def test_a_rejected_body_that_is_too_large_closes_the_connection(guarded):
    guarded.send(head(10**12))
    assert (await guarded.response())[0] == 403
    sent = 0
    async with asyncio.timeout(WAIT_S):
        with pytest.raises(ConnectionError):
            while True:
                guarded.send(b"x" * 2**20)
                await guarded.writer.drain()
                sent += 2**20
    assert sent < 100 * 2**20, "the server reads more than the largest allowed body"


async def test_requests_above_the_limit_are_rejected_before_their_body():
    async with serve(ApiServerConfig(max_mutating_in_flight=0)) as http:
        wire = await open_wire(http.server)
        wire.send(head(LARGE))
        assert (await wire.response())[0] == 429
        wire.close()


async def begin_upload(http: Http, length: int) -> Wire:
    """Returns when the server reads the body."""
    wire = await open_wire(http.server)
    wire.send(head(length, "Expect: 100-continue\r\n"))
    assert await wire.reader.readuntil(b"\r\n\r\n") == b"HTTP/1.1 100 Continue\r\n\r\n"
    return wire


async def test_slow_bodies_do_not_count_as_concurrent_requests():
    async with serve(ApiServerConfig(max_mutating_in_flight=1)) as http:
        slow = await begin_upload(http, LARGE)
        await http.create("other")
        slow.close()


BODY = b'{"metadata": {"generateName": "a"}}'.ljust(500_000)


@pytest.fixture
async def crowded(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Http]:
    """A server on which bodies wait above the size of two, and which has grants for two."""
    monkeypatch.setattr(uploads, "WAITING_BYTES", 2 * len(BODY))
    monkeypatch.setattr(uploads, "GRANTED_BYTES", 2 * len(BODY))
    monkeypatch.setattr("apiserver.server.http.transport.connections.SWEEP_S", 3600)  # the tests run the checks
    async with serve() as http:
        await http.create("first")  # the first connection creates the HTTP server
        yield http


async def stall(http: Http, size_bytes: int) -> Wire:
    """Sends the beginning of BODY, and returns when the server has had a turn to read it."""
    wire = await begin_upload(http, len(BODY))
    wire.send(BODY[:size_bytes])
    await http.raw("GET", "/healthz")
    return wire


async def finish(wire: Wire, sent_bytes: int) -> int:
    wire.send(BODY[sent_bytes:])
    return (await wire.response())[0]


async def test_bodies_above_the_limit_wait_and_all_succeed(crowded: Http):
    reader = crowded.connections._shared.uploads
    wires = [await stall(crowded, len(BODY) - 1) for _ in range(12)]
    await until(lambda: reader.intake.granted_bytes)
    assert reader.size_bytes <= 4 * len(BODY) + len(wires) * 2 * BODY_CHUNK_BYTES
    assert await asyncio.gather(*(finish(wire, len(BODY) - 1) for wire in wires)) == [201] * len(wires)
    assert (reader.size_bytes, reader.intake.granted_bytes) == (0, 0)
    for wire in wires:
        wire.close()


async def test_stalled_bodies_lose_their_grants_to_another_client(crowded: Http):
    intake = crowded.connections._shared.uploads.intake
    wires = [await stall(crowded, len(BODY) - 1) for _ in range(4)]
    await until(lambda: intake.granted_bytes == 2 * len(BODY))
    wires.append(await stall(crowded, len(BODY) - 1))
    await until(lambda: any(connection.grants.waiting for connection in crowded.connections.connections))
    for _ in range(SLOW_CHECKS + 1):
        crowded.connections.expire(0)
    assert await finish(wires[-1], len(BODY) - 1) == 201
    for wire in wires:
        wire.close()


async def test_the_oldest_body_is_rejected_above_the_higher_limit(http: Http, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(uploads, "MAX_UNFINISHED_BYTES", 2500)
    oldest, *others = [await stall(http, 1000) for _ in range(3)]
    assert (await oldest.response())[0] == 429
    monkeypatch.undo()
    assert [await finish(wire, 1000) for wire in others] == [201, 201]

    oldest.send(BODY[1000:])
    oldest.send(head(len(BODY)))
    assert await finish(oldest, 0) == 201, "the connection cannot be used again"
    for wire in (oldest, *others):
        wire.close()


def test_one_large_part_of_a_body_displaces_as_many_bodies_as_needed(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(uploads, "MAX_UNFINISHED_BYTES", 100)
    reader = uploads.BodyReader()
    channels = [Mock(grants=reader.create_grants()) for _ in range(4)]
    for channel, size_bytes in zip(channels, (30, 30, 30, 70), strict=True):
        reader.record_data(channel, size_bytes)
    assert [channel.reject_body.called for channel in channels] == [True, True, False, False]


@pytest.mark.parametrize("sender", ["granted", "other"])
def test_a_body_keeps_its_grant_only_by_its_own_progress(sender: str):
    reader = uploads.BodyReader()
    grants = reader.create_grants()
    channels = {"granted": Mock(grants=grants), "other": Mock(grants=grants)}
    blocked = Mock(grants=reader.create_grants())
    for channel in (channels["granted"], blocked):
        reader.record_data(channel, 1)
        channel.grants.ask(reader._uploads[channel], uploads.GRANTED_BYTES)
    for _ in range(SLOW_CHECKS + 1):
        reader.record_data(channels[sender], MIN_PROGRESS_BYTES)
        reader.check()
    assert channels["granted"].abort.called == (sender == "other")
