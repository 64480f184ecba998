"""The cost of frequent messages, as the number of calls to our own functions, which is the same on every host."""

from __future__ import annotations

from typing import Any

from kvcluster.wire import UNARY, RpcMethod, frames
from kvcluster.wire.messages import MessageStream
from tests.helpers.call_counter import calls_of

from .conftest import NewClient, RawClient, Toy, headers_frame, message


def test_request_reaches_its_handler_in_six_calls():
    calls: list[Any] = []
    client = RawClient({b"/toy/Put": RpcMethod(UNARY, lambda call, payload: calls.append(call))})
    client.start()
    client.send(headers_frame(1, "/toy/Put"), message(1, b"x" * 256))
    request = headers_frame(3, "/toy/Put") + message(3, b"x" * 256)
    names = calls_of(lambda: client.server.receive(request), "kvcluster.wire")
    assert len(calls) == 2
    assert len(names) <= 6, names

    names = calls_of(lambda: calls[1].respond(b"header", b"body"), "kvcluster.wire")
    assert len(names) <= 9, names
    assert len(client.take()) == 3


def test_stream_message_is_sent_in_three_calls_without_copying_large_parts(new_client: NewClient, toy: Toy):
    client = new_client().start({frames.INITIAL_WINDOW_SIZE: 1_000_000})
    client.send(headers_frame(1, "/toy/Chat"))
    call = toy.calls[0]
    call.send(b"first" * 1000)
    shared = b"event" * 1000
    names = calls_of(lambda: call.send(b"header", b"id", shared), "kvcluster.wire")
    assert len(names) <= 3, names
    assert any(piece is shared for piece in client.server.take_output())


def test_messages_of_a_turn_share_frames(new_client: NewClient, toy: Toy):
    """As when an event is sent to a hundred watchers of a stream. Each message takes two calls."""
    client = new_client().start({frames.INITIAL_WINDOW_SIZE: 1_000_000})
    client.send(headers_frame(1, "/toy/Chat"))
    call = toy.calls[0]
    call.send(b"first")
    client.take()
    names = calls_of(
        lambda: [call.send(b"header", b"%d" % number, b"event" * 60) for number in range(100)], "kvcluster.wire"
    )
    assert len(names) <= 2 * 100 + 10, names
    sent = client.take()
    assert [len(frame.payload) <= frames.DEFAULT_FRAME_SIZE for frame in sent] == [True, True]
    stream = MessageStream()
    messages = [message for frame in sent for message in stream.receive_data(frame.payload, 10**6)]
    assert messages == [b"header%d" % number + b"event" * 60 for number in range(100)]


def test_large_message_is_split_without_copying(new_client: NewClient, toy: Toy):
    """With windows of 64 KB, a message of 8 MB is sent in many parts. The queue holds views of it instead of copies."""
    client = new_client().start()
    client.send(headers_frame(1, "/toy/Chat"))
    toy.calls[0].send(bytes(8_000_000))
    sent = 0
    for _ in range(10):
        client.server.receive(frames.window_update(0, 65_535) + frames.window_update(1, 65_535))
        pieces = client.server.take_output()
        sent += sum(len(piece) for piece in pieces)
        assert all(isinstance(piece, memoryview) for piece in pieces if len(piece) > 100)
    assert sent > 600_000


def test_huge_response_is_framed_over_several_turns_without_a_call_for_each_frame(new_client: NewClient, toy: Toy):
    client = new_client().start({frames.INITIAL_WINDOW_SIZE: 2**30})
    client.send(frames.window_update(0, 2**30), headers_frame(1, "/toy/Never"), message(1))
    chunk = bytes(1_000_000)
    names = calls_of(lambda: toy.calls[0].respond(*[chunk] * 500), "kvcluster.wire")
    pieces = client.server.take_output()
    assert len(names) < 150 and sum(map(len, pieces)) < 5_000_000
    assert all(isinstance(piece, memoryview) and piece.obj is chunk for piece in pieces if len(piece) > 100)
