"""Our server with clients of grpcio, and our client with a server of grpcio, over real sockets."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from typing import Any

import grpc
import pytest

from kvcluster.wire import ClientConnection, Outcome, ServerConnection, codes

from .conftest import Toy

MEGABYTE = 1024 * 1024


class Socket(asyncio.Protocol):
    """Connects a ClientConnection or ServerConnection to a socket. build(on_output): creates it."""

    def __init__(self, build: Callable[[Callable[[], object]], Any]) -> None:
        self.end = build(self.wake)
        self.transport: Any = None
        self.lost = asyncio.get_running_loop().create_future()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = transport
        self.flush()

    def data_received(self, data: bytes) -> None:
        self.end.receive(data)
        self.flush()

    def wake(self) -> None:
        asyncio.get_running_loop().call_soon(self.flush)

    def flush(self) -> None:
        output = self.end.take_output()
        if output and self.transport is not None:
            self.transport.write(b"".join(output))

    def pause_writing(self) -> None:
        self.end.http2.set_writable(False)

    def resume_writing(self) -> None:
        self.end.http2.set_writable(True)
        self.flush()

    def connection_lost(self, error: Exception | None) -> None:
        self.end.connection_lost()
        if not self.lost.done():
            self.lost.set_result(None)


@pytest.fixture
async def address(toy: Toy) -> AsyncIterator[str]:
    """Host and port of a server of the toy service. It checks deadlines every 20 ms."""
    loop = asyncio.get_running_loop()
    sockets: list[Socket] = []

    def accept() -> Socket:
        sockets.append(Socket(lambda wake: ServerConnection(toy.methods, peer="test", on_output=wake)))
        return sockets[-1]

    async def check_deadlines() -> None:
        while True:
            for accepted in sockets:
                accepted.end.expire(loop.time())
            await asyncio.sleep(0.02)

    server = await loop.create_server(accept, "127.0.0.1", 0)
    checking = asyncio.ensure_future(check_deadlines())
    try:
        yield f"127.0.0.1:{server.sockets[0].getsockname()[1]}"
    finally:
        checking.cancel()
        server.close()
        for accepted in sockets:
            accepted.transport.abort()


@pytest.fixture
async def channel(address: str) -> AsyncIterator[grpc.aio.Channel]:
    options = [("grpc.max_receive_message_length", -1), ("grpc.max_send_message_length", -1)]
    async with grpc.aio.insecure_channel(address, options=options) as channel:
        yield channel


async def until_seen(toy: Toy, record: Any) -> None:
    """Waits until `toy.seen` contains the record."""
    changed = asyncio.Event()
    toy.on_seen = changed.set
    while record not in toy.seen:
        changed.clear()
        await changed.wait()


async def test_concurrent_unary_calls(channel: grpc.aio.Channel):
    echo = channel.unary_unary("/toy/Echo")
    responses = await asyncio.gather(*(echo(b"%d" % number) for number in range(500)))
    assert responses == [b"%d" % number for number in range(500)]


async def test_messages_of_1_mib_in_both_directions(channel: grpc.aio.Channel):
    payload = bytes(range(256)) * (MEGABYTE // 256)
    assert await channel.unary_unary("/toy/Echo")(payload) == payload
    chat = channel.stream_stream("/toy/Chat")()
    for _ in range(4):
        await chat.write(payload)
        assert await chat.read() == payload
    await chat.done_writing()
    assert await chat.read() is grpc.aio.EOF


async def test_message_over_the_limit_fails_only_its_call(channel: grpc.aio.Channel):
    with pytest.raises(grpc.aio.AioRpcError) as raised:
        await channel.unary_unary("/toy/Echo")(bytes(2 * MEGABYTE + 1))
    assert raised.value.code() is grpc.StatusCode.RESOURCE_EXHAUSTED
    assert raised.value.details() == "grpc: received message larger than max (2097153 vs. 2097152)"
    assert await channel.unary_unary("/toy/Echo")(b"still here") == b"still here"


async def test_bidirectional_stream(channel: grpc.aio.Channel):
    chat = channel.stream_stream("/toy/Chat")()
    for number in range(100):
        await chat.write(b"%d" % number)
    assert [await chat.read() for _ in range(100)] == [b"%d" % number for number in range(100)]
    await chat.done_writing()
    assert await chat.read() is grpc.aio.EOF
    assert await chat.code() is grpc.StatusCode.OK


async def test_server_stream(channel: grpc.aio.Channel):
    assert [message async for message in channel.unary_stream("/toy/Count")(b"abc")] == [b"a", b"b", b"c"]


async def test_error_messages_may_have_any_characters(channel: grpc.aio.Channel):
    text = "lease “größer” 100% ✗\nsecond line"
    with pytest.raises(grpc.aio.AioRpcError) as raised:
        await channel.unary_unary("/toy/Fail")(bytes([codes.OUT_OF_RANGE]) + text.encode())
    assert (raised.value.code(), raised.value.details()) == (grpc.StatusCode.OUT_OF_RANGE, text)
    with pytest.raises(grpc.aio.AioRpcError) as raised:
        await channel.unary_unary("/toy/Nothing")(b"")
    assert (raised.value.code(), raised.value.details()) == (
        grpc.StatusCode.UNIMPLEMENTED,
        "unknown method Nothing for service toy",
    )


async def test_service_is_notified_of_a_cancelled_call(channel: grpc.aio.Channel, toy: Toy):
    chat = channel.stream_stream("/toy/Chat")()
    await chat.write(b"hello")
    assert await chat.read() == b"hello"
    chat.cancel()
    await until_seen(toy, "cancelled")
    assert not toy.calls[0].is_active


async def test_deadline_ends_the_call_on_both_sides(channel: grpc.aio.Channel, toy: Toy):
    while not toy.calls:  # on a busy machine, the deadline may pass before the call reaches the server
        chat = channel.stream_stream("/toy/Chat")(timeout=0.2)
        with pytest.raises(grpc.aio.AioRpcError) as raised:
            await chat.read()
        assert raised.value.code() is grpc.StatusCode.DEADLINE_EXCEEDED
    await until_seen(toy, "cancelled")
    assert 0 < toy.calls[0].timeout_s <= 0.201  # gRPC C rounds up to whole milliseconds


async def test_service_gets_the_metadata(channel: grpc.aio.Channel, toy: Toy):
    sent = {"token": "abc", "trace-bin": b"\x00\xff"}
    call = channel.unary_unary("/toy/Never")(b"", metadata=tuple(sent.items()))
    await until_seen(toy, ("never", sent))
    assert toy.calls[0].peer == "test"
    toy.calls[0].respond(b"done")
    assert await call == b"done"


async def test_concurrent_calls_of_a_blocking_client(address: str):
    def call() -> list[bytes]:
        with grpc.insecure_channel(address) as channel:
            pending = [channel.unary_unary("/toy/Echo").future(bytes([number]) * 1000) for number in range(100)]
            responses = [call.result() for call in pending]
            return responses + list(channel.stream_stream("/toy/Chat")(iter([b"a", b"b"])))

    responses = await asyncio.to_thread(call)
    assert responses == [bytes([number]) * 1000 for number in range(100)] + [b"a", b"b"]


class GrpcioToy(grpc.GenericRpcHandler):
    """The methods Echo and Chat of the toy service, for a server of grpc.aio."""

    def service(self, details: Any) -> Any:
        async def echo(payload: bytes, context: Any) -> bytes:
            if payload == b"fail":
                await context.abort(grpc.StatusCode.ABORTED, "größe ✗")
            return payload

        async def chat(payloads: AsyncIterator[bytes], context: Any) -> AsyncIterator[bytes]:
            async for payload in payloads:
                yield payload

        if details.method == "/toy/Echo":
            return grpc.unary_unary_rpc_method_handler(echo)
        return grpc.stream_stream_rpc_method_handler(chat) if details.method == "/toy/Chat" else None


@pytest.mark.integration
async def test_client_with_a_server_of_grpcio():
    server = grpc.aio.server(options=[("grpc.max_receive_message_length", -1)])
    server.add_generic_rpc_handlers((GrpcioToy(),))
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    loop = asyncio.get_running_loop()
    _, ours = await loop.create_connection(
        lambda: Socket(lambda wake: ClientConnection(authority="toy", on_output=wake)), "127.0.0.1", port
    )
    client: ClientConnection = ours.end

    async def call(path: str, payload: bytes) -> Outcome:
        done = loop.create_future()
        client.call_unary(path, payload, done.set_result)
        outcome: Outcome = await done
        return outcome

    payload = bytes(range(256)) * (MEGABYTE // 256)
    assert (await call("/toy/Echo", payload)).payload == payload
    responses = await asyncio.gather(*(call("/toy/Echo", b"%d" % number) for number in range(300)))
    assert [response.payload for response in responses] == [b"%d" % number for number in range(300)]
    failed = await call("/toy/Echo", b"fail")
    assert (failed.code, failed.details) == (codes.ABORTED, "größe ✗")
    assert (await call("/toy/Nothing", b"")).code == codes.UNIMPLEMENTED

    got: list[bytes] = []
    ended = loop.create_future()
    stream = client.open_stream("/toy/Chat", got.append, ended.set_result)
    for number in range(50):
        stream.send(b"%d" % number, bytes(20_000))
    stream.half_close()
    assert (await ended).ok
    assert got == [b"%d" % number + bytes(20_000) for number in range(50)]
    ours.transport.close()
    await server.stop(None)
