"""Watch and keep-alive streams: the responses to each request, slow clients, and how streams end."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest

from kvcluster import pb
from kvcluster.member import LeaseResponse
from kvcluster.member.leader_requests import LeaderRequests
from kvcluster.rpc.snapshot import MAX_STALL_S
from kvcluster.rpc.watch import TURN_WATCHERS
from kvcluster.server import describe_backup, extract_database
from kvcluster.wire import HIGH_WATER_BYTES

from .conftest import Bench

INTERNAL, UNAVAILABLE = 13, 14
COMPACTED = "etcdserver: mvcc: required revision has been compacted"
NOPUT, NODELETE = pb.WatchCreateRequest.NOPUT, pb.WatchCreateRequest.NODELETE


def keys(responses: list[Any]) -> list[tuple[int, bytes]]:
    return [(event.kv.mod_revision, event.kv.key) for response in responses for event in response.events]


def delete(bench: Bench, key: bytes) -> None:
    bench.call("KV/DeleteRange", pb.DeleteRangeRequest(key=key))


def compact(bench: Bench, revision: int) -> None:
    bench.call("KV/Compact", pb.CompactionRequest(revision=revision, physical=True))


def test_closed_streams_release_a_limited_number_of_watchers_per_turn(bench: Bench) -> None:
    streams = [bench.watch() for _ in range(5)]
    for stream in streams:
        for _ in range(TURN_WATCHERS // 2):
            stream.create(b"a")
    for stream in streams:
        stream.handler.on_cancel()
    assert len(bench.member.hub) == 1.5 * TURN_WATCHERS
    assert bench.member.background()
    assert len(bench.member.hub) == 0.5 * TURN_WATCHERS
    bench.put(b"a")  # is applied before the last step
    assert len(bench.member.hub) == 0
    assert not any(stream.responses() for stream in streams)


# ---- creating ----


def test_watch_ids_count_from_zero_and_skip_used_ones(bench: Bench) -> None:
    stream = bench.watch()
    ids = [stream.create(b"a", watch_id=id)[0].watch_id for id in (0, 2, 0, 0, -9, 0)]
    assert ids == [0, 2, 1, 3, -9, 4]


def test_created_response_has_the_revision_and_precedes_events(bench: Bench) -> None:
    bench.put(b"a")
    bench.put(b"b")
    created, *rest = bench.watch().create(b"a", b"c", start_revision=1)
    assert created.created and not created.canceled and created.header.revision == 3 and not created.events
    assert keys(rest) == [(2, b"a"), (3, b"b")] and rest[-1].header.revision == 3


@pytest.mark.parametrize(
    "fields, reason",
    [
        ({"key": b"b", "range_end": b"a"}, "mvcc: watcher range is empty"),
        ({"key": b"b", "range_end": b"b"}, "mvcc: watcher range is empty"),
        ({"key": b"b", "start_revision": -1}, COMPACTED),
        ({"key": b"b", "watch_id": 7}, "mvcc: duplicate watch ID provided on the WatchStream"),
        ({"key": b"b", "range_end": b"a", "watch_id": 7}, "mvcc: watcher range is empty"),
    ],
)
def test_rejected_watch_has_id_minus_one_and_leaves_the_stream_open(bench: Bench, fields: Any, reason: str) -> None:
    stream = bench.watch()
    stream.create(b"a", watch_id=7)
    (rejected,) = stream.create(**fields)
    assert (rejected.watch_id, rejected.created, rejected.canceled, rejected.cancel_reason) == (-1, True, True, reason)
    assert rejected.compact_revision == 0 and rejected.header.revision == 1
    assert stream.create(b"c")[0].watch_id == 0
    bench.put(b"a")
    bench.put(b"b")
    assert keys(stream.responses()) == [(2, b"a")] and len(bench.member.hub) == 2


def test_empty_key_means_the_first_key(bench: Bench) -> None:
    stream = bench.watch()
    stream.create(b"", b"\0")
    bench.put(b"\0")
    bench.put(b"z")
    assert keys(stream.responses()) == [(2, b"\0"), (3, b"z")]


def test_watch_from_a_future_revision_skips_earlier_events(bench: Bench) -> None:
    stream = bench.watch()
    stream.create(b"a", start_revision=4, progress_notify=True)
    for _ in range(4):
        bench.put(b"a")
    assert keys(stream.responses()) == [(4, b"a"), (5, b"a")]


def test_watch_from_a_compacted_revision_is_created_then_cancelled(bench: Bench) -> None:
    for _ in range(4):
        bench.put(b"a")
    compact(bench, 4)
    stream = bench.watch()
    created, canceled = stream.create(b"a", start_revision=3, watch_id=5)
    assert created.created and not created.canceled and created.compact_revision == 0
    assert canceled.canceled and canceled.compact_revision == 4 and canceled.cancel_reason == ""
    assert canceled.header.revision == 0 and canceled.header.member_id == 1 and canceled.watch_id == 5
    assert stream.create(b"a", watch_id=5)[0].watch_id == -1  # the id stays in use until the client cancels the watch
    assert [response.canceled for response in stream.cancel(5)] == [True]
    assert stream.create(b"a", watch_id=5)[0].watch_id == 5
    assert keys(stream.create(b"a", start_revision=4)) == [(4, b"a"), (5, b"a")]


# ---- events ----


def test_each_revision_is_one_response_with_its_events_in_order(bench: Bench) -> None:
    stream = bench.watch()
    stream.create(b"\0", b"\0")
    put = [pb.RequestOp(request_put=pb.PutRequest(key=key)) for key in (b"z", b"a", b"m")]
    bench.call("KV/Txn", pb.TxnRequest(success=put))
    bench.put(b"q")
    first, second = stream.responses()
    assert keys([first]) == [(2, b"z"), (2, b"a"), (2, b"m")] and first.header.revision == 2
    assert keys([second]) == [(3, b"q")] and second.header.revision == 3 and second.header.raft_term


def test_watch_filters_and_prev_kv(bench: Bench) -> None:
    stream = bench.watch()
    for filters in ([NOPUT], [NODELETE], [NOPUT, NODELETE], []):
        stream.create(b"a", filters=filters, prev_kv=True)
    bench.put(b"a", b"1")
    bench.put(b"a", b"2")
    delete(bench, b"a")
    events: dict[int, list[tuple[int, bytes]]] = {}
    for response in stream.responses():
        for event in response.events:
            events.setdefault(response.watch_id, []).append((event.type, event.prev_kv.value))
    assert events == {0: [(1, b"2")], 1: [(0, b""), (0, b"1")], 3: [(0, b""), (0, b"1"), (1, b"2")]}


def test_each_watcher_of_a_key_gets_the_event_with_its_own_id(bench: Bench) -> None:
    stream = bench.watch()
    for id in (0, 1, 300, -5):
        stream.create(b"a", watch_id=id)
    bench.put(b"a")
    assert sorted(response.watch_id for response in stream.responses()) == [-5, 0, 1, 300]


def test_cancelled_watch_gets_no_more_events(bench: Bench) -> None:
    stream = bench.watch()
    stream.create(b"a")
    (canceled,) = stream.cancel(0)
    assert canceled.canceled and canceled.watch_id == 0 and not canceled.cancel_reason and canceled.header.revision == 1
    assert stream.cancel(0) == [] and stream.cancel(77) == []
    bench.put(b"a")
    assert stream.responses() == [] and len(bench.member.hub) == 0


def test_fragments_are_consecutive_and_contain_all_events() -> None:
    bench = Bench(max_request_bytes=2000)
    bench.services.watch.max_response_bytes = 1000
    stream = bench.watch()
    stream.create(b"\0", b"\0", fragment=True, watch_id=4)
    stream.create(b"\0", b"\0", watch_id=5)
    put = [pb.RequestOp(request_put=pb.PutRequest(key=b"%d" % n, value=b"x" * 200)) for n in range(9)]
    bench.call("KV/Txn", pb.TxnRequest(success=put[:8]))
    responses = stream.responses()
    parts = [response for response in responses if response.watch_id == 4]
    (whole,) = [response for response in responses if response.watch_id == 5]
    at = responses.index(parts[0])
    assert responses[at : at + len(parts)] == parts
    assert [part.fragment for part in parts] == [True] * (len(parts) - 1) + [False] and len(parts) > 1
    assert [event for part in parts for event in part.events] == list(whole.events)
    assert not whole.fragment and all(part.header == whole.header for part in parts)
    bench.put(b"big", b"x" * 1500)
    assert [response.fragment for response in stream.responses()] == [False, False]


# ---- progress ----


def test_requested_progress_is_sent_only_if_all_watchers_are_synced(bench: Bench) -> None:
    stream = bench.watch()
    assert stream.progress() == []
    stream.create(b"a")
    bench.put(b"b")
    (progress,) = stream.progress()
    assert (progress.watch_id, progress.header.revision) == (-1, 2)
    assert not progress.events and not progress.created and not progress.canceled
    stream.create(b"a", start_revision=9)
    assert stream.progress() == []
    stream.cancel(1)
    assert len(stream.progress()) == 1


def test_progress_does_not_overtake_delayed_events(bench: Bench) -> None:
    stream = bench.watch()
    stream.create(b"a")
    stream.call.buffered_bytes = HIGH_WATER_BYTES + 1
    bench.put(b"a")
    assert stream.progress() == []
    stream.call.buffered_bytes = 0
    stream.handler.on_drain()
    bench.turn()
    assert keys(stream.responses()) == [(2, b"a")]
    assert [response.header.revision for response in stream.progress()] == [2]


def test_periodic_progress_is_sent_to_watchers_without_recent_events() -> None:
    bench = Bench(progress_interval_s=1.0)
    bench.tick()
    stream = bench.watch()
    stream.create(b"a", progress_notify=True)
    stream.create(b"b", progress_notify=True)
    stream.create(b"c")
    bench.tick(10)
    assert sorted((response.watch_id, response.header.revision) for response in stream.responses()) == [(0, 1), (1, 1)]
    bench.put(b"a")
    stream.responses()
    bench.tick(10)
    assert [(response.watch_id, response.header.revision) for response in stream.responses()] == [(1, 2)]
    bench.tick(10)
    assert len(stream.responses()) == 2


# ---- slow streams, ends ----


def test_watch_that_cannot_send_an_event_ends_alone(bench: Bench, monkeypatch: pytest.MonkeyPatch) -> None:
    errors: list[Exception] = []
    bench.member.on_bug = errors.append
    broken, good = bench.watch(), bench.watch()
    for stream in (broken, good):
        stream.create(b"k")
    monkeypatch.setattr(broken.call, "send", lambda: None)  # raises a TypeError, because there are arguments
    bench.put(b"k")
    assert broken.call.status == (INTERNAL, "internal error: TypeError")
    assert [type(error) for error in errors] == [TypeError]
    (response,) = good.responses()
    assert [event.kv.key for event in response.events] == [b"k"]
    assert len(bench.member.hub) == 1


def test_slow_client_gets_all_events_later(bench: Bench) -> None:
    slow, other = bench.watch(), bench.watch()
    slow.create(b"\0", b"\0")
    other.create(b"\0", b"\0")
    bench.put(b"k1")
    slow.call.buffered_bytes = HIGH_WATER_BYTES + 1
    for number in range(2, 30):
        bench.put(b"k%d" % number)
    assert keys(slow.responses()) == [(2, b"k1")] and len(keys(other.responses())) == 29
    slow.call.buffered_bytes = 0
    slow.handler.on_drain()
    bench.turn()
    bench.put(b"last")
    assert [revision for revision, _ in keys(slow.responses())] == list(range(3, 32))


def test_watch_of_a_slow_client_is_cancelled_if_its_events_are_compacted(bench: Bench) -> None:
    stream = bench.watch()
    stream.create(b"a")
    stream.call.buffered_bytes = HIGH_WATER_BYTES + 1
    for _ in range(5):
        bench.put(b"a")
    compact(bench, 5)
    stream.call.buffered_bytes = 0
    stream.handler.on_drain()
    bench.turn()
    (canceled,) = stream.responses()
    assert canceled.canceled and canceled.compact_revision == 5 and canceled.header.revision == 0


@pytest.mark.pure
def test_too_many_unread_responses_end_the_stream(bench: Bench, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("kvcluster.rpc.watch.MAX_UNREAD_RESPONSES", 10)
    reader, flood = bench.watch(), bench.watch()
    for _ in range(2):  # responses that the client has read do not count
        flood.call.buffered_bytes = HIGH_WATER_BYTES + 1
        for _ in range(5):
            flood.create(b"a")
            flood.create(b"b", b"a")
        assert flood.call.status is None
        flood.handler.on_drain()
    flood.call.buffered_bytes = HIGH_WATER_BYTES + 1
    for _ in range(10):
        assert len(flood.create(b"a")) == 1
    assert flood.create(b"a") == [] and flood.call.status == (2, "etcdserver: too many requests")
    assert len(bench.member.hub) == 0 and flood.create(b"a") == []
    reader.create(b"a")
    bench.put(b"a")
    assert keys(reader.responses()) == [(2, b"a")]


def test_progress_is_not_sent_while_the_buffer_is_full() -> None:
    bench = Bench(progress_interval_s=1.0)
    stream = bench.watch()
    stream.create(b"a", progress_notify=True)
    stream.call.buffered_bytes = HIGH_WATER_BYTES + 1
    assert stream.progress() == []
    bench.tick(20)
    assert stream.responses() == []
    stream.call.buffered_bytes = 0
    bench.tick(20)
    assert stream.responses() and stream.progress()


def test_watch_continues_after_half_close_and_ends_with_cancel(bench: Bench) -> None:
    stream = bench.watch()
    stream.create(b"a")
    stream.handler.on_half_close()
    bench.put(b"a")
    assert keys(stream.responses()) == [(2, b"a")] and stream.call.status is None
    stream.call.is_active = False
    stream.handler.on_cancel()
    assert len(bench.member.hub) == 0
    bench.put(b"a")
    assert stream.create(b"a") == [] and len(bench.member.hub) == 0


def test_request_that_is_not_protobuf_ends_only_its_stream(bench: Bench) -> None:
    bad, good = bench.watch(), bench.watch()
    bad.create(b"a")
    good.create(b"a")
    bad.send(b"\x0a\xff")
    assert bad.call.status[0] == INTERNAL
    assert bad.create(b"a") == [] and len(bench.member.hub) == 1
    bench.put(b"a")
    assert keys(good.responses()) == [(2, b"a")]
    alive = bench.keep_alive()
    alive.send(b"\x0a\xff")
    assert alive.call.status[0] == INTERNAL
    assert alive.send(pb.LeaseKeepAliveRequest(ID=1)) == []


def test_keep_alive_stream_that_ends_with_an_invalid_request_is_forgotten(bench: Bench) -> None:
    stream = bench.keep_alive({"hasleader": "true"})
    stream.send(b"\x0a\xff")
    assert not bench.services._lease._require_leader_streams


def test_streams_with_hasleader_fail_if_there_is_no_leader() -> None:
    lost = Bench(members=3, election_ticks=5)
    no_leader = (UNAVAILABLE, "etcdserver: no leader")
    observer = lost.stream("/v3electionpb.Election/Observe", pb.LeaderResponse, {"hasleader": "true"})
    observer.send(pb.LeaderRequest(name=b"election"))
    for stream in (lost.watch({"hasleader": "true"}), lost.keep_alive({"hasleader": "true"}), observer):
        assert stream.call.status == no_leader
    without_hasleader = lost.watch()
    without_hasleader.create(b"a")
    lost.tick(30)
    assert without_hasleader.call.status is None


def test_streams_with_hasleader_end_at_the_third_check_without_a_leader(bench: Bench) -> None:
    watch, renewals = bench.watch({"hasleader": "true"}), bench.keep_alive({"hasleader": "true"})
    without_hasleader = bench.keep_alive()
    watch.create(b"a")
    observer = bench.stream("/v3electionpb.Election/Observe", pb.LeaderResponse, {"hasleader": "true"})
    observer.send(pb.LeaderRequest(name=b"election"))
    bench.tick(45)
    bench.services._member = Leaderless(bench.member)
    bench.tick(24)  # the checks are at the ticks 50, 60 and 70
    assert watch.call.status is None and renewals.call.status is None and observer.call.status is None
    bench.tick()
    assert watch.call.status == renewals.call.status == observer.call.status == (UNAVAILABLE, "etcdserver: no leader")
    assert len(bench.member.hub) == 0 and without_hasleader.call.status is None


class Leaderless:
    """A member that has lost its leader."""

    leader = 0

    def __init__(self, member: Any) -> None:
        self._member = member

    def __getattr__(self, name: str) -> Any:
        return getattr(self._member, name)


# ---- keep-alive ----


def test_keep_alive_responses_come_in_order(bench: Bench) -> None:
    bench.call("Lease/LeaseGrant", pb.LeaseGrantRequest(ID=1, TTL=50))
    stream = bench.keep_alive()
    for id, ttl in ((1, 50), (2, 0), (1, 50)):
        (response,) = stream.send(pb.LeaseKeepAliveRequest(ID=id))
        assert [id, ttl] == [response.ID, response.TTL] and response.header.revision == 1
    stream.handler.on_half_close()
    assert stream.call.status == (0, "")


@pytest.mark.pure
def test_renewals_on_one_stream_go_to_the_leader_in_batches(bench: Bench, monkeypatch: pytest.MonkeyPatch) -> None:
    """A client may renew hundreds of leases on a stream, and each response from the leader takes as long as a write."""
    asked: dict[int, Callable[[LeaseResponse], None]] = {}
    monkeypatch.setattr(LeaderRequests, "renew", lambda requests, id, done: asked.update({id: done}))
    stream = bench.keep_alive()
    for id in (1, 2, 3):
        assert stream.send(pb.LeaseKeepAliveRequest(ID=id)) == []
    assert list(asked) == [1]
    for id, responses in ((1, [1]), (3, []), (2, [2, 3])):
        asked[id](LeaseResponse(1, 1, 1, 60, 60))
        assert [response.ID for response in stream.responses()] == responses


def test_half_closed_keep_alive_stream_waits_for_its_responses() -> None:
    lost = Bench(members=3, request_timeout_ticks=10)
    stream = lost.keep_alive()
    for id in (1, 2):
        assert stream.send(pb.LeaseKeepAliveRequest(ID=id)) == []
    stream.handler.on_half_close()
    assert stream.call.status is None
    lost.tick(10)
    assert stream.call.status == (UNAVAILABLE, "etcdserver: no leader")
    lost.tick(20)
    assert stream.responses() == [] and lost.member.pending_count == 0


def test_cancelled_keep_alive_stream_drops_its_requests() -> None:
    lost = Bench(members=3, request_timeout_ticks=10)
    stream = lost.keep_alive()
    for id in (1, 2, 3):
        stream.send(pb.LeaseKeepAliveRequest(ID=id))
    stream.call.is_active = False
    stream.handler.on_cancel()
    lost.tick(20)
    assert stream.call.sent == [] and lost.member.pending_count == 0


def test_thousands_of_delayed_keep_alives_complete_in_one_turn(bench: Bench) -> None:
    """A client renews all its leases on one stream. While there is no leader, its requests accumulate."""
    bench.call("Lease/LeaseGrant", pb.LeaseGrantRequest(ID=1, TTL=50))
    bench.member.lessor.demote()
    stream = bench.keep_alive()
    request = pb.LeaseKeepAliveRequest(ID=1).SerializeToString()
    for _ in range(5000):
        stream.handler.on_message(request)
    assert stream.responses() == []
    bench.put(b"k")  # the member takes charge of the leases again after it has applied an entry
    bench.tick()
    assert [response.TTL for response in stream.responses()] == [50] * 5000
    stream.handler.on_half_close()
    assert stream.call.status == (0, "")


def test_too_many_waiting_keep_alives_end_the_stream() -> None:
    lost = Bench(members=3, max_pending_requests=3, request_timeout_ticks=10)
    stream = lost.keep_alive()
    for id in range(1, 4):
        stream.send(pb.LeaseKeepAliveRequest(ID=id))
    assert stream.call.status is None
    stream.send(pb.LeaseKeepAliveRequest(ID=4))
    assert stream.call.status == (2, "etcdserver: too many requests")
    lost.tick(20)
    assert stream.responses() == [] and lost.member.pending_count == 0


def test_snapshot_names_its_storage_version(bench: Bench) -> None:
    """Not that of the server: it tells which servers can restore the snapshot."""
    stream = bench.stream("/etcdserverpb.Maintenance/Snapshot", pb.SnapshotResponse)
    pieces = stream.send(pb.SnapshotRequest())
    assert {piece.version for piece in pieces} == {"3.6.0"}


def _stall_snapshot(bench: Bench) -> Any:
    """Returns a download of 40 large keys whose client does not read. The keys have been deleted and compacted since."""
    for number in range(40):
        bench.put(b"k%d" % number, bytes(50_000))
    stream = bench.stream("/etcdserverpb.Maintenance/Snapshot", pb.SnapshotResponse)
    stream.call.buffered_bytes = 1 << 30
    stream.handler.on_message(b"")
    bench.turn()
    deleted = bench.call("KV/DeleteRange", pb.DeleteRangeRequest(key=b"k", range_end=b"l"))
    bench.call("KV/Compact", pb.CompactionRequest(revision=deleted.header.revision, physical=True))
    return stream


def test_a_waiting_snapshot_neither_delays_nor_sees_a_compaction(bench: Bench) -> None:
    stream = _stall_snapshot(bench)
    assert bench.member.store.size_bytes < 50_000 and sum(map(len, stream.call.sent)) < 500_000
    stream.call.buffered_bytes = 0
    stream.handler.on_drain()
    bench.turn()
    pieces = stream.responses()
    info = describe_backup(extract_database(b"".join(piece.blob for piece in pieces)))
    assert (info.key_count, info.size_bytes) == (40, len(pieces[0].blob) + pieces[0].remaining_bytes)


def test_a_snapshot_fails_if_its_client_does_not_read(bench: Bench) -> None:
    stream = _stall_snapshot(bench)
    bench.tick(10 * MAX_STALL_S - 1)
    assert stream.call.status is None
    bench.tick()
    assert stream.call.status == (4, "the client did not read the snapshot for 30 s")
