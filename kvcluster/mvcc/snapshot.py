"""The snapshot format of the MVCC store, encoded in one call or incrementally while the store is in use.

Layout, little endian (version 1):

    header   magic "kvms" | version u16 | reserved u16 | crc32 of the body u32 | length of the body u64
    body     revision i64 | compacted revision i64 | number of base records u64 | number of batches u64
             base:       the live key-value pairs at the compacted revision that were last changed before it, sorted
             batches:    for each revision from the compacted one (or 2) to the current one: count u32, records
    record   key length u32 | value length u32 | create, mod, version, lease i64 | key | value

The base records serve reads at the compacted revision; the batches replay every later revision and form the history. Versions
that a compaction has made invisible are not written even if they are not freed yet, so all members write the same bytes.

`SnapshotEncoder` and `SnapshotDecoder` work in steps, with the bytes in chunks. The encoder writes the state of the revision at
which it began. Versions never change, so the store only has to keep them meanwhile: it delays its physical compaction. Keys that
are added, deleted or put again do not affect the encoder, which visits all keys in order and reads at the old revision.
`encode_snapshot` produces the same bytes in one call.

Slabs (slabs.py) have the same layout. The encoder takes over those of the history as they are. In a large snapshot, the
decoder makes slabs of base records and of records that create their keys, and reads only their headers and keys.

The decoder validates the length, then each record, and finally the checksum. Any corruption and unknown
versions raise CorruptSnapshotError. Its results may be used only after the last step.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from struct import Struct
from typing import Final
from zlib import crc32

from kvcluster.errors import CorruptSnapshotError
from kvcluster.mvcc.chunks import ChunkReader
from kvcluster.mvcc.history import EventHistory, records_of
from kvcluster.mvcc.index import KeyIndex
from kvcluster.mvcc.keyindex import version_at
from kvcluster.mvcc.limits import DEFAULT_LIMITS, TierLimits
from kvcluster.mvcc.records import KeyValue
from kvcluster.mvcc.slabs import BATCH, RECORD, Run, Slab, encode_record, scan_base, scan_creations

MAX_STEP_BYTES: Final = 1 << 20
"""Maximum step size, in bytes of records. One record is always processed, however large."""

ENCODED_SPEEDUP: Final = 4
"""A step takes this many times more bytes that are already encoded, because they are only shared or checksummed."""

SHARED_BYTES: Final = 32 << 10
"""Bytes of a slab become a chunk of their own from this size on. Fewer are copied, so that there are not too many chunks."""

ALL: Final = 1 << 62

STRIDE: Final = 256
"""Number of revisions that are looked up at once."""

FIRST_CHANGE: Final = 2
"""The revision of a store's first change."""

_MAGIC: Final = b"kvms"
_VERSION: Final = 1
_HEADER: Final = Struct("<4sHHIQ")
_COUNTS: Final = Struct("<qqQQ")
_SINGLE: Final = Struct("<IIIqqqq")
"""The header of a batch of one record, followed by the header of the record."""


def encode_snapshot(index: KeyIndex, history: EventHistory, revision: int, compacted_revision: int) -> bytes:
    """Encodes the whole snapshot in one call."""
    base: list[KeyValue] = []
    for versions in index.walk() if compacted_revision > 0 else ():
        kv = version_at(versions, compacted_revision)
        if kv is not None and kv.mod_revision < compacted_revision:
            base.append(kv)
    first = max(compacted_revision, history.first)
    return _encode(base, history.records(first, max(0, revision - first + 1)), revision, compacted_revision)


def encode_versions(versions: Iterable[KeyValue], compacted_revision: int, bump_revision: int = 0) -> bytes:
    """Encodes the snapshot of a store with these versions, in revision order. Compacted versions may be missing.

    `bump_revision` is added to the store's revision, and everything before the new revision is then compacted.
    Revisions before a gap, which etcd leaves when it bumps the revision, are compacted too. The newest revision must
    have a change: if etcd has dropped that revision's tombstones, a tombstone is added for a key that never existed.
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
    pieces = list(map(encode_record, base))
    for kvs in batches:
        pieces.append(BATCH.pack(len(kvs)))
        pieces += map(encode_record, kvs)
    body = _COUNTS.pack(revision, compacted_revision, len(base), len(batches)) + b"".join(pieces)
    return _HEADER.pack(_MAGIC, _VERSION, 0, crc32(body), len(body)) + body


class SnapshotEncoder:
    """Incremental form of `encode_snapshot`, which produces chunks. Created by Store.begin_snapshot.

    When `step` has returned False, the joined `chunks` are the snapshot. They are never joined here, because
    allocating, filling and freeing a large block of memory is slow. Until the last step, the store must not free any
    version that was visible when the encoder was created.
    """

    __slots__ = ("chunks", "size_bytes", "_buffer", "_index", "_history", "_revision", "_compacted_revision", "_work")

    def __init__(self, index: KeyIndex, history: EventHistory, revision: int, compacted_revision: int) -> None:
        self.chunks: list[bytes] = [b""]  # the first is for the header, which is written last
        self.size_bytes = 0
        self._buffer: list[bytes] = []
        self._index = index
        self._history = history
        self._revision = revision
        self._compacted_revision = compacted_revision
        self._work = self._write()

    def step(self, budget: int) -> bool:
        """Writes up to `budget` (>= 1) records. Returns whether there is more to do."""
        remaining_bytes = MAX_STEP_BYTES
        is_more = False
        for size_bytes in self._work:
            budget -= 1
            remaining_bytes -= size_bytes
            if budget <= 0 or remaining_bytes <= 0:
                is_more = True
                break
        self._end_chunk()
        return is_more

    def _end_chunk(self) -> None:
        if self._buffer:
            self.chunks.append(b"".join(self._buffer))
            self._buffer.clear()

    def _write(self) -> Iterator[int]:
        """Encodes the snapshot, and yields the number of bytes processed after each small step."""
        base = 0
        if self._compacted_revision > 0:
            for versions in self._index.walk():
                kv = version_at(versions, self._compacted_revision)
                if kv is not None and kv.mod_revision < self._compacted_revision:
                    base += 1
                    yield self._add(encode_record(kv))
                else:
                    yield 0
        first = max(self._compacted_revision, FIRST_CHANGE)
        end = self._revision + 1
        yield from self._write_batches(first, end)
        yield MAX_STEP_BYTES  # ends the current chunk
        counts = _COUNTS.pack(self._revision, self._compacted_revision, base, end - first)
        checksum = crc32(counts)
        for chunk in self.chunks[1:]:
            checksum = crc32(chunk, checksum)
            yield len(chunk) // ENCODED_SPEEDUP
        length = len(counts) + self.size_bytes
        self.chunks[0] = _HEADER.pack(_MAGIC, _VERSION, 0, checksum, length) + counts
        self.size_bytes += len(self.chunks[0])

    def _write_batches(self, revision: int, end: int) -> Iterator[int]:
        """Encodes the revisions from `revision` up to `end`."""
        while revision < end:
            for slot in self._history.slots(revision, min(STRIDE, end - revision)):
                if isinstance(slot, Slab):
                    data, revision = slot.encoded_batches(revision, end)
                    yield self._share(data) // ENCODED_SPEEDUP if len(data) >= SHARED_BYTES else self._add(data)
                    break
                kvs = records_of(slot)
                self._add(BATCH.pack(len(kvs)))
                for kv in kvs:
                    yield self._add(encode_record(kv))
                revision += 1

    def _add(self, data: bytes) -> int:
        self._buffer.append(data)
        self.size_bytes += len(data)
        return len(data)

    def _share(self, data: bytes) -> int:
        """Adds bytes as a chunk of their own, without copying them."""
        self._end_chunk()
        self.chunks.append(data)
        self.size_bytes += len(data)
        return len(data)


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
        "_limits",
        "_slab_records",
        "_work",
        "_left_records",
        "_left_bytes",
    )

    def __init__(self, source: ChunkReader, limits: TierLimits = DEFAULT_LIMITS) -> None:
        self.index = KeyIndex(limits)
        self.history = EventHistory(0)
        self.revision = self.compacted_revision = 0
        self._left_records = self._left_bytes = 0  # the remaining budget of the current step
        self._source = source
        self._limits = limits
        self._slab_records = 0  # the maximum size of a slab; 0 if the snapshot is too small to have any
        self._work = self._read()

    def step(self, budget: int) -> bool:
        """Reads up to `budget` records, or all if it is 0, which is faster. Returns whether there is more to do."""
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
        """Decodes the snapshot, and yields the number of bytes processed after each small step."""
        source = self._source
        checksum = _check_header(source)
        yield from self._read_body()
        if source.remaining_bytes:
            raise CorruptSnapshotError(f"corrupt store snapshot: {source.remaining_bytes} unexpected bytes at the end")
        if source.checksum() != checksum:
            raise CorruptSnapshotError("corrupt store snapshot: the checksum does not match")

    def _read_body(self) -> Iterator[int]:
        source = self._source
        self.revision, self.compacted_revision, base, batches = _COUNTS.unpack(source.read(_COUNTS.size))
        first = max(self.compacted_revision, FIRST_CHANGE)
        if batches != self.revision - first + 1:
            raise CorruptSnapshotError(f"corrupt store snapshot: {batches} revisions from {first} to {self.revision}")
        if base + batches > self._limits.min_keys:
            self._slab_records = self._limits.slab_records
        yield from self._read_base(base)
        history = self.history = EventHistory(first)
        hot_limit = 1  # it doubles while no slab is found, so that searching for one costs little
        while history.last < self.revision:
            if size_bytes := self._read_creations():
                hot_limit = 1
                yield size_bytes
                continue
            hot_limit = min(2 * hot_limit, self._slab_records) or ALL
            if size_bytes := self._read_single_changes(hot_limit):
                yield size_bytes
                continue
            revision = history.last + 1
            (count,) = BATCH.unpack(source.read(BATCH.size))
            kvs = []
            for _ in range(count):
                kv = self._read_record()
                if kv.mod_revision != revision:
                    raise CorruptSnapshotError(
                        f"corrupt store snapshot: mod_revision {kv.mod_revision} in revision {revision}"
                    )
                kvs.append(kv)
                yield len(kv.value)
            if not kvs:
                raise CorruptSnapshotError(f"corrupt store snapshot: revision {revision} is empty")
            history.append_records(kvs if len(kvs) > 1 else kvs[0])
        if first == self.compacted_revision:
            for kvs in history.records(first, 1):
                for kv in kvs:
                    self.index.compact_key(kv.key, first)
                    yield 0

    def _read_base(self, count: int) -> Iterator[int]:
        while count:
            run = scan_base(*self._unread(), min(count, self._slab_records, self._left_records))
            if self._load_run(run) is not None:
                count -= len(run.keys)
                yield run.end - run.begin
                continue
            for _ in range(len(run.keys) or 1):
                count -= 1
                yield len(self._read_record().value)

    def _read_creations(self) -> int:
        """Reads revisions that each create one key as a slab. Returns the number of bytes read, which may be 0."""
        first = self.history.last + 1
        revisions = range(first, min(first + min(self._slab_records, self._left_records), self.revision + 1))
        # A record that creates its key can have earlier versions only if the newest of them is a tombstone.
        is_known = self.index.is_hot if self.index.dead else None
        run = scan_creations(*self._unread(), revisions, is_known)
        slab = self._load_run(run)
        if slab is None:
            return 0
        self.history.append_slab(slab)
        return run.end - run.begin

    def _unread(self) -> tuple[bytes, int, int]:
        """Returns the current chunk, and the offsets between which this step may read it."""
        data, begin, end = self._source.unread()
        return data, begin, min(end, begin + self._left_bytes)

    def _load_run(self, run: Run) -> Slab | None:
        """Consumes a run and adds it to the index as a slab, unless it is too short."""
        if len(run.keys) < self._limits.min_slab_records:
            return None
        slab = run.to_slab()
        self.index.load_slab(slab, run.keys)
        self._source.skip(run.end - run.begin)
        self._left_records -= len(run.keys) - 1  # `step` counts one more record
        return slab

    def _read_single_changes(self, limit: int) -> int:
        """Reads up to `limit` revisions with one change as hot records, within this step and the current chunk.

        Returns the number of bytes read, or 0 if the next revision needs the general path.
        """
        data, begin, end = self._source.unread()
        unpack, header_size = _SINGLE.unpack_from, _SINGLE.size
        step_end = begin + self._left_bytes
        first = self.history.last + 1
        kvs: list[KeyValue] = []
        offset = begin
        for revision in range(first, min(first + min(limit, self._left_records), self.revision + 1)):
            key_offset = offset + header_size
            if key_offset > end or offset >= step_end:
                break
            count, key_length, value_length, create_revision, mod_revision, version, lease = unpack(data, offset)
            value_offset = key_offset + key_length
            next_offset = value_offset + value_length
            if count != 1 or next_offset > end or mod_revision != revision:
                break  # the caller reads it, or detects the corruption
            kvs.append(
                KeyValue(
                    data[key_offset:value_offset],
                    data[value_offset:next_offset],
                    create_revision,
                    revision,
                    version,
                    lease,
                )
            )
            offset = next_offset
        self._source.skip(offset - begin)
        self.index.load(kvs)
        for kv in kvs:
            self.history.append_records(kv)
        self._left_records -= max(len(kvs) - 1, 0)  # `step` counts one more record
        return offset - begin

    def _read_record(self) -> KeyValue:
        read = self._source.read
        key_length, value_length, create_revision, mod_revision, version, lease = RECORD.unpack(read(RECORD.size))
        kv = KeyValue(read(key_length), read(value_length), create_revision, mod_revision, version, lease)
        self.index.load([kv])
        return kv


def _check_header(source: ChunkReader) -> int:
    """Checks the header. Returns the expected checksum of the body, which comes next."""
    if source.remaining_bytes < _HEADER.size:
        raise CorruptSnapshotError(f"corrupt store snapshot: {source.remaining_bytes} bytes is too short for a header")
    magic, version, _, checksum, length = _HEADER.unpack(source.read(_HEADER.size))
    if magic != _MAGIC:
        raise CorruptSnapshotError(f"not a store snapshot: it begins with {magic!r}, not {_MAGIC!r}")
    if version != _VERSION:
        raise CorruptSnapshotError(f"store snapshot of version {version}; this release reads version {_VERSION}")
    if source.remaining_bytes != length:
        raise CorruptSnapshotError(f"corrupt store snapshot: {source.remaining_bytes} bytes of {length}")
    source.begin_checksum()
    return int(checksum)
