"""Encoding of requests and responses without the protobuf library, and range requests with random fields."""

from __future__ import annotations

from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvcluster import pb
from kvcluster.apply import Applier, PutFields, State, encode_put, ops
from kvcluster.apply.wire import (
    EMPTY_HEADER,
    SUCCEEDED,
    delete_total,
    lease_grant_body,
    put_body,
    response_prefix,
    revision_header,
    swap_body,
)
from kvcluster.errors import CompactedError, EtcdError, FutureRevisionError
from kvcluster.lease import Lessor
from kvcluster.mvcc import DELETED_KVS, KeyValue, Store, encode_pairs
from kvcluster.steps import finish
from kvcluster.watch import WatchHub
from tests.helpers.repetitions import slow_after
from tests.kvcluster.mvcc.test_encoding import to_message

int64s = st.integers(-(2**63), 2**63 - 1)
revisions = st.integers(0, 2**63 - 1)
byte_strings = st.binary(max_size=300)
kvs = st.builds(KeyValue, byte_strings, byte_strings, revisions, revisions, revisions, int64s)


@given(st.none() | kvs)
def test_put_response_equals_protobuf(prev: KeyValue | None) -> None:
    expected = pb.PutResponse(prev_kv=to_message(prev)) if prev else pb.PutResponse()
    assert put_body(prev) == expected.SerializeToString()


@given(st.lists(kvs, max_size=5), st.integers(0, 2**40))
def test_delete_response_equals_protobuf(prevs: list[KeyValue], deleted: int) -> None:
    expected = pb.DeleteRangeResponse(deleted=deleted, prev_kvs=[to_message(prev) for prev in prevs])
    assert delete_total(deleted) + b"".join(encode_pairs(prevs, DELETED_KVS)) == expected.SerializeToString()


@given(st.booleans(), st.lists(st.tuples(st.integers(1, 2**62), st.none() | kvs), max_size=4))
def test_txn_response_equals_protobuf(succeeded: bool, puts: list[tuple[int, KeyValue | None]]) -> None:
    expected = pb.TxnResponse(succeeded=succeeded)
    responses = []
    for revision, prev in puts:
        inner = expected.responses.add().response_put
        inner.header.revision = revision
        if prev:
            inner.prev_kv.CopyFrom(to_message(prev))
        responses.append(response_prefix(b"\x12", revision_header(revision), len(put_body(prev))) + put_body(prev))
    nested = expected.responses.add().response_txn
    nested.header.SetInParent()
    responses.append(response_prefix(b"\x22", EMPTY_HEADER, 0))
    assert (SUCCEEDED if succeeded else b"") + b"".join(responses) == expected.SerializeToString()


@given(st.integers(1, 2**63 - 1), st.none() | kvs)
def test_response_of_a_swap_equals_protobuf(revision: int, prev: KeyValue | None) -> None:
    expected = pb.TxnResponse(succeeded=True)
    put = expected.responses.add().response_put
    put.header.revision = revision
    if prev:
        put.prev_kv.CopyFrom(to_message(prev))
    assert swap_body(revision, put_body(prev)) == expected.SerializeToString()


@given(int64s.filter(bool), st.integers(1, 9_000_000_000))
def test_lease_grant_response_equals_protobuf(id: int, ttl_s: int) -> None:
    assert lease_grant_body(id, ttl_s) == pb.LeaseGrantResponse(ID=id, TTL=ttl_s).SerializeToString()


# ---- range requests ----

KEYS = [b"a", b"b", b"bb", b"c", b"\xff"]


def draw_range(random: Random) -> pb.RangeRequest:
    """Returns a request with random fields. Most bounds of the keys' revisions are 0, which means no bound."""
    bounds = {f"{side}_{field}_revision": random.choice([0, 0, 0, random.randint(-1, 9)])
              for side in ("min", "max") for field in ("mod", "create")}  # fmt: skip
    return pb.RangeRequest(
        key=random.choice(KEYS),
        range_end=random.choice([b"", b"\0", b"b", b"c", b"\xff\xff"]),
        limit=random.randint(-1, 4),
        revision=random.choice([0, random.randint(-1, 14)]),
        sort_order=random.randrange(3),
        sort_target=random.randrange(5),
        keys_only=random.random() < 0.3,
        count_only=random.random() < 0.2,
        **bounds,
    )


def model_range(states: list[dict[bytes, KeyValue]], compacted: int, request: pb.RangeRequest) -> pb.RangeResponse:
    """A simple implementation of etcd's Range. `states[r]` contains all keys at revision r."""
    current = len(states) - 1
    revision = current if request.revision <= 0 else request.revision
    if revision > current:
        raise FutureRevisionError
    if revision < compacted:
        raise CompactedError
    end = request.range_end
    found = [
        kv
        for key, kv in sorted(states[revision].items())
        if (key == request.key if not end else key >= request.key and (end == b"\0" or key < end))
    ]
    response = pb.RangeResponse(count=len(found))
    if request.count_only:
        return response
    is_plain = request.sort_order == 0
    bounds = (request.min_mod_revision, request.max_mod_revision, request.min_create_revision,
              request.max_create_revision)  # fmt: skip
    if is_plain and not any(bounds) and request.limit > 0:
        found = found[: request.limit + 1]  # etcd applies the limit before it sorts, unless a sort order is given
    low_mod, high_mod, low_create, high_create = bounds
    found = [kv for kv in found if not low_mod or kv.mod_revision >= low_mod]
    found = [kv for kv in found if not high_mod or kv.mod_revision <= high_mod]
    found = [kv for kv in found if not low_create or kv.create_revision >= low_create]
    found = [kv for kv in found if not high_create or kv.create_revision <= high_create]
    field = ("key", "version", "create_revision", "mod_revision", "value")[request.sort_target]
    found.sort(key=lambda kv: getattr(kv, field), reverse=request.sort_order == 2)
    response.more = 0 < request.limit < len(found)
    if request.limit > 0:
        found = found[: request.limit]
    response.kvs.extend(
        to_message(
            kv.without_value(with_lease=request.sort_target == pb.RangeRequest.VALUE) if request.keys_only else kv
        )
        for kv in found
    )
    return response


@pytest.mark.parametrize("seeds", slow_after(1, [150, 400]))
def test_random_range_requests_return_what_the_model_returns(seeds: int) -> None:
    for seed in range(seeds):
        compare_ranges(Random(seed))


def compare_ranges(random: Random) -> None:
    """Writes up to 15 revisions, compacts some of them, and compares the responses of 10 requests with the model."""
    store = Store(step_records=random.choice([1, 2, 512]))
    applier = Applier(State(store, Lessor(), WatchHub(store)))
    states: list[dict[bytes, KeyValue]] = [{}, {}]
    for _ in range(random.randrange(15)):
        key, value = random.choice(KEYS), random.choice([b"", b"1", b"2", None])
        before = store.revision
        if value is None:
            applier.apply(ops.DELETE_RANGE, pb.DeleteRangeRequest(key=key).SerializeToString())
        else:
            applier.apply(ops.PUT, pb.PutRequest(key=key, value=value).SerializeToString())
        if store.revision > before:
            state = dict(states[-1])
            found = store.get(key)
            if found is None:
                del state[key]
            else:
                state[key] = found
            states.append(state)
    compact_at = random.randrange(6)
    if 0 < compact_at <= store.revision:
        store.compact(compact_at)
        store.compact_step()
    for _ in range(10):
        request = draw_range(random)
        applied = finish(applier.range(request))
        try:
            expected = model_range(states, compact_at if store.compacted_revision > 0 else -1, request)
        except EtcdError as error:
            assert type(applied.error) is type(error)
        else:
            assert applied.error is None and applied.revision == store.revision
            assert applied.body == expected.SerializeToString()


@given(
    st.binary(max_size=300), st.binary(max_size=300), st.integers(-(2**63), 2**63 - 1), st.booleans(), st.booleans(),
    st.booleans(),
)  # fmt: skip
def test_put_request_from_fields_equals_protobuf(
    key: bytes, value: bytes, lease: int, prev_kv: bool, ignore_value: bool, ignore_lease: bool
) -> None:
    fields = PutFields(key, value, lease, prev_kv, ignore_value, ignore_lease)
    assert encode_put(fields) == pb.PutRequest(**fields._asdict()).SerializeToString()
