"""The cost of frequent requests in the services, as the number of calls to our own functions."""

from __future__ import annotations

import pytest

from kvcluster import pb
from kvcluster.support.encoding.packed import GroupCompressor
from tests.helpers.call_counter import calls_of

from .conftest import Bench, FakeCall

PUT = b"/etcdserverpb.KV/Put"
RANGE = b"/etcdserverpb.KV/Range"
TXN = b"/etcdserverpb.KV/Txn"
LOCK_OWNER = pb.RequestOp(
    request_range=pb.RangeRequest(
        key=b"lock/", range_end=b"lock0", limit=1, sort_order=pb.RangeRequest.ASCEND, sort_target=pb.RangeRequest.CREATE
    )
)


def test_put_is_proposed_in_seven_calls(bench: Bench) -> None:
    handler = bench.services.methods[PUT].handler
    payload = pb.PutRequest(key=b"k", value=b"v" * 256).SerializeToString()
    names = calls_of(lambda: handler(FakeCall(), payload), "kvcluster")
    assert len(names) <= 7, names
    assert bench.member.pending_count == 1


@pytest.mark.parametrize(
    ("succeeds", "fails", "proposing", "applying"),
    [
        pytest.param([], [pb.RequestOp(request_range=pb.RangeRequest(key=b"lock/1"))], 15, 15, id="kubernetes writes"),
        pytest.param([LOCK_OWNER], [LOCK_OWNER], 35, 55, id="a lock is taken"),
    ],
)
def test_transactions_are_checked_and_applied_in_few_calls(
    bench: Bench, succeeds: list[pb.RequestOp], fails: list[pb.RequestOp], proposing: int, applying: int
) -> None:
    put = pb.RequestOp(request_put=pb.PutRequest(key=b"lock/1", value=b"v" * 256))
    compare = pb.Compare(target=pb.Compare.MOD, key=b"lock/1", mod_revision=0)
    payload = pb.TxnRequest(compare=[compare], success=[put, *succeeds], failure=fails).SerializeToString()
    call = FakeCall()
    names = calls_of(lambda: bench.services.methods[TXN].handler(call, payload), "kvcluster")
    assert len(names) <= proposing, names
    names = calls_of(lambda: bench.turn(background=False), "kvcluster.apply", "kvcluster.mvcc")
    assert len(names) <= applying, names
    assert pb.TxnResponse.FromString(call.sent[0]).succeeded


def test_serializable_get_takes_fifteen_calls_and_encodes_no_key_value(bench: Bench) -> None:
    bench.put(b"k")
    handler = bench.services.methods[RANGE].handler
    payload = pb.RangeRequest(key=b"k", serializable=True).SerializeToString()
    handler(FakeCall(), payload)
    names = calls_of(lambda: handler(FakeCall(), payload), "kvcluster")
    assert len(names) <= 15 and "encode_key_value" not in names, names


def test_synced_watcher_takes_two_calls_per_event(bench: Bench) -> None:
    """One to deliver the event, and one for the cached header. All watchers share the bytes of the event."""

    def calls_of_a_put(watchers: int) -> int:
        stream = bench.watch()
        key = b"k%03d" % watchers
        for _ in range(watchers):
            stream.create(key)
        event = bench.member.store.put(key, b"v", 0)
        hub = bench.member.hub
        names = calls_of(lambda: (hub.publish(bench.member.store.revision, (event,)), hub.flush()), "kvcluster")
        assert len(stream.responses()) == watchers
        stream.handler.on_cancel()
        return len(names)

    calls_of_a_put(1)  # fills the caches of the encoder, which depend on the earlier tests
    assert (calls_of_a_put(110) - calls_of_a_put(10)) / 100 <= 2


@pytest.mark.parametrize("limit", [0, 8])
def test_a_sort_by_value_decompresses_each_value_once(limit: int) -> None:
    bench = Bench(step_records=8)
    compressor = GroupCompressor()
    for number in range(64):
        bench.put(b"k%02d" % number, bytes(1000))
        compressor.add(bench.member.store.get(b"k%02d" % number))
    request = pb.RangeRequest(
        key=b"k", range_end=b"l", limit=limit, sort_target=pb.RangeRequest.VALUE, sort_order=pb.RangeRequest.ASCEND
    )
    assert calls_of(lambda: bench.call("KV/Range", request)).count("unpack") == 64


def test_a_transaction_that_reads_many_large_keys_takes_several_turns(bench: Bench) -> None:
    keys = [b"k%02d" % number for number in range(20)]
    for key in keys:
        bench.put(key, key * 40_000)
    gets = [pb.RequestOp(request_range=pb.RangeRequest(key=key, serializable=True)) for key in keys]
    call = FakeCall()
    names = calls_of(lambda: bench.services.methods[TXN].handler(call, pb.TxnRequest(success=gets).SerializeToString()))
    assert 0 < names.count("key_body") < len(keys)
    bench.turn()
    responses = pb.TxnResponse.FromString(call.sent[0]).responses
    assert [response.response_range.kvs[0].value for response in responses] == [key * 40_000 for key in keys]
