"""The messages of a stream do not depend on where its DATA frames end."""

from __future__ import annotations

import sys

import pytest

from kvcluster.wire.messages import InvalidMessage, MessageStream

MESSAGES = [b"first", b"", bytes(range(256)) * 12, b"last"]


def add_prefix(message: bytes) -> bytes:
    return len(message).to_bytes(5) + message


@pytest.mark.parametrize("is_encoded", [False, True])
@pytest.mark.parametrize("frame_bytes", [1, 2, 3, 5, 7, 10, 11, 1024, 1500, 10_000])
def test_messages_may_be_split_anywhere(frame_bytes: int, is_encoded: bool):
    stream, data = MessageStream(), b"".join(map(add_prefix, MESSAGES))
    received = []
    for at in range(0, len(data), frame_bytes):
        received += stream.receive_data(data[at : at + frame_bytes], 10_000, is_encoded)
    assert received == (list(map(add_prefix, MESSAGES)) if is_encoded else MESSAGES)
    assert stream.partial is None


def test_tiny_frames_need_little_more_memory_than_their_bytes():
    stream = MessageStream()
    stream.receive_data((20_000).to_bytes(5), 20_000)
    for number in range(5000):
        stream.receive_data(number.to_bytes(2), 20_000)
    assert stream.partial is not None
    assert (len(stream.partial), stream.missing_bytes) == (10_005, 10_000)
    assert sum(map(sys.getsizeof, stream.partial.pieces)) < 11_000


def test_a_message_is_rejected_as_soon_as_its_prefix_is_too_large():
    stream, prefix = MessageStream(), (101).to_bytes(5)
    assert stream.receive_data(prefix[:4], 100) == []
    with pytest.raises(InvalidMessage, match="larger than max"):
        stream.receive_data(prefix[4:], 100)
