"""Requests that take many turns respond as if they had run in one piece, whatever happens between their steps.

The oracle is a member whose steps are larger than its store. It gets the same requests, one after the other.
"""

from __future__ import annotations

from itertools import groupby
from random import Random
from typing import Any

import pytest

from kvcluster import pb
from kvcluster.rpc.fair import MAX_LONG_REQUESTS
from tests.helpers.repetitions import slow_after

from .conftest import Bench, FakeCall, Stream

ALL_KEYS = {"key": b"\0", "range_end": b"\0"}


def begin(bench: Bench, name: str, request: Any, client: str = "test") -> FakeCall:
    call = FakeCall()
    call.peer = client
    bench.services.methods[f"/etcdserverpb.{name}".encode()].handler(call, request.SerializeToString())
    return call


def run_turn(bench: Bench) -> None:
    bench.turn(background=False)
    bench.member.background()


def events_of(stream: Stream) -> list[list[Any]]:
    return [list(response.events) for response in stream.responses()]


def events_by_revision(stream: Stream) -> dict[int, list[Any]]:
    """Returns the events of each revision, and checks that the revisions arrive in order, and each in one response."""
    revisions: dict[int, list[Any]] = {}
    for events in events_of(stream):
        assert events[0].kv.mod_revision > max(revisions, default=0)
        for revision, of_revision in groupby(events, key=lambda event: event.kv.mod_revision):
            revisions[revision] = list(of_revision)
    return revisions


def draw_key(random: Random) -> bytes:
    return b"k%02d" % random.randrange(60)


def draw_keys(random: Random) -> dict[str, bytes]:
    return {"key": random.choice([b"k", draw_key(random)]), "range_end": random.choice([b"\0", draw_key(random)])}


def draw_range(random: Random, revision: int) -> pb.RangeRequest:
    return pb.RangeRequest(
        **draw_keys(random),
        serializable=True,
        revision=random.choice([0, max(1, revision - random.randrange(8))]),
        limit=random.choice([0, 0, 1, 7]),
        sort_order=random.randrange(3),
        sort_target=random.choice([0, random.randrange(5)]),
        count_only=random.random() < 0.2,
        max_mod_revision=random.choice([0, 0, revision - 3]),
    )


def draw_compare(random: Random) -> pb.Compare:
    return pb.Compare(**draw_keys(random), result=pb.Compare.LESS, version=random.choice([2, 9]))


def draw_read(random: Random, revision: int) -> tuple[str, Any]:
    ranges = [{"request_range": draw_range(random, revision)} for _ in range(2)]
    return random.choice([
        ("KV/Range", draw_range(random, revision)),
        ("KV/Range", pb.RangeRequest(key=draw_key(random), serializable=True)),
        ("KV/Txn", pb.TxnRequest(compare=[draw_compare(random)], success=ranges)),
        ("Maintenance/Hash", pb.HashRequest()),
        ("Maintenance/HashKV", pb.HashKVRequest()),
    ])  # fmt: skip


def draw_write(random: Random, revision: int) -> tuple[str, Any]:
    lease = random.choice([0, 0, 7])
    keys = sorted({draw_key(random) for _ in range(random.choice([1, 2, 20]))})
    puts = [{"request_put": {"key": key, "value": random.randbytes(1), "lease": lease}} for key in keys]
    delete = pb.DeleteRangeRequest(**draw_keys(random), prev_kv=True)
    read = {"request_range": draw_range(random, revision)}
    return random.choice([
        *[("KV/Txn", pb.TxnRequest(success=puts))] * 8,
        ("KV/Txn", pb.TxnRequest(compare=[draw_compare(random)], success=[read, {"request_delete_range": delete}, read])),
        ("KV/DeleteRange", delete),
        ("KV/Compact", pb.CompactionRequest(revision=revision - random.randrange(3))),
        ("Lease/LeaseGrant", pb.LeaseGrantRequest(ID=7, TTL=10_000)),
        ("Lease/LeaseRevoke", pb.LeaseRevokeRequest(ID=7)),
    ])  # fmt: skip


@pytest.mark.integration
@pytest.mark.parametrize("seed", slow_after(4, range(100)))
def test_responses_equal_those_of_a_member_that_never_pauses(seed: int) -> None:
    random = Random(seed)
    oracle = Bench()
    bench = Bench(step_records=random.choice([1, 2, 5]), turn_cost=1)
    watch, expected_watch = bench.watch(), oracle.watch()
    for stream in (watch, expected_watch):
        stream.create(b"k10", b"k50", prev_kv=True)

    read: FakeCall | None = None
    expected = FakeCall()
    overlapping_writes = 0
    for _ in range(120):
        name, request = draw_write(random, bench.member.store.revision)
        write = begin(bench, name, request, "writer")
        while write.status is None:
            if read is not None and read.status is not None:
                assert (read.status, read.sent) == (expected.status, expected.sent)
                read = None
            # With budget left, the read starts at once. So it must see the state before the write.
            if read is None and not bench.member.deferred_calls:
                read_name, read_request = draw_read(random, bench.member.store.revision)
                read = begin(bench, read_name, read_request)
                expected = oracle.start(read_name, read_request.SerializeToString())
            run_turn(bench)
        expected_write = oracle.start(name, request.SerializeToString())
        assert (write.status, write.sent) == (expected_write.status, expected_write.sent)
        if read is not None and read.status is None:
            overlapping_writes += 1
        bench.member.tick()

    assert overlapping_writes > 20
    bench.turn()
    assert events_by_revision(watch) == events_by_revision(expected_watch)
    bench.member.check_invariants()
    assert bench.member.store.size_bytes == oracle.member.store.size_bytes, "a view still holds back a compaction"


@pytest.fixture
def bench() -> Bench:
    """A member with forty keys of the lease 7. It handles about two keys in a turn."""
    bench = Bench(step_records=2, turn_cost=1)
    bench.call("Lease/LeaseGrant", pb.LeaseGrantRequest(ID=7, TTL=60))
    for number in range(40):
        bench.put(b"k%02d" % number, lease=7)
    return bench


def test_watchers_that_start_at_any_turn_of_a_large_delete_get_all_of_it_in_one_response(bench: Bench) -> None:
    bench.watch().create(b"k00")
    delete = begin(bench, "KV/DeleteRange", pb.DeleteRangeRequest(**ALL_KEYS))
    streams: list[Stream] = []
    while delete.status is None:
        streams.append(bench.watch())
        create = pb.WatchCreateRequest(key=b"k", range_end=b"l%d" % len(streams), prev_kv=True)
        streams[-1].handler.on_message(pb.WatchRequest(create_request=create).SerializeToString())
        run_turn(bench)
        bench.member.hub.check_invariants()
    bench.put(b"k-later")
    assert len(streams) > 40
    for stream in streams:
        _created, deleted, later = events_of(stream)
        assert [event.prev_kv.key for event in deleted] == [b"k%02d" % number for number in range(40)]
        assert len(later) == 1


@pytest.mark.parametrize("fragment", [False, True])
def test_a_large_revision_is_sent_in_fragments_only_on_request(bench: Bench, fragment: bool) -> None:
    for number in range(30):
        bench.put(b"k%02d" % number, bytes(100_000))
    stream = bench.watch()
    stream.create(b"k", b"l", prev_kv=True, fragment=fragment)
    bench.call("KV/DeleteRange", pb.DeleteRangeRequest(**ALL_KEYS))
    responses = stream.responses()
    assert (len(responses) > 1) == fragment
    assert [response.fragment for response in responses] == [True] * (len(responses) - 1) + [False]
    assert sum(len(response.events) for response in responses) == 40


def test_the_keys_of_a_lease_are_never_listed_in_part(bench: Bench) -> None:
    queries = [begin(bench, "Lease/LeaseTimeToLive", pb.LeaseTimeToLiveRequest(ID=7, keys=True)) for _ in range(9)]
    run_turn(bench)
    bench.call("KV/DeleteRange", pb.DeleteRangeRequest(**ALL_KEYS))
    assert {len(pb.LeaseTimeToLiveResponse.FromString(query.sent[0]).keys) for query in queries} == {0, 40}


def test_a_small_read_does_not_wait_for_a_long_one_of_its_connection(bench: Bench) -> None:
    long = begin(bench, "KV/Range", pb.RangeRequest(**ALL_KEYS))
    small = begin(bench, "KV/Range", pb.RangeRequest(key=b"k01"))
    while small.status is None:
        run_turn(bench)
    assert long.status is None


def test_only_a_few_long_responses_are_built_at_the_same_time(bench: Bench) -> None:
    calls = [begin(bench, "KV/Range", pb.RangeRequest(**ALL_KEYS), f"client {number}") for number in range(20)]
    while (finished := sum(call.status is not None for call in calls)) < 20:
        assert bench.member.applier.state.range_count - finished <= MAX_LONG_REQUESTS
        run_turn(bench)


def test_a_cancelled_read_does_not_hold_back_a_compaction(bench: Bench) -> None:
    begin(bench, "KV/Range", pb.RangeRequest(**ALL_KEYS, serializable=True)).cancel()
    assert bench.call("KV/Compact", pb.CompactionRequest(revision=41, physical=True)).header.revision == 41


def test_overlapping_reads_do_not_hold_back_a_compaction_forever(bench: Bench) -> None:
    reads = [begin(bench, "KV/Range", pb.RangeRequest(**ALL_KEYS), f"client {number % 3}") for number in range(30)]
    run_turn(bench)
    compaction = begin(bench, "KV/Compact", pb.CompactionRequest(revision=41, physical=True))
    while compaction.status is None:
        run_turn(bench)
    assert sum(read.status is None for read in reads) > 20


def test_a_backlog_of_transactions_is_applied_over_several_turns() -> None:
    bench = Bench()
    request = pb.TxnRequest(success=[{"request_put": {"key": b"k%d" % number}} for number in range(128)])
    calls = [begin(bench, "KV/Txn", request) for _ in range(100)]
    run_turn(bench)
    assert calls[0].status is not None and calls[-1].status is None
