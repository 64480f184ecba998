"""Snapshot restore: reads a bbolt file, written by etcd or by backup.py, as the state of a new cluster.

Keys with their history, leases, users, roles and alarms are restored, as by etcdutl; the members are those of the new cluster.

Upstream: etcdutl/snapshot.
"""

from __future__ import annotations

import base64
import struct
from collections.abc import Iterator
from contextlib import contextmanager
from io import BytesIO
from typing import IO, Final, NamedTuple

from google.protobuf.message import DecodeError

from kvcluster import pb
from kvcluster.apply import RaftAttributes, State
from kvcluster.bolt import BoltReader, Database, StoredVersions
from kvcluster.errors import CorruptSnapshotError, EtcdError
from kvcluster.lease import Lessor
from kvcluster.member.backup import NUMBER, Backup
from kvcluster.member.config import MemberRecord
from kvcluster.member.snapshot import JoinedState, load_state
from kvcluster.mvcc import ConvertedSnapshot, Store
from kvcluster.raft import Snapshot, SnapshotSource, chunks_of
from kvcluster.watch import WatchHub

EXPORT_ITEMS: Final = 10_000
"""Items for each step of an export. The steps run back to back, so any large value will do."""


class BackupInfo(NamedTuple):
    """Summary of a file in etcd's storage format."""

    revision: int
    key_count: int
    size_bytes: int


def describe_backup(file: Database) -> BackupInfo:
    """Summarizes a snapshot file, which it reads completely. Raises CorruptSnapshotError."""
    with _rejecting_corruption():
        versions = StoredVersions(file)
        _read_state(versions.reader, ())
        return BackupInfo(*versions.count_keys(), len(file))


def export_snapshot(snapshot: Snapshot) -> bytes:
    """Converts a member's Raft snapshot to a file in etcd's storage format. Raises CorruptSnapshotError."""
    store = Store()
    state = State(store, Lessor(), WatchHub(store))
    load_state(state, chunks_of(snapshot.data))
    backup = Backup(state, snapshot.index, snapshot.term)
    while backup.step(EXPORT_ITEMS):
        pass
    return b"".join(backup.chunks)


def convert_backup(
    file: Database, members: tuple[MemberRecord, ...], bump_revision: int = 0, scratch: IO[bytes] | None = None
) -> SnapshotSource:
    """Converts a snapshot file to Raft snapshot data for a cluster of `members`. Raises CorruptSnapshotError.

    `bump_revision` is added to the store's revision. The history is then compacted, so that clients which have seen
    newer revisions than those of the backup notice it (etcdutl: --bump-revision --mark-compacted).

    `scratch` is an empty file for the values, which must stay open while the result is read. Without it, they are in memory.
    """
    with _rejecting_corruption():
        versions = StoredVersions(file)
        state = _read_state(versions.reader, members)
        store = ConvertedSnapshot(versions.scan, versions.compacted_revision, bump_revision, scratch or BytesIO())
        for key, id in store.leased_keys.items():
            if state.lessor.find(id) is not None:
                state.lessor.attach(key, id)
    return JoinedState(store, state)


@contextmanager
def _rejecting_corruption() -> Iterator[None]:
    try:
        yield
    except (ValueError, struct.error, DecodeError, EtcdError) as error:
        raise CorruptSnapshotError(f"not an etcd snapshot: {error}") from error


def _read_state(reader: BoltReader, members: tuple[MemberRecord, ...]) -> State:
    """Returns the state without any keys."""
    store, lessor = Store(), Lessor()
    state = State(store, lessor, WatchHub(store))
    state.membership.members = {record.id: RaftAttributes(record.peer_urls, record.is_learner) for record in members}
    for _, value in reader.items(b"lease"):
        lease = pb.LeaseGrantRequest.FromString(value)  # leasepb.Lease has the same types, with ID first
        lessor.grant(lease.TTL, lease.ID)
    for key, _ in reader.items(b"alarm"):
        alarm = pb.AlarmMember.FromString(key)
        state.alarms[alarm.alarm, alarm.memberID] = None
    state.auth.load_json(_auth(reader))
    return state


def _auth(reader: BoltReader) -> dict[str, object]:
    """Reads the auth buckets, in the format of AuthStore.to_json."""
    settings = dict(reader.items(b"auth"))
    users = [pb.User.FromString(value) for _, value in reader.items(b"authUsers")]
    roles = [pb.Role.FromString(value) for _, value in reader.items(b"authRoles")]
    revision = NUMBER.unpack(settings.get(b"authRevision", NUMBER.pack(1)))[0]
    return {
        "enabled": settings.get(b"authEnabled") == b"\1",
        "revision": revision,
        "users": [
            [
                user.name.decode(),
                base64.b64encode(user.password).hex(),
                user.options.no_password,
                list(user.roles),
                revision,
            ]
            for user in users
        ],
        "roles": [
            [
                role.name.decode(),
                [
                    [permission.permType, permission.key.hex(), permission.range_end.hex()]
                    for permission in role.keyPermission
                ],
            ]
            for role in roles
        ],
    }
