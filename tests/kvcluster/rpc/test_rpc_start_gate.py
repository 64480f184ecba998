"""The calls that a member holds until it is ready: their order, their cancellation and their limit."""

from __future__ import annotations

import pytest

from kvcluster import pb
from kvcluster.errors import StoppedError, TooManyRequestsError
from kvcluster.rpc import RpcServices, StartGate
from kvcluster.rpc.start_gate import MAX_HELD_BYTES, STEP_MESSAGES
from kvcluster.rpc.status import status_of

from .conftest import Bench, FakeCall

OK = (0, "")


def add_gate(bench: Bench, max_bytes: int = MAX_HELD_BYTES) -> StartGate:
    gate = StartGate(bench.member, max_bytes)
    bench.services = RpcServices(bench.member, gate=gate)
    return gate


def put(bench: Bench, value: bytes) -> FakeCall:
    return bench.start("KV/Put", pb.PutRequest(key=b"a", value=value).SerializeToString())


def test_held_calls_are_served_in_order_unless_they_were_cancelled(bench: Bench):
    gate = add_gate(bench)
    watch, cancelled_watch = bench.watch(), bench.watch()
    assert watch.create(b"a") == cancelled_watch.create(b"a") == []
    first, cancelled, last = (put(bench, value) for value in (b"1", b"2", b"3"))
    cancelled.cancel()
    cancelled_watch.handler.on_cancel()
    bench.tick(2 * bench.member.config.request_timeout_ticks)
    assert first.status is None

    gate.open()
    bench.turn()
    assert first.status == last.status == OK
    assert [event.kv.value for response in watch.responses() for event in response.events] == [b"1", b"3"]
    assert cancelled_watch.responses() == []
    assert watch.cancel(0)[0].canceled


def test_many_messages_are_served_in_steps_and_before_the_half_close(bench: Bench):
    gate = add_gate(bench)
    stream = bench.keep_alive()
    ids = list(range(1, STEP_MESSAGES + 10))
    for id in ids[:-1]:
        stream.send(pb.LeaseKeepAliveRequest(ID=id))
    gate.open()
    assert len(stream.call.sent) <= STEP_MESSAGES
    stream.handler.on_message(pb.LeaseKeepAliveRequest(ID=ids[-1]).SerializeToString())
    stream.handler.on_half_close()
    bench.turn()
    assert [response.ID for response in stream.responses()] == ids
    assert stream.call.status == OK


def test_the_memory_is_limited_and_a_call_that_ends_returns_its_share(bench: Bench):
    gate = add_gate(bench, max_bytes=100_000)
    large = bytes(60_000)
    first, watch = put(bench, large), bench.watch()
    watch.create(large)
    assert put(bench, large).status == watch.call.status == status_of(TooManyRequestsError())
    first.cancel()
    last = put(bench, large)
    gate.open()
    bench.turn()
    assert last.status == OK and bench.member.store.revision == 2


def test_a_closed_gate_fails_all_calls_and_never_opens(bench: Bench):
    gate = add_gate(bench)
    early, watch = put(bench, b"1"), bench.watch()
    gate.close()
    gate.open()
    assert early.status == watch.call.status == put(bench, b"2").status == status_of(StoppedError())


def test_a_method_that_was_looked_up_before_the_gate_opened_holds_nothing(bench: Bench):
    gate = add_gate(bench)
    method, call = bench.services.methods[b"/etcdserverpb.KV/Put"], FakeCall()
    gate.open()
    method.handler(call, pb.PutRequest(key=b"a").SerializeToString())
    bench.turn()
    assert call.status == OK


@pytest.mark.parametrize(
    ("name", "payload", "metadata", "is_held"),
    [
        ("Maintenance/Status", b"", {}, False),
        ("Maintenance/Status", b"", {"hasleader": "true"}, True),
        ("Cluster/MemberList", b"", {}, False),
        ("Cluster/MemberList", pb.MemberListRequest(linearizable=True).SerializeToString(), {}, True),
        ("KV/Range", pb.RangeRequest(key=b"a", serializable=True).SerializeToString(), {}, True),
    ],
)
def test_only_calls_that_describe_the_member_pass(
    bench: Bench, name: str, payload: bytes, metadata: dict[str, str], is_held: bool
):
    add_gate(bench)
    assert bench.start(name, payload, metadata).status == (None if is_held else OK)
