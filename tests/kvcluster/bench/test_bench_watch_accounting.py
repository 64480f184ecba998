"""Watch benchmark accounting: lost, duplicate, reordered and late events, and the cost of counting a delivery."""

from __future__ import annotations

import json

import pytest

from kvcluster import pb
from kvcluster.bench import WatchResult
from kvcluster.bench.recorder import Recorder
from kvcluster.bench.watching.batch import BatchCache
from kvcluster.bench.watching.deliveries import MAX_SAMPLED_REVISIONS, Deliveries, Watchers
from kvcluster.bench.watching.metrics import merge, reader_partial_result
from kvcluster.bench.watching.payload import batch_from_response, make_receiver, parse_body
from kvcluster.bench.watching.selection import KeySelection
from kvcluster.bench.watching.value_header import decode_header, encode_value, format_header, parse_header
from tests.call_counter import CountedCalls

pytestmark = pytest.mark.integration

MS = 1_000_000
HEADER = pb.ResponseHeader(cluster_id=2**63 + 5, member_id=2**63 + 9, revision=4711, raft_term=2)


def response(watch_id: int, *revisions: int, key: bytes = b"bench/0", written_ns: int = 0) -> bytes:
    events = [
        pb.Event(kv=pb.KeyValue(key=key, mod_revision=revision, value=encode_value(written_ns, revision, 16)))
        for revision in revisions
    ]
    return pb.WatchResponse(header=HEADER, watch_id=watch_id, events=events).SerializeToString()


class Reader:
    """Receives the responses of one watch stream. `fallbacks` collects those that the fast path leaves to protobuf."""

    def __init__(self, watchers: int = 3) -> None:
        selection = KeySelection(b"bench/", "prefix", 1, 1)
        self.now_ns = 1
        self.recorder = Recorder()
        self.deliveries = Deliveries(self.recorder, lambda: self.now_ns)
        self.watchers = Watchers(watchers, lambda number: selection.selects(number - 1))
        self.cache = BatchCache(lambda body: self.deliveries.register_batch(parse_body(body)))
        self.fallbacks: list[bytes] = []
        self.receive = make_receiver(self.cache, self.deliveries, self.watchers, self.fallbacks.append)

    def turn(self, now_ns: int, *payloads: bytes) -> None:
        """Receives responses in one turn of the event loop, at this time."""
        self.now_ns = now_ns
        for payload in payloads:
            self.receive(payload)
        self.deliveries.end_turn()


def counters(deliveries: Deliveries) -> tuple[int, int, int]:
    """Returns the counts of (events, duplicates, out-of-order events)."""
    return deliveries.events, deliveries.duplicates, deliveries.out_of_order


def test_events_for_all_watchers_are_parsed_once():
    reader = Reader(watchers=300)
    watchers = range(1, 301)  # ids of one byte and of two
    reader.turn(5 * MS, *(response(watcher, *revisions) for revisions in ((2,), (3, 4, 5)) for watcher in watchers))
    assert reader.cache.parses == 2
    assert counters(reader.deliveries) == (1200, 0, 0)
    assert reader.watchers.counts[1:] == [4] * 300
    assert reader.deliveries.responses == 600
    assert reader.recorder.counts == {5000: 1200}
    assert reader.fallbacks == []


def test_batch_cache_evicts_the_oldest_entries():
    parsed: list[bytes] = []

    def parse(body: bytes):
        parsed.append(body)
        return parse_body(body)

    cache = BatchCache(parse, max_entries=2)
    bodies = [response(1, revision)[len(response(1)) :] for revision in range(2, 8)]
    for body in bodies:
        assert cache.find(body) is cache.find(body)
    cache.find(bodies[0])
    assert parsed == [*bodies, bodies[0]]


def test_other_responses_are_passed_on_to_protobuf():
    reader = Reader()
    fallbacks = [
        b"",
        b"\x0a",
        response(0, 2),  # watch id 0 is not encoded
        response(9, 2),  # an unknown watch id
        response(20_000, 2),
        response(1)[len(HEADER.SerializeToString()) + 2 :],  # no header
        pb.WatchResponse(header=HEADER, watch_id=1, created=True).SerializeToString(),
        pb.WatchResponse(header=HEADER, watch_id=1, canceled=True, compact_revision=7).SerializeToString(),
        pb.WatchResponse(header=HEADER, watch_id=1).SerializeToString(),  # progress
        response(1, 2) + b"\x28\x07",  # an additional field
        response(1, 2)[:-1],
        b"\x0a\x81\x01" + b"\x10" * 200,
    ]
    for payload in fallbacks:
        reader.receive(payload)
    assert reader.fallbacks == fallbacks
    reader.deliveries.end_turn()
    assert counters(reader.deliveries) == (0, 0, 0)


def test_events_of_other_writers_are_not_counted():
    reader = Reader()
    foreign = pb.Event(kv=pb.KeyValue(key=b"bench/0", mod_revision=5, value=b"short"))
    deleted = pb.Event(type=1, kv=pb.KeyValue(key=b"bench/0", mod_revision=6))
    reader.receive(response(1, 4) + pb.WatchResponse(events=[foreign, deleted]).SerializeToString())
    reader.receive(pb.WatchResponse(header=HEADER, watch_id=1, events=[foreign]).SerializeToString())
    reader.deliveries.end_turn()
    assert counters(reader.deliveries) == (1, 0, 0)


def test_repeated_event_is_a_duplicate():
    reader = Reader()
    for revisions in ((2,), (3,), (3,), (2, 3), (4,)):
        reader.receive(response(1, *revisions))
    reader.deliveries.end_turn()
    assert counters(reader.deliveries)[1:] == (3, 0)
    assert reader.watchers.counts[1] == 3


def test_event_that_fills_a_gap_is_out_of_order():
    reader = Reader()
    for revisions in ((2,), (4,), (3,), (5, 8, 7), (7,)):
        reader.receive(response(1, *revisions))
    reader.deliveries.end_turn()
    assert counters(reader.deliveries)[1:] == (1, 2)
    assert reader.watchers.counts[1] == 6


def test_gap_is_detected_by_the_events_of_other_watchers():
    reader = Reader()
    for revision in (2, 3, 4):
        reader.receive(response(2, revision))
    for revision in (2, 4, 3):
        reader.receive(response(1, revision))
    reader.deliveries.end_turn()
    assert counters(reader.deliveries)[1:] == (0, 1)


def test_lag_is_the_distance_to_the_newest_revision_of_any_watcher():
    reader = Reader()
    reader.receive(response(1, 2))
    reader.receive(response(2, 2))
    reader.receive(response(1, 3, 4, 5))
    reader.deliveries.end_turn()
    assert reader.deliveries.lags == {3: 2, 0: 1}


def test_skew_is_the_time_between_first_and_last_delivery_in_all_processes():
    here, there = Reader(), Reader()
    here.turn(1 * MS, response(1, 2))
    here.turn(3 * MS, response(2, 2))
    there.turn(9 * MS, response(1, 2))
    there.turn(20 * MS, response(1, 3))  # only one watcher, so no skew
    block = merge([reader_partial_result(here.deliveries), reader_partial_result(there.deliveries)])
    assert block.skew_ms.to_json() == {"p50": 8.0, "p99": 8.0, "max": 8.0}


def test_number_of_skew_samples_is_limited():
    reader = Reader()
    for revision in range(2, 4 * MAX_SAMPLED_REVISIONS):
        reader.turn(revision, response(1, revision), response(2, revision))
    assert MAX_SAMPLED_REVISIONS / 2 <= len(reader.deliveries.spreads) <= MAX_SAMPLED_REVISIONS
    assert all(count == 2 for _, _, count in reader.deliveries.spreads.values())


def test_results_of_the_workers_are_merged():
    reader = Reader()
    reader.turn(4_000 * MS, *(response(watcher, 2, 3) for watcher in (1, 2, 3)))
    partial_result = {**reader_partial_result(reader.deliveries), "watchers": 3, "streams": 1, "expected": 6, "lost": 0}
    writer = {"puts": 2, "sent": 2, "first_put_ns": 2_000 * MS, "writing_s": 1.0}
    block = merge(json.loads(json.dumps([partial_result, partial_result, writer])))
    assert block == WatchResult.from_json({
        "sent": 2,
        "watchers": 6, "streams": 2, "delivered": 12, "expected": 12, "lost": 0, "duplicates": 0, "out_of_order": 0,
        "puts": 2, "puts_per_s": 2.0, "fan_out": 6.0, "events_per_response": 2.0, "delivering_s": 2.0,
        "skew_ms": {"p50": 0.0, "p99": 0.0, "max": 0.0}, "lag_revisions": {"p50": 0, "p99": 0, "max": 0},
        "compacted": 0, "compacted_events": 0, "scenario": None,
    })  # fmt: skip


def test_metrics_without_any_delivery_are_zero():
    block = merge([reader_partial_result(Reader().deliveries)])
    assert block["fan_out"] == block["events_per_response"] == block["puts_per_s"] == block["delivering_s"] == 0


def test_expected_events_are_computed_from_the_puts():
    for watched, counts in {"prefix": [9, 9, 9], "key": [3, 2, 2], "overlapping": [5, 4, 4]}.items():
        selection = KeySelection(b"bench/", watched, 4, 8)
        expect = selection.expected(10, failed=[1])  # of the four keys: 3, 2, 2, 2
        assert [expect(watcher) for watcher in (0, 1, 2)] == counts
        written = [selection.key(put) for put in range(10) if put != 1]
        for watcher in range(8):
            assert expect(watcher) == sum(map(selection.selects(watcher), written))


def test_selection_of_keys_and_ranges():
    assert KeySelection(b"bench/", "prefix", 4, 2).watch(3) == (b"bench/", b"bench0")
    assert KeySelection(b"bench/", "key", 4, 2).watch(5) == (b"bench/01", b"")
    assert KeySelection(b"bench/", "overlapping", 4, 2).watch(2) == (b"bench/02", b"bench/03\0")
    assert KeySelection(b"bench/", "key", 1000, 2).key(999) == b"bench/999"


def test_time_stamps_in_values():
    assert decode_header(encode_value(12, 34, 256)) == (12, 34)
    assert len(encode_value(12, 34, 256)) == 256
    assert len(encode_value(12, 34, 8)) == 16
    assert decode_header(b"x" * 15) is None
    assert parse_header(format_header(12, 34)) == (12, 34)
    assert [parse_header(text) for text in ("", "x 1", "1", None)] == [None] * 4


def test_events_of_the_warm_up_are_remembered_but_not_measured():
    reader = Reader()
    reader.turn(1 * MS, response(1, 2), response(1, 2))
    reader.recorder.begin()
    reader.deliveries.begin()
    reader.turn(3 * MS, response(1, 2), response(1, 3))
    assert reader.watchers.counts[1] == 2
    assert counters(reader.deliveries) == (2, 2, 0)
    assert reader.deliveries.first_seen_ns == 3 * MS


def test_responses_parsed_by_protobuf_are_counted_equally():
    fast, slow = Reader(), Reader()
    payloads = [response(1, 2, 3), response(2, 2, 3), response(1, 3), response(1, 5), response(1, 4)]
    fast.turn(7 * MS, *payloads)
    slow.now_ns = 7 * MS
    for payload in payloads:
        message = pb.WatchResponse.FromString(payload)
        batch = slow.deliveries.register_batch(batch_from_response(message, 7))
        assert batch is not None
        slow.deliveries.deliver(slow.watchers, message.watch_id, batch)
    slow.deliveries.end_turn()
    assert counters(slow.deliveries) == counters(fast.deliveries) == (7, 1, 1)
    assert slow.recorder.counts == fast.recorder.counts


def test_counting_a_delivery_takes_one_function_call():
    """Only the first watcher of each batch needs more."""
    reader = Reader(watchers=1000)
    payloads = [response(watcher, 2, 3) for watcher in range(1, 1001)]
    with CountedCalls("kvcluster") as calls:
        for payload in payloads:
            reader.receive(payload)
    assert 1000 <= len(calls.names) <= 1020
