"""A watch that is behind: the missed changes are sent at the client's pace, and a watch that is too slow ends properly.

The limits are lowered, so that a few hundred kilobytes reach them.
"""

from __future__ import annotations

import asyncio
import json
import socket
import sys
from collections.abc import AsyncIterator
from typing import Any
from unittest.mock import Mock

import pytest

from apiserver.client import Client
from apiserver.server.fault_injection import ApiFaultInjector
from apiserver.server.fault_injection.streams import DelayingSink
from apiserver.server.http import StreamSink
from apiserver.server.http.proxy.reverse_proxy import ProxiedBody
from apiserver.server.http.transport import exchanges, http1, messages
from apiserver.server.http.watches import watch_timers, watching
from apiserver.server.storage import watches
from tests.apiserver.server.http.conftest import CONFIGMAPS, HEADERS, TABLE, Http, Wire, until
from tests.helpers.clocks import ManualTimerClock
from tests.helpers.repetitions import integration_after
from tests.helpers.waiting import WAIT_S

BUFFER_BYTES, OBJECT_BYTES, CHANGES = 100_000, 20_000, 40


@pytest.fixture(autouse=True)
def low_limits(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(exchanges, "WATCH_BUFFER_BYTES", BUFFER_BYTES)
    monkeypatch.setattr(messages, "WATCH_BUFFER_BYTES", BUFFER_BYTES)
    monkeypatch.setattr(watching, "MAX_QUEUED_BYTES", BUFFER_BYTES)
    monkeypatch.setattr(watches, "CHUNK_BYTES", OBJECT_BYTES)


@pytest.fixture
async def start(http: Http) -> str:
    """Creates a large ConfigMap, and returns its resourceVersion."""
    created = await http.create("big", filler="x" * OBJECT_BYTES)
    return created["metadata"]["resourceVersion"]


async def change(http: Http, count: int = CHANGES, first: int = 0) -> None:
    for number in range(first, first + count):
        await http.merge(f"{CONFIGMAPS}/big", {"data": {"n": str(number)}})


def numbers(events: list[dict[str, Any]]) -> list[int]:
    return [int(event["object"]["data"]["n"]) for event in events]


class PausedWatch:
    """A watch whose client reads only when the test says so. The kernel buffers little of it."""

    def __init__(self, wire: Wire, transport: asyncio.Transport) -> None:
        self.wire = wire
        self.transport = transport
        """The server's end of the connection."""
        self._has_head = False

    async def read(self, count: int | None = None) -> list[dict[str, Any]]:
        """Reads `count` events, or all up to the last chunk. Raises IncompleteReadError if the response is cut off."""
        reader = self.wire.reader
        events: list[dict[str, Any]] = []
        async with asyncio.timeout(WAIT_S):
            while not self._has_head:
                self._has_head = await reader.readline() == b"\r\n"
            while count is None or len(events) < count:
                size = int(await reader.readuntil(b"\r\n"), 16)
                events += map(json.loads, (await reader.readexactly(size + 2))[:size].splitlines())
                if not size:
                    break
        return events


@pytest.fixture
async def open_paused(http: Http) -> AsyncIterator[Any]:
    """`await open_paused(query)` returns a PausedWatch, once the server has subscribed."""
    wires = []

    async def open_watch(query: str, headers: str = "") -> PausedWatch:
        known = set(http.connections.connections)
        client = socket.socket()
        client.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 16_384)
        client.connect(("127.0.0.1", int(http.server.url.rsplit(":", 1)[1])))
        wire = Wire(*await asyncio.open_connection(sock=client, limit=4096))
        wires.append(wire)
        await until(lambda: set(http.connections.connections) - known)
        (connection,) = set(http.connections.connections) - known
        connection.transport.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 16_384)
        wire.send(f"GET {CONFIGMAPS}?watch=1&{query} HTTP/1.1\r\n{HEADERS}{headers}\r\n")
        cache = await http.server.registry.cache(http.server.registry.catalog.find("", "v1", "configmaps"))
        await until(cache.watches.count)
        return PausedWatch(wire, connection.transport)

    yield open_watch
    for wire in wires:
        wire.close()


def let_a_minute_pass(http: Http) -> None:
    http.connections.expire(asyncio.get_running_loop().time() + exchanges.STALLED_S + 1)


WEBSOCKET = (
    "Connection: Upgrade\r\nUpgrade: websocket\r\nOrigin: http://h\r\n"
    "Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: a2V5\r\n"
)


async def test_a_watcher_that_falls_behind_gets_whole_events_and_a_proper_end(http, start, open_paused):
    """As on kube-apiserver 1.34.3. Python's clients raise an exception for a response that is cut off."""
    slow = await open_paused(f"resourceVersion={start}")
    await change(http)
    events = await slow.read()
    assert 0 < len(events) < CHANGES
    resumed = await http.watch(f"resourceVersion={events[-1]['object']['metadata']['resourceVersion']}")
    events += [await resumed.next() for _ in range(CHANGES - len(events))]
    assert numbers(events) == list(range(CHANGES))
    slow.wire.send(f"GET /healthz HTTP/1.1\r\n{HEADERS}\r\n")
    assert (await slow.wire.response())[2] == b"ok"


@pytest.mark.parametrize("headers", integration_after(1, ["", WEBSOCKET]), ids=["chunked", "websocket"])
@pytest.mark.parametrize("counts_acknowledged", [True, False], ids=["this system", "without acknowledged bytes"])
async def test_a_watcher_is_disconnected_only_if_it_reads_nothing(
    http, start, open_paused, monkeypatch, headers: str, counts_acknowledged: bool
):
    monkeypatch.setattr(exchanges, "STALLED_CHECKS", 1)  # so each check must see the progress
    # So much must stay unread that the kernel cannot take the rest, after which the watcher would not be stalled.
    for module in (exchanges, messages):
        monkeypatch.setattr(module, "WATCH_BUFFER_BYTES", 3 * BUFFER_BYTES)
    if not counts_acknowledged:
        monkeypatch.setattr(http1, "acknowledged_bytes", lambda transport: 0)
    slow = await open_paused(f"resourceVersion={start}", headers)
    await change(http, 25)
    for _ in range(2):
        let_a_minute_pass(http)
        assert not slow.transport.is_closing()
        unread_bytes = slow.transport.get_write_buffer_size()
        while slow.transport.get_write_buffer_size() == unread_bytes:
            await slow.wire.reader.read(4096)
    async with asyncio.timeout(WAIT_S):
        while not slow.transport.is_closing():  # the kernel may take a little more
            let_a_minute_pass(http)
            await asyncio.sleep(0)


@pytest.mark.parametrize("headers", ["", WEBSOCKET], ids=["chunked", "websocket"])
async def test_a_watcher_that_reads_nothing_is_disconnected_while_events_trickle_in(
    http, start, open_paused, headers: str
):
    stalled = await open_paused(f"resourceVersion={start}", headers)
    await http.create("small")
    for number in range(CHANGES):
        await change(http, 1, first=number)
        if stalled.transport.get_write_buffer_size() > OBJECT_BYTES:
            break
    for number in range(100):  # the kernel may take a little more at first
        await http.merge(f"{CONFIGMAPS}/small", {"data": {"n": str(number)}})
        let_a_minute_pass(http)
        if stalled.transport.is_closing():
            break
    assert stalled.transport.is_closing()


@pytest.mark.integration
@pytest.mark.skipif(sys.platform != "linux", reason="only Linux reports the acknowledged bytes")
async def test_a_watcher_that_reads_only_from_the_buffer_of_the_kernel_stays_connected(
    http, start, open_paused, monkeypatch
):
    """The event loop does not run while the client reads, so the write buffer is the same at each check."""
    monkeypatch.setattr(exchanges, "WATCH_BUFFER_BYTES", 100 * BUFFER_BYTES)
    slow = await open_paused(f"resourceVersion={start}")
    slow.wire.writer.transport.pause_reading()
    server = slow.transport.get_extra_info("socket")
    server.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 200_000)
    server.setsockopt(socket.IPPROTO_TCP, getattr(socket, "TCP_NOTSENT_LOWAT", 25), 400_000)
    await change(http)
    assert slow.transport.get_write_buffer_size()
    with slow.wire.writer.get_extra_info("socket").dup() as client:
        client.settimeout(WAIT_S)
        for _ in range(12):
            remaining = 20_000
            while remaining:
                remaining -= len(client.recv(remaining))
            let_a_minute_pass(http)
            assert not slow.transport.is_closing()
        client.setblocking(False)


async def test_an_idle_watcher_stays_connected(http, start, open_paused):
    idle = await open_paused(f"resourceVersion={start}")
    await change(http, 1)
    await idle.read(1)
    for _ in range(2 * exchanges.STALLED_CHECKS):
        let_a_minute_pass(http)
    assert not idle.transport.is_closing()


async def test_missed_changes_are_sent_at_the_pace_of_the_client_and_before_later_ones(
    http, start, open_paused, monkeypatch
):
    await change(http)
    monkeypatch.setattr(watch_timers, "BOOKMARK_S", 0.001)
    late = await open_paused(f"resourceVersion={start}&allowWatchBookmarks=true")
    await change(http, 10, first=CHANGES)
    assert late.transport.get_write_buffer_size() < BUFFER_BYTES
    assert numbers(await late.read(CHANGES + 10)) == list(range(CHANGES + 10)), "no bookmark may overtake a change"
    assert (await late.read(1))[0]["type"] == "BOOKMARK"


async def test_changes_during_the_initial_events_are_sent_at_the_pace_of_the_client(http, start, open_paused):
    for number in range(10):
        await http.create(f"c{number}", filler="x" * OBJECT_BYTES)
    slow = await open_paused("")
    await change(http, 15)
    assert [event["type"] for event in await slow.read(26)] == ["ADDED"] * 11 + ["MODIFIED"] * 15


async def test_only_the_first_of_the_missed_rows_has_the_columns(http, start):
    await change(http, 3)
    table = await http.watch(f"resourceVersion={start}", Accept=TABLE)
    await change(http, 1, first=3)
    assert [bool((await table.next())["object"]["columnDefinitions"]) for _ in range(4)] == [True, False, False, False]


async def test_missed_changes_are_sent_over_a_websocket(http, start):
    await change(http, 15)
    async with http.session.ws_connect(
        f"{http.server.url}{CONFIGMAPS}?watch=1&resourceVersion={start}", origin=http.server.url
    ) as watch:
        assert numbers([await watch.receive_json(timeout=WAIT_S) for _ in range(15)]) == list(range(15))


async def test_a_watcher_in_the_process_of_the_server_ends_properly_and_resumes(http, start):
    client = Client(http.server.in_process_transport())
    events = aiter(await client.watch("configmaps", "default", resource_version=start, bookmarks=False))
    await change(http, 1)
    await anext(events)
    await change(http, 20, first=1)
    received = [event.object async for event in events]
    assert 0 < len(received) < 20
    version = received[-1]["metadata"]["resourceVersion"]
    resumed = await client.watch("configmaps", "default", resource_version=version, bookmarks=False)
    events = aiter(resumed)
    received += [(await anext(events)).object for _ in range(20 - len(received))]
    assert [int(obj["data"]["n"]) for obj in received] == list(range(1, 21))
    await resumed.close()


@pytest.mark.integration
async def test_a_watch_whose_held_events_exceed_its_buffer_ends_properly(http, start, open_paused):
    injector = ApiFaultInjector(http.server, ManualTimerClock())
    with injector.faults.hold_events(resource="configmaps"):
        slow = await open_paused(f"resourceVersion={start}")
        await change(http, 20)
    await change(http, 1, first=20)
    events = await slow.read()
    assert 0 < len(events) < 20
    assert numbers(events) == list(range(len(events)))
    injector.detach()


async def test_a_proxied_watch_whose_held_chunks_exceed_its_buffer_is_aborted(http, start):
    """A proper end would present half an event as a complete response."""
    backend = await http.watch(f"resourceVersion={start}")
    body = ProxiedBody(http.session, backend.response)
    full = Mock(spec=StreamSink, **{"deliver.return_value": False})
    delaying = DelayingSink(full, ManualTimerClock(), None, lambda count: None)
    body.attach(delaying)
    await change(http, 1)
    await until(lambda: delaying.has_events)
    delaying.release()
    body.close()
    await until(lambda: http.session.closed)
    assert (full.abort.call_count, full.finish.call_count) == (1, 0)


@pytest.mark.integration
async def test_a_watch_resumes_19_mb_behind(http, monkeypatch):
    """With the usual limits. That is more than any queue of a watch holds."""
    monkeypatch.undo()
    created = await http.create("big", filler="x" * 200_000)
    await change(http, 95)
    url = f"{http.server.url}{CONFIGMAPS}?watch=1&resourceVersion={created['metadata']['resourceVersion']}"
    async with http.session.get(url, read_bufsize=1024 * 1024) as response:
        assert numbers([json.loads(await response.content.readline()) for _ in range(95)]) == list(range(95))
