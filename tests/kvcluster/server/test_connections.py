"""Client connections that are slow, silent, lost or faulty: they cost little memory and do not affect other clients."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Any

import pytest

from kvcluster import pb
from kvcluster.server import MemberServer, connections
from kvcluster.support.process import free_memory
from kvcluster.wire import PREFACE, ClientConnection, Outcome, WireLimits, frames
from tests.helpers.call_counter import CountedCalls
from tests.helpers.ports import free_ports
from tests.helpers.waiting import WAIT_S

from .conftest import build_member_config, dial

LARGE = WireLimits(max_message_bytes=2**31 - 1, connection_window_bytes=2**30, stream_window_bytes=2**30)


class Caller:
    """A gRPC client that reads from its socket only when `read` or `call` is called."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.reader, self.writer = reader, writer
        self.wire = ClientConnection(limits=LARGE)

    def flush(self) -> None:
        self.writer.write(b"".join(self.wire.take_output()))

    async def read(self) -> bool:
        data = await self.reader.read(1 << 16)
        self.wire.receive(data)
        self.flush()
        return bool(data)

    async def call(self, path: str, message: Any) -> Outcome:
        outcomes: list[Outcome] = []
        self.wire.call_unary(path, message.SerializeToString(), outcomes.append)
        self.flush()
        while not outcomes:
            assert await self.read()
        return outcomes[0]


async def open_caller(server: MemberServer) -> Caller:
    return Caller(*await dial(server))


@pytest.mark.integration
async def test_socket_buffer_of_a_client_that_does_not_read_is_limited(server: MemberServer):
    """The other responses wait until the client reads, and other clients are served meanwhile."""
    caller = await open_caller(server)
    assert (await caller.call("/etcdserverpb.KV/Put", pb.PutRequest(key=b"big", value=bytes(1_000_000)))).ok
    request = pb.RangeRequest(key=b"big", serializable=True).SerializeToString()
    outcomes: list[Outcome] = []
    for _ in range(50):
        caller.wire.call_unary("/etcdserverpb.KV/Range", request, outcomes.append)
    caller.flush()
    (protocol,) = server.client_port.connections
    await server.driver.until(lambda: protocol.is_paused)
    assert protocol.transport is not None
    assert protocol.transport.get_write_buffer_size() < 5_000_000 + connections.WRITE_BUFFER_BYTES
    other = await open_caller(server)
    assert (await other.call("/etcdserverpb.KV/Range", pb.RangeRequest(key=b"x"))).ok
    while len(outcomes) < 50:
        assert await caller.read()
    assert all(outcome.ok and len(outcome.payload) > 1_000_000 for outcome in outcomes)
    caller.writer.close()
    other.writer.close()


@pytest.mark.integration
async def test_thousands_of_requests_in_one_packet_take_several_turns(server: MemberServer):
    """So other clients get responses in between."""
    caller = await open_caller(server)
    responses: list[bytes] = []
    stream = caller.wire.open_stream("/etcdserverpb.Watch/Watch", responses.append, lambda outcome: None)
    create = pb.WatchRequest(create_request=pb.WatchCreateRequest(key=b"w")).SerializeToString()
    stream.send(create)
    caller.flush()
    while not responses:
        await caller.read()
    for _ in range(9_999):
        stream.send(create)
    (protocol,) = server.client_port.connections
    protocol.data_received(b"".join(caller.wire.take_output()))
    hub = server.member.hub
    assert 100 < len(hub) < 5_000
    await server.driver.until(lambda: len(hub) == 10_000)
    while len(responses) < 10_000:
        await caller.read()
    caller.writer.close()


@pytest.mark.integration
async def test_slow_watcher_uses_limited_memory_and_misses_nothing(server: MemberServer):
    """When its buffer is full, the server stops sending events, and continues once the client reads."""
    slow, writer = await open_caller(server), await open_caller(server)
    events: list[Any] = []
    created = asyncio.Event()

    def on_message(payload: bytes) -> None:
        response = pb.WatchResponse.FromString(payload)
        created.set()
        events.extend(response.events)

    stream = slow.wire.open_stream("/etcdserverpb.Watch/Watch", on_message, lambda outcome: None)
    create = pb.WatchCreateRequest(key=b"w")
    stream.send(pb.WatchRequest(create_request=create).SerializeToString())
    slow.flush()
    while not created.is_set():
        await slow.read()
    for number in range(60):
        assert (await writer.call("/etcdserverpb.KV/Put", pb.PutRequest(key=b"w", value=b"%d" % number * 200_000))).ok
    (call,) = [
        call
        for protocol in server.client_port.connections
        if protocol.wire is not None
        for call in protocol.wire.http2.streams.values()
    ]
    assert call.buffered_bytes < 2_000_000
    while len(events) < 60:
        assert await slow.read()
    assert [event.kv.version for event in events] == list(range(1, 61))
    slow.writer.close()
    writer.writer.close()


async def open_watcher(server: MemberServer, key: bytes) -> Caller:
    """Returns a client that has created a watch and then stops reading."""
    caller = await open_caller(server)
    responses: list[bytes] = []
    stream = caller.wire.open_stream("/etcdserverpb.Watch/Watch", responses.append, lambda outcome: None)
    stream.send(pb.WatchRequest(create_request=pb.WatchCreateRequest(key=key)).SerializeToString())
    caller.flush()
    while not responses:
        await caller.read()
    return caller


async def test_watchers_that_do_not_read_cost_nothing_after_their_first_buffers(server: MemberServer):
    """The kernel buffers little for them, the queued events are shared, and further events are not even offered to them."""
    port = server.client_port
    watchers = [await open_watcher(server, b"w") for _ in range(20)]
    connections = list(port.connections)
    for watcher in watchers:
        watcher.reader._transport.pause_reading()  # type: ignore[attr-defined]  # otherwise asyncio reads ahead
    writer = await open_caller(server)
    value = bytes(100_000)
    for _ in range(80):
        assert (await writer.call("/etcdserverpb.KV/Put", pb.PutRequest(key=b"w", value=value))).ok
    queues = [call.queue for connection in connections for call in connection.wire.http2.streams.values()]
    waiting = {id(piece.obj if isinstance(piece, memoryview) else piece): piece for queue in queues for piece in queue}
    large = [piece for piece in waiting.values() if len(piece) > 10_000]
    assert len(large) < 20, "the watchers do not share the events that wait for them"
    with CountedCalls("kvcluster") as calls:
        assert (await writer.call("/etcdserverpb.KV/Put", pb.PutRequest(key=b"w", value=value))).ok
    assert "publish" in calls.names and "deliver" not in calls.names
    for watcher in (*watchers, writer):
        watcher.writer.transport.abort()


async def test_the_memory_of_a_backlog_is_returned_to_the_system(server: MemberServer, monkeypatch: pytest.MonkeyPatch):
    """The size of the process cannot show it: by chance, glibc sometimes returns the memory by itself."""
    trims = []
    monkeypatch.setattr(free_memory, "return_free_memory", lambda: trims.append(True))
    port, idle = server.client_port, await open_caller(server)
    assert (await idle.call("/etcdserverpb.KV/Put", pb.PutRequest(key=b"big", value=bytes(1_000_000)))).ok
    for _ in range(40):
        idle.wire.call_unary("/etcdserverpb.KV/Range", pb.RangeRequest(key=b"big").SerializeToString(), lambda _: None)
    idle.flush()
    await server.driver.until(lambda: sum(unread for _, unread, _ in port.clients()) > free_memory.STEP_BYTES)
    now_s = asyncio.get_running_loop().time()
    port.expire(now_s + connections.CHECK_S)
    assert not trims
    idle.writer.transport.abort()
    await port.is_empty.wait()
    port.expire(now_s + 3 * connections.CHECK_S)
    assert trims


async def test_unread_responses_of_the_gateway_count_toward_the_same_limit(server: MemberServer):
    port = server.client_port
    port.backlog.limit_bytes = 500_000
    writer = await open_caller(server)
    assert (await writer.call("/etcdserverpb.KV/Put", pb.PutRequest(key=b"big", value=bytes(1_500_000)))).ok
    body = b'{"key":"Ymln"}'
    clients = [await dial(server) for _ in range(4)]  # one response counts for at most a quarter of the limit
    for _, idle in clients:
        idle.transport.pause_reading()
        idle.write(b"POST /v3/kv/range HTTP/1.1\r\nHost: localhost\r\nContent-Length: %d\r\n\r\n%s" % (len(body), body))
    async with asyncio.timeout(WAIT_S):
        await server.driver.until(lambda: port.backlog.size_bytes == 500_000)
        assert sum(unread for _, unread, _ in port.clients()) >= 500_000
        now_s = asyncio.get_running_loop().time()
        while len(port.http.transports()) == len(clients):
            port.expire(now_s)
            now_s += connections.STALLED_S
            await asyncio.sleep(0)
        await server.driver.until(lambda: port.backlog.size_bytes < 500_000)  # the dropped client has made room
    for _, idle in clients:
        idle.transport.abort()
    writer.writer.close()


async def test_client_that_disconnects_without_reading_loses_its_watchers(server: MemberServer):
    """Although the socket still has output, which nobody will read."""
    watcher = await open_watcher(server, b"w")
    watcher.reader._transport.pause_reading()  # type: ignore[attr-defined]
    writer = await open_caller(server)
    (protocol, _) = server.client_port.connections
    while not protocol.is_paused:
        assert (await writer.call("/etcdserverpb.KV/Put", pb.PutRequest(key=b"w", value=bytes(1_000_000)))).ok
    watcher.writer.write_eof()
    await server.driver.until(lambda: not len(server.member.hub))
    watcher.writer.transport.abort()
    writer.writer.close()


async def test_lost_connection_removes_its_watchers(server: MemberServer):
    caller = await open_caller(server)
    responses: list[bytes] = []
    stream = caller.wire.open_stream("/etcdserverpb.Watch/Watch", responses.append, lambda outcome: None)
    for key in (b"a", b"b"):
        stream.send(pb.WatchRequest(create_request=pb.WatchCreateRequest(key=key)).SerializeToString())
    caller.flush()
    while len(responses) < 2:
        await caller.read()
    assert len(server.member.hub) == 2
    caller.writer.transport.abort()
    await server.driver.until(lambda: not len(server.member.hub))


async def test_nothing_is_written_to_a_lost_connection(server: MemberServer):
    """It is lost before the end of the turn in which its requests are handled."""
    caller = await open_caller(server)
    assert (await caller.call("/etcdserverpb.KV/Put", pb.PutRequest(key=b"k", value=bytes(100_000)))).ok
    (protocol,) = server.client_port.connections
    caller.wire.call_unary(
        "/etcdserverpb.KV/Range", pb.RangeRequest(key=b"k").SerializeToString(), lambda outcome: None
    )
    before = server.client_port.sent_bytes
    protocol.data_received(b"".join(caller.wire.take_output()))
    protocol.abort()
    await server.driver.until(lambda: not server.client_port.connections)
    assert server.client_port.sent_bytes == before
    caller.writer.close()


async def test_protocol_error_is_reported_before_the_connection_closes(server: MemberServer):
    caller = await open_caller(server)
    caller.writer.write(PREFACE + frames.settings_frame({}) + frames.frame(frames.PING, 0, 0, b"short"))
    received = await caller.reader.read()
    assert frames.goaway(0, frames.FRAME_SIZE_ERROR, "malformed PING") in received
    caller.writer.close()


async def test_http2_preface_may_arrive_byte_by_byte(server: MemberServer):
    caller = await open_caller(server)
    outcomes: list[Outcome] = []
    caller.wire.call_unary("/etcdserverpb.KV/Range", pb.RangeRequest(key=b"a").SerializeToString(), outcomes.append)
    for byte in b"".join(caller.wire.take_output()):
        caller.writer.write(bytes([byte]))
        await caller.writer.drain()
    while not outcomes:
        await caller.read()
    assert outcomes[0].ok
    caller.writer.close()


async def test_connection_without_a_complete_preface_is_closed(server: MemberServer):
    server.client_port.sniff_s = 0.05
    caller = await open_caller(server)
    caller.writer.write(PREFACE[:5])
    with suppress(ConnectionResetError):
        assert await caller.reader.read() == b""
    caller.writer.close()


async def test_server_ends_a_call_at_its_deadline(server: MemberServer):
    caller = await open_caller(server)
    assert (await caller.call("/v3lockpb.Lock/Lock", pb.LockRequest(name=b"held"))).ok
    outcomes: list[Outcome] = []
    request = pb.LockRequest(name=b"held").SerializeToString()
    caller.wire.call_unary("/v3lockpb.Lock/Lock", request, outcomes.append, timeout_s=0.2)
    caller.flush()
    while not outcomes:
        assert await caller.read()
    assert (outcomes[0].code, outcomes[0].details) == (4, "context deadline exceeded")
    caller.writer.close()


async def test_stopping_server_fails_pending_calls():
    """A member without the others commits nothing."""
    urls = {f"m{number}": f"http://127.0.0.1:{port}" for number, port in enumerate(free_ports(2))}
    server, other = (MemberServer(build_member_config(name, urls)) for name in urls)
    await server.start()
    await other.start()
    await server.ready()  # until then, it would hold the call
    await other.stop()
    caller = await open_caller(server)
    outcomes: list[Outcome] = []
    caller.wire.call_unary("/etcdserverpb.KV/Put", pb.PutRequest(key=b"a").SerializeToString(), outcomes.append)
    caller.flush()
    await server.driver.until(lambda: server.member.pending_count > 0)
    stopping = asyncio.ensure_future(server.stop())
    while await caller.read():
        pass
    assert (outcomes[0].code, outcomes[0].details) == (14, "etcdserver: server stopped")
    assert caller.wire.is_draining
    await stopping
    caller.writer.close()


async def test_stopping_server_aborts_a_client_that_does_not_read(server: MemberServer):
    caller = await open_caller(server)
    assert (await caller.call("/etcdserverpb.KV/Put", pb.PutRequest(key=b"big", value=bytes(1_500_000)))).ok
    request = pb.RangeRequest(key=b"big", serializable=True).SerializeToString()
    for _ in range(20):
        caller.wire.call_unary("/etcdserverpb.KV/Range", request, lambda outcome: None)
    caller.flush()
    (protocol,) = server.client_port.connections
    await server.driver.until(lambda: protocol.is_paused)
    await server.stop()
    await server.client_port.is_empty.wait()
    caller.writer.close()
