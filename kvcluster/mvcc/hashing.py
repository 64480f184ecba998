"""Hashes of the store for Hash and HashKV, which compare members with each other.

The hashes depend on visible data, not on the progress of physical compaction. The numbers differ from etcd's (a CRC-32C of its
records on disk); clients only compare members with each other.

Upstream: server/storage/mvcc/hash.go.
"""

from __future__ import annotations

from collections.abc import Iterable
from itertools import chain
from struct import Struct
from typing import Final
from zlib import crc32

from kvcluster.mvcc.history import EventHistory
from kvcluster.mvcc.index import KeyIndex
from kvcluster.mvcc.keyindex import version_at
from kvcluster.mvcc.records import KeyValue

_FIELDS: Final = Struct("<IIIqqqq")


def hash_at(index: KeyIndex, revision: int) -> int:
    """Hashes the key-value pairs that a read at `revision` returns, in key order."""
    crc = crc32(b"store")  # not 0, which clients mistake for a missing field
    versions = (version_at(versions, revision) for versions in index.walk())
    return _update_crc(crc, (kv for kv in versions if kv is not None))


def hash_all(index: KeyIndex, history: EventHistory, compacted_revision: int) -> int:
    """Hashes the pairs last changed below the compacted revision, in key order, then all changes from there on."""
    crc = crc32(b"%d" % compacted_revision)
    if compacted_revision > 0:
        versions = (version_at(versions, compacted_revision) for versions in index.walk())
        crc = _update_crc(crc, (kv for kv in versions if kv is not None and kv.mod_revision < compacted_revision))
    first = max(compacted_revision, history.first)
    return _update_crc(crc, chain.from_iterable(history.records(first, max(0, history.last - first + 1))))


def _update_crc(crc: int, kvs: Iterable[KeyValue]) -> int:
    pack = _FIELDS.pack
    for kv in kvs:
        key = kv.key
        revisions = kv.create_revision, kv.mod_revision, kv.version
        crc = crc32(key, crc32(pack(len(key), kv.size_bytes, kv.checksum, *revisions, kv.lease), crc))
    return crc
