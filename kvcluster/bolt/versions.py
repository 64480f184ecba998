"""Reads the versions of the keys from etcd's bucket `key`, one at a time.

Upstream: server/storage/mvcc/revision.go and server/storage/schema.
"""

from __future__ import annotations

from collections.abc import Iterator
from struct import Struct

from kvcluster import pb
from kvcluster.bolt.reader import BoltError, BoltReader, Database

REVISION = Struct(">qcq")
"""A key in the bucket `key`: the main revision, "_" and the sub-revision. The key of a tombstone has a further "t"."""


class StoredVersions:
    """The versions in one of etcd's databases.

    For a corrupt database, its methods raise BoltError or protobuf's DecodeError.

    Attributes:
        reader: Reads the other buckets.
        compacted_revision: The revision of the last compaction, or -1.
    """

    def __init__(self, database: Database) -> None:
        self.reader = BoltReader(database)
        meta = dict(self.reader.items(b"meta"))
        if not meta:
            raise BoltError("the meta bucket is missing")
        compacted = meta.get(b"scheduledCompactRev")
        if compacted and len(compacted) != REVISION.size:
            raise BoltError("the compacted revision is corrupt")
        self.compacted_revision: int = REVISION.unpack(compacted)[0] if compacted else -1

    def scan(self) -> Iterator[tuple[int, pb.KeyValue]]:
        """Yields (revision, version) in revision order. A tombstone has only its key."""
        parse, unpack, revision_bytes = pb.KeyValue.FromString, REVISION.unpack_from, REVISION.size
        previous = 0
        for key, value in self.reader.items(b"key"):
            if len(key) < revision_bytes or (revision := unpack(key)[0]) < previous:
                raise BoltError("the revisions are corrupt or out of order")
            previous = revision
            kv = parse(value)
            yield revision, kv if len(key) == revision_bytes else pb.KeyValue(key=kv.key)

    def count_keys(self) -> tuple[int, int]:
        """Returns the revision of the store, and the number of its keys."""
        keys: set[bytes] = set()
        revision = 0
        for revision, kv in self.scan():  # noqa: B007 - the last revision is the newest
            if kv.version:
                keys.add(kv.key)
            else:
                keys.discard(kv.key)
        return max(revision, self.compacted_revision, 1), len(keys)
