"""RangeStream sends the response of Range in chunks, unaffected by later changes."""

from __future__ import annotations

from typing import Any

import pytest

from kvcluster import pb

from .conftest import Bench

INVALID, OUT_OF_RANGE, UNIMPLEMENTED = 3, 11, 12
PATH = "/etcdserverpb.KV/RangeStream"


def start_stream(bench: Bench, request: Any, buffered_bytes: int = 0) -> Any:
    stream = bench.stream(PATH, pb.RangeStreamResponse)
    stream.call.buffered_bytes = buffered_bytes
    stream.handler.on_message(request.SerializeToString())
    stream.handler.on_half_close()
    bench.turn()
    return stream


def join(responses: list[Any]) -> tuple[list[bytes], bool, int]:
    """Returns (keys, more, count) of all chunks together. Asserts that only the last chunk has a header."""
    responses = [response.range_response for response in responses]
    assert [response.HasField("header") for response in responses] == [False] * (len(responses) - 1) + [True]
    keys = [kv.key for response in responses for kv in response.kvs]
    return keys, responses[-1].more, responses[-1].count


@pytest.fixture
def filled(bench: Bench) -> Bench:
    for number in range(300):
        bench.put(b"k%03d" % number, b"v" * (number % 7))
    return bench


@pytest.mark.parametrize(
    "request_",
    [
        pb.RangeRequest(key=b"k", range_end=b"l"),
        pb.RangeRequest(key=b"k010", range_end=b"k020"),
        pb.RangeRequest(key=b"k", range_end=b"l", limit=1),
        pb.RangeRequest(key=b"k", range_end=b"l", limit=10),
        pb.RangeRequest(key=b"k", range_end=b"l", limit=77),
        pb.RangeRequest(key=b"k", range_end=b"l", limit=300),
        pb.RangeRequest(key=b"k", range_end=b"l", revision=100),
        pb.RangeRequest(key=b"k", range_end=b"l", keys_only=True, serializable=True),
        pb.RangeRequest(key=b"k", range_end=b"l", count_only=True),
        pb.RangeRequest(key=b"k007"),
        pb.RangeRequest(key=b"none"),
        pb.RangeRequest(key=b"\0", range_end=b"\0"),
        pb.RangeRequest(key=b"k2", range_end=b"\0", limit=150),
    ],
)
def test_chunks_together_equal_the_range_response(filled: Bench, request_: Any) -> None:
    stream = start_stream(filled, request_)
    whole = filled.call("KV/Range", request_)
    assert stream.call.status == (0, "")
    assert join(stream.responses()) == ([kv.key for kv in whole.kvs], whole.more, whole.count)


def test_later_changes_are_not_in_the_chunks(filled: Bench) -> None:
    stream = start_stream(filled, pb.RangeRequest(key=b"k", range_end=b"l"), buffered_bytes=1 << 20)
    assert stream.call.sent == []  # the client's buffer is full
    filled.call("KV/DeleteRange", pb.DeleteRangeRequest(key=b"k", range_end=b"l"))
    stream.call.buffered_bytes = 0
    stream.handler.on_drain()
    keys, more, count = join(stream.responses())
    assert (len(keys), more, count) == (300, False, 300)


def test_compaction_of_the_revision_ends_the_stream(filled: Bench) -> None:
    stream = start_stream(filled, pb.RangeRequest(key=b"k", range_end=b"l"), buffered_bytes=1 << 20)
    filled.put(b"other")
    filled.call("KV/Compact", pb.CompactionRequest(revision=filled.member.store.revision))
    stream.call.buffered_bytes = 0
    stream.handler.on_drain()
    assert stream.call.status == (OUT_OF_RANGE, "etcdserver: mvcc: required revision has been compacted")


@pytest.mark.parametrize(
    ("request_", "code", "text"),
    [
        (pb.RangeRequest(), INVALID, "etcdserver: key is not provided"),
        (pb.RangeRequest(key=b"k", revision=999), OUT_OF_RANGE,
         "etcdserver: mvcc: required revision is a future revision"),
        (pb.RangeRequest(key=b"k", sort_order=2), UNIMPLEMENTED, "RangeStream does not support custom sort orders"),
        (pb.RangeRequest(key=b"k", sort_target=1), UNIMPLEMENTED, "RangeStream does not support custom sort orders"),
        (pb.RangeRequest(key=b"k", min_mod_revision=1), UNIMPLEMENTED,
         "RangeStream does not support revision filters"),
    ],
)  # fmt: skip
def test_unsupported_requests_are_rejected(filled: Bench, request_: Any, code: int, text: str) -> None:
    assert start_stream(filled, request_).call.status == (code, text)
