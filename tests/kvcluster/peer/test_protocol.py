"""The protocol between members, without sockets: the handshake, the chunks of a snapshot, and silence."""

from __future__ import annotations

import struct
from contextlib import nullcontext
from itertools import product
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvcluster.member import encode_peer_message
from kvcluster.peer.protocol import (
    HELLO_BYTES,
    LENGTH,
    RESPONSE_BYTES,
    URLS_KIND,
    Announcement,
    Hello,
    HistoryId,
    ResponseKind,
    Versions,
    decode_announcement,
    decode_hello,
    decode_response,
    encode_announcement,
    encode_hello,
    encode_response,
)
from kvcluster.peer.silence import SilenceCounter
from kvcluster.peer.snapshots import BEGIN, CHUNK, CHUNK_BYTES, WINDOW_CHUNKS, SnapshotAcceptor
from kvcluster.raft import ConfState, Message, MessageType, Snapshot

ids = st.integers(0, 2**64 - 1)
flags = st.booleans()
histories = st.builds(HistoryId, ids, ids)
versions = st.builds(Versions, st.integers(0, 9), st.integers(0, 9))


@given(st.builds(Hello, ids, ids, ids, histories, ids, flags, flags, ids, flags, versions, flags))
def test_hello_is_decoded_as_encoded(hello: Hello):
    assert len(encode_hello(hello)) == HELLO_BYTES
    assert decode_hello(encode_hello(hello)) == hello
    assert decode_hello(encode_hello(hello) + b"of a newer release") == hello


@pytest.mark.parametrize("kind", ResponseKind)
def test_a_response_is_decoded_as_encoded(kind: ResponseKind):
    response = encode_response(kind, b"payload")
    assert decode_response(response[:RESPONSE_BYTES]) == (kind, len(b"payload"))
    assert response[RESPONSE_BYTES:] == b"payload"


@given(st.binary(min_size=HELLO_BYTES, max_size=HELLO_BYTES))
def test_random_bytes_are_rejected(data: bytes):
    with pytest.raises(ValueError, match="not a member"):
        decode_hello(data)
    with pytest.raises(ValueError, match="not a member"):
        decode_response(data[:RESPONSE_BYTES])


def test_an_announcement_needs_valid_urls():
    announcement = Announcement(7, ("http://10.0.0.1:2380", "https://[::1]:2381"))
    assert decode_announcement(encode_announcement(announcement)[LENGTH.size :]) == announcement
    for data in (b"", b"\xff", b"7", b"[1, []]", b'[1, ["h"]]', b'[1, ["http://h:65536"]]', b"[1, 7]", b"[" * 100_000):
        with pytest.raises(ValueError):  # noqa: PT011 - the messages are those of several modules
            decode_announcement(bytes([URLS_KIND]) + data)


def begin_transfer(size_bytes: int) -> tuple[SnapshotAcceptor, Any]:
    """Returns an acceptor that expects a snapshot, and the snapshot's data."""
    acceptor = SnapshotAcceptor(send_ack=lambda: None)
    message = Message(MessageType.SNAP, 1, 2, 1, snapshot=Snapshot(1, 1, ConfState((1, 2))))
    received = acceptor.on_begin(struct.pack(">BQ", BEGIN, size_bytes) + encode_peer_message(message))
    return acceptor, received.snapshot.data


@pytest.mark.parametrize("size_bytes", [0, 1, CHUNK_BYTES, CHUNK_BYTES + 1])
def test_a_chunk_of_a_snapshot_has_a_limited_size(size_bytes: int):
    acceptor, _ = begin_transfer(2 * CHUNK_BYTES)
    with nullcontext() if 1 <= size_bytes <= CHUNK_BYTES else pytest.raises(ValueError, match="is empty, or exceeds"):
        acceptor.on_chunk(bytes([CHUNK]) + bytes(size_bytes))


def test_a_chunk_beyond_the_window_is_rejected():
    acceptor, _ = begin_transfer(100)
    for _ in range(WINDOW_CHUNKS):
        acceptor.on_chunk(bytes([CHUNK, 0]))
    with pytest.raises(ValueError, match="exceeds the window"):
        acceptor.on_chunk(bytes([CHUNK, 0]))


@pytest.mark.parametrize("size_bytes", [1, 2], ids=["complete", "unfinished"])
def test_the_end_of_a_connection_discards_only_an_unfinished_snapshot(size_bytes: int):
    acceptor, incoming = begin_transfer(size_bytes)
    is_complete = acceptor.on_chunk(bytes([CHUNK, 0]))
    acceptor.abort()
    assert incoming.is_discarded == (not is_complete)


def test_only_silent_periods_in_a_row_end_a_connection():
    for periods in product((False, True), repeat=5):
        silence = SilenceCounter(3)
        for has_received in periods:
            if has_received:
                silence.has_received = True
            silence.end_period()
        assert silence.is_dead == (not any(periods[-3:])), periods
