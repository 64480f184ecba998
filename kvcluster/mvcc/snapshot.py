"""The snapshot format of the MVCC store, encoded at once or incrementally while the store is in use.

Layout, little endian (version 1):

    header   magic "kvms" | version u16 | reserved u16 | crc32 of the body u32 | length of the body u64
    body     revision i64 | compacted revision i64 | number of base pairs u64 | number of batches u64
             base pairs: the live pairs at the compacted revision that were last changed BELOW it, in key order
             batches:    for each revision from the compacted one (or 2) to the current one: count u32, records
    record   key length u32 | value length u32 | create, mod, version, lease i64 | key | value

The base pairs serve reads at the compacted revision; the batches replay every later revision and form the history. Versions that
a compaction has made invisible are not written even if they are not freed yet, so all members write the same bytes.

`SnapshotEncoder` and `SnapshotDecoder` work in steps, with the bytes in chunks. The encoder writes the state of the revision at
which it began. Versions never change, so the store only has to keep them meanwhile: it delays its physical compaction. Keys that
are added, deleted or put again do not disturb the encoder, which visits all keys in order and reads at the old revision.
`encode_snapshot` does the same at once, with equal bytes.

The decoder checks everything: the length first, then that each record is plausible, the checksum last. Any damage and unknown
versions raise CorruptSnapshotError. Its results may be used only after the last step.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from struct import Struct
from typing import Final
from zlib import crc32

from kvcluster.errors import CorruptSnapshotError
from kvcluster.mvcc.chunks import ChunkReader
from kvcluster.mvcc.history import EventHistory
from kvcluster.mvcc.index import TO_THE_END, KeyIndex
from kvcluster.mvcc.keyindex import version_at
from kvcluster.mvcc.records import KeyValue

MAX_STEP_BYTES: Final = 1 << 20
"""Limit of a step, in bytes of records, or of data for the checksum. One record is always processed, however large."""

ALL: Final = 1 << 62

STRIDE: Final = 256
"""Number of keys or revisions that are looked up at once."""

FIRST_CHANGE: Final = 2
"""The revision of a store's first change."""

_MAGIC: Final = b"kvms"
_VERSION: Final = 1
_HEADER: Final = Struct("<4sHHIQ")
_COUNTS: Final = Struct("<qqQQ")
_BATCH: Final = Struct("<I")
_RECORD: Final = Struct("<IIqqqq")
_SINGLE: Final = Struct("<IIIqqqq")
"""The head of a batch of one record, and that of the record."""


def encode_snapshot(index: KeyIndex, history: EventHistory, revision: int, compacted_revision: int) -> bytes:
    """Encodes the whole snapshot at once; see the module."""
    base: list[KeyValue] = []
    for key in index.keys_between(b"", TO_THE_END) if compacted_revision > 0 else ():
        kv = version_at(index.versions_of(key), compacted_revision)
        if kv is not None and kv.mod_revision < compacted_revision:
            base.append(kv)
    first = max(compacted_revision, history.first)
    return _encode(base, history.records(first, max(0, revision - first + 1)), revision, compacted_revision)


def encode_versions(versions: Iterable[KeyValue], compacted_revision: int, bump_revision: int = 0) -> bytes:
    """Encodes the snapshot of a store with these versions, which are in the order of their revisions; it may lack compacted ones.

    bump_revision: how much to raise the store's revision; if it is raised, everything before the new one is compacted. So are
    revisions before a gap, which etcd leaves when it raises the revision. The newest revision always has a change; if it is
    missing, because etcd has dropped its tombstones, it gets one of a key that never existed.
    """
    batches: dict[int, list[KeyValue]] = {}
    for kv in versions:
        batches.setdefault(kv.mod_revision, []).append(kv)
    revision = max(compacted_revision, FIRST_CHANGE - 1, *batches) + bump_revision
    if revision < FIRST_CHANGE:
        return _encode([], [], revision, compacted_revision)
    batches.setdefault(revision, [KeyValue(b"\0", b"", 0, revision, 0)])
    first = revision
    while not bump_revision and first > max(compacted_revision, FIRST_CHANGE) and first - 1 in batches:
        first -= 1
    if first > FIRST_CHANGE:
        compacted_revision = first
    old = {kv.key: kv for number, kvs in batches.items() if number < first for kv in kvs}
    for kv in batches[first]:
        old.pop(kv.key, None)
    base = [kv for _, kv in sorted(old.items()) if kv.version]
    return _encode(base, [batches[number] for number in range(first, revision + 1)], revision, compacted_revision)


def _encode(
    base: Sequence[KeyValue], batches: Sequence[Sequence[KeyValue]], revision: int, compacted_revision: int
) -> bytes:
    parts = list(map(_encode_record, base))
    for kvs in batches:
        parts.append(_BATCH.pack(len(kvs)))
        parts += map(_encode_record, kvs)
    body = _COUNTS.pack(revision, compacted_revision, len(base), len(batches)) + b"".join(parts)
    return _HEADER.pack(_MAGIC, _VERSION, 0, crc32(body), len(body)) + body


def _encode_record(kv: KeyValue) -> bytes:
    key, value = kv.key, kv.value
    fields = _RECORD.pack(len(key), len(value), kv.create_revision, kv.mod_revision, kv.version, kv.lease)
    return b"".join((fields, key, value))


class SnapshotEncoder:
    """Encodes in steps, as chunks, what encode_snapshot would return now. Created by Store.begin_snapshot.

    When `step` has returned False, the joined `chunks` are the snapshot. They are never joined here, because allocating, filling
    and freeing a large block of memory takes long. The creator must prevent that anything visible now is freed before the last
    step.
    """

    __slots__ = ("chunks", "size_bytes", "_parts", "_index", "_history", "_revision", "_compacted_revision", "_work")

    def __init__(self, index: KeyIndex, history: EventHistory, revision: int, compacted_revision: int) -> None:
        self.chunks: list[bytes] = [b""]  # the first is for the header, which is written last
        self.size_bytes = 0
        self._parts: list[bytes] = []
        self._index = index
        self._history = history
        self._revision = revision
        self._compacted_revision = compacted_revision
        self._work = self._write()

    def step(self, budget: int) -> bool:
        """Writes up to `budget` (>= 1) records. Returns whether there is more to do."""
        left_bytes = MAX_STEP_BYTES
        is_more = False
        for size_bytes in self._work:
            budget -= 1
            left_bytes -= size_bytes
            if budget <= 0 or left_bytes <= 0:
                is_more = True
                break
        if self._parts:
            self.chunks.append(b"".join(self._parts))
            self._parts.clear()
        return is_more

    def _write(self) -> Iterator[int]:
        """Does all the work. After each small step it yields the number of bytes processed."""
        base = 0
        if self._compacted_revision > 0:
            for kv in self._base_pairs():
                if kv is not None:
                    base += 1
                    yield self._add(_encode_record(kv))
                else:
                    yield 0
        first = max(self._compacted_revision, FIRST_CHANGE)
        end = self._revision + 1
        for revision in range(first, end, STRIDE):
            for kvs in self._history.records(revision, min(STRIDE, end - revision)):
                self._add(_BATCH.pack(len(kvs)))
                for kv in kvs:
                    yield self._add(_encode_record(kv))
        yield MAX_STEP_BYTES  # ends the current chunk
        counts = _COUNTS.pack(self._revision, self._compacted_revision, base, end - first)
        checksum = crc32(counts)
        for chunk in self.chunks[1:]:
            checksum = crc32(chunk, checksum)
            yield len(chunk)
        length = len(counts) + self.size_bytes
        self.chunks[0] = _HEADER.pack(_MAGIC, _VERSION, 0, checksum, length) + counts
        self.size_bytes += len(self.chunks[0])

    def _add(self, part: bytes) -> int:
        self._parts.append(part)
        self.size_bytes += len(part)
        return len(part)

    def _base_pairs(self) -> Iterator[KeyValue | None]:
        """The base pairs in key order; None for a key without one."""
        index, compacted_revision = self._index, self._compacted_revision
        key = b""
        while keys := index.keys_from(key, STRIDE):
            for key in keys:
                kv = version_at(index.versions_of(key), compacted_revision)
                yield kv if kv is not None and kv.mod_revision < compacted_revision else None
            key += b"\0"  # the smallest key after it


class SnapshotDecoder:
    """Decodes a snapshot from `source` into a new index and history, in steps.

    Raises CorruptSnapshotError, at once or in a step. Use the results only after `step` has returned False: the checksum is
    compared last.
    """

    __slots__ = (
        "index",
        "history",
        "revision",
        "compacted_revision",
        "_source",
        "_work",
        "_left_records",
        "_left_bytes",
    )

    def __init__(self, source: ChunkReader) -> None:
        self.index = KeyIndex()
        self.history = EventHistory(0)
        self.revision = self.compacted_revision = 0
        self._left_records = self._left_bytes = 0  # of the current step
        self._source = source
        self._work = self._read()

    def step(self, budget: int) -> bool:
        """Reads up to `budget` records; 0: all, which takes less time. Returns whether there is more to do."""
        self._left_records, self._left_bytes = (budget, MAX_STEP_BYTES) if budget else (ALL, ALL)
        try:
            for size_bytes in self._work:
                self._left_records -= 1
                self._left_bytes -= size_bytes
                if self._left_records <= 0 or self._left_bytes <= 0:
                    return True
        except EOFError as error:
            raise CorruptSnapshotError("corrupt store snapshot: the body ends too early") from error
        return False

    def _read(self) -> Iterator[int]:
        """Does all the work. After each small step it yields the number of bytes processed."""
        source = self._source
        checksum = _check_header(source)
        yield from self._read_body()
        if source.left_bytes:
            raise CorruptSnapshotError(f"corrupt store snapshot: {source.left_bytes} unexpected bytes at the end")
        if source.checksum() != checksum:
            raise CorruptSnapshotError("corrupt store snapshot: the checksum does not match")

    def _read_body(self) -> Iterator[int]:
        source = self._source
        self.revision, self.compacted_revision, base, batches = _COUNTS.unpack(source.read(_COUNTS.size))
        first = max(self.compacted_revision, FIRST_CHANGE)
        if batches != self.revision - first + 1:
            raise CorruptSnapshotError(f"corrupt store snapshot: {batches} revisions from {first} to {self.revision}")
        for _ in range(base):
            yield len(self._read_record().value)
        history = self.history = EventHistory(first)
        while history.last < self.revision:
            if size_bytes := self._read_single_changes():
                yield size_bytes
                continue
            revision = history.last + 1
            (count,) = _BATCH.unpack(source.read(_BATCH.size))
            kvs = []
            for _ in range(count):
                kv = self._read_record()
                if kv.mod_revision != revision:
                    raise CorruptSnapshotError(f"corrupt store snapshot: a change of {kv.mod_revision} in {revision}")
                kvs.append(kv)
                yield len(kv.value)
            if not kvs:
                raise CorruptSnapshotError(f"corrupt store snapshot: no change in {revision}")
            history.append_records(kvs if len(kvs) > 1 else kvs[0])
        if first == self.compacted_revision:
            for kvs in history.records(first, 1):
                for kv in kvs:
                    self.index.cut(kv.key, first)
                    yield 0

    def _read_single_changes(self) -> int:
        """Reads revisions with one change, which are nearly all, as far as the step and the current chunk go. Returns their size;
        0: the next revision has to be read in another way."""
        data, begin, end = self._source.unread()
        unpack, head_size = _SINGLE.unpack_from, _SINGLE.size
        step_end = begin + self._left_bytes
        first = self.history.last + 1
        kvs: list[KeyValue] = []
        at = begin
        for revision in range(first, min(first + self._left_records, self.revision + 1)):
            key_at = at + head_size
            if key_at > end or at >= step_end:
                break
            count, key_length, value_length, create_revision, mod_revision, version, lease = unpack(data, at)
            value_at = key_at + key_length
            next_at = value_at + value_length
            if count != 1 or next_at > end or mod_revision != revision:
                break  # the caller reads it, or finds the damage
            kvs.append(
                KeyValue(data[key_at:value_at], data[value_at:next_at], create_revision, revision, version, lease)
            )
            at = next_at
        self._source.skip(at - begin)
        self.index.load(kvs)
        for kv in kvs:
            self.history.append_records(kv)
        self._left_records -= max(len(kvs) - 1, 0)  # `step` counts one
        return at - begin

    def _read_record(self) -> KeyValue:
        read = self._source.read
        key_length, value_length, create_revision, mod_revision, version, lease = _RECORD.unpack(read(_RECORD.size))
        kv = KeyValue(read(key_length), read(value_length), create_revision, mod_revision, version, lease)
        self.index.load([kv])
        return kv


def _check_header(source: ChunkReader) -> int:
    """Checks the header. Returns the expected checksum of the body, which comes next."""
    if source.left_bytes < _HEADER.size:
        raise CorruptSnapshotError(f"corrupt store snapshot: {source.left_bytes} bytes are less than a header")
    magic, version, _, checksum, length = _HEADER.unpack(source.read(_HEADER.size))
    if magic != _MAGIC:
        raise CorruptSnapshotError(f"not a store snapshot: it begins with {magic!r}, not {_MAGIC!r}")
    if version != _VERSION:
        raise CorruptSnapshotError(f"store snapshot of version {version}; this release reads version {_VERSION}")
    if source.left_bytes != length:
        raise CorruptSnapshotError(f"corrupt store snapshot: {source.left_bytes} bytes of {length}")
    source.begin_checksum()
    return int(checksum)
