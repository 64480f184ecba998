"""The fast request parsers agree with the protobuf library on any input."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest
from google.protobuf.message import DecodeError
from hypothesis import example, given
from hypothesis import strategies as st

from kvcluster import pb
from kvcluster.apply import KeyRead, parse_put, parse_range, parse_txn, plan_txn
from kvcluster.apply.requests import put_fields

KEYS = st.binary(max_size=200)
VALUES = st.binary(max_size=20_000)
NUMBERS = st.integers(-(2**63), 2**63 - 1) | st.integers(0, 300)
PUTS = st.builds(
    pb.PutRequest, key=KEYS, value=VALUES, lease=NUMBERS, prev_kv=st.booleans(), ignore_value=st.booleans()
)
READS = st.builds(pb.RangeRequest, key=KEYS, range_end=st.just(b"") | KEYS, limit=st.just(0) | NUMBERS)
COMPARES = st.builds(
    lambda operand, **fields: pb.Compare(**fields, **operand),
    st.sampled_from(["version", "create_revision", "mod_revision", "lease"]).flatmap(
        lambda field: st.fixed_dictionaries({field: NUMBERS})
    ) | st.fixed_dictionaries({"value": KEYS}),
    key=KEYS, range_end=st.just(b"") | KEYS, target=st.integers(0, 200), result=st.integers(0, 200),
)  # fmt: skip
DELETES = st.builds(pb.DeleteRangeRequest, key=KEYS, range_end=st.just(b"") | KEYS, prev_kv=st.booleans())
OPS = st.one_of(
    st.builds(pb.RequestOp, request_put=PUTS),
    st.builds(pb.RequestOp, request_range=READS),
    st.builds(pb.RequestOp, request_delete_range=DELETES),
    st.just(pb.RequestOp()),
)
TXNS = st.builds(
    pb.TxnRequest, compare=st.lists(COMPARES, max_size=3), success=st.lists(OPS, max_size=3), failure=st.lists(OPS, max_size=3)
)  # fmt: skip

USUAL_TXN = pb.TxnRequest(
    compare=[pb.Compare(target=pb.Compare.MOD, key=b"k", mod_revision=300)],
    success=[pb.RequestOp(request_put=pb.PutRequest(key=b"k", value=bytes(300), lease=7))],
    failure=[pb.RequestOp(request_range=pb.RangeRequest(key=b"k"))],
)


def plain(request: Any) -> Any:
    """Normalizes a request for comparison, whichever parser produced it."""
    if isinstance(request, KeyRead):
        names = [field.name for field in pb.RangeRequest.DESCRIPTOR.fields]
        request = pb.RangeRequest(**{name: getattr(request, name) for name in names})
    if hasattr(request, "compares"):
        branches = [[(kind, plain(each)) for kind, each in ops] for ops in (request.success, request.failure)]
        return (list(request.compares), branches, request.has_nested, request.writes)
    return request


PARSERS: dict[Callable[[bytes], Any], Callable[[bytes], Any]] = {
    parse_put: lambda payload: put_fields(pb.PutRequest.FromString(payload)),
    parse_range: pb.RangeRequest.FromString,
    parse_txn: lambda payload: plan_txn(pb.TxnRequest.FromString(payload)),
}
"""Fast parser → the equivalent parser that uses the protobuf library."""


def check(parse: Callable[[bytes], Any], payload: bytes) -> None:
    try:
        expected = PARSERS[parse](payload)
    except DecodeError:
        with pytest.raises(DecodeError):
            parse(payload)
    else:
        assert plain(parse(payload)) == plain(expected)


@given(PUTS)
@example(pb.PutRequest(key=b"k", value=b"v", lease=2**62))
def test_puts(request: pb.PutRequest) -> None:
    check(parse_put, request.SerializeToString())


@given(READS)
def test_ranges(request: pb.RangeRequest) -> None:
    check(parse_range, request.SerializeToString())


@given(TXNS)
@example(USUAL_TXN)
def test_transactions(request: pb.TxnRequest) -> None:
    check(parse_txn, request.SerializeToString())


@given(
    st.sampled_from(list(PARSERS)),
    PUTS | READS | TXNS | st.just(USUAL_TXN),
    st.lists(st.tuples(st.integers(0, 500), st.binary(max_size=3), st.integers(0, 3)), max_size=3),
)
def test_corrupt_requests(parse: Callable[[bytes], Any], request: Any, changes: list[tuple[int, bytes, int]]) -> None:
    """Some bytes are replaced, removed or inserted: so fields are unknown, repeated, in another order or too long."""
    payload = request.SerializeToString()
    for at, inserted, removed in changes:
        payload = payload[:at] + inserted + payload[at + removed :]
    check(parse, payload)


def test_common_requests_bypass_protobuf() -> None:
    read = parse_range(pb.RangeRequest(key=b"k").SerializeToString())
    plan = parse_txn(USUAL_TXN.SerializeToString())
    assert isinstance(read, KeyRead) and isinstance(plan.failure[0][1], KeyRead)


def test_a_value_in_a_transaction_is_not_read_as_a_length() -> None:
    value = b"\xff" * 300
    request = pb.TxnRequest(success=[pb.RequestOp(request_put=pb.PutRequest(key=b"k", value=value))])
    ((_, put),) = parse_txn(request.SerializeToString()).success
    assert put.value == value


def test_a_large_value_of_a_put_is_not_read_as_a_lease() -> None:
    for shift in range(12):
        value = (bytes(shift) + (b"\x18" + b"\xff" * 11) * 4000)[:40_000]
        assert parse_put(pb.PutRequest(key=b"k", value=value).SerializeToString()).value == value
