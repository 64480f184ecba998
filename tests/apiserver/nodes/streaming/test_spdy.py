"""SPDY connections: frames that client and server exchange, and data that is rejected."""

from __future__ import annotations

import struct
import zlib

import pytest
from hypothesis import given
from hypothesis import strategies as st

from apiserver.protocols.spdy import (
    DICTIONARY,
    MAX_FRAME_BYTES,
    MAX_HEADERS,
    Opened,
    Received,
    Reset,
    SpdyConnection,
    SpdyError,
)


def control_frame(type: int, content: bytes, flags: int = 0) -> bytes:
    return struct.pack(">HHI", 0x8003, type, flags << 24 | len(content)) + content


def header_block(headers: dict[str, str], compressor) -> bytes:
    strings = [text.encode() for pair in headers.items() for text in pair]
    block = struct.pack(">I", len(headers)) + b"".join(struct.pack(">I", len(text)) + text for text in strings)
    return compressor.compress(block) + compressor.flush(zlib.Z_SYNC_FLUSH)


def open_streams(*streams: dict[str, str]) -> bytes:
    """Returns frames that open the streams 1, 3 and so on with these headers."""
    compressor = zlib.compressobj(zdict=DICTIONARY)
    return b"".join(
        control_frame(1, struct.pack(">IIH", 2 * index + 1, 0, 0) + header_block(headers, compressor))
        for index, headers in enumerate(streams)
    )


def test_the_dictionary_is_that_of_the_specification():
    assert zlib.adler32(DICTIONARY) == 0xE3C6A7C2


@given(st.integers(1, 40))
def test_frames_can_be_received_in_fragments(size: int):
    data = open_streams({"Streamtype": "data", "port": "80"}, {"streamtype": "error"})
    data += struct.pack(">II", 1, 1 << 24 | 4) + b"text" + control_frame(3, struct.pack(">II", 3, 5))
    connection = SpdyConnection()
    events = [event for at in range(0, len(data), size) for event in connection.receive(data[at : at + size])]
    assert events == [
        Opened(1, {"streamtype": "data", "port": "80"}, False),
        Opened(3, {"streamtype": "error"}, False),
        Received(1, b"text", True),
        Reset(3),
    ]


def test_headers_after_a_reply_can_be_decompressed():
    """All headers of one direction, also those of replies, share one compression state."""
    client, server = SpdyConnection(), SpdyConnection()
    server.accept(1)
    server.open({"streamtype": "error"})
    assert list(client.receive(server.take_output())) == [Opened(1, {"streamtype": "error"}, False)]


def test_a_client_opens_streams():
    client, server = SpdyConnection(), SpdyConnection()
    streams = [client.open({"streamtype": name}) for name in ("error", "stdin")]
    client.send(streams[1], b"text", is_last=True)
    assert list(server.receive(client.take_output())) == [
        Opened(1, {"streamtype": "error"}, False),
        Opened(3, {"streamtype": "stdin"}, False),
        Received(3, b"text", True),
    ]
    server.accept(1)
    server.send(1, b"done")
    assert list(client.receive(server.take_output())) == [Received(1, b"done", False)]


def test_pings_are_echoed():
    connection = SpdyConnection()
    ping = control_frame(6, struct.pack(">I", 7))
    assert list(connection.receive(ping)) == []
    assert connection.take_output() == ping


@pytest.mark.parametrize(
    ("data", "reason"),
    [
        (b"GET / HTTP/1.1\r\n\r\n", "a frame of"),
        (struct.pack(">HHI", 0x8002, 1, 10) + b"x" * 10, "unsupported SPDY version"),
        (control_frame(1, b"x" * 9), "too short"),
        (control_frame(1, b"x" * 20), "headers: Error"),
        (open_streams({"a": "x" * 100_000}), "headers exceed 16384 bytes"),
        (struct.pack(">II", 1, MAX_FRAME_BYTES + 1), "a frame of 1048577 bytes"),
    ],
)
def test_invalid_data_is_rejected(data: bytes, reason: str):
    with pytest.raises(SpdyError, match=reason):
        list(SpdyConnection().receive(data))


@given(st.binary(max_size=200), st.booleans())
def test_arbitrary_bytes_raise_only_spdy_errors(data: bytes, is_control: bool):
    try:
        list(SpdyConnection().receive(b"\x80\x03" + data if is_control else data))
    except SpdyError:
        pass


def test_number_of_headers_is_limited():
    headers = {str(number): "" for number in range(1000)}
    (opened,) = SpdyConnection().receive(open_streams(headers))
    assert opened.headers == dict.fromkeys(map(str, range(MAX_HEADERS)), "")
