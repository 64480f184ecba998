"""The Lock and Election services on one member. tests/kvcluster/differential compares them with a real etcd."""

from __future__ import annotations

from itertools import pairwise
from typing import Any

import pytest

from kvcluster import pb
from kvcluster.errors import TooManyRequestsError
from kvcluster.member import ops

from .conftest import Bench, FakeCall

UNKNOWN = 2


@pytest.fixture
def bench(bench: Bench) -> Bench:
    """A member with the leases 0x1000 and 0x2000."""
    for lease in (0x1000, 0x2000):
        bench.call("Lease/LeaseGrant", pb.LeaseGrantRequest(ID=lease, TTL=60))
    return bench


def start(bench: Bench, path: str, request: Any) -> Any:
    """Starts a unary call, which may have to wait."""
    call = FakeCall()
    bench.services.methods[path.encode()].handler(call, request.SerializeToString())
    bench.turn()
    return call


def lock(bench: Bench, name: bytes, lease: int = 0) -> Any:
    return start(bench, "/v3lockpb.Lock/Lock", pb.LockRequest(name=name, lease=lease))


def key_of(call: Any) -> bytes:
    assert call.status == (0, ""), call.status
    return bytes(pb.LockResponse.FromString(call.sent[0]).key)


def unlock(bench: Bench, key: bytes) -> Any:
    return start(bench, "/v3lockpb.Lock/Unlock", pb.UnlockRequest(key=key))


def keys(bench: Bench) -> list[bytes]:
    found = bench.call("KV/Range", pb.RangeRequest(key=b"\0", range_end=b"\0"))
    return [kv.key for kv in found.kvs]


def test_lock_is_a_key_with_the_clients_lease(bench: Bench) -> None:
    assert key_of(lock(bench, b"n", 0x1000)) == b"n/1000"
    assert key_of(lock(bench, b"n", 0x1000)) == b"n/1000"  # the holder may lock again
    (kv,) = bench.call("KV/Range", pb.RangeRequest(key=b"n/1000")).kvs
    assert (kv.value, kv.lease) == (b"", 0x1000)


def test_waiter_gets_the_lock_when_it_is_released(bench: Bench) -> None:
    first, second = lock(bench, b"n", 0x1000), lock(bench, b"n", 0x2000)
    assert second.status is None
    assert unlock(bench, key_of(first)).status == (0, "")
    assert key_of(second) == b"n/2000"


def test_waiters_get_the_lock_in_order(bench: Bench) -> None:
    calls = [lock(bench, b"n", 0x1000), *(lock(bench, b"n") for _ in range(5))]
    for held, waiting in pairwise(calls):
        assert waiting.status is None
        unlock(bench, key_of(held))
    assert key_of(calls[-1]) in keys(bench)


def test_exception_in_a_recipe_fails_its_call(bench: Bench, monkeypatch: pytest.MonkeyPatch) -> None:
    errors: list[Exception] = []
    bench.member.on_bug = errors.append
    first, second = lock(bench, b"n", 0x1000), lock(bench, b"n", 0x2000)
    monkeypatch.setattr(second, "respond", lambda: None)  # raises a TypeError, because there are arguments
    unlock(bench, key_of(first))
    assert second.status == (13, "internal error: TypeError")
    assert [type(error) for error in errors] == [TypeError]


def test_lock_without_a_lease_gets_one_of_60_seconds(bench: Bench) -> None:
    key = key_of(lock(bench, b"n"))
    lease = int(key.removeprefix(b"n/"), 16)
    assert bench.member.lessor.get(lease).ttl_s == 60
    bench.tick(700)
    assert keys(bench) == []


def test_lease_of_a_waiter_is_not_renewed(bench: Bench) -> None:
    lock(bench, b"n", 0x1000)
    bench.call("Lease/LeaseGrant", pb.LeaseGrantRequest(ID=0x3000, TTL=5))
    waiting = lock(bench, b"n", 0x3000)
    bench.tick(400)
    assert (keys(bench), waiting.status) == ([b"n/1000"], None)
    unlock(bench, b"n/1000")
    assert waiting.status == (UNKNOWN, "mutex: session is expired")


def test_cancelled_waiter_removes_its_key(bench: Bench) -> None:
    held, waiting, last = lock(bench, b"n", 0x1000), lock(bench, b"n", 0x2000), lock(bench, b"n")
    waiting.cancel()
    bench.turn()
    assert b"n/2000" not in keys(bench)
    unlock(bench, key_of(held))
    assert last.status == (0, "")


@pytest.mark.parametrize(
    ("path", "request_"),
    [
        (b"/v3lockpb.Lock/Lock", pb.LockRequest(name=b"n", lease=0x1000)),
        (b"/v3electionpb.Election/Campaign", pb.CampaignRequest(name=b"n", lease=0x1000)),
    ],
)
def test_call_that_is_cancelled_before_it_waits_leaves_its_key(bench: Bench, path: bytes, request_: Any) -> None:
    call = FakeCall()
    bench.services.methods[path].handler(call, request_.SerializeToString())
    call.cancel()
    bench.turn()
    assert keys(bench) == [b"n/1000"]


def test_waiter_whose_key_was_deleted_gets_an_error(bench: Bench) -> None:
    lock(bench, b"n", 0x1000)
    waiting = lock(bench, b"n", 0x2000)
    bench.call("KV/DeleteRange", pb.DeleteRangeRequest(key=b"n/2000"))
    unlock(bench, b"n/1000")
    assert waiting.status == (UNKNOWN, "mutex: session is expired")


@pytest.mark.parametrize(
    ("call", "text"),
    [
        (lambda bench: lock(bench, b"n", 5), "etcdserver: requested lease not found"),
        (lambda bench: unlock(bench, b""), "etcdserver: key is not provided"),
        (lambda bench: campaign(bench, b"e", 5), "etcdserver: requested lease not found"),
        (lambda bench: proclaim(bench, None), '"leader" field must be provided'),
        (lambda bench: resign(bench, None), '"leader" field must be provided'),
        (lambda bench: leader_of(bench, b"e"), "election: no leader"),
        (lambda bench: proclaim(bench, pb.LeaderKey(name=b"e", key=b"e/1000", rev=7, lease=0x1000)),
         "election: not leader"),
        (lambda bench: proclaim(bench, pb.LeaderKey(name=b"e", rev=7, lease=0x1000)),
         "etcdserver: key is not provided"),
    ],
)  # fmt: skip
def test_errors_have_the_messages_of_etcds_client(bench: Bench, call: Any, text: str) -> None:
    assert call(bench).status == (UNKNOWN, text)


# ---- elections ----


def campaign(bench: Bench, name: bytes, lease: int, value: bytes = b"v") -> Any:
    request = pb.CampaignRequest(name=name, lease=lease, value=value)
    return start(bench, "/v3electionpb.Election/Campaign", request)


def proclaim(bench: Bench, leader: Any, value: bytes = b"new") -> Any:
    return start(bench, "/v3electionpb.Election/Proclaim", pb.ProclaimRequest(leader=leader, value=value))


def resign(bench: Bench, leader: Any) -> Any:
    return start(bench, "/v3electionpb.Election/Resign", pb.ResignRequest(leader=leader))


def leader_of(bench: Bench, name: bytes) -> Any:
    return start(bench, "/v3electionpb.Election/Leader", pb.LeaderRequest(name=name))


def won(call: Any) -> Any:
    assert call.status == (0, ""), call.status
    return pb.CampaignResponse.FromString(call.sent[0]).leader


def value_of(call: Any) -> bytes:
    return bytes(pb.LeaderResponse.FromString(call.sent[0]).kv.value)


def test_first_candidate_leads_until_it_resigns(bench: Bench) -> None:
    first, second = campaign(bench, b"e", 0x1000, b"one"), campaign(bench, b"e", 0x2000, b"two")
    leader = won(first)
    assert (leader.name, leader.key, leader.lease) == (b"e", b"e/1000", 0x1000)
    assert (value_of(leader_of(bench, b"e")), second.status) == (b"one", None)
    resign(bench, leader)
    assert won(second).key == b"e/2000"
    assert value_of(leader_of(bench, b"e")) == b"two"


def test_leader_proclaims_a_new_value(bench: Bench) -> None:
    leader = won(campaign(bench, b"e", 0x1000, b"one"))
    assert proclaim(bench, leader, b"new").status == (0, "")
    assert value_of(leader_of(bench, b"e")) == b"new"


def test_campaigning_again_changes_the_value(bench: Bench) -> None:
    leader = won(campaign(bench, b"e", 0x1000, b"one"))
    again = won(campaign(bench, b"e", 0x1000, b"other"))
    assert (again.rev, value_of(leader_of(bench, b"e"))) == (leader.rev, b"other")


def test_resign_with_a_wrong_revision_does_nothing(bench: Bench) -> None:
    leader = won(campaign(bench, b"e", 0x1000))
    leader.rev += 1
    assert resign(bench, leader).status == (0, "")
    assert keys(bench) == [b"e/1000"]


def test_cancelled_candidate_removes_its_key(bench: Bench) -> None:
    won(campaign(bench, b"e", 0x1000))
    waiting = campaign(bench, b"e", 0x2000)
    waiting.cancel()
    bench.turn()
    assert keys(bench) == [b"e/1000"]


@pytest.mark.pure
def test_candidate_whose_call_fails_keeps_its_key(bench: Bench) -> None:
    leader = won(campaign(bench, b"e", 0x1000))
    waiting = campaign(bench, b"e", 0x2000)
    barrier = bench.member.read_barrier
    bench.member.read_barrier = lambda done: done(TooManyRequestsError())
    resign(bench, leader)
    bench.member.read_barrier = barrier
    assert waiting.status == (UNKNOWN, "etcdserver: too many requests")
    assert keys(bench) == [b"e/2000"]


def test_observers_see_every_leader_and_value(bench: Bench) -> None:
    stream = bench.stream("/v3electionpb.Election/Observe", pb.LeaderResponse)
    assert stream.send(pb.LeaderRequest(name=b"e")) == []
    leader = won(campaign(bench, b"e", 0x1000, b"one"))
    campaign(bench, b"e", 0x2000, b"two")
    proclaim(bench, leader, b"more")
    resign(bench, leader)
    seen = [(response.kv.key, response.kv.value) for response in stream.responses()]
    assert seen == [(b"e/1000", b"one"), (b"e/1000", b"more"), (b"e/2000", b"two")]


def test_slow_observer_misses_nothing(bench: Bench) -> None:
    """While its buffer is full, nothing is sent; later it gets all values."""
    stream = bench.stream("/v3electionpb.Election/Observe", pb.LeaderResponse)
    leader = won(campaign(bench, b"e", 0x1000, b"0"))
    stream.send(pb.LeaderRequest(name=b"e"))
    stream.call.buffered_bytes = 1 << 20
    for number in range(1, 400):
        proclaim(bench, leader, b"%d" % number)
    assert stream.responses() == []
    stream.call.buffered_bytes = 0
    bench.tick(3)
    assert [int(response.kv.value) for response in stream.responses()] == list(range(1, 400))


def test_all_observers_and_the_next_candidate_see_a_resignation(bench: Bench) -> None:
    """If one removed its watcher while the hub delivers the event, the hub would skip the next watcher."""
    leader = won(campaign(bench, b"e", 0x1000, b"one"))
    candidate = campaign(bench, b"e", 0x2000, b"two")
    streams = [bench.stream("/v3electionpb.Election/Observe", pb.LeaderResponse) for _ in range(3)]
    for stream in streams:
        stream.send(pb.LeaderRequest(name=b"e"))
    resign(bench, leader)
    assert won(candidate).key == b"e/2000"
    assert [[response.kv.value for response in stream.responses()] for stream in streams] == [[b"two"]] * 3


def test_cancelled_observer_removes_its_watcher(bench: Bench) -> None:
    won(campaign(bench, b"e", 0x1000))
    stream = bench.stream("/v3electionpb.Election/Observe", pb.LeaderResponse)
    stream.send(pb.LeaderRequest(name=b"e"))
    assert len(bench.member.hub) == 1
    stream.handler.on_cancel()
    assert len(bench.member.hub) == 0


@pytest.mark.pure
def test_lock_that_fails_on_an_event_does_not_hide_it_from_other_watchers(bench: Bench) -> None:
    """If it removed its watcher while the hub delivers the event, the hub would skip the next watcher."""
    first = lock(bench, b"l")
    second = lock(bench, b"l")
    other = bench.watch()
    other.create(key_of(first))
    barrier = bench.member.read_barrier
    bench.member.read_barrier = lambda done: done(TooManyRequestsError())
    bench.member.propose(
        ops.DELETE_RANGE, pb.DeleteRangeRequest(key=key_of(first)).SerializeToString(), lambda applied: None
    )
    bench.turn()
    bench.member.read_barrier = barrier
    assert [len(response.events) for response in other.responses()] == [1]
    assert second.status == (2, "etcdserver: too many requests")
