"""Slabs: the keys and values of many records in one bytes object, and their other fields in arrays.

A KeyValue and its entries in the index take 250 bytes besides the key and the value. A record in a slab takes about 25, and no
Python object exists for it until it is read. A snapshot contains the slab as it is, so neither side handles single records.

    payload     key 0 | value 0 | key 1 | value 1 | ...
    offsets     where each key and each value begins in the payload, and where the last value ends
    revisions   the mod_revision of each record; a range if they are consecutive
    details     create_revision, version and lease of each record; empty if each has created its key, without a lease

A slab contains either whole revisions, in order, or base records, which are older than the history. Its records never change.
"""

from __future__ import annotations

from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Generator, Sequence
from itertools import accumulate
from struct import Struct
from typing import Final

from kvcluster.mvcc.chunks import ChunkReader, encode_array
from kvcluster.mvcc.records import KeyValue

MAX_RECORD_BYTES: Final = 4096
"""Maximum size of the key and value of a record in a slab. Larger records would gain little, and be copied for each read.

A slab saves about 250 bytes for each record (decision 0039), which is 6 % at this size.
"""

_HEADER: Final = Struct("<IIIq")
"""The number of records, of stored revisions and of details, and the first revision."""


class Slab:
    """Records whose payload begins at data[begin]. They are addressed by their positions, from 0.

    Attributes:
        count: The number of records.
        revisions: The mod_revision of each record.
        size_bytes: The size of all keys and values.
        promoted: The positions of the records that are no longer cold, in order. The cold index maintains it.
    """

    __slots__ = ("count", "revisions", "size_bytes", "promoted", "_data", "_begin", "_offsets", "_details")

    def __init__(
        self, data: bytes, begin: int, offsets: Sequence[int], revisions: Sequence[int], details: Sequence[int]
    ) -> None:
        self.count = len(revisions)
        self.revisions = revisions
        self.size_bytes = offsets[2 * self.count]
        self.promoted = array("I")
        self._data = data
        self._begin = begin
        self._offsets = offsets
        self._details = details

    def key_at(self, position: int) -> bytes:
        begin, offsets = self._begin, self._offsets
        return self._data[begin + offsets[2 * position] : begin + offsets[2 * position + 1]]

    def record_at(self, position: int) -> KeyValue:
        data, begin, offsets = self._data, self._begin, self._offsets
        value_offset = begin + offsets[2 * position + 1]
        key = data[begin + offsets[2 * position] : value_offset]
        value = data[value_offset : begin + offsets[2 * position + 2]]
        revision = self.revisions[position]
        if not self._details:
            return KeyValue(key, value, revision, revision, 1, 0)
        create_revision, version, lease = self._details[3 * position : 3 * position + 3]
        return KeyValue(key, value, create_revision, revision, version, lease)

    def positions_of(self, revision: int) -> range:
        """Returns the positions of a revision's records."""
        return range(bisect_left(self.revisions, revision), bisect_right(self.revisions, revision))

    def records_in(self, revision: int) -> list[KeyValue]:
        """Decodes the records of a revision."""
        return [self.record_at(position) for position in self.positions_of(revision)]

    def promoted_records(self, first: int, end: int) -> list[KeyValue]:
        """Decodes the promoted records of the revisions from `first` up to `end`."""
        start = bisect_left(self.promoted, bisect_left(self.revisions, first))
        stop = bisect_left(self.promoted, bisect_left(self.revisions, end))
        return [self.record_at(position) for position in self.promoted[start:stop]]

    def next_gap(self, revision: int) -> int:
        """Returns the first revision from `revision` on that is not in this slab."""
        revisions = self.revisions
        if isinstance(revisions, range):
            return revisions.stop if revision in revisions else revision
        for position in range(bisect_left(revisions, revision), self.count):
            if revisions[position] > revision:
                break
            revision = revisions[position] + 1
        return revision

    def payload(self) -> bytes:
        """Returns the keys and values, which follow the arrays in a snapshot.

        The payload is copied only if it is part of a larger bytes object, and only once. That object can then be freed.
        """
        if len(self._data) != self.size_bytes:
            self._data, self._begin = self._data[self._begin : self._begin + self.size_bytes], 0
        return self._data

    def encode_arrays(self) -> bytes:
        """Returns the header and the arrays. Any thread may call it."""
        stored_revisions = () if isinstance(self.revisions, range) else self.revisions
        header = _HEADER.pack(self.count, len(stored_revisions), len(self._details), self.revisions[0])
        arrays = encode_array("I", self._offsets), encode_array("q", stored_revisions), encode_array("q", self._details)
        return header + b"".join(arrays)


def read_slab(source: ChunkReader) -> Generator[int, None, Slab]:
    """Reads the arrays and the payload of a slab. Raises EOFError or IndexError if they are corrupt."""
    header = yield from source.receive(_HEADER.size)
    count, revision_count, detail_count, first = _HEADER.unpack(header)
    yield from source.wait_for(4 * (2 * count + 1) + 8 * (revision_count + detail_count))
    offsets = source.read_array("I", 2 * count + 1)
    revisions = source.read_array("q", revision_count) or range(first, first + count)
    details = source.read_array("q", detail_count)
    yield from source.wait_for(offsets[-1])
    data, begin = source.read_shared(offsets[-1])
    return Slab(data, begin, offsets, revisions, details)


def fits_in_slab(kv: KeyValue) -> bool:
    """Returns whether a record is small and uncompressed."""
    return len(kv.key) + kv.size_bytes <= MAX_RECORD_BYTES and not kv.is_packed


def build_slab(kvs: list[KeyValue]) -> Slab:
    """Returns a slab of some records, in the same order."""
    pieces = [piece for kv in kvs for piece in (kv.key, kv.value)]
    offsets = array("I", list(accumulate(map(len, pieces), initial=0)))
    revisions = [kv.mod_revision for kv in kvs]
    consecutive = range(revisions[0], revisions[0] + len(kvs))
    details = array("q")
    if [kv for kv in kvs if kv.version != 1 or kv.lease or kv.create_revision != kv.mod_revision]:
        details = array("q", [field for kv in kvs for field in (kv.create_revision, kv.version, kv.lease)])
    is_consecutive = revisions == list(consecutive)
    return Slab(b"".join(pieces), 0, offsets, consecutive if is_consecutive else array("q", revisions), details)
