"""How a client handles valid and invalid frames of a server."""

from __future__ import annotations

import pytest

from kvcluster.wire import ClientConnection, Outcome, codes, frames
from kvcluster.wire.blocks import encode_block
from kvcluster.wire.frames import DATA, END_HEADERS, END_STREAM, HEADERS, frame

from .conftest import message

HEAD = [(b":status", b"200"), (b"content-type", b"application/grpc")]
OK = [(b"grpc-status", b"0")]


def headers(fields: list[tuple[bytes, bytes]], flags: int = 0, stream_id: int = 1) -> bytes:
    return frame(HEADERS, END_HEADERS | flags, stream_id, encode_block(fields))


def trailers(*fields: tuple[bytes, bytes]) -> bytes:
    return headers(list(fields), END_STREAM)


def outcome_of(*response: bytes) -> Outcome:
    """The outcome of a unary call that gets these frames as response."""
    client = ClientConnection()
    outcomes: list[Outcome] = []
    client.receive(frames.settings_frame({}))
    client.call_unary("/x/Y", b"", outcomes.append)
    client.receive(b"".join(response))
    (outcome,) = outcomes
    assert client.call_count == 0
    return outcome


def test_successful_response_with_trailing_metadata():
    outcome = outcome_of(headers(HEAD), message(1, b"hi", 0), trailers(*OK, (b"cost", b"7"), (b"x-bin", b"AAE")))
    assert outcome == Outcome(codes.OK, "", b"hi", metadata={"cost": "7", "x-bin": b"\x00\x01"})


@pytest.mark.parametrize(
    ("response", "code"),
    [
        ([trailers(*HEAD, (b"grpc-status", b"5"), (b"grpc-message", b"key%20gone"))], codes.NOT_FOUND),
        ([headers(HEAD), trailers(*OK)], codes.INTERNAL),
        ([headers(HEAD), message(1, b"a", 0), message(1, b"b", 0), trailers(*OK)], codes.INTERNAL),
        ([headers(HEAD), frame(DATA, 0, 1, b"\x00\x00\x00\x00\x05he"), trailers(*OK)], codes.INTERNAL),
        ([headers(HEAD), frame(DATA, 0, 1, b"\x01\x00\x00\x00\x01x")], codes.INTERNAL),
        ([headers(HEAD), message(1, b"a")], codes.INTERNAL),
        ([headers(HEAD), trailers((b"grpc-status", b"many"))], codes.UNKNOWN),
        ([headers(HEAD), trailers((b"grpc-status", b"9" * 5000))], codes.UNKNOWN),
        ([headers([(b":status", b"503")])], codes.UNAVAILABLE),
        ([headers([(b":status", b"404")], END_STREAM)], codes.UNIMPLEMENTED),
        ([headers([(b":status", b"418")])], codes.UNKNOWN),
        ([frames.rst_stream(1, frames.CANCEL)], codes.CANCELLED),
        ([frames.rst_stream(1, frames.ENHANCE_YOUR_CALM)], codes.RESOURCE_EXHAUSTED),
        ([frames.rst_stream(1, frames.INTERNAL_ERROR)], codes.INTERNAL),
    ],
)
def test_errors_and_invalid_responses(response: list[bytes], code: int):
    outcome = outcome_of(*response)
    assert outcome.code == code
    assert outcome.was_sent
    assert outcome.payload == b""


def test_rejected_stream_counts_as_not_sent():
    outcome = outcome_of(frames.rst_stream(1, frames.REFUSED_STREAM))
    assert (outcome.code, outcome.was_sent) == (codes.UNAVAILABLE, False)


@pytest.mark.parametrize(
    "sent",
    [
        frame(frames.PUSH_PROMISE, END_HEADERS, 1, bytes(8)),
        frames.settings_frame({frames.ENABLE_PUSH: 1}),
        headers(HEAD, stream_id=2),
        headers(HEAD, stream_id=9),
        frame(DATA, 0, 9, b"x"),
        b"HTTP/1.1 400 Bad Request\r\nConnection: close\r\n\r\n",
    ],
)
def test_protocol_error_of_the_server_fails_all_calls(sent: bytes):
    client = ClientConnection()
    outcomes: list[Outcome] = []
    client.receive(frames.settings_frame({}))
    client.call_unary("/x/Y", b"", outcomes.append)
    client.receive(sent)
    (outcome,) = outcomes
    assert outcome.code == codes.UNAVAILABLE
    assert outcome.details.startswith("protocol error: ")
    assert client.is_closed
    assert client.take_output()


def test_informational_responses_are_skipped():
    assert (
        outcome_of(headers([(b":status", b"103")]), headers(HEAD), message(1, b"x", 0), trailers(*OK)).payload == b"x"
    )


def test_waiting_calls_begin_when_the_server_raises_its_limit_of_streams():
    client = ClientConnection()
    outcomes: list[Outcome] = []
    client.receive(frames.settings_frame({frames.MAX_CONCURRENT_STREAMS: 0}))
    client.call_unary("/x/Y", b"", outcomes.append)
    client.receive(frames.settings_frame({frames.MAX_CONCURRENT_STREAMS: 1}))
    client.receive(headers(HEAD) + message(1, b"hi", 0) + trailers(*OK))
    assert outcomes == [Outcome(codes.OK, "", b"hi")]
