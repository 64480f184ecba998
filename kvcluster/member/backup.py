"""Snapshot save: writes the whole state as a bbolt file with etcd's buckets, which etcd's tools can read.

    key            main revision, "_", sub-revision, and "t" for a tombstone → mvccpb.KeyValue
    lease          id → leasepb.Lease          alarm    AlarmMember → nothing
    auth, authUsers, authRoles                 members, members_removed, cluster
    meta           applied index, voters, compacted revision

The file is written incrementally while the state is in use: versions are immutable, and the store frees nothing
meanwhile. The small buckets are copied at the start.

Upstream: server/storage/schema (the buckets).
"""

from __future__ import annotations

import base64
import binascii
import json
import struct
from collections.abc import Iterator
from typing import Final

from kvcluster import pb
from kvcluster.apply import State
from kvcluster.bolt import BoltWriter
from kvcluster.mvcc import HistoryWalk

Items = list[tuple[bytes, bytes]]

REVISION: Final = struct.Struct(">QcQ")
NUMBER: Final = struct.Struct(">Q")
STORAGE_VERSION: Final = b"3.6.0"


class Backup:
    """Writes a snapshot file incrementally.

    Call `step` until it returns False; the joined `chunks` are then the file. Always call `close`.
    """

    def __init__(self, state: State, applied_index: int, term: int) -> None:
        self._state = state
        self._walk = state.store.begin_history_walk()
        self._is_closed = False
        self._writer = BoltWriter()
        self._small = _small_buckets(state, applied_index, term, self._walk)
        self._work = self._write()

    @property
    def chunks(self) -> list[bytes]:
        return self._writer.chunks

    @property
    def size_bytes(self) -> int:
        return self._writer.size_bytes

    def step(self, budget: int) -> bool:
        """Writes up to `budget` items. Returns whether there is more to do."""
        for _ in self._work:
            budget -= 1
            if budget <= 0:
                return True
        self.close()
        return False

    def close(self) -> None:
        """Allows the store to free compacted data again. Safe to call twice."""
        if not self._is_closed:
            self._is_closed = True
            self._state.store.end_history_walk()

    def _write(self) -> Iterator[None]:
        for name in sorted([*self._small, b"key"]):
            yield from self._writer.write(name, self._versions() if name == b"key" else self._small[name])
        self._writer.finish()

    def _versions(self) -> Iterator[tuple[bytes, bytes] | None]:
        for version in self._walk.versions():
            if version is None:
                yield None
                continue
            sub_revision, kv = version
            key = REVISION.pack(kv.mod_revision, b"_", sub_revision)
            if kv.version:
                yield key, kv.wire
            else:
                yield key + b"t", pb.KeyValue(key=kv.key).SerializeToString()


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
        b"lease": sorted(_lease(lease.id, lease.ttl_s) for lease in state.lessor.leases()),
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
