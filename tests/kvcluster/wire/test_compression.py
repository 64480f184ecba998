"""Requests that are compressed with gzip. The codes and messages are those of etcd 3.7.1."""

from __future__ import annotations

from gzip import compress

import pytest
from hpack import Decoder

from kvcluster.wire import frames

from .conftest import NewClient, Toy, headers_frame, message


def begin(stream_id: int, path: str = "/toy/Echo", encoding: bytes = b"gzip") -> bytes:
    return headers_frame(stream_id, path, (b"grpc-encoding", encoding))


def flagged(stream_id: int, data: bytes, flag: int = 1, flags: int = frames.END_STREAM) -> bytes:
    return frames.frame(frames.DATA, flags, stream_id, bytes([flag]) + len(data).to_bytes(4, "big") + data)


@pytest.mark.parametrize(
    ("data", "flag"),
    [(compress(b"ab"), 1), (compress(b"a") + compress(b"b"), 1), (b"ab", 0)],
    ids=["one", "two", "plain"],
)
def test_request_is_decompressed(new_client: NewClient, data: bytes, flag: int):
    assert new_client().start().send(begin(1), flagged(1, data, flag))[1].payload[5:] == b"ab"


def test_stream_may_mix_compressed_and_plain_messages(new_client: NewClient):
    mixed = new_client().start().send(begin(1, "/toy/Chat"), flagged(1, compress(b"a"), flags=0), message(1, b"b"))
    plain = new_client().start().send(headers_frame(1, "/toy/Chat"), message(1, b"a", 0), message(1, b"b"))
    assert mixed == plain


INVALID = {
    "after decompression larger than max 1000": (b"gzip", compress(bytes(1001)), 1, 8),
    "failed to decompress": (b"gzip", b"no gzip at all", 1, 13),
    "unexpected EOF": (b"gzip", compress(b"a")[:-3], 1, 13),
    "too many gzip members": (b"gzip", compress(b"") * 17, 1, 13),
    "unexpected payload format 2": (b"gzip", compress(b"a"), 2, 13),
    "with identity or empty encoding": (b"identity", compress(b"a"), 1, 13),
    'not installed for grpc-encoding "deflate"': (b"deflate", b"a", 0, 12),
}


@pytest.mark.parametrize("path", ["/toy/Echo", "/toy/Chat"])
@pytest.mark.parametrize("details", INVALID)
def test_invalid_compression_fails_only_its_call(new_client: NewClient, path: str, details: str):
    encoding, data, flag, code = INVALID[details]
    client = new_client(max_message_bytes=1000).start()
    trailers = dict(Decoder().decode(client.send(begin(1, path, encoding), flagged(1, data, flag))[0].payload))
    assert trailers["grpc-status"] == str(code) and details in trailers["grpc-message"]
    assert client.send(begin(3), flagged(3, compress(bytes(1000))))[1].payload[5:] == bytes(1000)
    assert not client.bugs


def test_small_packet_with_much_content_takes_several_turns(new_client: NewClient, toy: Toy):
    client = new_client(max_frames_per_receive=100).start()
    data = compress(bytes(500_000))
    client.send(*(begin(number, "/toy/Never") + flagged(number, data) for number in range(1, 20, 2)))
    assert len(toy.calls) == 1 and client.server.http2.has_more
