"""How a server responds to valid and invalid frames. Each test checks one rule of HTTP/2 (RFC 9113) or of gRPC over HTTP/2."""

from __future__ import annotations

from typing import Any

import pytest
from hpack import Decoder, Encoder

from kvcluster.wire import HIGH_WATER_BYTES, PREFACE, frames
from kvcluster.wire.frames import (
    ACK,
    CANCEL,
    COMPRESSION_ERROR,
    CONTINUATION,
    DATA,
    END_HEADERS,
    END_STREAM,
    ENHANCE_YOUR_CALM,
    FLOW_CONTROL_ERROR,
    FRAME_SIZE_ERROR,
    GOAWAY,
    HAS_PRIORITY,
    HEADERS,
    NO_ERROR,
    PADDED,
    PING,
    PRIORITY,
    PROTOCOL_ERROR,
    PUSH_PROMISE,
    REFUSED_STREAM,
    RST_STREAM,
    SETTINGS,
    STREAM_CLOSED,
    WINDOW_UPDATE,
    frame,
)

from .conftest import NewClient, RawClient, Toy, headers_frame, message, request_block


def headers_of(response: Any) -> dict[bytes, bytes]:
    return dict(Decoder().decode(response.payload, raw=True))


def code_of(response: Any) -> int:
    return int.from_bytes(response.payload[:4], "big")


def u32(value: int) -> bytes:
    return value.to_bytes(4, "big")


def test_unary_response_is_headers_data_and_trailers(new_client: NewClient):
    client = new_client().start()
    headers, data, trailers = client.send(headers_frame(1), message(1, b"hello"))
    assert headers_of(headers) == {b":status": b"200", b"content-type": b"application/grpc"}
    assert (data.kind, data.flags, data.payload) == (DATA, 0, b"\x00\x00\x00\x00\x05hello")
    assert trailers.flags == END_HEADERS | END_STREAM
    assert headers_of(trailers) == {b"grpc-status": b"0"}
    assert client.server.call_count == 0


def test_failed_call_is_one_frame_with_an_encoded_message(new_client: NewClient):
    client = new_client().start()
    (response,) = client.send(headers_frame(1, "/toy/Fail"), message(1, b"\x05" + "größe: 100%\n".encode()))
    assert response.flags == END_HEADERS | END_STREAM
    assert headers_of(response)[b"grpc-status"] == b"5"
    assert headers_of(response)[b"grpc-message"] == b"gr%C3%B6%C3%9Fe: 100%25%0A"


def test_message_may_be_split_and_padded(new_client: NewClient):
    client = new_client().start()
    body = b"\x00\x00\x00\x00\x05hello"
    assert client.send(headers_frame(1), frame(DATA, 0, 1, body[:3])) == []
    padded = frame(DATA, PADDED | END_STREAM, 1, b"\x04" + body[3:] + bytes(4))
    assert [response.payload for response in client.send(padded) if response.kind == DATA] == [body]


def test_headers_may_have_padding_priority_and_continuation(new_client: NewClient):
    client = new_client().start()
    block = request_block()
    first = frame(HEADERS, PADDED | HAS_PRIORITY, 1, b"\x02" + bytes(5) + block[:7] + bytes(2))
    rest = frame(CONTINUATION, 0, 1, block[7:9]) + frame(CONTINUATION, END_HEADERS, 1, block[9:])
    assert client.send(first, rest, message(1, b"x"))[1].payload == b"\x00\x00\x00\x00\x01x"


def test_repeated_header_blocks_are_decoded_with_the_current_table(new_client: NewClient, toy: Toy):
    """The server caches decoded blocks. But equal bytes differ in meaning once HPACK's dynamic table has changed."""
    client, encoder = new_client().start(), Encoder()
    fixed = [(":method", "POST"), (":scheme", "http"), (":path", "/toy/Never"), ("content-type", "application/grpc")]

    def call(stream_id: int, value: str) -> bytes:
        block = encoder.encode([*fixed, ("tag", value)])
        client.send(frame(HEADERS, END_HEADERS, stream_id, block), message(stream_id))
        return block

    blocks = [call(1, "a"), call(3, "a"), call(5, "a"), call(7, "b"), call(9, "a"), call(11, "b")]
    assert [metadata["tag"] for _, metadata in toy.seen] == ["a", "a", "a", "b", "a", "b"]
    assert blocks[1] == blocks[2] != blocks[4]


def test_pings_are_acknowledged(new_client: NewClient):
    client = new_client().start()
    responses = client.send(*(frame(PING, 0, 0, number.to_bytes(8, "big")) for number in range(100)))
    assert [(response.kind, response.flags) for response in responses] == [(PING, ACK)] * 100
    assert responses[7].payload == (7).to_bytes(8, "big")
    assert client.send(frame(PING, ACK, 0, bytes(8)), frame(PRIORITY, 0, 5, bytes(5)), frame(0xBE, 7, 9, b"?")) == []


@pytest.mark.parametrize(
    ("path", "extra", "status", "text"),
    [
        ("/toy/Nothing", [], b"12", b"unknown method Nothing for service toy"),
        ("/toy/Echo", [(b"grpc-timeout", b"soon")], b"13", b'malformed grpc-timeout: "soon" is not a timeout'),
        ("/toy/Echo", [(b"trace-bin", b"!")], b"13", None),
    ],
)
def test_unknown_method_or_malformed_metadata_fails_the_call(
    new_client: NewClient, path: str, extra: list[Any], status: bytes, text: bytes | None
):
    client = new_client().start()
    response, reset = client.send(headers_frame(1, path, *extra), message(1))[:2]
    assert headers_of(response)[b"grpc-status"] == status
    assert text is None or headers_of(response)[b"grpc-message"] == text
    assert (reset.kind, code_of(reset)) == (RST_STREAM, NO_ERROR)
    assert client.send(headers_frame(3), message(3, b"x"))[1].kind == DATA


def test_requests_that_are_not_grpc_are_rejected(new_client: NewClient):
    client = new_client().start()
    get = Encoder().encode(
        [(":method", "GET"), (":scheme", "http"), (":path", "/"), ("content-type", "application/grpc")]
    )
    assert headers_of(client.send(frame(HEADERS, END_HEADERS | END_STREAM, 1, get))[0])[b":status"] == b"405"
    post = Encoder().encode([(":method", "POST"), (":path", "/toy/Echo"), ("content-type", "text/html")])
    client = new_client().start()
    assert headers_of(client.send(frame(HEADERS, END_HEADERS, 1, post))[0])[b":status"] == b"415"
    (reset,) = client.send(frame(HEADERS, END_HEADERS, 3, b""))
    assert (reset.kind, code_of(reset)) == (RST_STREAM, PROTOCOL_ERROR)


@pytest.mark.parametrize("path", ["/toy/Echo", "/toy/Count"])
@pytest.mark.parametrize(
    "sent",
    [
        ("headers-ended",),
        ("headers", "message", "message-ended"),
        ("headers", "half-ended"),
        ("headers", "ended"),
    ],
)
def test_request_of_unary_calls_and_server_streams_is_exactly_one_message(
    new_client: NewClient, sent: tuple[str, ...], path: str
):
    client = new_client().start()
    parts = {
        "headers": headers_frame(1, path),
        "headers-ended": headers_frame(1, path, flags=END_STREAM),
        "message": message(1, b"x", 0),
        "message-ended": message(1, b"x"),
        "half-ended": frame(DATA, END_STREAM, 1, b"\x00\x00\x00\x00\x05he"),
        "ended": frame(DATA, END_STREAM, 1),
    }
    responses = client.send(*(parts[name] for name in sent))
    assert headers_of(responses[0])[b"grpc-status"] == b"13"
    assert client.error_code is None


def test_too_large_or_compressed_message_fails_only_its_call(new_client: NewClient):
    client = new_client(max_message_bytes=100).start()
    response = client.send(headers_frame(1), message(1, bytes(101)))[0]
    assert headers_of(response)[b"grpc-status"] == b"8"
    assert headers_of(response)[b"grpc-message"] == b"grpc: received message larger than max (101 vs. 100)"
    response = client.send(headers_frame(3, "/toy/Chat"), frame(DATA, 0, 3, b"\x01\x00\x00\x00\x01x"))[0]
    assert headers_of(response)[b"grpc-status"] == b"13"
    assert client.send(headers_frame(5), message(5, bytes(100)))[1].kind == DATA


def test_exception_in_the_service_fails_its_call_and_is_reported(new_client: NewClient, toy: Toy):
    client = new_client().start()
    response = client.send(headers_frame(1, "/toy/Bug"), message(1))[0]
    assert headers_of(response)[b"grpc-status"] == b"13"
    client.send(headers_frame(3, "/toy/Chat"), message(3, b"bug", 0))
    assert [type(bug) for bug in client.bugs] == [ZeroDivisionError] * 2
    assert toy.seen[-1] == "cancelled"
    assert client.send(headers_frame(5), message(5, b"x"))[1].kind == DATA


def test_call_fails_at_its_deadline(new_client: NewClient, toy: Toy):
    """The time counts from the first `expire` after the request. A response after the deadline is dropped."""
    client = new_client().start()
    client.send(headers_frame(1, "/toy/Never", (b"grpc-timeout", b"500m")), message(1))
    client.send(headers_frame(3, "/toy/Chat", (b"grpc-timeout", b"1S")), message(3, b"x", 0))
    for now_s in (10.0, 10.4):
        client.server.expire(now_s)
    assert client.take() == []
    client.server.expire(10.5)
    (response,) = client.take()
    assert headers_of(response)[b"grpc-status"] == b"4"
    assert headers_of(response)[b"grpc-message"] == b"context deadline exceeded"
    assert not toy.calls[0].is_active
    toy.calls[0].respond(b"too late")
    assert client.take() == []
    client.server.expire(11.0)
    assert [response.kind for response in client.take()] == [HEADERS, RST_STREAM]
    assert toy.seen[-1] == "cancelled"


def test_response_to_a_cancelled_call_is_dropped(new_client: NewClient, toy: Toy):
    client = new_client().start()
    client.send(headers_frame(1, "/toy/Chat"), headers_frame(3, "/toy/Never"), message(3))
    assert client.send(frames.rst_stream(1, CANCEL), frames.rst_stream(3, CANCEL)) == []
    assert toy.seen[-1] == "cancelled"
    for call in toy.calls:
        assert not call.is_active
        call.send(b"x")
        call.finish()
    assert client.take() == []
    assert client.send(frames.rst_stream(1, CANCEL), message(1), frames.window_update(1, 5)) == []


def test_lost_connection_cancels_every_call_once(new_client: NewClient, toy: Toy):
    client = new_client().start()
    client.send(headers_frame(1, "/toy/Chat"), headers_frame(3, "/toy/Chat"))
    client.server.connection_lost()
    client.server.connection_lost()
    assert toy.seen.count("cancelled") == 2


def test_leaving_server_finishes_open_calls_and_rejects_new_ones(new_client: NewClient, toy: Toy):
    client = new_client().start()
    client.send(headers_frame(1, "/toy/Never"), message(1))
    client.server.start_draining()
    (goaway,) = client.take()
    assert (goaway.kind, goaway.payload[:8]) == (GOAWAY, u32(1) + u32(NO_ERROR))
    (rejection,) = client.send(headers_frame(3), message(3))
    assert (rejection.kind, code_of(rejection)) == (RST_STREAM, REFUSED_STREAM)
    toy.calls[0].respond(b"x")
    assert [response.kind for response in client.take()] == [HEADERS, DATA, HEADERS]


def test_streams_over_the_limit_are_rejected(new_client: NewClient):
    client = new_client(max_concurrent_streams=2).start()
    client.send(headers_frame(1, "/toy/Chat"), headers_frame(3, "/toy/Chat"))
    (rejection,) = client.send(headers_frame(5, "/toy/Chat"))
    assert (rejection.kind, rejection.stream_id, code_of(rejection)) == (RST_STREAM, 5, REFUSED_STREAM)
    client.send(frames.rst_stream(1, CANCEL))
    assert client.send(headers_frame(7), message(7, b"x"))[1].kind == DATA


def fill_backlog(client: RawClient) -> None:
    """Leaves four responses unread, on the streams 1 to 7. Each counts for half of a limit of 1000 bytes."""
    client.start({frames.INITIAL_WINDOW_SIZE: 0})
    for number in (1, 3, 5, 7):
        client.send(headers_frame(number), message(number, bytes(2000)))


def test_new_calls_wait_while_too_much_is_queued(new_client: NewClient, toy: Toy):
    client = new_client(max_queued_bytes=1000)
    fill_backlog(client)
    assert client.send(headers_frame(9), message(9, b"cancelled"), headers_frame(11), message(11, b"x")) == []
    client.send(frames.rst_stream(9, CANCEL), frames.window_update(1, 5000))
    assert toy.seen[4:] == [("echo", 1)]


def test_client_gets_no_window_while_many_of_its_requests_wait(new_client: NewClient):
    client = new_client(max_queued_bytes=1000, connection_window_bytes=100_000, max_unfinished_bytes=100_000)
    fill_backlog(client)
    window, number = 100_000 - 4 * 2005, 9
    while window >= 10_005:
        updates = client.send(headers_frame(number, "/toy/Never"), message(number, bytes(10_000)))
        window += sum(map(code_of, updates)) - 10_005
        number += 2
        assert number < 60
    assert [response.kind for response in client.send(frames.rst_stream(1, CANCEL))] == [WINDOW_UPDATE]


def test_responses_of_started_calls_are_dropped_only_far_above_the_limit(new_client: NewClient, toy: Toy):
    client = new_client(max_queued_bytes=1000).start({frames.INITIAL_WINDOW_SIZE: 0})
    for number in range(1, 80, 2):
        client.send(headers_frame(number, "/toy/Never"), message(number))
    for call in toy.calls:
        call.respond(bytes(495))
    assert client.server.http2.outbox.queued_bytes == 16_000
    assert sum(b"does not read" in response.payload for response in client.take()) == 8


def test_stream_gets_no_window_while_its_client_sends_on_without_reading(new_client: NewClient, toy: Toy):
    client = new_client(max_queued_bytes=HIGH_WATER_BYTES).start({frames.INITIAL_WINDOW_SIZE: 0})
    client.send(headers_frame(1, "/toy/Chat"))
    for _ in range(100):
        assert WINDOW_UPDATE not in [response.kind for response in client.send(message(1, bytes(10_000), 0))]
    responses = client.send(frames.window_update(0, 2_000_000), frames.window_update(1, 2_000_000))
    assert WINDOW_UPDATE in [response.kind for response in responses]
    assert toy.calls[0].is_active


def test_streams_take_turns_with_a_small_window(new_client: NewClient, toy: Toy):
    client = new_client().start({frames.INITIAL_WINDOW_SIZE: 10_000_000})
    client.send(headers_frame(1, "/toy/Chat"), headers_frame(3, "/toy/Chat"))
    for call in toy.calls:
        call.send(bytes(1_000_000))
    client.take()
    assert [client.send(frames.window_update(0, 1000))[0].stream_id for _ in range(4)] == [1, 3, 1, 3]


def test_changed_methods_apply_to_open_connections(toy: Toy):
    """A learner's methods reject most calls, until it is promoted."""
    methods = dict(toy.methods)
    methods[b"/toy/Echo"] = toy.methods[b"/toy/Fail"]
    client = RawClient(methods)
    client.start()
    client.send(headers_frame(1), message(1, b"\x09learner"))
    methods[b"/toy/Echo"] = toy.methods[b"/toy/Echo"]
    client.send(headers_frame(3), message(3, b"x"))
    assert toy.seen == [("echo", 1)]


def test_smaller_header_table_is_confirmed_in_the_next_block(new_client: NewClient):
    """RFC 7541 §4.2. The server never uses the dynamic table, and announces the size 0 once."""
    client = new_client().start({frames.HEADER_TABLE_SIZE: 0})
    heads = [client.send(headers_frame(number), message(number, b"x"))[0].payload for number in (1, 3)]
    assert heads[0][:1] == b"\x20"
    assert heads[1] == heads[0][1:]


@pytest.mark.parametrize("first", [frame(PING, 0, 0, bytes(8)), frame(SETTINGS, ACK, 0)], ids=["PING", "ACK"])
def test_connection_must_begin_with_settings(new_client: NewClient, first: bytes):
    client = new_client()
    (goaway,) = client.send(PREFACE, first)
    assert (goaway.kind, goaway.payload[4:8]) == (GOAWAY, u32(PROTOCOL_ERROR))
    assert client.server.is_closed


def test_http1_request_is_a_protocol_error(new_client: NewClient):
    client = new_client()
    (goaway,) = client.send(b"GET / HTTP/1.1\r\n\r\n")
    assert goaway.payload[4:8] == u32(PROTOCOL_ERROR)


def long_headers(size: int) -> bytes:
    """The frames of a header block with four fields of `size` bytes."""
    block = request_block(extra=[(b"a%d" % number, bytes(size)) for number in range(4)])
    pieces = [block[at : at + 16_384] for at in range(0, len(block), 16_384)]
    last = len(pieces) - 1
    return b"".join(
        frame(CONTINUATION if n else HEADERS, END_HEADERS if n == last else 0, 1, piece)
        for n, piece in enumerate(pieces)
    )


CONNECTION_ERRORS = {
    "a frame over 16 KiB": (FRAME_SIZE_ERROR, (4 * 16384).to_bytes(3, "big") + bytes(6)),
    "a short PING": (FRAME_SIZE_ERROR, frame(PING, 0, 0, bytes(7))),
    "a PING for a stream": (PROTOCOL_ERROR, frame(PING, 0, 1, bytes(8))),
    "SETTINGS of 5 bytes": (FRAME_SIZE_ERROR, frame(SETTINGS, 0, 0, bytes(5))),
    "SETTINGS for a stream": (PROTOCOL_ERROR, frame(SETTINGS, 0, 1)),
    "an ACK with settings": (FRAME_SIZE_ERROR, frame(SETTINGS, ACK, 0, bytes(6))),
    "a window of 2^31": (FLOW_CONTROL_ERROR, frames.settings_frame({frames.INITIAL_WINDOW_SIZE: 2**31})),
    "frames of 1 byte": (PROTOCOL_ERROR, frames.settings_frame({frames.MAX_FRAME_SIZE: 1})),
    "ENABLE_PUSH 2": (PROTOCOL_ERROR, frames.settings_frame({frames.ENABLE_PUSH: 2})),
    "data on stream 0": (PROTOCOL_ERROR, frame(DATA, 0, 0, b"x")),
    "data on an idle stream": (PROTOCOL_ERROR, frame(DATA, 0, 7, b"x")),
    "a reset of an idle stream": (PROTOCOL_ERROR, frames.rst_stream(7, CANCEL)),
    "a window for an idle stream": (PROTOCOL_ERROR, frames.window_update(7, 1)),
    "headers on stream 0": (PROTOCOL_ERROR, headers_frame(0)),
    "headers on an even stream": (PROTOCOL_ERROR, headers_frame(2)),
    "headers shorter than their priority": (
        FRAME_SIZE_ERROR,
        frame(HEADERS, END_HEADERS | HAS_PRIORITY, 1, bytes(4)),
    ),
    "padding longer than its frame": (PROTOCOL_ERROR, frame(HEADERS, END_HEADERS | PADDED, 1, b"\x09abc")),
    "CONTINUATION without HEADERS": (PROTOCOL_ERROR, frame(CONTINUATION, END_HEADERS, 1)),
    "an interrupted block": (PROTOCOL_ERROR, frame(HEADERS, 0, 1) + frame(PING, 0, 0, bytes(8))),
    "another stream's CONTINUATION": (PROTOCOL_ERROR, frame(HEADERS, 0, 1) + frame(CONTINUATION, 0, 3)),
    "an invalid block": (
        COMPRESSION_ERROR,
        frame(HEADERS, END_HEADERS, 1, b"\xff\xff\xff\xff\xff\xff\xff"),
    ),
    "headers larger than allowed": (COMPRESSION_ERROR, long_headers(14_900)),
    "an endless block": (
        ENHANCE_YOUR_CALM,
        frame(HEADERS, 0, 1) + frame(CONTINUATION, 0, 1, bytes(16_000)) * 5,
    ),
    "PUSH_PROMISE": (PROTOCOL_ERROR, frame(PUSH_PROMISE, 0, 1, bytes(4))),
    "no window increment": (PROTOCOL_ERROR, frames.window_update(0, 0)),
    "too large a window": (FLOW_CONTROL_ERROR, frames.window_update(0, 2**31 - 1)),
    "a short WINDOW_UPDATE": (FRAME_SIZE_ERROR, frame(WINDOW_UPDATE, 0, 0, bytes(3))),
    "a short RST_STREAM": (FRAME_SIZE_ERROR, frame(RST_STREAM, 0, 1, bytes(3))),
    "a short GOAWAY": (FRAME_SIZE_ERROR, frame(GOAWAY, 0, 0, bytes(7))),
    "GOAWAY for a stream": (PROTOCOL_ERROR, frame(GOAWAY, 0, 1, bytes(8))),
    "PRIORITY for stream 0": (PROTOCOL_ERROR, frame(PRIORITY, 0, 0, bytes(5))),
}


@pytest.mark.parametrize("name", CONNECTION_ERRORS)
def test_connection_error_closes_the_connection(new_client: NewClient, name: str):
    """The server sends GOAWAY with the error code of the RFC, and ignores everything after that."""
    code, sent = CONNECTION_ERRORS[name]
    client = new_client(max_header_list_bytes=60_000).start()
    responses = client.send(sent)
    assert (responses[-1].kind, responses[-1].payload[4:8]) == (GOAWAY, u32(code))
    assert client.server.is_closed
    assert client.send(frame(PING, 0, 0, bytes(8))) == []


STREAM_ERRORS = {
    "data after the end": (STREAM_CLOSED, message(1) + message(1)),
    "headers after the end": (STREAM_CLOSED, message(1) + headers_frame(1)),
    "second headers without END_STREAM": (PROTOCOL_ERROR, headers_frame(1)),
    "no window increment": (PROTOCOL_ERROR, frames.window_update(1, 0)),
    "too large a window": (FLOW_CONTROL_ERROR, frames.window_update(1, 2**31 - 1)),
}


@pytest.mark.parametrize("name", STREAM_ERRORS)
def test_stream_error_resets_only_its_stream(new_client: NewClient, name: str, toy: Toy):
    """The server sends RST_STREAM with the error code of the RFC."""
    code, sent = STREAM_ERRORS[name]
    client = new_client().start()
    responses = client.send(headers_frame(1, "/toy/Never"), sent)
    assert [(response.kind, response.stream_id, code_of(response)) for response in responses] == [(RST_STREAM, 1, code)]
    assert all(not call.is_active for call in toy.calls)
    assert client.send(headers_frame(3), message(3, b"x"))[1].kind == DATA


def test_data_over_the_window_is_an_error(new_client: NewClient):
    """The server enlarges the window while it reads, so only a single larger frame exceeds it."""
    client = new_client(stream_window_bytes=10_000, connection_window_bytes=100_000).start()
    responses = client.send(headers_frame(1, "/toy/Never"), frame(DATA, 0, 1, b"\x00\x00\x10\x00\x00" + bytes(9_996)))
    assert (RST_STREAM, FLOW_CONTROL_ERROR) in [(a.kind, code_of(a)) for a in responses]
    client = new_client(stream_window_bytes=70_000, connection_window_bytes=70_000).start()
    client.server.http2._receive_window = 10
    client.send(headers_frame(1, "/toy/Never"), frame(DATA, 0, 1, bytes(11)))
    assert client.error_code == FLOW_CONTROL_ERROR


def test_windows_are_enlarged_when_half_is_used(new_client: NewClient):
    client = new_client(stream_window_bytes=20_000, connection_window_bytes=70_000).start()
    client.send(headers_frame(1, "/toy/Never"))
    updates = client.send(frame(DATA, 0, 1, b"\x00\x00\x10\x00\x00" + bytes(9_995)))
    assert updates == []
    for _ in range(5):
        updates += client.send(frame(DATA, 0, 1, bytes(10_000)))
    increments = [(response.stream_id, code_of(response)) for response in updates if response.kind == WINDOW_UPDATE]
    assert increments == [(1, 20_000), (0, 40_000), (1, 20_000), (1, 20_000)]
    assert client.error_code is None


def test_default_window_applies_until_settings_are_acknowledged(new_client: NewClient):
    client = new_client(stream_window_bytes=1000)
    client.send(PREFACE, frames.settings_frame({}), headers_frame(1))
    body = b"\x00\x00\x00\xea\x60" + bytes(60_000)
    pieces = [frame(DATA, 0, 1, body[at : at + 10_000]) for at in range(0, 60_000, 10_000)]
    assert not any(response.kind == RST_STREAM for response in client.send(*pieces))
    (update,) = client.send(frame(SETTINGS, ACK, 0))
    assert (update.kind, update.stream_id) == (WINDOW_UPDATE, 1)
    assert 1000 - code_of(update) <= 65_535 - 60_000
    assert client.send(frame(DATA, END_STREAM, 1, body[60_000:]))[1].kind == DATA


FLOODS = {
    "SETTINGS": lambda n: frames.settings_frame({}),
    "PING": lambda n: frame(PING, 0, 0, bytes(8)),
    "PING and WINDOW_UPDATE": lambda n: frame(PING, 0, 0, bytes(8)) + frames.window_update(0, 1),
    "PRIORITY": lambda n: frame(PRIORITY, 0, 5, bytes(5)),
    "frames of unknown kinds": lambda n: frame(0xBE, 0, 0),
    "empty DATA": lambda n: (headers_frame(1, "/toy/Chat") if n == 0 else b"") + frame(DATA, 0, 1),
    "rapid resets": lambda n: headers_frame(2 * n + 1, "/toy/Chat") + frames.rst_stream(2 * n + 1, CANCEL),
    "broken streams": lambda n: headers_frame(2 * n + 1, "/toy/Chat") + frames.window_update(2 * n + 1, 0),
}


@pytest.mark.parametrize("name", FLOODS)
def test_floods_end_the_connection(new_client: NewClient, name: str):
    client = new_client(max_overhead_frames=50).start()
    for number in range(200):
        client.send(FLOODS[name](number))
    assert client.error_code == ENHANCE_YOUR_CALM


def test_cancelled_calls_are_no_flood_if_as_many_finish(new_client: NewClient):
    client = new_client(max_overhead_frames=50).start()
    for number in range(1, 1000, 4):
        client.send(headers_frame(number, "/toy/Chat"), frames.rst_stream(number, CANCEL))
        client.send(headers_frame(number + 2), message(number + 2))
    assert client.error_code is None


def test_pings_with_data_are_no_flood(new_client: NewClient):
    """gRPC clients send them to measure the bandwidth, also on watch streams, where no call ends."""
    client = new_client(max_overhead_frames=50).start()
    client.send(headers_frame(1, "/toy/Chat"))
    for _ in range(200):
        client.send(message(1, b"event", 0), frame(PING, 0, 0, bytes(8)), frames.window_update(0, 10))
    assert client.error_code is None


def test_low_rate_of_cancelled_calls_is_no_flood(new_client: NewClient):
    client = new_client(max_overhead_frames=50).start()
    for number in range(1, 1000, 2):
        client.send(headers_frame(number, "/toy/Chat"), frames.rst_stream(number, CANCEL))
        client.server.expire(number / 10)
    assert client.error_code is None


@pytest.mark.parametrize("kind", ["pings", "requests"])
def test_client_that_sends_but_never_reads_is_disconnected(new_client: NewClient, kind: str):
    client = new_client(max_unsent_frames=100).start()
    client.server.http2.set_writable(False)
    for number in range(1, 400, 2):
        ping, request = frame(PING, 0, 0, bytes(8)), headers_frame(number) + message(number, b"x")
        client.server.receive(ping if kind == "pings" else request)
    assert client.error_code == ENHANCE_YOUR_CALM
    assert len(client.server.take_output()) < 110
