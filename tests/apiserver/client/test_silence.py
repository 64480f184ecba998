"""Connections to the API server that go silent without a reset, and healthy ones that only look like them."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import AsyncIterator
from contextlib import closing

import pytest

from apiserver.client import Client, HttpTransport, Informer, LeaderElector, ServerUnreachableError
from apiserver.client.http_transport import REQUEST_TIMEOUT_S
from apiserver.client.reflector import choose_watch_timeout_s
from apiserver.client.watching import wait_for
from tests.helpers.clocks import ManualTimerClock

EVENT = b'{"type":"ADDED","object":{"metadata":{"name":"a","resourceVersion":"7"}}}\n'
EMPTY_LIST = b'{"metadata":{"resourceVersion":"1"},"items":[]}'
END_OF_LIST = (
    b'{"type":"BOOKMARK","object":{"metadata":'
    b'{"resourceVersion":"7","annotations":{"k8s.io/initial-events-end":"true"}}}}\n'
)


class Request:
    """A request that gets only the bytes which the test sends."""

    def __init__(self, head: bytes, connection: asyncio.StreamWriter) -> None:
        self.target = head.split()[1].decode()
        self.connection = connection

    def start(self, status: int = 200) -> None:
        self.connection.write(b"HTTP/1.1 %d \r\nTransfer-Encoding: chunked\r\n\r\n" % status)

    def send(self, chunk: bytes) -> None:
        self.connection.write(b"%x\r\n%s\r\n" % (len(chunk), chunk))

    def respond(self, body: bytes = b"{}", status: int = 200) -> None:
        self.start(status)
        self.send(body)
        self.send(b"")


class Link:
    """A client, and the server's side of its requests."""

    def __init__(self, url: str, clock: ManualTimerClock) -> None:
        self.client = Client(HttpTransport(url, clock=clock))
        self.requests: asyncio.Queue[Request] = asyncio.Queue()
        self.tasks: list[asyncio.Future] = []

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        # Otherwise a response in several writes waits 40 ms for a delayed ACK, but `eventually` counts only turns of the loop.
        writer.get_extra_info("socket").setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        with closing(writer):
            try:
                while True:
                    self.requests.put_nowait(Request(await reader.readuntil(b"\r\n\r\n"), writer))
            except asyncio.IncompleteReadError, OSError:
                return

    async def call(self, coroutine) -> tuple[asyncio.Future, Request]:
        """Starts a call of the client. Returns its task and its first request."""
        task = asyncio.ensure_future(coroutine)
        self.tasks.append(task)
        return task, await self.requests.get()

    async def fill_pool(self) -> set[asyncio.StreamWriter]:
        """Makes three concurrent requests, and returns their connections, which are idle now."""
        calls = [await self.call(self.client.raw("/version")) for _ in range(3)]
        for task, request in calls:
            request.respond()
            await task
        return {request.connection for _, request in calls}

    async def watch(self, timeout_s: int) -> tuple[AsyncIterator, Request]:
        opening, request = await self.call(self.client.watch("pods", timeout_s=timeout_s))
        request.start()
        return aiter(await opening), request


@pytest.fixture
async def link(clock):
    listening = socket.create_server(("127.0.0.1", 0))
    link = Link(f"http://127.0.0.1:{listening.getsockname()[1]}", clock)
    with closing(await asyncio.start_server(link.serve, sock=listening)):
        async with link.client:
            yield link
            for task in link.tasks:
                task.cancel()
            await asyncio.gather(*link.tasks, return_exceptions=True)


async def start_reading(events: AsyncIterator) -> asyncio.Future:
    reading = asyncio.ensure_future(anext(events))
    await asyncio.sleep(0)
    return reading


async def test_an_informer_resumes_on_a_new_connection(link, clock, caplog):
    pooled = await link.fill_pool()
    informer = Informer(link.client, "pods", clock=clock)
    _, watch = await link.call(informer.run())
    watch.start()
    watch.send(END_OF_LIST)
    await informer.synced()
    clock.advance(45)
    assert "went silent" in caplog.text
    resumed = await link.requests.get()
    assert "resourceVersion=7" in resumed.target and "sendInitialEvents" not in resumed.target
    assert resumed.connection not in pooled


async def test_an_overdue_watch_ends_the_other_silent_calls_with_one_warning(link, clock, caplog):
    silent = []
    for timeout_s in (30, 0):
        events, _ = await link.watch(timeout_s)
        silent.append(await start_reading(events))
    clock.advance(40)
    hanging, _ = await link.call(link.client.raw("/version"))
    healthy, request = await link.call(link.client.raw("/version"))
    clock.advance(5)
    request.respond()
    assert await healthy == {}
    clock.advance(10)
    for task in (*silent, hanging):
        with pytest.raises(ServerUnreachableError, match="went silent"):
            await task
    assert caplog.text.count("went silent") == 1


async def test_a_watch_without_a_timeout_needs_its_headers_in_time(link, clock):
    opening, _ = await link.call(link.client.watch("pods"))
    clock.advance(45)
    with pytest.raises(ServerUnreachableError, match="went silent"):
        await opening


@pytest.mark.parametrize(
    ("timeout_s", "server_delay_s", "reader_delay_s"),
    [(0, 600, 0), (30, 14, 0), (30, 0, 600)],
    ids=["idle without a timeout", "slow link", "slow reader"],
)
async def test_a_healthy_watch_continues(link, clock, timeout_s, server_delay_s, reader_delay_s):
    events, request = await link.watch(timeout_s)
    for _ in range(6):
        reading = await start_reading(events)
        clock.advance(server_delay_s)
        request.send(EVENT)
        assert (await reading).type == "ADDED"
        clock.advance(reader_delay_s)


async def test_healthy_connections_are_reused(link):
    assert await link.fill_pool() == await link.fill_pool()


async def test_a_request_that_times_out_is_logged(link, caplog):
    assert REQUEST_TIMEOUT_S < 60
    async with Client(HttpTransport(link.client.transport.url, request_timeout_s=0.01)) as client:
        with pytest.raises(ServerUnreachableError):
            await client.raw("/version")
    assert "timed out; reconnecting" in caplog.text


async def test_a_standby_retries_on_a_new_connection(link, clock, caplog, eventually):
    pooled = await link.fill_pool()
    await link.call(LeaderElector(link.client, "boss", "a", clock=clock).run(asyncio.Event().wait))
    clock.advance(5)
    await eventually(lambda: "did not respond within 5 s" in caplog.text, step_s=0)
    clock.advance(2)
    assert (await link.requests.get()).connection not in pooled
    assert await link.fill_pool() == await link.fill_pool(), "the new connections are not reused"


async def test_a_wait_resumes_its_short_watches_without_a_list(link):
    _, listing = await link.call(wait_for(link.client, "pods", lambda pods: False))
    listing.respond(EMPTY_LIST)
    (await link.requests.get()).respond(EVENT)
    resumed = await link.requests.get()
    assert "resourceVersion=7" in resumed.target and "timeoutSeconds=30" in resumed.target


@pytest.mark.parametrize("status", [401, 429, 503])
async def test_a_wait_lists_again_if_it_cannot_resume(link, eventually, status):
    waiting, listing = await link.call(wait_for(link.client, "pods", lambda pods: False))
    listing.respond(EMPTY_LIST)
    (await link.requests.get()).respond(EVENT)
    (await link.requests.get()).respond(status=status)
    await eventually(lambda: waiting.done() or not link.requests.empty(), step_s=0)
    assert not waiting.done()
    assert "watch" not in link.requests.get_nowait().target


async def test_a_wait_that_can_list_but_never_watch_fails_instead_of_spinning(link, eventually):
    waiting, listing = await link.call(wait_for(link.client, "pods", lambda pods: False))
    listing.respond(EMPTY_LIST)
    (await link.requests.get()).connection.write(b"not HTTP\r\n\r\n")
    await eventually(lambda: waiting.done() or not link.requests.empty(), step_s=0)
    assert link.requests.empty()
    with pytest.raises(ServerUnreachableError):
        await waiting


async def test_watches_in_the_same_process_stay_long(client):
    assert choose_watch_timeout_s(client.transport, jitter=0.0) == 300


@pytest.mark.parametrize("name", ["watch_timeout_s", "watch_grace_s"])
def test_the_periods_must_be_positive(name):
    with pytest.raises(ValueError, match="must be positive"):
        HttpTransport("http://127.0.0.1:1", **{name: 0})
