"""Request bodies that arrive slowly or never, or whose clients have no permission."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator

import pytest

from apiserver.config import AccessConfig, ApiServerConfig
from apiserver.server import ApiServer
from apiserver.server.http.uploads import MAX_UNFINISHED_BYTES
from kvcluster import AsyncCluster
from tests.apiserver.server.http.conftest import CONFIGMAPS, HEADERS, Http, Wire, open_wire, serve
from tests.waiting import WAIT_S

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


async def test_too_many_unfinished_bodies_close_the_oldest_connection(http):
    size = LARGE - 1
    wires = [await begin_upload(http, LARGE) for _ in range(MAX_UNFINISHED_BYTES // size + 1)]
    for wire in wires:
        wire.send(b" " * size)
        await wire.writer.drain()
    assert await wires[0].is_closed()
    for wire in wires[1:]:
        wire.send(b"{")
        assert (await wire.response())[0] == 400, "the server has closed more than one connection"
        wire.close()
