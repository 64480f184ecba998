"""RangeStream sends the response of Range in chunks, unaffected by later changes."""

from __future__ import annotations

from typing import Any

import pytest

from kvcluster import pb
from kvcluster.rpc.range_stream import MAX_STALL_S
from tests.helpers.repetitions import integration_after

from .conftest import Bench, FakeCall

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
    integration_after(
        5,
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
    ),
)
def test_chunks_together_equal_the_range_response(filled: Bench, request_: Any) -> None:
    stream = start_stream(filled, request_)
    whole = filled.call("KV/Range", request_)
    assert stream.call.status == (0, "")
    assert join(stream.responses()) == ([kv.key for kv in whole.kvs], whole.more, whole.count)


def start_stalled(bench: Bench) -> Any:
    """Starts a stream of all keys whose client does not read. Then deletes the keys, at revision 302."""
    stream = start_stream(bench, pb.RangeRequest(key=b"k", range_end=b"l"), buffered_bytes=1 << 20)
    assert stream.call.sent == []
    bench.call("KV/DeleteRange", pb.DeleteRangeRequest(key=b"k", range_end=b"l"))
    return stream


def read_rest(bench: Bench, stream: Any) -> list[Any]:
    stream.call.buffered_bytes = 0
    stream.handler.on_drain()
    bench.turn()
    return stream.responses()


def compact_physically(bench: Bench, revision: int) -> Any:
    return bench.start("KV/Compact", pb.CompactionRequest(revision=revision, physical=True).SerializeToString())


def test_keys_and_header_are_those_of_the_start(filled: Bench) -> None:
    """With a later revision in the header, a watch after the list would miss the deletion."""
    responses = read_rest(filled, start_stalled(filled))
    keys, more, count = join(responses)
    assert (len(keys), more, count) == (300, False, 300)
    assert responses[-1].range_response.header.revision == 301


def test_chunks_double_and_the_last_one_has_keys_too(filled: Bench) -> None:
    responses = start_stream(filled, pb.RangeRequest(key=b"k", range_end=b"l")).responses()
    assert [len(response.range_response.kvs) for response in responses] == [10, 20, 40, 80, 150]


def test_compaction_waits_for_a_stream_that_pauses_briefly(filled: Bench) -> None:
    stream = start_stalled(filled)
    compaction = compact_physically(filled, 302)
    filled.tick(10 * MAX_STALL_S - 1)
    assert compaction.status is None
    assert len(join(read_rest(filled, stream))[0]) == 300
    assert compaction.status == (0, "")


def test_stalled_stream_holds_back_a_compaction_for_a_limited_time(filled: Bench) -> None:
    stream = start_stalled(filled)
    compaction = compact_physically(filled, 302)
    filled.tick(10 * MAX_STALL_S)
    assert stream.call.status == (OUT_OF_RANGE, "etcdserver: mvcc: required revision has been compacted")
    assert compaction.status == (0, "")


def test_stalled_stream_that_holds_nothing_back_may_wait(filled: Bench) -> None:
    stream = start_stalled(filled)
    assert compact_physically(filled, 301).status == (0, "")
    filled.tick(20 * MAX_STALL_S)
    assert len(join(read_rest(filled, stream))[0]) == 300


def test_stream_does_not_wait_behind_a_call_that_waits_for_room(filled: Bench) -> None:
    """There it would hold its history without a limit, because it would not count as stalled."""
    request = pb.RangeRequest(key=b"k", range_end=b"l")
    waiting, other = FakeCall(), FakeCall()
    waiting.has_room = lambda is_large: False
    waiting.wait_for_room = lambda callback: None
    for call in (waiting, other):
        filled.services.methods[b"/etcdserverpb.KV/Range"].handler(call, request.SerializeToString())
    assert start_stream(filled, request).call.status == (0, "")
    assert waiting.status is None


def test_cancelled_stream_holds_nothing_back(filled: Bench) -> None:
    start_stalled(filled).handler.on_cancel()
    assert compact_physically(filled, 302).status == (0, "")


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
