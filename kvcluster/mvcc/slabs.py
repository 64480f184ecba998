"""Slabs: many records in one bytes object, encoded as in a snapshot.

A KeyValue and its entries in the index take 250 bytes besides the key and the value. A record in a slab takes about 70, and no
Python object exists for it until it is read. Slabs have the layout of a snapshot (snapshot.py), so parts of a snapshot become
slabs without being decoded, and slabs become parts of the next snapshot without being encoded.

    record   key length u32 | value length u32 | create, mod, version, lease i64 | key | value       little endian
    batch    number of records u32 | the records of one revision

A slab contains either batches, in revision order, or base records, which are older than the history. Its records never change.
"""

from __future__ import annotations

from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Callable, Sequence
from struct import Struct
from typing import Final, NamedTuple

from kvcluster.mvcc.records import KeyValue

BATCH: Final = Struct("<I")
RECORD: Final = Struct("<IIqqqq")

MAX_RECORD_BYTES: Final = 4096
"""Maximum size of the key and value of a record in a slab. Larger records would gain little, and be copied for each read."""

_RECORD_BYTES: Final = RECORD.size
_KEY_LENGTH: Final = Struct("<I")
_MOD_REVISION: Final = Struct("<16xq")
_BASE_HEADER: Final = Struct("<II16xq8x")
"""The lengths and the version of a record."""
_SINGLE_HEADER: Final = Struct("<III8xqq8x")
"""The count of a batch, and the lengths, mod_revision and version of its first record."""


def encode_record(kv: KeyValue) -> bytes:
    key, value = kv.key, kv.value
    fields = RECORD.pack(len(key), len(value), kv.create_revision, kv.mod_revision, kv.version, kv.lease)
    return b"".join((fields, key, value))


class Slab:
    """The encoded records in data[begin:end]. They are addressed by their offsets from `begin`.

    Attributes:
        offsets: The offset of each record.
        revisions: The revision of each record; empty for base records.
        size_bytes: The size of the encoded records.
        cold_count: The number of records that the cold index refers to. The index maintains it.
    """

    __slots__ = ("offsets", "revisions", "size_bytes", "cold_count", "_data", "_begin")

    def __init__(self, data: bytes, begin: int, end: int, offsets: list[int], revisions: Sequence[int]) -> None:
        self.offsets: Sequence[int] = array("I", offsets)
        self.revisions = revisions
        self.size_bytes = end - begin
        self.cold_count = 0
        self._data = data
        self._begin = begin

    def trim(self) -> None:
        """Copies the records out of a larger bytes object, so that it can be freed."""
        self._data = _slice(self._data, self._begin, self._begin + self.size_bytes)
        self._begin = 0

    @property
    def payload_bytes(self) -> int:
        """The size of all keys and values, if no records share a batch. That is so in the slab of a `Run`."""
        return self.size_bytes - len(self.offsets) * _RECORD_BYTES - len(self.revisions) * BATCH.size

    def key_at(self, offset: int) -> bytes:
        offset += self._begin
        key_offset = offset + _RECORD_BYTES
        return self._data[key_offset : key_offset + _KEY_LENGTH.unpack_from(self._data, offset)[0]]

    def revision_at(self, offset: int) -> int:
        revision: int = _MOD_REVISION.unpack_from(self._data, self._begin + offset)[0]
        return revision

    def record_at(self, offset: int) -> KeyValue:
        data = self._data
        offset += self._begin
        key_length, value_length, create_revision, mod_revision, version, lease = RECORD.unpack_from(data, offset)
        key_offset = offset + _RECORD_BYTES
        value_offset = key_offset + key_length
        value = data[value_offset : value_offset + value_length]
        return KeyValue(data[key_offset:value_offset], value, create_revision, mod_revision, version, lease)

    def records_in(self, revision: int) -> list[KeyValue]:
        """Decodes the batch of a revision."""
        offsets = self.offsets[bisect_left(self.revisions, revision) : bisect_right(self.revisions, revision)]
        return [self.record_at(offset) for offset in offsets]

    def encoded_batches(self, first: int, end: int) -> tuple[bytes, int]:
        """Returns the batches from revision `first` up to a gap or to revision `end`, and the revision after them.

        All batches of a slab are returned without a copy, except once to trim it.
        """
        self.trim()
        start = stop = bisect_left(self.revisions, first)
        following = first
        for revision in self.revisions[start:]:
            if revision > following or revision >= end:
                break
            following = revision + 1
            stop += 1
        end_offset = self.offsets[stop] - BATCH.size if stop < len(self.offsets) else self.size_bytes
        return _slice(self._data, self.offsets[start] - BATCH.size, end_offset), following


def _slice(data: bytes, begin: int, end: int) -> bytes:
    """Returns data[begin:end]. Unlike a slice that mypyc compiles, it does not copy if that is all of `data`."""
    return data if end - begin == len(data) else data[begin:end]


def encode_slab(batches: Sequence[Sequence[KeyValue]]) -> Slab:
    """Encodes the records of some revisions, which are in order but need not be consecutive."""
    pieces: list[bytes] = []
    offsets: list[int] = []
    size_bytes = 0
    for kvs in batches:
        pieces.append(BATCH.pack(len(kvs)))
        size_bytes += BATCH.size
        for kv in kvs:
            record = encode_record(kv)
            pieces.append(record)
            offsets.append(size_bytes)
            size_bytes += len(record)
    first, last = batches[0][0].mod_revision, batches[-1][0].mod_revision
    revisions: Sequence[int] = range(first, last + 1)
    if not len(revisions) == len(batches) == len(offsets):
        revisions = array("q", [kv.mod_revision for kvs in batches for kv in kvs])
    return Slab(b"".join(pieces), 0, size_bytes, offsets, revisions)


class Run(NamedTuple):
    """Consecutive records in a chunk of a snapshot, with their keys. The other fields are the arguments of `Slab`."""

    data: bytes
    begin: int
    end: int
    keys: list[bytes]
    offsets: list[int]
    revisions: range

    def to_slab(self) -> Slab:
        """Returns the slab. It shares the chunk if the run is nearly all of it, and has a copy of the run otherwise."""
        slab = Slab(self.data, self.begin, self.end, self.offsets, self.revisions)
        if 8 * slab.size_bytes < 7 * len(self.data):
            slab.trim()
        return slab


def scan_base(data: bytes, begin: int, end: int, limit: int) -> Run:
    """Finds up to `limit` small base records at the start of data[begin:end]."""
    unpack = _BASE_HEADER.unpack_from
    keys: list[bytes] = []
    offsets: list[int] = []
    offset = begin
    for _ in range(limit):
        key_offset = offset + _RECORD_BYTES
        if key_offset > end:
            break
        key_length, value_length, version = unpack(data, offset)
        size_bytes = key_length + value_length
        if not version or size_bytes > MAX_RECORD_BYTES or key_offset + size_bytes > end:
            break
        keys.append(data[key_offset : key_offset + key_length])
        offsets.append(offset - begin)
        offset = key_offset + size_bytes
    return Run(data, begin, offset, keys, offsets, range(0))


def scan_creations(
    data: bytes, begin: int, end: int, revisions: range, is_known: Callable[[bytes], bool] | None
) -> Run:
    """Finds batches of `revisions` at the start of data[begin:end] that each create one small record.

    The run ends before a key for which `is_known` is true.
    """
    unpack, header_bytes = _SINGLE_HEADER.unpack_from, _SINGLE_HEADER.size
    origin = begin - BATCH.size  # the record of a batch begins after its count
    keys: list[bytes] = []
    offsets: list[int] = []
    offset = begin
    for revision in revisions:
        key_offset = offset + header_bytes
        if key_offset > end:
            break
        count, key_length, value_length, mod_revision, version = unpack(data, offset)
        size_bytes = key_length + value_length
        next_offset = key_offset + size_bytes
        if count != 1 or version != 1 or mod_revision != revision or size_bytes > MAX_RECORD_BYTES or next_offset > end:
            break
        key = data[key_offset : key_offset + key_length]
        if is_known is not None and is_known(key):
            break
        keys.append(key)
        offsets.append(offset - origin)
        offset = next_offset
    return Run(data, begin, offset, keys, offsets, revisions[: len(keys)])
