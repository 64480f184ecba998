"""Converts the versions in a backup to a snapshot of the store (snapshot.py), without holding their values in memory.

A snapshot begins with its checksum, and its base records are sorted by key, while a backup is sorted by revision. So the records
are first written to a *scratch file*, in the order of the backup. The snapshot is then read from that file.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from io import BytesIO
from itertools import chain, starmap
from operator import itemgetter
from typing import IO, Final, Protocol

from kvcluster.mvcc.records import KeyValue
from kvcluster.mvcc.snapshot import ALL, BATCH, COUNTS, FIRST_CHANGE, RECORD, encode_header, encode_record
from kvcluster.support.encoding.chunking import resize_chunks
from kvcluster.support.encoding.deflate import crc32

CHUNK_BYTES: Final = 128 * 1024
"""The size of the chunks. It is small enough to stay in the CPU's cache between the checksum and the write."""


class Version(Protocol):
    """One version of a key, without its revision. `version` 0 marks a tombstone."""

    @property
    def key(self) -> bytes: ...
    @property
    def value(self) -> bytes: ...
    @property
    def create_revision(self) -> int: ...
    @property
    def version(self) -> int: ...
    @property
    def lease(self) -> int: ...


class ConvertedSnapshot:
    """The snapshot of a store with the given versions. It implements raft's SnapshotSource, for one reader at a time.

    Revisions before a gap, which etcd leaves when it bumps the revision, are compacted. The newest revision must have a
    change: if etcd has dropped that revision's tombstones, a tombstone is added for a key that does not exist.

    Args:
        read_versions: Returns (revision, version) of all versions, in revision order. Compacted versions may be missing.
        compacted_revision: The revision of the last compaction, or -1.
        bump_revision: Is added to the store's revision. Everything before the new revision is then compacted.
        scratch: An empty file, which must stay open while the snapshot is read. It is faster without a buffer.

    Attributes:
        size_bytes: The size of all chunks.
        leased_keys: The lease of each key that has one.
    """

    def __init__(
        self,
        read_versions: Callable[[], Iterable[tuple[int, Version]]],
        compacted_revision: int,
        bump_revision: int,
        scratch: IO[bytes],
    ) -> None:
        # The history begins at `first`. Only a gap in the revisions, which is rare, makes the expected value wrong.
        first = ALL if bump_revision else max(compacted_revision, FIRST_CHANGE)
        records = _ScratchRecords(scratch, read_versions(), first)
        if records.last_gap_end > first:
            first = records.last_gap_end
            records = _ScratchRecords(scratch, read_versions(), first)
        revision = max(compacted_revision, FIRST_CHANGE - 1, records.newest_revision) + bump_revision
        if bump_revision:
            first = revision
        if first > FIRST_CHANGE:
            compacted_revision = first
        self._records = records
        self._counts = COUNTS.pack(revision, compacted_revision, len(records.base), revision - first + 1)
        self.leased_keys = records.leased_keys

        self._added_batch = b""
        if revision >= first > records.newest_revision:
            unused_key = b"\0"
            while unused_key in records.base:
                unused_key += b"\0"
            self._added_batch = BATCH.pack(1) + encode_record(KeyValue(unused_key, b"", 0, revision, 0))

        checksum = body_bytes = 0
        for chunk in self._read_body():
            checksum = crc32(chunk, checksum)
            body_bytes += len(chunk)
        self._header = encode_header(checksum, body_bytes)
        self.size_bytes = len(self._header) + body_bytes

    def chunks(self) -> Iterator[bytes]:
        return chain([self._header], self._read_body())

    def _read_body(self) -> Iterator[bytes]:
        yield self._counts
        yield from self._records.read_base()
        yield from self._records.read_history()
        if self._added_batch:
            yield self._added_batch


def encode_versions(versions: Iterable[KeyValue], compacted_revision: int, bump_revision: int = 0) -> bytes:
    """Returns the whole `ConvertedSnapshot` of versions that are in memory."""
    ordered = sorted(((kv.mod_revision, kv) for kv in versions), key=itemgetter(0))
    return b"".join(ConvertedSnapshot(lambda: ordered, compacted_revision, bump_revision, BytesIO()).chunks())


class _ScratchRecords:
    """Writes versions to the scratch file: the records before the revision `first`, and then the batches of the history.

    Attributes:
        base: The offset and the size of the record of each key that exists at `first`, and was last changed before it.
        leased_keys: The lease of each key whose newest version has one.
        newest_revision: The revision of the last version, or 0.
        last_gap_end: The revision from which no revision is missing, or 0.
    """

    def __init__(self, scratch: IO[bytes], versions: Iterable[tuple[int, Version]], first: int) -> None:
        self._scratch = scratch
        self.base: dict[bytes, tuple[int, int]] = {}
        self.leased_keys: dict[bytes, int] = {}
        self.newest_revision = self.last_gap_end = 0
        self._history_start = 0
        scratch.seek(0)
        for chunk in resize_chunks(self._encode(versions, first), CHUNK_BYTES):
            while chunk:  # without a buffer, a write may be partial
                chunk = chunk[scratch.write(chunk) :]
        self._end = scratch.tell()
        self._sorted_base = [self.base[key] for key in sorted(self.base)]

    def _encode(self, versions: Iterable[tuple[int, Version]], first: int) -> Iterator[bytes]:
        """Yields the content of the scratch file, and sets the attributes."""
        base, leased_keys, pack = self.base, self.leased_keys, RECORD.pack
        batch: list[bytes] = []  # the records of the current revision, which must follow their number
        for revision, kv in versions:
            if revision != self.newest_revision:
                if batch:
                    yield b"".join([BATCH.pack(len(batch)), *batch])
                    batch = []
                if revision > self.newest_revision + 1:
                    self.last_gap_end = revision
                self.newest_revision = revision

            key, value, version, lease = kv.key, kv.value, kv.version, kv.lease
            if lease:
                leased_keys[key] = lease
            elif leased_keys:
                leased_keys.pop(key, None)

            record = pack(len(key), len(value), kv.create_revision, revision, version, lease) + key + value
            if revision >= first:
                batch.append(record)
            if revision < first and version:
                base[key] = self._history_start, len(record)
                self._history_start += len(record)
                yield record
            elif revision <= first:
                base.pop(key, None)
        if batch:
            yield b"".join([BATCH.pack(len(batch)), *batch])

    def read_base(self) -> Iterator[bytes]:
        """Yields the base records in key order, in chunks."""
        return resize_chunks(starmap(self._read, self._sorted_base), CHUNK_BYTES)

    def read_history(self) -> Iterator[bytes]:
        for offset in range(self._history_start, self._end, CHUNK_BYTES):
            yield self._read(offset, min(CHUNK_BYTES, self._end - offset))

    def _read(self, offset: int, size_bytes: int) -> bytes:
        self._scratch.seek(offset)
        return self._scratch.read(size_bytes)
