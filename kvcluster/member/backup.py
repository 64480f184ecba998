"""Snapshot save: writes the whole state as a bbolt file with etcd's buckets, which etcd's tools can read.

    key            main revision, "_", sub-revision, and "t" for a tombstone → mvccpb.KeyValue
    lease          id → leasepb.Lease          alarm    AlarmMember → nothing
    auth, authUsers, authRoles                 members, members_removed, cluster
    meta           applied index, voters, compacted revision

The file is written incrementally while the state is in use, and is never in memory as a whole. Its first pages contain its size
and its root, so a first pass computes them from the sizes of the items. The small buckets are copied at the start.

Upstream: server/storage/schema (the buckets).
"""

from __future__ import annotations

import base64
import binascii
import json
import struct
from collections.abc import Callable, Iterable, Iterator
from itertools import batched
from operator import attrgetter
from typing import Final

from kvcluster import pb
from kvcluster.apply import State
from kvcluster.bolt import REVISION, BoltWriter
from kvcluster.lease import Lease
from kvcluster.mvcc import HistoryWalk, KeyValue
from kvcluster.mvcc.encoding import encode_key_value
from kvcluster.steps import RECORD_COST, STEP_BYTES, Steps

Items = list[tuple[bytes, bytes]]

NUMBER: Final = struct.Struct(">Q")
STORAGE_VERSION: Final = b"3.6.0"
"""The version in a snapshot file. etcd 3.7 has the same format, but 3.6 would reject a file with that number."""


class Backup:
    """Writes a snapshot file incrementally. Call `step` until it returns False. Always call `close`.

    Attributes:
        chunks: Each step appends the next bytes of the file. The caller may remove them.
        size_bytes: The size of the file. It is known before the first chunk.
    """

    def __init__(self, state: State, applied_index: int, term: int) -> None:
        self.chunks: list[bytes] = []
        self.size_bytes = 0
        self._store = state.store
        self._walk = state.store.begin_history_walk()
        self._is_capturing = True
        self._small = _small_buckets(state, applied_index, term, self._walk)
        self._leases: list[Lease] = []  # their IDs and TTLs never change
        self._work = self._write(state.lessor.sort_leases(self._store.step_records, lambda lease: lease.id % (1 << 64)))

    def step(self, budget: int) -> bool:
        """Handles about `budget` items; it may exceed that by the store's `step_records`. Returns whether there is more to do."""
        remaining_bytes = STEP_BYTES
        for count, size_bytes in self._work:
            budget -= count
            remaining_bytes -= size_bytes
            if budget <= 0 or remaining_bytes <= 0:
                return True
        return False

    def close(self) -> None:
        """Stops the backup, and allows the store to free compacted data again. Safe to call twice."""
        self._work = iter(())  # the generator refers to this object, and a frozen cycle is never collected
        self._end_capture()
        self._store.discard_history_walk(self._walk)

    def _end_capture(self) -> None:
        if self._is_capturing:
            self._is_capturing = False
            self._store.end_history_walk()

    def _write(self, lease_sorting: Steps[Iterator[Lease]]) -> Iterator[tuple[int, int]]:
        """Yields the number of items and the size of the pages that it has handled since the last time."""
        for count in self._walk.capture():
            yield count, 0
        self._end_capture()
        for _ in self._collect_leases(lease_sorting):
            yield 0, STEP_BYTES  # each of these is a whole step
        first_pass = BoltWriter(is_dry=True, pause_items=self._store.step_records)
        yield from self._build_pages(first_pass, _build_filler)
        self.size_bytes = first_pass.size_bytes
        self.chunks += first_pass.chunks
        second_pass = BoltWriter(pause_items=self._store.step_records)
        for progress in self._build_pages(second_pass, attrgetter("wire")):
            self.chunks.append(b"".join(second_pass.take_pages()))
            yield progress
        assert second_pass.chunks == first_pass.chunks, "both passes must build the same file"

    def _collect_leases(self, sorting: Steps[Iterator[Lease]]) -> Steps[None]:
        ordered = yield from sorting
        for leases in batched(ordered, self._store.step_records, strict=False):
            self._leases += leases
            yield RECORD_COST * len(leases)

    def _build_pages(self, writer: BoltWriter, encode: Callable[[KeyValue], bytes]) -> Iterator[tuple[int, int]]:
        """Writes all buckets. It yields as `_write` does."""
        buckets: dict[bytes, Iterable[tuple[bytes, bytes]]] = dict(self._small)
        buckets[b"key"] = self._versions(encode)
        buckets[b"lease"] = (_lease(lease.id, lease.ttl_s) for lease in self._leases)
        done_bytes = writer.size_bytes
        for name in sorted(buckets):
            for count in writer.write(name, buckets[name]):
                yield count, writer.size_bytes - done_bytes
                done_bytes = writer.size_bytes
        writer.finish()
        yield 0, writer.size_bytes - done_bytes

    def _versions(self, encode: Callable[[KeyValue], bytes]) -> Iterator[tuple[bytes, bytes]]:
        pack = REVISION.pack
        revision = sub_revision = 0
        for kv in self._walk.versions():
            sub_revision = sub_revision + 1 if kv.mod_revision == revision else 0
            revision = kv.mod_revision
            key = pack(revision, b"_", sub_revision)
            if kv.version:
                yield key, encode(kv)
            else:
                yield key + b"t", encode_key_value(kv.key, b"", 0, 0, 0, 0)


def _build_filler(kv: KeyValue) -> bytes:
    """Returns as many zeros as a version has bytes. That spares the first pass encoding it, and decompressing its value."""
    return bytes(kv.wire_size_bytes)


def _small_buckets(state: State, applied_index: int, term: int, walk: HistoryWalk) -> dict[bytes, Items]:
    voters = state.membership.voters
    meta: Items = [
        (b"confState", json.dumps({"voters": voters, "auto_leave": False}).encode()),
        (b"consistent_index", NUMBER.pack(applied_index)),
        (b"storageVersion", STORAGE_VERSION),
        (b"term", NUMBER.pack(term)),
    ]
    if walk.compacted_revision > 0:
        compacted = REVISION.pack(walk.compacted_revision, b"_", 0)
        meta += [(b"finishedCompactRev", compacted), (b"scheduledCompactRev", compacted)]
    return {
        b"alarm": [
            (pb.AlarmMember(memberID=id, alarm=kind).SerializeToString(), b"") for kind, id in sorted(state.alarms)
        ],
        b"auth": _auth(state),
        b"authRoles": _roles(state),
        b"authUsers": _users(state),
        b"cluster": [(b"clusterVersion", STORAGE_VERSION)],
        b"members": sorted(_members(state)),
        b"members_removed": sorted((b"%x" % id, b"removed") for id in state.membership.removed),
        b"meta": sorted(meta),
    }


def _auth(state: State) -> Items:
    auth = state.auth
    return [(b"authEnabled", b"\1" if auth.is_enabled else b"\0"), (b"authRevision", NUMBER.pack(auth.revision))]


def _users(state: State) -> Items:
    users: Items = []
    for name in state.auth.user_names():
        user = state.auth.user(name)
        try:
            password = base64.b64decode(user.password_hash, validate=True)
        except binascii.Error:
            password = b""
        options = pb.UserAddOptions(no_password=user.no_password)
        message = pb.User(name=name.encode(), password=password, roles=user.roles, options=options)
        users.append((name.encode(), message.SerializeToString()))
    return sorted(users)


def _roles(state: State) -> Items:
    roles: Items = []
    for name, permissions in state.auth.to_json()["roles"]:
        perms = [
            pb.Permission(permType=type, key=bytes.fromhex(key), range_end=bytes.fromhex(end))
            for type, key, end in permissions
        ]
        roles.append((name.encode(), pb.Role(name=name.encode(), keyPermission=perms).SerializeToString()))
    return sorted(roles)


def _lease(id: int, ttl_s: int) -> tuple[bytes, bytes]:
    """Encodes leasepb.Lease (1 ID, 2 TTL) by means of LeaseGrantRequest, whose fields 1 and 2 have the same types."""
    message = pb.LeaseGrantRequest(TTL=id, ID=ttl_s)
    return NUMBER.pack(id % (1 << 64)), message.SerializeToString()


def _members(state: State) -> Items:
    members: Items = []
    for id, member in state.membership.members.items():
        name, client_urls = state.attributes.get(id, ("", ()))
        fields: dict[str, object] = {"id": id, "peerURLs": list(member.peer_urls), "name": name}
        if member.is_learner:
            fields["isLearner"] = True
        if client_urls:
            fields["clientURLs"] = list(client_urls)
        members.append((b"%x" % id, json.dumps(fields, separators=(",", ":")).encode()))
    return members
