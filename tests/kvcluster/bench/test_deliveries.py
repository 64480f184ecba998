"""From the bytes of etcd's watch streams to the measurements: watch ids, the shared parsing, skew, and the cost."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest

from kvcluster import pb
from kvcluster.bench import DataSet, Model, Percentiles, Plan, Watchers
from kvcluster.bench.driver import DAMAGED, DELETE, FOREIGN, UPDATE, Deliveries, Watcher
from kvcluster.bench.engine import deliveries as deliveries_module
from kvcluster.bench.engine.results import GroupReport, WorkerReport, merge
from kvcluster.bench.etcd.codec import Codec
from kvcluster.bench.etcd.stream import StreamContext, WatchStream
from kvcluster.bench.measurements import HEALTHY_EVENTS
from kvcluster.bench.recorder import Recorder
from tests.helpers.call_counter import CountedCalls

MS = 1_000_000
HEADER = pb.ResponseHeader(cluster_id=2**63 + 5, member_id=2**63 + 9, revision=4711, raft_term=2)
CODEC = Codec(Plan(workload="watch", val_size=32, run_id="ab" * 8), Model(data=DataSet(keys=4), watchers=(Watchers(),)))


def response(watch_id: int, *revisions: int, **fields: Any) -> bytes:
    put = pb.PutRequest.FromString(CODEC.puts([0], [1])[0])
    events = [pb.Event(kv=pb.KeyValue(key=put.key, value=put.value, mod_revision=revision)) for revision in revisions]
    return pb.WatchResponse(header=HEADER, watch_id=watch_id, events=events, **fields).SerializeToString()


class Receiver:
    """One watch stream without a connection. The server has given its watchers the `ids`."""

    def __init__(self, ids: Any = (1, 2, 3), *, watched: Any = "prefix", is_confirmed: bool = True) -> None:
        self.now_ns = 1
        self.recorder = Recorder()
        self.deliveries = Deliveries(self.recorder, lambda: self.now_ns)
        self.requests: list[Any] = []
        selections = [range(4) if watched == "prefix" else range(number, number + 1) for number in range(len(ids))]
        self.watchers = [Watcher(number, keys, self.deliveries) for number, keys in enumerate(selections)]
        context = StreamContext(
            group=Watchers(watched=watched), codec=CODEC, deliveries=self.deliveries, on_confirmed=list, on_error=print
        )
        WatchStream(context, self, self.watchers, print)
        if is_confirmed:
            self.turn(1, *(response(watch_id, created=True) for watch_id in ids))

    def open_stream(self, path: str, on_message: Any, on_end: Any) -> Any:
        self.receive = on_message
        return SimpleNamespace(send=lambda data: self.requests.append(pb.WatchRequest.FromString(data)))

    def turn(self, now_ns: int, *payloads: bytes) -> None:
        self.now_ns = now_ns
        for payload in payloads:
            self.receive(payload)
        self.deliveries.end_turn()

    def report(self) -> WorkerReport:
        deliveries = self.deliveries
        group = GroupReport(
            name="group", watchers=len(self.watchers), streams=1, delivered=deliveries.events, spreads=deliveries.spreads,
            responses=deliveries.responses, last_seen_ns=deliveries.last_seen_ns, is_checked=False,
        )  # fmt: skip
        return WorkerReport(group=group)


def test_events_for_all_watchers_are_parsed_once():
    ids = [*range(299), 2**40]  # an id that is not encoded, and ids of one, two and six bytes
    receiver = Receiver(ids)
    receiver.turn(5 * MS + 1, *(response(watch_id, *revisions) for revisions in ((2,), (3, 4, 5)) for watch_id in ids))
    deliveries = receiver.deliveries
    assert (deliveries.parses, deliveries.events, deliveries.responses, len(deliveries.tape)) == (2, 1200, 600, 4)
    assert {tuple(watcher.record()) for watcher in receiver.watchers} == {(0, 4)}
    assert receiver.recorder.series(HEALTHY_EVENTS).counts == {5000: 1200}


def test_a_delivery_takes_two_function_calls():
    """Only the first watcher of each batch needs more."""
    receiver = Receiver(range(100))
    payloads = [response(watch_id, 2, 3) for watch_id in range(100)]
    with CountedCalls("kvcluster") as calls:
        for payload in payloads:
            receiver.receive(payload)
    assert 200 <= len(calls.names) <= 220


def test_the_cache_evicts_the_oldest_entries(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(deliveries_module, "MAX_CACHE_ENTRIES", 2)
    receiver = Receiver()
    receiver.turn(1, *(response(1, revision) for revision in range(2, 8)), response(2, 6), response(2, 2))
    assert (receiver.deliveries.parses, len(receiver.deliveries.tape)) == (7, 6)


def test_different_requests_wait_for_the_confirmation_of_the_one_before():
    """Otherwise a server that reorders the confirmations would swap the ids."""
    receiver = Receiver(watched="key", is_confirmed=False)
    for count, watch_id in enumerate((70, 0, 5), 1):
        assert [request.create_request.watch_id for request in receiver.requests] == [0] * count
        receiver.turn(1, response(watch_id, created=True))
    receiver.turn(1, response(0, 9))
    assert [watcher.revision for watcher in receiver.watchers] == [0, 9, 0]
    assert len(Receiver(is_confirmed=False).requests) == 3


def test_responses_of_other_shapes_are_decoded_in_full():
    receiver = Receiver()
    without_header = response(1, 2)[len(HEADER.SerializeToString()) + 2 :]
    receiver.turn(1, without_header, response(2, 2) + b"\x28\x07", response(3, 2, fragment=True))
    assert [tuple(watcher.record()) for watcher in receiver.watchers] == [(0, 1)] * 3
    receiver.turn(1, response(-1))
    assert [watcher.revision for watcher in receiver.watchers] == [HEADER.revision] * 3
    assert receiver.deliveries.strays == 0
    receiver.turn(1, b"\x0a", response(1, 3)[:-1], response(9, 3), response(9, created=True))
    assert receiver.deliveries.strays == 4


def test_values_tell_our_writes_from_damaged_and_foreign_ones():
    put = pb.PutRequest.FromString(CODEC.puts([3], [12])[0])
    assert (put.key, len(put.value)) == (b"bench/0000000003", 32)
    values = (put.value, put.value[:-1], put.value[:8] + bytes(24), b"")
    events = CODEC.convert([pb.Event(kv=pb.KeyValue(key=put.key, value=value)) for value in values])
    assert [event[3] for event in events] == [12, DAMAGED, FOREIGN, FOREIGN]


def test_an_empty_prev_kv_is_not_taken_for_an_absent_one():
    """Otherwise the checker would accept it in the event that creates a key, which must have no prev_kv."""
    put = pb.PutRequest.FromString(CODEC.puts([3], [12])[0])
    created = pb.KeyValue(key=put.key, value=put.value, create_revision=5, mod_revision=5, version=1)
    events = CODEC.convert([pb.Event(kv=created), pb.Event(kv=created, prev_kv=pb.KeyValue())])
    has_prev_kv = [previous_revision != 0 for _, _, _, _, previous_revision, *_ in events]
    assert has_prev_kv == [False, True]


def test_skew_is_the_time_between_first_and_last_delivery_in_all_processes():
    here, there = Receiver(), Receiver()
    here.turn(1 * MS, response(1, 2))
    here.turn(3 * MS, response(2, 2))
    there.turn(9 * MS, response(1, 2))
    there.turn(20 * MS, response(1, 3))  # only one watcher, so no skew
    assert merge([here.report(), there.report()]).skew_ms == Percentiles(p50=8, p99=8, max=8)


def test_number_of_skew_samples_is_limited(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(deliveries_module, "MAX_SAMPLED_REVISIONS", 20)
    receiver = Receiver()
    for revision in range(2, 100):
        receiver.turn(revision, response(1, revision), response(2, revision))
    assert 10 <= len(receiver.deliveries.spreads) <= 20
    assert all(count == 2 for _, _, count in receiver.deliveries.spreads.values())


def test_reports_of_the_workers_are_merged():
    receiver = Receiver()
    receiver.turn(4000 * MS, *(response(watch_id, 2, 3) for watch_id in (1, 2, 3)))
    writer = WorkerReport(begun_ns=2000 * MS, sent=1, puts=1, writing_s=1.0)
    watch = merge([receiver.report(), receiver.report(), writer, writer])
    assert (watch.watchers, watch.streams, watch.delivered, watch.expected, watch.sent) == (6, 2, 12, 12, 2)
    assert (watch.puts_per_s, watch.fan_out, watch.events_per_response, watch.delivering_s) == (2, 6, 2, 2)
    assert watch.scenario is None and "were not checked" in watch.unchecked
    empty = merge([Receiver().report()])
    assert empty.fan_out == empty.events_per_response == empty.puts_per_s == empty.delivering_s == 0


def test_events_without_a_latency_count_in_the_timeline():
    recorder = Recorder()
    deliveries = Deliveries(recorder, lambda: 5000)
    deliveries.preloaded_ns = 2000
    from_history, deletion = (1, 0, UPDATE, 1000, 0, 0, 0, 0), (2, 0, DELETE, FOREIGN, 0, 0, 0, 0)
    of_another_client, timed = (3, 1, UPDATE, FOREIGN, 0, 0, 0, 0), (4, 1, UPDATE, 3000, 0, 0, 0, 0)
    Watcher(0, range(2), deliveries).deliver(deliveries.register([from_history, deletion, of_another_client, timed], 0))
    deliveries.end_turn()
    recording = recorder.recording()
    assert ([row.ops for row in recording.rows], recording.operations) == ([3], 1)
    assert recorder.finished == 3, "the progress line shows this number as done"
