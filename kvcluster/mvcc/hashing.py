"""Hashes of the store for Hash and HashKV, which compare members with each other.

The hashes depend on visible data, not on the progress of physical compaction. The numbers differ from etcd's (a CRC-32C of its
records on disk); clients only compare members with each other.

Upstream: server/storage/mvcc/hash.go.
"""

from __future__ import annotations

from collections.abc import Sequence

from kvcluster.mvcc.index import FROM_KEY
from kvcluster.mvcc.records import KeyValue, encode_for_hash
from kvcluster.mvcc.view import ReadView
from kvcluster.steps import RECORD_COST, STEP_BYTES, Steps
from kvcluster.support.encoding.deflate import crc32


def hash_at(view: ReadView, revision: int) -> Steps[int]:
    """Returns the CRC-32 of the pairs at `revision` (<= 0: the view's), in key order.

    A compaction at that revision does not change it. Raises CompactedError or FutureRevisionError.
    """
    crc = crc32(b"store")  # not 0, which clients mistake for a missing field
    cursor = view.cursor(b"", FROM_KEY, revision)
    while not cursor.is_done:
        crc = yield from _update_crc(crc, cursor.read())
        yield cursor.cost
    return crc


def hash_all(view: ReadView) -> Steps[int]:
    """Returns the CRC-32 of the pairs last changed below the compacted revision, and of all changes from there on."""
    compacted_revision = view.compacted_revision
    crc = crc32(b"%d" % compacted_revision)
    if compacted_revision > 0:
        cursor = view.cursor(b"", FROM_KEY, compacted_revision)
        while not cursor.is_done:
            crc = yield from _update_crc(crc, [kv for kv in cursor.read() if kv.mod_revision < compacted_revision])
            yield cursor.cost
    for kvs in view.changes(compacted_revision, view.revision):
        crc = yield from _update_crc(crc, kvs)
        yield RECORD_COST * len(kvs)
    return crc


def _update_crc(crc: int, kvs: Sequence[KeyValue]) -> Steps[int]:
    remaining = iter(kvs)
    while True:
        encoded, size_bytes = encode_for_hash(remaining, STEP_BYTES)
        crc = crc32(encoded, crc)
        yield size_bytes
        if size_bytes < STEP_BYTES:
            return crc
