"""The payload of a WAL frame: the changes between two syncs.

It consists of these records:

- The segment header, only in a segment's first frame: format version u64, and index u64 and term u64 of the entry
  before the segment.
- The hard state: term u64, vote u64, commit u64.
- Entries: type u8, term u64, count u32, a length u32 for each, then the data. Consecutive entries of the same term and
  type share one record. The first entry of a segment follows the entry named in the segment header.

Upstream: server/storage/wal/walpb, which uses a different format.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import accumulate, groupby, pairwise
from operator import itemgetter
from struct import Struct, pack, unpack_from
from typing import NamedTuple

from kvcluster.raft import Entry, HardState, build_entries

FORMAT_VERSION = 1

_HEADER = Struct("<QQQ")
_STATE = Struct("<QQQ")
_ENTRIES = Struct("<BQI")


class LogPosition(NamedTuple):
    """A position in the Raft log. Index 0 is the start of the log."""

    index: int  # type: ignore[assignment]  # the log index; shadows tuple.index
    term: int


def encode_segment_header(previous: LogPosition) -> bytes:
    """Encodes the header of a segment, given the entry before the segment."""
    return _HEADER.pack(FORMAT_VERSION, *previous)


def decode_segment_header(payload: bytes) -> tuple[LogPosition, bytes]:
    """Returns the entry before the segment, and the rest of the payload. Raises ValueError for another version."""
    version, index, term = _HEADER.unpack_from(payload)
    if version != FORMAT_VERSION:
        raise ValueError(
            f"it has version {version} of the format, but this release reads only version {FORMAT_VERSION}"
        )
    return LogPosition(index, term), payload[_HEADER.size :]


def encode_changes(hard_state: HardState, entries: Sequence[Entry]) -> bytes:
    chunks = [_STATE.pack(*hard_state)]
    for (term, type), group in groupby(entries, itemgetter(0, 2)):
        datas = [entry[3] for entry in group]
        chunks.append(_ENTRIES.pack(type, term, len(datas)))
        chunks.append(pack(f"<{len(datas)}I", *map(len, datas)))
        chunks += datas
    return b"".join(chunks)


def decode_terms(payload: bytes) -> tuple[HardState, list[tuple[int, int]]]:
    """Decodes a payload without its entries. Returns the term and the number of entries of each record in their place."""
    terms = []
    offset = _STATE.size
    while offset < len(payload):
        _, term, count = _ENTRIES.unpack_from(payload, offset)
        offset += _ENTRIES.size
        offset += 4 * count + sum(unpack_from(f"<{count}I", payload, offset))
        terms.append((term, count))
    return HardState(*_STATE.unpack_from(payload)), terms


def decode_changes(payload: bytes, next_index: int) -> tuple[HardState, list[Entry]]:
    """Decodes a payload whose first entry has `next_index`. The frame's checksum ensures that it is valid."""
    entries: list[Entry] = []
    offset = _STATE.size
    while offset < len(payload):
        type, term, count = _ENTRIES.unpack_from(payload, offset)
        offset += _ENTRIES.size
        ends = list(accumulate(unpack_from(f"<{count}I", payload, offset), initial=offset + 4 * count))
        datas = [payload[begin:end] for begin, end in pairwise(ends)]
        entries += build_entries(term, next_index + len(entries), datas, type)
        offset = ends[-1]
    return HardState(*_STATE.unpack_from(payload)), entries
