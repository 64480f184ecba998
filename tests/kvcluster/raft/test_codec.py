"""Encoding and decoding of Raft messages. Invalid data raises ValueError."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvcluster.raft import ConfState, Entry, Message, MessageType, Snapshot, decode_message, encode_message

numbers = st.integers(0, 2**64 - 1)
entries = st.builds(Entry, numbers, numbers, st.sampled_from([0, 1]), st.binary(max_size=40))
id_tuples = st.lists(numbers, max_size=4).map(tuple)
snapshots = st.builds(Snapshot, numbers, numbers, st.builds(ConfState, id_tuples, id_tuples), st.binary(max_size=80))
messages = st.builds(
    Message,
    type=st.sampled_from(list(MessageType)),
    to=numbers,
    sender=numbers,
    term=numbers,
    log_term=numbers,
    index=numbers,
    entries=st.lists(entries, max_size=5),
    commit=numbers,
    reject=st.booleans(),
    reject_hint=numbers,
    context=st.binary(max_size=20),
    snapshot=st.none() | snapshots,
)


@given(messages)
def test_a_decoded_message_equals_the_encoded_one(message):
    decoded = decode_message(encode_message(message))
    assert decoded == message
    assert isinstance(decoded.type, MessageType)
    assert all(isinstance(entry, Entry) for entry in decoded.entries)


@given(st.binary(max_size=300))
def test_random_bytes_are_rejected(data):
    with pytest.raises(ValueError):
        decode_message(data)


@given(messages, st.data())
def test_truncated_and_extended_messages_are_rejected(message, data):
    encoded = encode_message(message)
    with pytest.raises(ValueError):
        decode_message(encoded[: data.draw(st.integers(0, len(encoded) - 1))])
    with pytest.raises(ValueError):
        decode_message(encoded + b"\0")


@given(messages, st.data())
def test_a_changed_byte_is_rejected_or_gives_another_message(message, data):
    encoded = bytearray(encode_message(message))
    encoded[data.draw(st.integers(0, len(encoded) - 1))] ^= data.draw(st.integers(1, 255))
    try:
        assert decode_message(bytes(encoded)) != message
    except ValueError:
        pass


def test_an_impossible_number_of_entries_is_rejected_at_once():
    encoded = bytearray(encode_message(Message(MessageType.APP, 1, 2, 3)))
    for count in (1, 0xFFFF_FFFF):
        encoded[-4:] = count.to_bytes(4, "little")
        with pytest.raises(ValueError, match=f"{count} entries do not fit"):
            decode_message(bytes(encoded))


def test_a_number_out_of_range_cannot_be_encoded():
    with pytest.raises(ValueError, match="APP"):
        encode_message(Message(MessageType.APP, 1, 2, -3))


def test_bytes_like_objects_can_be_decoded():
    message = Message(MessageType.HEARTBEAT, 1, 2, 3, context=b"c")
    decoded = decode_message(memoryview(encode_message(message)))
    assert decoded == message._replace(entries=[])
    assert decode_message(encode_message(message)[:-1], following=[b"c"]) == decoded
