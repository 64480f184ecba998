"""The work that many watchers cause in one turn is limited, and the order of each watcher's responses is kept."""

from __future__ import annotations

import pytest

from kvcluster import pb
from kvcluster.rpc.watch import STEP_WATCHERS, TURN_WATCHERS
from kvcluster.watch import WatcherState
from kvcluster.watch.fanout import DELIVERY_COST
from tests.helpers.call_counter import calls_of

from .conftest import Bench, FakeCall, Stream

TURN_DELIVERIES = 64
PROGRESS = pb.WatchRequest(progress_request=pb.WatchProgressRequest()).SerializeToString()


@pytest.fixture
def bench() -> Bench:
    return Bench(turn_cost=TURN_DELIVERIES * DELIVERY_COST, progress_interval_s=1)


def open_streams(bench: Bench, count: int, watchers: int, *, overlap: bool = False, **fields) -> list[Stream]:
    """Every watcher matches the key "m". With `overlap`, each has a range of its own."""
    streams = [bench.watch() for _ in range(count)]
    for number in range(count * watchers):
        create = pb.WatchCreateRequest(key=b"a%06d" % (number * overlap), range_end=b"z", **fields)
        streams[number % count].handler.on_message(pb.WatchRequest(create_request=create).SerializeToString())
    for stream in streams:
        stream.call.sent.clear()
    return streams


def apply_put(bench: Bench) -> None:
    """Puts "m", without the work of later turns."""
    call = FakeCall()
    bench.services.methods[b"/etcdserverpb.KV/Put"].handler(call, pb.PutRequest(key=b"m").SerializeToString())
    bench.turn(background=False)
    assert call.status == (0, "")


def count_sent(streams: list[Stream]) -> int:
    return sum(len(stream.call.sent) for stream in streams)


def revisions_of(stream: Stream, watch_id: int) -> list[int]:
    responses = [response for response in stream.responses() if response.watch_id == watch_id]
    return [event.kv.mod_revision for response in responses for event in response.events]


@pytest.mark.parametrize("overlap", [False, True])
def test_one_event_reaches_its_watchers_over_several_turns(bench: Bench, overlap: bool):
    streams = open_streams(bench, 20, 50, overlap=overlap)
    turns = [calls_of(lambda: apply_put(bench), "kvcluster.watch", "kvcluster.rpc.watch")]
    while bench.member.hub.is_lagging:
        turns.append(calls_of(bench.member.background, "kvcluster.watch", "kvcluster.rpc.watch"))
    assert max(names.count("deliver") for names in turns) <= 1.25 * TURN_DELIVERIES
    assert max(map(len, turns)) < 7 * TURN_DELIVERIES
    assert count_sent(streams) == bench.member.hub.event_count == 1000


def test_revisions_that_are_written_during_a_delivery_share_the_next_one(bench: Bench):
    [stream] = open_streams(bench, 1, 300)
    for _ in range(5):
        apply_put(bench)
    late = pb.WatchRequest(create_request=pb.WatchCreateRequest(key=b"a000000", range_end=b"z"))
    stream.handler.on_message(late.SerializeToString())
    apply_put(bench)
    bench.turn()
    sent = list(stream.call.sent)
    assert len(sent) == 2 * 300 + 2
    assert revisions_of(stream, 299) == [2, 3, 4, 5, 6, 7]
    stream.call.sent = sent
    assert revisions_of(stream, 300) == [7]


def test_progress_waits_for_the_events_of_a_lagging_hub(bench: Bench):
    [stream] = open_streams(bench, 1, 300)
    apply_put(bench)
    stream.handler.on_message(PROGRESS)
    bench.turn()
    *events, progress = stream.responses()
    assert [len(response.events) for response in events] == [1] * 300
    assert (progress.watch_id, progress.header.revision) == (-1, 2)


def write_without_a_pause(bench: Bench, turns: int) -> None:
    for _ in range(turns):
        apply_put(bench)
        bench.member.background()
        assert bench.member.hub.is_lagging


@pytest.mark.parametrize("key", [b"m", b"quiet"])
def test_progress_is_reported_although_the_hub_never_stops_lagging(bench: Bench, key: bytes):
    open_streams(bench, 1, 600)
    stream = bench.watch()
    stream.handler.on_message(pb.WatchRequest(create_request=pb.WatchCreateRequest(key=key)).SerializeToString())
    for _ in range(3):
        write_without_a_pause(bench, 3)
        requested_revision = bench.member.hub.revision
        stream.handler.on_message(PROGRESS)
        write_without_a_pause(bench, 25)
        responses = stream.responses()
        [progress] = [response for response in responses if response.watch_id == -1]
        assert progress.header.revision >= requested_revision
        position = responses.index(progress)
        assert all(
            event.kv.mod_revision <= progress.header.revision for r in responses[:position] for event in r.events
        )
        assert all(event.kv.mod_revision > progress.header.revision for r in responses[position:] for event in r.events)


def test_progress_is_not_below_the_creation_of_a_watcher_that_came_during_the_lag(bench: Bench):
    [stream] = open_streams(bench, 1, 600)
    apply_put(bench)
    stream.handler.on_message(PROGRESS)
    apply_put(bench)
    stream.handler.on_message(pb.WatchRequest(create_request=pb.WatchCreateRequest(key=b"m")).SerializeToString())
    bench.turn()
    assert [response.header.revision for response in stream.responses() if response.watch_id == -1] == [3]


def test_periodic_notifications_arrive_although_the_hub_never_stops_lagging(bench: Bench):
    open_streams(bench, 1, 600)
    stream = bench.watch()
    create = pb.WatchCreateRequest(key=b"quiet", progress_notify=True)
    stream.handler.on_message(pb.WatchRequest(create_request=create).SerializeToString())
    for _ in range(2):
        write_without_a_pause(bench, 3)
        stream.call.sent.clear()
        bench.member.advance_lease_clock(10)
        bench.services.follow_lease_clock()
        write_without_a_pause(bench, 25)
        assert len(stream.responses()) == 1


def test_periodic_notifications_share_a_budget_and_overtake_no_event(bench: Bench):
    streams = open_streams(bench, 10, 300, progress_notify=True)
    bench.member.advance_lease_clock(10)
    bench.services.follow_lease_clock()
    assert 0 < count_sent(streams) < TURN_WATCHERS + STEP_WATCHERS
    apply_put(bench)
    bench.turn()
    for stream in streams:
        served = set()
        for response in stream.responses():
            assert response.events or response.header.revision == 1 or response.watch_id in served
            if response.events:
                served.add(response.watch_id)
        assert len(served) == 300


def test_requests_for_progress_and_counts_visit_no_watcher(bench: Bench):
    [stream] = open_streams(bench, 1, 300, overlap=True)
    assert len(calls_of(lambda: stream.handler.on_message(PROGRESS))) < 20
    assert len(stream.responses()) == 1
    assert len(calls_of(lambda: bench.member.hub.count(WatcherState.UNSYNCED))) == 1
