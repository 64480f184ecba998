"""Keyspace: the live keys of a store, and a restore of them that lets no revision go back.

Upstream: `etcdutl snapshot restore --bump-revision --mark-compacted`, which bumps only the revision of the store.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import NamedTuple

from kvcluster.apply import State
from kvcluster.lease import Lessor
from kvcluster.member.member import Member
from kvcluster.member.snapshot import encode_state, load_state
from kvcluster.mvcc import KeyValue, Store, encode_versions
from kvcluster.watch import WatchHub


class Keyspace(NamedTuple):
    """The keys of a store at one revision, without their history. It shares the store's records, which never change.

    Attributes:
        revision: The revision of the store.
        records: The newest version of each key.
        ttls_s: The TTL of each lease, by ID.
        first_revision: If it is not 0, a restore gives every key a new revision, which is at least this one.
    """

    revision: int
    records: Mapping[bytes, KeyValue]
    ttls_s: Mapping[int, int]
    first_revision: int = 0


def read_keyspace(member: Member) -> Keyspace:
    records = {kv.key: kv for kv in member.store.range(b"\0", b"\0").kvs}
    return Keyspace(member.store.revision, records, {lease.id: lease.ttl_s for lease in member.lessor.leases()})


def replace_keyspace(snapshot: Iterable[bytes], wanted: Keyspace, current: Keyspace) -> bytes:
    """Returns Raft snapshot data with the keys of `wanted`, and the members, alarms and users of `snapshot`.

    `current` is what clients may have seen. The store's revision is higher than that of `current`, and the history is
    compacted, so no watch can resume. A key that differs from `current` gets a new revision, in the order of the old ones.
    """
    store, lessor = Store(), Lessor()
    state = State(store, lessor, WatchHub(store))
    load_state(state, snapshot)
    revision, versions = max(wanted.revision, current.revision, wanted.first_revision - 1), []
    for kv in sorted(wanted.records.values(), key=lambda kv: kv.mod_revision):
        seen = None if wanted.first_revision else current.records.get(kv.key)
        if seen is not None and (seen is kv or (seen.value, seen.lease) == (kv.value, kv.lease)):
            versions.append(seen)
        else:
            revision += 1
            versions.append(KeyValue(kv.key, kv.value, kv.create_revision, revision, kv.version + 1, kv.lease))
    store.load(encode_versions(versions, revision, bump_revision=1))
    lessor.restore(Lessor().snapshot())
    for id, ttl_s in wanted.ttls_s.items():
        lessor.grant(id, ttl_s)
    for kv in versions:
        if kv.lease:
            lessor.attach(kv.key, kv.lease)
    return encode_state(state)
