"""Encoding of the handshake between members, and the rule that a member keeps its first incarnation."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvcluster.peer.protocol import (
    HELLO_BYTES,
    LENGTH,
    RESPONSE_BYTES,
    Hello,
    KnownIncarnations,
    decode_addresses,
    decode_hello,
    decode_response,
    encode_addresses,
    encode_hello,
    encode_rejection,
    encode_welcome,
    lost_state_message,
)

ids = st.integers(0, 2**64 - 1)


@given(ids, ids, ids, ids)
def test_hello_is_decoded_as_encoded(cluster_id: int, sender: int, to: int, incarnation: int):
    hello = Hello(cluster_id, sender, to, incarnation)
    assert len(encode_hello(hello)) == HELLO_BYTES
    assert decode_hello(encode_hello(hello)) == hello


def test_welcome_and_rejection_are_decoded_as_encoded():
    welcome = decode_response(encode_welcome(7))
    assert (welcome.is_welcome, welcome.incarnation, welcome.payload_bytes) == (True, 7, 0)
    rejection = encode_rejection(7, "nein, größer")
    response = decode_response(rejection[:RESPONSE_BYTES])
    assert not response.is_welcome
    assert rejection[RESPONSE_BYTES:].decode() == "nein, größer"
    assert response.payload_bytes == len(rejection) - RESPONSE_BYTES


def test_the_reason_of_a_rejection_has_a_size_limit():
    rejection = encode_rejection(7, "x" * 100_000)
    assert decode_response(rejection[:RESPONSE_BYTES]).payload_bytes == len(rejection) - RESPONSE_BYTES == 65_535


@given(st.binary(min_size=HELLO_BYTES, max_size=HELLO_BYTES))
def test_random_bytes_are_rejected(data: bytes):
    with pytest.raises(ValueError, match="not a member"):
        decode_hello(data)
    with pytest.raises(ValueError, match="not a member"):
        decode_response(data[:RESPONSE_BYTES])


def test_a_member_is_met_only_with_valid_addresses():
    addresses = (("10.0.0.1", 2380), ("::1", 2381))
    assert decode_addresses(encode_addresses(addresses)[LENGTH.size :]) == addresses
    for data in (b"", b"\xff", b"7", b"[]", b'[["h"]]', b'[["h", 0]]', b'[["h", 65536]]', b"[7]", b"[" * 100_000):
        with pytest.raises(ValueError):  # noqa: PT011 - the messages are those of several modules
            decode_addresses(data)


def test_only_the_first_incarnation_of_a_member_is_accepted():
    known = KnownIncarnations()
    assert known.matches(1, 100)
    assert known.matches(1, 100)
    assert not known.matches(1, 101)
    assert known.matches(1, 100)
    assert known.matches(2, 101)


def test_the_rejection_names_the_member_and_the_reason():
    assert "has restarted without its data" in lost_state_message(0xABC)
    assert "abc" in lost_state_message(0xABC)
