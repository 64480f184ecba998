"""Applying transactions: evaluating the compares, checking the chosen branch, executing it."""

from __future__ import annotations

from typing import Any

import pytest

from kvcluster import pb
from kvcluster.apply import ops, plan_txn
from kvcluster.errors import CompactedError, FutureRevisionError, KeyNotFoundError, LeaseNotFoundError
from kvcluster.steps import finish


def op_put(key: bytes, value: bytes = b"v", **fields: Any) -> pb.RequestOp:
    return pb.RequestOp(request_put=pb.PutRequest(key=key, value=value, **fields))


def op_range(key: bytes, **fields: Any) -> pb.RequestOp:
    return pb.RequestOp(request_range=pb.RangeRequest(key=key, **fields))


def op_delete(key: bytes, **fields: Any) -> pb.RequestOp:
    return pb.RequestOp(request_delete_range=pb.DeleteRangeRequest(key=key, **fields))


def op_txn(**fields: Any) -> pb.RequestOp:
    return pb.RequestOp(request_txn=pb.TxnRequest(**fields))


def txn(machine: Any, **fields: Any) -> Any:
    return machine.apply(ops.TXN, pb.TxnRequest(**fields))


def decode(applied: Any) -> pb.TxnResponse:
    """Returns the response, after checking that protobuf encodes it to the same bytes."""
    assert applied.error is None
    response = pb.TxnResponse.FromString(applied.body)
    assert response.SerializeToString() == applied.body
    return response


@pytest.fixture
def filled(machine: Any) -> Any:
    """A state machine at revision 4. Key a: version 2, create revision 2, mod revision 3, value "m", lease 7.
    Key b: version 1, create revision 4, value "m"."""
    machine.apply(ops.LEASE_GRANT, pb.LeaseGrantRequest(ID=7, TTL=10))
    machine.apply(ops.PUT, pb.PutRequest(key=b"a", value=b"x"))
    machine.apply(ops.PUT, pb.PutRequest(key=b"a", value=b"m", lease=7))
    machine.apply(ops.PUT, pb.PutRequest(key=b"b", value=b"m"))
    return machine


EQUAL, GREATER, LESS, NOT_EQUAL = range(4)
TARGETS = [
    (pb.Compare.VERSION, "version", 1, 2, 3),
    (pb.Compare.CREATE, "create_revision", 1, 2, 3),
    (pb.Compare.MOD, "mod_revision", 2, 3, 4),
    (pb.Compare.VALUE, "value", b"l", b"m", b"n"),
    (pb.Compare.LEASE, "lease", 6, 7, 8),
]


@pytest.mark.parametrize("target, field, smaller, equal, greater", TARGETS)
def test_compares_of_every_target_with_every_operator(
    filled: Any, target: int, field: str, smaller: Any, equal: Any, greater: Any
) -> None:
    truth = {
        EQUAL: (False, True, False),
        GREATER: (True, False, False),
        LESS: (False, False, True),
        NOT_EQUAL: (True, False, True),
    }
    for result, expected in truth.items():
        found = []
        for operand in (smaller, equal, greater):
            compare = pb.Compare(key=b"a", target=target, result=result, **{field: operand})
            found.append(decode(txn(filled, compare=[compare])).succeeded)
        assert tuple(found) == expected, result


@pytest.mark.parametrize("target, field, smaller, equal, greater", TARGETS)
def test_a_missing_key_compares_as_zero_but_never_by_value(
    filled: Any, target: int, field: str, smaller: Any, equal: Any, greater: Any
) -> None:
    is_value = target == pb.Compare.VALUE
    zero = b"" if is_value else 0
    for result, expected in ((EQUAL, True), (GREATER, False), (LESS, False), (NOT_EQUAL, False)):
        compare = pb.Compare(key=b"none", target=target, result=result, **{field: zero})
        assert decode(txn(filled, compare=[compare])).succeeded is (expected and not is_value)
    compare = pb.Compare(key=b"none", target=target, result=NOT_EQUAL, **{field: equal})
    assert decode(txn(filled, compare=[compare])).succeeded is not is_value


def test_a_range_compare_must_hold_for_all_keys(filled: Any) -> None:
    """An empty range counts as one missing key."""

    def holds(key: bytes, range_end: bytes, version: int) -> bool:
        compare = pb.Compare(key=key, range_end=range_end, target=pb.Compare.VERSION, version=version, result=LESS)
        return bool(decode(txn(filled, compare=[compare])).succeeded)

    assert holds(b"a", b"c", 3) and not holds(b"a", b"c", 2) and holds(b"b", b"\0", 2)
    assert holds(b"x", b"z", 1) and not holds(b"x", b"z", 0)


def test_unknown_operators_hold_and_unknown_targets_are_equal(filled: Any) -> None:
    assert decode(txn(filled, compare=[pb.Compare(key=b"a", result=9, version=77)])).succeeded
    assert decode(txn(filled, compare=[pb.Compare(key=b"a", target=9, result=EQUAL)])).succeeded
    assert not decode(txn(filled, compare=[pb.Compare(key=b"a", target=9, result=LESS)])).succeeded


def test_the_failure_branch_runs_unless_all_compares_hold(filled: Any) -> None:
    yes = pb.Compare(key=b"a", target=pb.Compare.VERSION, version=2)
    no = pb.Compare(key=b"a", target=pb.Compare.VERSION, version=9)
    response = decode(txn(filled, compare=[yes, no], success=[op_put(b"s")], failure=[op_put(b"f")]))
    assert not response.succeeded
    assert filled.store.get(b"s") is None and filled.store.get(b"f") is not None


def test_nested_compares_use_the_state_before_the_transaction(filled: Any) -> None:
    is_new = pb.Compare(key=b"n", target=pb.Compare.VERSION, version=0)
    nested = op_txn(compare=[is_new], success=[op_put(b"yes")], failure=[op_put(b"no")])
    response = decode(txn(filled, success=[op_put(b"n"), nested]))
    assert response.responses[1].response_txn.succeeded
    assert filled.store.get(b"yes") is not None


def test_inner_headers_have_only_the_revision_and_nested_ones_nothing(filled: Any) -> None:
    nested = op_txn(success=[op_range(b"n")])
    response = decode(txn(filled, success=[op_range(b"a"), op_put(b"n"), op_range(b"n"), op_delete(b"b"), nested]))
    first, second, third, fourth, fifth = response.responses
    assert first.response_range.header == pb.ResponseHeader(revision=4)
    assert second.response_put.header == pb.ResponseHeader(revision=5)
    assert third.response_range.header == pb.ResponseHeader(revision=5)
    assert third.response_range.kvs[0].mod_revision == 5
    assert fourth.response_delete_range == pb.DeleteRangeResponse(header=pb.ResponseHeader(revision=5), deleted=1)
    assert fifth.response_txn.HasField("header") and fifth.response_txn.header == pb.ResponseHeader()
    assert fifth.response_txn.responses[0].response_range.count == 1


def test_a_txn_publishes_all_events_at_once_in_one_revision(filled: Any) -> None:
    before = len(filled.deliveries)
    txn(filled, success=[op_put(b"z"), op_delete(b"a"), op_put(b"c")])
    assert len(filled.deliveries) == before + 1
    assert filled.events()[-3:] == [(5, "put", b"z"), (5, "delete", b"a"), (5, "put", b"c")]
    assert filled.lessor.lease_of(b"a") == 0


def test_prev_kv_and_ignore_fields_work_in_a_txn(filled: Any) -> None:
    response = decode(
        txn(filled, success=[op_put(b"a", b"", ignore_value=True, ignore_lease=True, prev_kv=True),
                             op_delete(b"b", prev_kv=True)])
    )  # fmt: skip
    assert response.responses[0].response_put.prev_kv.version == 2
    assert response.responses[1].response_delete_range.prev_kvs[0].key == b"b"
    kv = filled.store.get(b"a")
    assert (kv.value, kv.lease, kv.version) == (b"m", 7, 3)


REJECTED_OPERATIONS = [
    (op_put(b"x", lease=99), LeaseNotFoundError),
    (op_put(b"x", b"", ignore_value=True), KeyNotFoundError),
    (op_put(b"x", ignore_lease=True), KeyNotFoundError),
    (op_range(b"a", revision=5), FutureRevisionError),
    (op_range(b"a", revision=2), CompactedError),
    (op_range(b"a", revision=-1), CompactedError),
    (op_txn(success=[op_put(b"x", lease=99)]), LeaseNotFoundError),
]


@pytest.mark.parametrize("operation, error", REJECTED_OPERATIONS)
def test_a_rejected_txn_changes_nothing(filled: Any, operation: pb.RequestOp, error: type[Exception]) -> None:
    filled.apply(ops.COMPACT, pb.CompactionRequest(revision=3))
    before = filled.store.hash(), filled.lessor.snapshot(), len(filled.deliveries)
    applied = txn(filled, success=[op_put(b"first", lease=7), op_delete(b"a"), operation])
    assert isinstance(applied.error, error) and applied.body == b"" and applied.revision == 4
    assert (filled.store.hash(), filled.lessor.snapshot(), len(filled.deliveries)) == before


def test_the_error_of_the_earlier_operation_is_reported(filled: Any) -> None:
    future, without_lease = op_range(b"a", revision=9), op_put(b"x", lease=99)
    assert isinstance(txn(filled, success=[future, without_lease]).error, FutureRevisionError)
    assert isinstance(txn(filled, success=[without_lease, future]).error, LeaseNotFoundError)


def test_only_the_branch_that_runs_is_checked(filled: Any) -> None:
    assert txn(filled, success=[op_put(b"x")], failure=[op_put(b"y", lease=99)]).error is None


def test_ignore_value_needs_a_key_that_existed_before_the_txn(filled: Any) -> None:
    nested = op_txn(success=[op_put(b"new", b"", ignore_value=True)])
    assert isinstance(txn(filled, success=[op_put(b"new"), nested]).error, KeyNotFoundError)


def test_a_txn_without_changes_creates_no_revision(filled: Any) -> None:
    before = len(filled.deliveries)
    assert txn(filled, success=[op_range(b"a"), op_delete(b"none")]).revision == 4
    current = plan_txn(pb.TxnRequest(success=[op_range(b"a")]))
    future = plan_txn(pb.TxnRequest(success=[op_range(b"a", revision=9)]))
    assert finish(filled.applier.read_txn(current)).revision == 4
    assert isinstance(finish(filled.applier.read_txn(future)).error, FutureRevisionError)
    assert len(filled.deliveries) == before
