"""Arbitrary bytes: how they are split makes no difference, and invalid ones never raise an exception."""

from __future__ import annotations

from itertools import pairwise

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvcluster.wire import PREFACE, ClientConnection, Outcome, ServerConnection, WireLimits, frames
from kvcluster.wire.frames import DATA, END_STREAM, GOAWAY, PADDED, frame
from tests.helpers.repetitions import more_examples

from .conftest import Toy, headers_frame, message

LIMITS = WireLimits(max_message_bytes=1000, max_header_list_bytes=4000, max_overhead_frames=50)


def serve(*chunks: bytes) -> tuple[bytes, bool]:
    """(all bytes that the server sends in response, whether it closed the connection)"""
    server = ServerConnection(Toy().methods, limits=LIMITS)
    output = b""
    for chunk in chunks:
        server.receive(chunk)
        output += b"".join(server.take_output())
    return output, server.is_closed


CONVERSATION = b"".join(
    (
        PREFACE,
        frames.settings_frame({frames.INITIAL_WINDOW_SIZE: 20}),
        headers_frame(1) + message(1, b"first"),
        headers_frame(3, "/toy/Chat") + message(3, b"a" * 30, 0),
        headers_frame(5, "/toy/Nothing") + message(5, b""),
        frame(DATA, PADDED, 3, b"\x03" + b"\x00\x00\x00\x00\x01b" + bytes(3)),
        frames.window_update(3, 100),
        frame(frames.PING, 0, 0, b"pingping"),
        headers_frame(7) + message(7, b"x" * 1001),
        frame(DATA, END_STREAM, 3),
        headers_frame(9) + message(9, b"last"),
    )
)


@given(st.lists(st.integers(0, len(CONVERSATION)), max_size=30))
def test_output_does_not_depend_on_how_the_input_is_split(cuts: list[int]):
    edges = [0, *sorted(cuts), len(CONVERSATION)]
    chunks = [CONVERSATION[start:stop] for start, stop in pairwise(edges)]
    assert serve(*chunks) == serve(CONVERSATION)


def test_input_may_arrive_byte_by_byte():
    assert serve(*(CONVERSATION[at : at + 1] for at in range(len(CONVERSATION)))) == serve(CONVERSATION)


def last_frame_kind(output: bytes) -> int:
    at = kind = 0
    while at < len(output):
        kind = output[at + 3]
        at += 9 + int.from_bytes(output[at : at + 3], "big")
    return kind


raw_frames = st.builds(frame, st.integers(0, 12), st.integers(0, 255), st.integers(0, 11), st.binary(max_size=60))
valid_and_invalid_frames = st.one_of(
    raw_frames,
    st.sampled_from(
        [
            headers_frame(1),
            headers_frame(3, "/toy/Chat"),
            message(1, b"hi"),
            message(3, b"hi", 0),
            frames.window_update(3, 9),
        ]
    ),
    st.builds(
        lambda settings: frames.settings_frame(settings), st.dictionaries(st.integers(0, 8), st.integers(0, 2**32 - 1))
    ),
    st.binary(max_size=40),
)


@pytest.mark.integration
@more_examples(2)
@given(st.lists(valid_and_invalid_frames, max_size=25))
def test_server_never_raises_and_closes_with_goaway(sent: list[bytes]):
    output, is_closed = serve(PREFACE + frames.settings_frame({}), *sent)
    assert is_closed == (last_frame_kind(output) == GOAWAY)


@given(st.binary(max_size=200))
def test_random_bytes_instead_of_a_preface_close_the_connection(noise: bytes):
    output, is_closed = serve(noise)
    assert is_closed == (not PREFACE.startswith(noise[: len(PREFACE)]))
    assert is_closed == (last_frame_kind(output) == GOAWAY)


@pytest.mark.integration
@more_examples(2)
@given(st.lists(valid_and_invalid_frames, max_size=25))
def test_client_never_raises_and_ends_every_call_once(sent: list[bytes]):
    client = ClientConnection(limits=LIMITS)
    outcomes: list[Outcome] = []
    for _ in range(3):
        client.call_unary("/toy/Echo", b"hi", outcomes.append)
    client.open_stream("/toy/Chat", lambda payload: None, outcomes.append)
    client.receive(frames.settings_frame({}))
    for chunk in sent:
        client.receive(chunk)
    client.connection_lost()
    assert len(outcomes) == 4
