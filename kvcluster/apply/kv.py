"""Applies puts, deletes and compactions.

Every change to the store is published to the watch hub in the same call, and the leases are updated: a put attaches its key to
the given lease (0: to none), a delete detaches it. A rejected request changes nothing.

Upstream: server/etcdserver/apply.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import lru_cache

from kvcluster import pb
from kvcluster.apply.applied import Applied
from kvcluster.apply.requests import PutFields
from kvcluster.apply.state import State
from kvcluster.apply.wire import delete_body, put_body
from kvcluster.encoding.varints import encode_varint
from kvcluster.errors import KeyNotFoundError
from kvcluster.mvcc import DELETE, Event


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


def update_lease_keys(state: State, events: Sequence[Event]) -> None:
    """Attaches and detaches the keys of a revision's events, in order."""
    lessor = state.lessor
    for event in events:
        kv = event.kv
        if event.type == DELETE:
            lessor.detach(kv.key)
        elif kv.lease:
            lessor.attach(kv.key, kv.lease)
        elif event.prev is not None and event.prev.lease:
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
        update_lease_keys(state, (event,))
    revision = store.revision
    state.hub.publish(revision, (event,))
    return Applied(revision, put_body(prev) if prev_kv else b"")


def apply_delete_range(state: State, request: pb.DeleteRangeRequest) -> Applied:
    txn = state.store.begin()
    prevs = txn.delete_range(request.key, request.range_end)
    state.count(ranges=int(request.prev_kv), deletes=1)
    publish(state, txn.commit())
    return Applied(state.store.revision, delete_body(len(prevs), prevs if request.prev_kv else ()))


def apply_compact(state: State, request: pb.CompactionRequest) -> Applied:
    """Applies a compaction. Memory is freed later, incrementally (Store.compact_step).

    Raises CompactedError or FutureRevisionError.
    """
    state.store.compact(request.revision)
    return Applied(state.store.revision)


def publish(state: State, events: Sequence[Event]) -> None:
    """Updates leases and watchers after a revision was committed. Does nothing for a transaction without changes."""
    if events:
        update_lease_keys(state, events)
        state.hub.publish(state.store.revision, events)
