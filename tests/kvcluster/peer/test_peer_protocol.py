"""Encoding of the handshake between members, and of the chunks of a snapshot."""

from __future__ import annotations

import struct
from contextlib import nullcontext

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
from kvcluster.peer.snapshots import BEGIN, CHUNK, CHUNK_BYTES, SnapshotAcceptor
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


@pytest.mark.parametrize("size_bytes", [0, 1, CHUNK_BYTES, CHUNK_BYTES + 1])
def test_a_chunk_of_a_snapshot_has_a_limited_size(size_bytes: int):
    acceptor = SnapshotAcceptor(send_ack=lambda: None)
    message = Message(MessageType.SNAP, 1, 2, 1, snapshot=Snapshot(1, 1, ConfState((1, 2))))
    acceptor.on_begin(struct.pack(">BQ", BEGIN, 2 * CHUNK_BYTES) + encode_peer_message(message))
    with nullcontext() if 1 <= size_bytes <= CHUNK_BYTES else pytest.raises(ValueError, match="is empty, or exceeds"):
        acceptor.on_chunk(bytes([CHUNK]) + bytes(size_bytes))
