"""The payload of a WAL frame: what changed between two syncs.

segment head    format version u64, index u64 and term u64 of the entry before the segment. Only in a segment's first frame.
hard state      term u64, vote u64, commit u64
entries         type u8, term u64, number u32, length u32 each; data. One such record for all entries of the same term and
                type that follow each other. The first entry of a segment follows that in its head.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import accumulate, groupby, pairwise
from operator import itemgetter
from struct import Struct, pack, unpack_from
from typing import NamedTuple

from kvcluster.raft import Entry, HardState, build_entries

FORMAT_VERSION = 1

_HEAD = Struct("<QQQ")
_STATE = Struct("<QQQ")
_ENTRIES = Struct("<BQI")


class LogPosition(NamedTuple):
    """A position in the Raft log. Index 0 is the start of the log."""

    index: int  # type: ignore[assignment]  # raft's word; shadows tuple.index
    term: int


def encode_head(previous: LogPosition) -> bytes:
    """Encodes the head of a segment, given the entry before the segment."""
    return _HEAD.pack(FORMAT_VERSION, *previous)


def decode_head(payload: bytes) -> tuple[LogPosition, bytes]:
    """Returns `previous`, and the rest of the payload. Raises ValueError for another version of the format."""
    version, index, term = _HEAD.unpack_from(payload)
    if version != FORMAT_VERSION:
        raise ValueError(
            f"it has version {version} of the format, but this release reads only version {FORMAT_VERSION}"
        )
    return LogPosition(index, term), payload[_HEAD.size :]


def encode_changes(hard_state: HardState, entries: Sequence[Entry]) -> bytes:
    parts = [_STATE.pack(*hard_state)]
    for (term, type), group in groupby(entries, itemgetter(0, 2)):
        datas = [entry[3] for entry in group]
        parts.append(_ENTRIES.pack(type, term, len(datas)))
        parts.append(pack(f"<{len(datas)}I", *map(len, datas)))
        parts += datas
    return b"".join(parts)


def decode_changes(payload: bytes, next_index: int) -> tuple[HardState, list[Entry]]:
    """Decodes a payload whose first entry has `next_index`. The frame's checksum ensures that it is valid."""
    entries: list[Entry] = []
    at = _STATE.size
    while at < len(payload):
        type, term, count = _ENTRIES.unpack_from(payload, at)
        at += _ENTRIES.size
        ends = list(accumulate(unpack_from(f"<{count}I", payload, at), initial=at + 4 * count))
        datas = [payload[begin:end] for begin, end in pairwise(ends)]
        entries += build_entries(term, next_index + len(entries), datas, type)
        at = ends[-1]
    return HardState(*_STATE.unpack_from(payload)), entries
