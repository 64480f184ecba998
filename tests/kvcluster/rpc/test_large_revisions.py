"""Many watchers of one large revision: they get exactly their events, and cost what is sent to them."""

from __future__ import annotations

import tracemalloc
from collections.abc import Iterator
from itertools import batched
from random import Random
from typing import Any

import pytest

from kvcluster import pb
from kvcluster.mvcc import records
from kvcluster.version import build_version
from kvcluster.wire import HIGH_WATER_BYTES
from tests.helpers.repetitions import slow_after

from .conftest import Bench, FakeCall, Stream

REVISION_BYTES = 2_000_000
MAX_ENCODED_PER_SENT_BYTE = 1.0
MAX_HELD_BYTES = 3 * REVISION_BYTES
"""The memory for watchers that do not read: the events with and without prev_kv, and the new records of the store."""
MAX_HELD_BYTES_PER_STREAM = 2 * HIGH_WATER_BYTES
"""What a stream does not share with others: the chunks at the two ends of its range."""
HOLD_TICKS = 100
"""Ten seconds."""

NOPUT, NODELETE = pb.WatchCreateRequest.NOPUT, pb.WatchCreateRequest.NODELETE


class BufferedCall(FakeCall):
    """A call whose responses stay in its buffer until `read`. Like the real transport, it does not copy them."""

    def __init__(self) -> None:
        super().__init__()
        self.messages: list[tuple[bytes, ...]] = []
        self.sent_bytes = 0

    def send(self, *chunks: bytes) -> None:
        self.messages.append(chunks)
        self.buffered_bytes += sum(map(len, chunks))
        self.sent_bytes += sum(map(len, chunks))


class SlowStream(Stream):
    """A watch stream whose client reads only when the test says so."""

    call: BufferedCall

    def __init__(self, bench: Bench) -> None:
        self._bench = bench
        self.call = BufferedCall()
        self.handler = bench.services.methods[b"/etcdserverpb.Watch/Watch"].handler(self.call)

    def responses(self) -> list[Any]:
        return []

    def read(self) -> Iterator[pb.WatchResponse]:
        """Yields responses until the server has nothing more to send."""
        while self.call.messages:
            messages, self.call.messages = self.call.messages, []
            for chunks in messages:
                yield pb.WatchResponse.FromString(b"".join(chunks))
            self.call.buffered_bytes = 0
            self.handler.on_drain()
            self._bench.turn()


def key_of(number: int) -> bytes:
    return b"k%05d" % number


def put_all(bench: Bench, numbers: list[int], value: bytes, lease: int = 0) -> None:
    puts = [{"request_put": {"key": key_of(number), "value": value, "lease": lease}} for number in numbers]
    nested = [
        {"request_txn": {"success": some_puts}} for some_puts in batched(puts, 100, strict=False)
    ]  # beyond --max-txn-ops
    assert isinstance(bench.call("KV/Txn", pb.TxnRequest(success=nested)), pb.TxnResponse)


def fill(key_count: int) -> Bench:
    """Returns a member whose keys have the lease 7, and REVISION_BYTES of values together."""
    bench = Bench(max_request_bytes=2 * REVISION_BYTES)
    bench.call("Lease/LeaseGrant", pb.LeaseGrantRequest(ID=7, TTL=1000))
    put_all(bench, list(range(key_count)), bytes(REVISION_BYTES // key_count), lease=7)
    return bench


def delete_all(bench: Bench) -> None:
    bench.call("KV/DeleteRange", pb.DeleteRangeRequest(key=b"k", range_end=b"l"))


def put_and_compact(bench: Bench) -> FakeCall:
    """Puts the first key and one that nobody watches, and starts a physical compaction. All three are applied in one turn."""
    methods = bench.services.methods
    for key in (key_of(0), b"a"):
        methods[b"/etcdserverpb.KV/Put"].handler(FakeCall(), pb.PutRequest(key=key).SerializeToString())
    request = pb.CompactionRequest(revision=bench.member.store.revision + 2, physical=True)
    return bench.start("KV/Compact", request.SerializeToString())


def draw_range(random: Random, overlap: str, number: int, watcher_count: int, key_count: int) -> range:
    if overlap == "disjoint":
        return range(number * key_count // watcher_count, (number + 1) * key_count // watcher_count)
    if overlap == "equal":
        return range(key_count)
    if overlap == "nested":
        return range(number, key_count + number)
    start = random.randrange(key_count)
    return range(start, start + random.choice([1, key_count // 10, key_count]))


@pytest.mark.integration
@pytest.mark.parametrize("seed", slow_after(16, range(200)))
def test_watchers_get_their_events_despite_a_compaction_and_cost_what_is_sent(
    seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    random = Random(seed)
    overlap = ["disjoint", "equal", "nested", "random"][seed % 4]
    write = ["delete", "revoke", "puts", "delete"][seed // 4 % 4]
    key_count = random.choice([100, 600])  # a hundred events are few, but have many bytes
    watcher_count = random.choice([2, 12, 40])
    bench = fill(key_count)
    streams = [SlowStream(bench) for _ in range(random.choice([1, 1, 3, watcher_count]))]

    # The oracle: (key, whether it is deleted, the size of the previous value) for each event that a watcher must get.
    expected: dict[int, list[tuple[bytes, bool, int]]] = {}
    is_delete = write != "puts"
    order = list(range(key_count))
    if write == "puts":
        order = order[key_count // 3 :] + order[: key_count // 3]  # events keep the order of the transaction
    for watch_id in range(1, watcher_count + 1):
        numbers = draw_range(random, overlap, watch_id - 1, watcher_count, key_count)
        prev_kv = random.random() < 0.8
        filters = random.choice([[], [], [], [], [NOPUT], [NODELETE]])
        streams[watch_id % len(streams)].create(
            key_of(numbers.start),
            key_of(numbers.stop) if len(numbers) > 1 else b"",
            watch_id=watch_id,
            prev_kv=prev_kv,
            filters=filters,
            fragment=random.random() < 0.3,
        )
        expected[watch_id] = []
        if (NODELETE if is_delete else NOPUT) not in filters:
            prev_bytes = REVISION_BYTES // key_count if prev_kv else 0
            expected[watch_id] += [(key_of(number), is_delete, prev_bytes) for number in order if number in numbers]
        if 0 in numbers and NOPUT not in filters:
            expected[watch_id].append((key_of(0), False, len(b"new") if prev_kv and not is_delete else 0))

    encoded_sizes: list[int] = []
    splice_event = records.splice_event

    def count_and_splice(*arguments: Any) -> bytes:
        wire = splice_event(*arguments)
        encoded_sizes.append(len(wire))
        return wire

    monkeypatch.setattr(records, "splice_event", count_and_splice)
    tracemalloc.start()
    try:
        if write == "delete":
            delete_all(bench)
        elif write == "revoke":
            bench.call("Lease/LeaseRevoke", pb.LeaseRevokeRequest(ID=7))
        else:
            put_all(bench, order, b"new")
        _, peak_bytes = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert peak_bytes <= MAX_HELD_BYTES + MAX_HELD_BYTES_PER_STREAM * (len(streams) - 1)
    assert sum(encoded_sizes) <= MAX_ENCODED_PER_SENT_BYTE * sum(stream.call.sent_bytes for stream in streams)

    compaction = put_and_compact(bench)
    received: dict[int, list[tuple[bytes, bool, int]]] = {watch_id: [] for watch_id in expected}
    for stream in streams:
        for response in stream.read():
            assert not response.canceled
            for event in response.events:
                is_deleted = event.type == pb.Event.DELETE
                received[response.watch_id].append((event.kv.key, is_deleted, len(event.prev_kv.value)))
    assert received == expected
    if any(expected.values()) and not build_version().endswith("compiled"):  # compiled code ignores the monkeypatch
        assert encoded_sizes, "the test no longer sees where events are encoded"
    assert sum(encoded_sizes) <= MAX_ENCODED_PER_SENT_BYTE * sum(stream.call.sent_bytes for stream in streams)
    assert compaction.status == (0, ""), "the watchers have caught up, but still hold back the compaction"
    bench.member.check_invariants()
    bench.member.hub.check_invariants()


@pytest.fixture
def bench() -> Bench:
    return fill(200)


@pytest.fixture
def stream(bench: Bench) -> SlowStream:
    """A stream with two watchers after a large delete. The first one has filled the buffer, and the second one is held."""
    stream = SlowStream(bench)
    for watch_id in (1, 2):
        stream.create(b"k", b"l", prev_kv=True, watch_id=watch_id)
    list(stream.read())
    delete_all(bench)
    return stream


def test_a_client_that_does_not_read_holds_back_a_compaction_for_ten_seconds(bench: Bench, stream: SlowStream) -> None:
    compaction = put_and_compact(bench)
    bench.tick(HOLD_TICKS - 1)
    assert compaction.status is None
    bench.tick()
    assert compaction.status == (0, "")
    assert [response.watch_id for response in stream.read() if response.compact_revision] == [2, 1]


def test_a_watcher_whose_hold_has_ended_reads_the_history(bench: Bench, stream: SlowStream) -> None:
    bench.tick(HOLD_TICKS)
    assert [(response.watch_id, len(response.events)) for response in stream.read()] == [(1, 200), (2, 200)]


def test_cancelling_the_held_watchers_ends_their_hold(bench: Bench, stream: SlowStream) -> None:
    compaction = put_and_compact(bench)
    stream.cancel(1)
    assert compaction.status is None
    stream.cancel(2)
    assert compaction.status == (0, "")
    assert [response.canceled for response in stream.read() if response.watch_id == 2] == [True]


def test_closing_a_stream_ends_its_hold(bench: Bench, stream: SlowStream) -> None:
    compaction = put_and_compact(bench)
    stream.handler.on_cancel()
    bench.turn()
    assert compaction.status == (0, "")


def test_a_new_watcher_does_not_see_what_a_hold_keeps(bench: Bench, stream: SlowStream) -> None:
    revision = bench.member.store.revision
    put_and_compact(bench)
    _created, canceled = bench.watch().create(b"k", b"l", start_revision=revision)
    assert canceled.compact_revision == revision + 2


def test_a_progress_request_is_answered_after_the_events_of_held_watchers(bench: Bench, stream: SlowStream) -> None:
    stream.progress()
    bench.tick()
    assert [response.watch_id for response in stream.read()] == [1, 2]
    bench.tick(2)
    assert [(response.watch_id, response.header.revision) for response in stream.read()] == [
        (-1, bench.member.store.revision)
    ]


def test_all_of_many_watchers_on_a_stream_are_resumed(bench: Bench) -> None:
    stream = SlowStream(bench)
    stream.create(b"k", b"l", prev_kv=True)
    for _ in range(1200):
        stream.create(key_of(199))
    delete_all(bench)
    assert sum(len(response.events) for response in stream.read()) == 200 + 1200
