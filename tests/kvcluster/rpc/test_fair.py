"""Fair queuing of expensive requests: the work budget per turn, and how clients share it."""

from __future__ import annotations

from typing import Any

import pytest

from kvcluster import pb

from .conftest import Bench, FakeCall

ALL_KEYS = {"key": b"\0", "range_end": b"\0"}


@pytest.fixture
def bench() -> Bench:
    """A member with a hundred keys. One read of all keys uses up the budget of a turn."""
    bench = Bench(turn_cost=100)
    for number in range(100):
        bench.put(b"k%03d" % number)
    return bench


def begin(bench: Bench, client: str, method: str = "KV/Range", request: Any = None) -> FakeCall:
    """Starts a call, by default a read of all keys, without running a turn."""
    call = FakeCall()
    call.peer = client
    request = request or pb.RangeRequest(**ALL_KEYS)
    bench.services.methods[f"/etcdserverpb.{method}".encode()].handler(call, request.SerializeToString())
    return call


def run_turn(bench: Bench) -> None:
    """Runs one turn, without the work that is left for later ones."""
    bench.turn(background=False)


def count_finished(calls: list[FakeCall]) -> int:
    return sum(call.status is not None for call in calls)


@pytest.mark.parametrize("serializable", [False, True])
def test_large_reads_are_spread_over_many_turns(bench: Bench, serializable: bool) -> None:
    calls = [begin(bench, "a", request=pb.RangeRequest(**ALL_KEYS, serializable=serializable)) for _ in range(50)]
    run_turn(bench)
    assert count_finished(calls) <= 3
    counts = []
    while bench.member.background():
        counts.append(count_finished(calls))
    assert counts == sorted(set(counts)) and len(counts) > 40, "some turns do no large read, or several"
    assert count_finished(calls) == 50 and all(
        len(pb.RangeResponse.FromString(call.sent[0]).kvs) == 100 for call in calls
    )


def test_cancelled_read_is_skipped(bench: Bench) -> None:
    calls = [begin(bench, "a") for _ in range(50)]
    for call in calls:
        call.cancel()
    bench.turn()
    assert bench.member.applier.state.range_count == 0


def test_client_with_the_least_work_so_far_comes_first(bench: Bench) -> None:
    greedy = [begin(bench, client) for client in ("a", "b", "c") for _ in range(20)]
    run_turn(bench)
    bench.member.background()
    small = begin(bench, "d", request=pb.RangeRequest(key=b"k001", range_end=b"k003"))
    run_turn(bench)
    before = count_finished(greedy)
    while small.status is None:
        bench.member.background()
    assert count_finished(greedy) - before <= 3
    bench.turn()
    assert count_finished(greedy) == 60


def test_small_request_overtakes_the_first_large_ones_of_many_clients(bench: Bench) -> None:
    greedy = [begin(bench, f"client {number}") for number in range(100)]
    run_turn(bench)
    small = begin(bench, "other", request=pb.RangeRequest(key=b"k001", range_end=b"k003"))
    run_turn(bench)
    bench.member.background()
    assert small.status is not None and count_finished(greedy) < 5


def test_large_request_is_served_although_new_clients_never_stop_coming(bench: Bench) -> None:
    """For example those of a client that opens a connection for each request."""
    _, large = (
        begin(bench, client, request=pb.RangeRequest(**ALL_KEYS, serializable=True)) for client in ("first", "patient")
    )
    for number in range(1000):
        begin(bench, f"new {number}", request=pb.RangeRequest(key=b"k001", range_end=b"k003", serializable=True))
        bench.member.background()
        if large.status is not None:
            return
    pytest.fail("1000 small requests have overtaken it")


@pytest.mark.parametrize("method", ["Maintenance/HashKV", "Lease/LeaseLeases", "KV/Txn"])
def test_other_large_requests_are_spread_too(bench: Bench, method: str) -> None:
    bench.call("Lease/LeaseGrant", pb.LeaseGrantRequest(TTL=60))
    bench.call("Lease/LeaseGrant", pb.LeaseGrantRequest(TTL=60))
    ops = [pb.RequestOp(request_range=pb.RangeRequest(**ALL_KEYS))]
    ops.append(pb.RequestOp(request_put=pb.PutRequest(key=b"written")))
    requests = {
        "Maintenance/HashKV": pb.HashKVRequest(),
        "Lease/LeaseLeases": pb.LeaseLeasesRequest(),
        "KV/Txn": pb.TxnRequest(success=ops),
    }
    calls = [begin(bench, "a", method, requests[method]) for _ in range(20)]
    run_turn(bench)
    assert count_finished(calls) <= 3
    for call in calls[10:]:
        call.cancel()
    bench.turn()
    assert all(call.sent for call in calls[:10])
    if method == "KV/Txn":
        assert bench.member.store.get(b"written").version == 10, "a cancelled transaction was applied"


@pytest.mark.pure
@pytest.mark.logs_errors("the task 'queued request' failed")
def test_exception_in_a_later_turn_fails_only_its_call(bench: Bench, monkeypatch: pytest.MonkeyPatch) -> None:
    calls = [begin(bench, "a") for _ in range(10)]
    run_turn(bench)

    def fail(self: Any, request: Any) -> Any:
        raise ZeroDivisionError

    with monkeypatch.context() as patch:
        patch.setattr(type(bench.member.applier), "range", fail)
        bench.turn()
    assert calls[-1].status == (13, "internal error: ZeroDivisionError")
    assert len(bench.call("KV/Range", pb.RangeRequest(**ALL_KEYS)).kvs) == 100
