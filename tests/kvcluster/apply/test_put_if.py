"""The compare-and-swap transaction: its encoder without protobuf, and its plan built without decoding."""

from __future__ import annotations

from hypothesis import given
from hypothesis import strategies as st

from kvcluster import pb
from kvcluster.apply import KeyRead, PutFields, encode_put_if, plan_put_if, plan_txn
from kvcluster.client import codec

KEYS = st.binary(min_size=1, max_size=300)


@given(KEYS, st.binary(max_size=300), st.integers(0, 2**63 - 1), st.integers(0, 2**63 - 1))
def test_put_if_equals_the_txn_built_with_protobuf(key: bytes, value: bytes, mod_revision: int, lease: int):
    fields = PutFields(key, value, lease)
    message = codec.build_put_if(key, value, mod_revision, lease)
    assert pb.TxnRequest.FromString(encode_put_if(fields, mod_revision)) == message
    plan, expected = plan_put_if(fields, mod_revision), plan_txn(message)
    assert plan.has_nested is expected.has_nested is False
    (compare,), (expected_compare,) = plan.compares, expected.compares
    for field in ("key", "expected", "result", "target", "range_end"):
        assert getattr(compare, field) == getattr(expected_compare, field)
    ((kind, put),), ((expected_kind, expected_put),) = plan.success, expected.success
    assert kind == expected_kind
    for field in PutFields._fields:
        assert getattr(put, field) == getattr(expected_put, field)
    ((kind, read),) = plan.failure
    assert isinstance(read, KeyRead) and expected.failure == [(kind, pb.RangeRequest(key=read.key))]
