"""Applies puts, deletes and compactions.

Every change to the store is published to the watch hub in the step that commits it, and the leases are updated: a put
attaches its key to the given lease (0: to none), a delete detaches it. A rejected request changes nothing.

Upstream: server/etcdserver/apply.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import lru_cache
from itertools import batched

from kvcluster import pb
from kvcluster.apply.applied import Applied
from kvcluster.apply.requests import PutFields
from kvcluster.apply.state import State
from kvcluster.apply.wire import delete_total, put_body
from kvcluster.errors import KeyNotFoundError
from kvcluster.mvcc import DELETED_KVS, KeyValue, Txn, encode_pairs
from kvcluster.steps import RECORD_COST, Steps
from kvcluster.support.encoding.varints import encode_varint


# A workload repeats few sizes. The limit only bounds the memory if they vary; a miss encodes the prefix again.
@lru_cache(maxsize=1024)
def _key_prefix(size: int) -> bytes:
    return b"\x0a" + encode_varint(size)


@lru_cache(maxsize=1024)
def _value_prefix(size: int) -> bytes:
    return b"\x12" + encode_varint(size)


def encode_put(fields: PutFields) -> bytes:
    """Encodes a PutRequest (1 key, 2 value, 3 lease, 4 prev_kv, 5 ignore_value, 6 ignore_lease) as protobuf does."""
    key, value, lease, prev_kv, ignore_value, ignore_lease = fields
    if key and value and not (lease or prev_kv or ignore_value or ignore_lease):  # the usual case
        return b"".join((_key_prefix(len(key)), key, _value_prefix(len(value)), value))
    chunks = [_key_prefix(len(key)), key] if key else []
    if value:
        chunks += (_value_prefix(len(value)), value)
    if lease:
        chunks += (b"\x18", encode_varint(lease))
    if prev_kv:
        chunks.append(b"\x20\x01")
    if ignore_value:
        chunks.append(b"\x28\x01")
    if ignore_lease:
        chunks.append(b"\x30\x01")
    return b"".join(chunks)


def _update_lease_keys(state: State, kvs: Sequence[KeyValue]) -> None:
    """Attaches and detaches the keys of a revision's records, in order. A tombstone has no lease."""
    lessor = state.lessor
    for kv in kvs:
        if kv.lease:
            lessor.attach(kv.key, kv.lease)
        elif kv.version != 1:  # a key that has just been created was not attached before
            is_put = kv.version > 1
            if is_put and state.outcomes is not None and (lease := lessor.find_lease_of(kv.key)) is not None:
                state.outcomes.add_detached_key(kv.key, lease.id)
            lessor.detach(kv.key)


def apply_put(state: State, request: PutFields) -> Applied:
    """Applies a put.

    Raises LeaseNotFoundError for an unknown lease, KeyNotFoundError for ignore_value or ignore_lease on a missing key.
    """
    key, value, lease, prev_kv, ignore_value, ignore_lease = request
    store = state.store
    if lease:
        state.lessor.get(lease)
    if ignore_value or ignore_lease:
        current = store.get(key)
        if current is None:
            raise KeyNotFoundError
        value = current.value if ignore_value else value
        lease = current.lease if ignore_lease else lease
    event = store.put(key, value, lease)
    if prev_kv:
        state.count(ranges=1, puts=1)
    else:
        state.put_count += 1
    prev = event.prev
    if lease or (prev is not None and prev.lease):
        _update_lease_keys(state, (event.kv,))
    revision = store.revision
    state.hub.publish(revision, (event,))
    return Applied(revision, put_body(prev) if prev_kv else b"")


def apply_delete_range(state: State, request: pb.DeleteRangeRequest, needs_response: bool) -> Steps[Applied]:
    state.count(ranges=int(request.prev_kv), deletes=1)
    txn = state.store.begin()
    pieces = yield from delete_range(txn, request, needs_response)
    if needs_response and state.outcomes is not None and not any(pieces):
        state.outcomes.add_empty_delete(request.key, request.range_end)
    yield from commit(state, txn)
    return Applied.from_pieces(state.store.revision, pieces)


def delete_range(txn: Txn, request: pb.DeleteRangeRequest, needs_response: bool) -> Steps[list[bytes]]:
    """Deletes a range within a transaction. Returns the body of the DeleteRangeResponse, as pieces to concatenate."""
    step_records = txn.view.step_records
    pieces: list[bytes] = []
    deleted = 0
    while True:
        prevs = txn.delete_range(request.key, request.range_end, step_records)
        deleted += len(prevs)
        cost = RECORD_COST * len(prevs)
        if request.prev_kv and needs_response:
            encoded = encode_pairs(prevs, DELETED_KVS)
            pieces += encoded
            cost += sum(map(len, encoded))
        if request.range_end:  # like a put, the deletion of one key never pauses
            yield cost
        if len(prevs) < step_records:
            return [delete_total(deleted), *pieces]


def apply_compact(state: State, request: pb.CompactionRequest) -> Applied:
    """Applies a compaction. Memory is freed later, incrementally (Store.compact_step).

    Raises CompactedError or FutureRevisionError.
    """
    state.hub.flush()  # a watcher that cannot accept the events of this batch must get its hold before the compaction
    state.store.compact(request.revision)
    return Applied(state.store.revision)


def commit(state: State, txn: Txn) -> Steps[None]:
    """Commits a transaction, and updates leases and watchers. The changes become visible in the last step."""
    has_leases = len(state.lessor) > 0
    if not txn.is_large:
        if has_leases:
            _update_lease_keys(state, txn.records)
        state.hub.publish(txn.revision, txn.commit())
        return
    if has_leases:
        for kvs in batched(txn.records, txn.view.step_records, strict=False):
            _update_lease_keys(state, kvs)
            yield RECORD_COST * len(kvs)
    groups = yield from state.hub.prepare_large(txn)
    txn.commit()
    state.hub.publish_large(txn.revision, groups)
