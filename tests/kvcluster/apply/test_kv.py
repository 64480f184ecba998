"""Applying puts, deletes, compactions, leases and member attributes."""

from __future__ import annotations

from typing import Any

import pytest

from kvcluster import pb
from kvcluster.apply import ops
from kvcluster.apply.requests import PutFields
from kvcluster.errors import (
    CompactedError,
    FutureRevisionError,
    KeyNotFoundError,
    LeaseExistsError,
    LeaseNotFoundError,
    LeaseTtlTooLargeError,
)
from tests.helpers.call_counter import calls_of


def put(machine: Any, key: bytes, value: bytes = b"v", **fields: Any) -> Any:
    return machine.apply(ops.PUT, pb.PutRequest(key=key, value=value, **fields))


def grant(machine: Any, id: int, ttl_s: int = 10) -> Any:
    return machine.apply(ops.LEASE_GRANT, pb.LeaseGrantRequest(ID=id, TTL=ttl_s))


def delete(machine: Any, key: bytes, range_end: bytes = b"", **fields: Any) -> Any:
    return machine.apply(ops.DELETE_RANGE, pb.DeleteRangeRequest(key=key, range_end=range_end, **fields))


def test_first_put_has_revision_2_and_publishes_one_event(machine: Any) -> None:
    applied = put(machine, b"a")
    assert (applied.revision, applied.body, applied.error) == (2, b"", None)
    assert machine.events() == [(2, "put", b"a")]


def test_prev_kv_is_the_previous_version_and_absent_for_a_new_key(machine: Any) -> None:
    assert put(machine, b"a", b"1", prev_kv=True).body == b""
    response = pb.PutResponse.FromString(put(machine, b"a", b"2", prev_kv=True).body)
    assert response.prev_kv == pb.KeyValue(key=b"a", value=b"1", create_revision=2, mod_revision=2, version=1)


def test_ignore_value_and_ignore_lease_keep_the_current_ones(machine: Any) -> None:
    grant(machine, 7)
    put(machine, b"a", b"1", lease=7)
    put(machine, b"a", b"2", ignore_lease=True)
    assert (machine.store.get(b"a").value, machine.store.get(b"a").lease) == (b"2", 7)
    put(machine, b"a", b"", ignore_value=True)
    assert (machine.store.get(b"a").value, machine.store.get(b"a").lease) == (b"2", 0)
    assert machine.lessor.lease_of(b"a") == 0


@pytest.mark.parametrize("field", ["ignore_value", "ignore_lease"])
def test_ignore_value_and_ignore_lease_require_an_existing_key(machine: Any, field: str) -> None:
    applied = put(machine, b"a", b"", **{field: True})
    assert isinstance(applied.error, KeyNotFoundError)
    assert machine.store.revision == 1 and not machine.deliveries


def test_unknown_lease_is_reported_before_a_missing_key(machine: Any) -> None:
    """As in etcd's applierV3backend.Put."""
    assert isinstance(put(machine, b"a", b"", ignore_value=True, lease=9).error, LeaseNotFoundError)
    assert isinstance(put(machine, b"a", b"", lease=9).error, LeaseNotFoundError)
    assert machine.store.revision == 1


def test_a_key_is_attached_to_its_newest_lease_only(machine: Any) -> None:
    grant(machine, 1)
    grant(machine, 2)
    put(machine, b"a", lease=1)
    put(machine, b"a", lease=2)
    assert (machine.lessor.get(1).keys, machine.lessor.get(2).keys) == ([], [b"a"])
    delete(machine, b"a")
    assert machine.lessor.get(2).keys == []
    put(machine, b"a")
    assert machine.lessor.lease_of(b"a") == 0


def test_revoke_deletes_the_keys_in_order_in_one_revision(machine: Any) -> None:
    grant(machine, 1)
    for key in (b"c", b"a", b"b"):
        put(machine, key, lease=1)
    applied = machine.apply(ops.LEASE_REVOKE, pb.LeaseRevokeRequest(ID=1))
    assert applied.revision == 5
    assert machine.events()[-3:] == [(5, "delete", b"a"), (5, "delete", b"b"), (5, "delete", b"c")]
    assert isinstance(machine.apply(ops.LEASE_REVOKE, pb.LeaseRevokeRequest(ID=1)).error, LeaseNotFoundError)


@pytest.mark.parametrize("kept_every", [2, 700], ids=["scattered keys", "long runs"])
def test_a_revocation_of_many_keys_keeps_their_neighbors_and_their_past(machine: Any, kept_every: int) -> None:
    grant(machine, 1)
    keys = [b"%04d" % number for number in range(1500)]
    kept = keys[::kept_every]
    for key in keys:
        put(machine, key, lease=1)
    for key in kept:
        put(machine, key)
    revision = machine.apply(ops.LEASE_REVOKE, pb.LeaseRevokeRequest(ID=1)).revision
    assert [kv.key for kv in machine.store.range(b"0", b"9").kvs] == kept
    assert [kv.key for kv in machine.store.range(b"0", b"9", revision=revision - 1).kvs] == keys
    machine.store.check_invariants()


def test_revoking_a_lease_without_keys_creates_no_revision(machine: Any) -> None:
    grant(machine, 1)
    assert machine.apply(ops.LEASE_REVOKE, pb.LeaseRevokeRequest(ID=1)).revision == 1
    assert not machine.deliveries


def test_lease_grant_returns_the_id_and_at_least_the_minimum_ttl(machine: Any) -> None:
    body = grant(machine, -5, -1).body
    assert body == pb.LeaseGrantResponse(ID=-5, TTL=2).SerializeToString()
    assert isinstance(grant(machine, -5).error, LeaseExistsError)
    assert isinstance(grant(machine, 6, 9_000_000_001).error, LeaseTtlTooLargeError)


def test_delete_range_returns_the_count_and_the_deleted_keys(machine: Any) -> None:
    for key in (b"a", b"b", b"c"):
        put(machine, key)
    response = pb.DeleteRangeResponse.FromString(delete(machine, b"a", b"c", prev_kv=True).body)
    assert (response.deleted, [kv.key for kv in response.prev_kvs]) == (2, [b"a", b"b"])
    applied = delete(machine, b"a", b"c", prev_kv=True)
    assert (applied.revision, applied.body) == (5, b"")
    assert len(machine.deliveries) == 4


def test_compact_rejects_future_and_compacted_revisions(machine: Any) -> None:
    put(machine, b"a")
    assert isinstance(machine.apply(ops.COMPACT, pb.CompactionRequest(revision=3)).error, FutureRevisionError)
    assert machine.apply(ops.COMPACT, pb.CompactionRequest(revision=2)).error is None
    assert isinstance(machine.apply(ops.COMPACT, pb.CompactionRequest(revision=2)).error, CompactedError)


def test_a_parsed_request_is_not_parsed_again(machine: Any) -> None:
    applied = machine.applier.apply(ops.PUT, b"", PutFields(b"a", b""))
    assert applied.revision == 2


def test_member_attributes_are_stored_by_member_id(machine: Any) -> None:
    machine.apply(ops.MEMBER_ATTRIBUTES, pb.Member(ID=1 << 63, name="m", clientURLs=["http://a", "http://b"]))
    assert machine.applier.state.attributes == {1 << 63: ("m", ("http://a", "http://b"))}


def test_a_put_costs_at_most_four_calls_in_the_apply_package(machine: Any) -> None:
    """The request is already parsed, as on the member that proposed it."""
    request = PutFields(b"a", b"v")
    assert len(calls_of(lambda: machine.applier.apply(ops.PUT, b"", request), "kvcluster.apply")) <= 4
