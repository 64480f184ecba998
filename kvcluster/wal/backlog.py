"""The entries that a restart has found in the WAL. They stay on the disk, and are read when Raft asks for them.

The log since the last snapshot can be larger than the store. If it were loaded at once, a restart would need the memory of both.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from operator import attrgetter
from typing import NamedTuple

from kvcluster.errors import CorruptLogError
from kvcluster.raft import Entry, LogCompacted
from kvcluster.support.encoding.deflate import crc32
from kvcluster.wal.files import Files
from kvcluster.wal.frames import split_frames
from kvcluster.wal.records import LogPosition, decode_changes, decode_segment_header


class Extent(NamedTuple):
    """Consecutive frames of a segment, which are read together.

    Attributes:
        name: The name of the segment.
        offset: The position of the first frame in the segment.
        size_bytes: The size of the frames.
        checksum: Their CRC-32 at the time when they were validated.
        first_index: The index of their first entry.
        last_index: The index of their last entry that a later segment has not replaced.
    """

    name: str
    offset: int
    size_bytes: int
    checksum: int
    first_index: int
    last_index: int


class Backlog:
    """The terms and the places of the entries after `previous`.

    Attributes:
        previous_index: The index before the first entry. Read only.
        last_index: The index of the last entry, or `previous_index` if there is none. Read only.
        extents: The places of the entries, in order. Recovery appends to it.
    """

    def __init__(self, files: Files, previous: LogPosition) -> None:
        self.previous_index = previous.index
        self.last_index = previous.index
        self.extents: list[Extent] = []
        self._files = files
        self._term_starts = [previous]  # the first known entry of each term

    def add_entries(self, term: int, count: int) -> None:
        """Records that `count` entries of `term` follow."""
        if term != self._term_starts[-1].term:
            self._term_starts.append(LogPosition(self.last_index + 1, term))
        self.last_index += count

    def term(self, index: int) -> int:
        """Returns the term of an entry, or of the one before the first. Raises LogCompacted."""
        assert index <= self.last_index
        if index < self.previous_index:
            raise LogCompacted(f"entry {index} is compacted, the first is {self.previous_index + 1}")
        return self._term_starts[bisect_right(self._term_starts, index, key=attrgetter("index")) - 1].term

    def contains(self, position: LogPosition) -> bool:
        """Returns whether the log contains this entry, or begins immediately after it."""
        return self.previous_index <= position.index <= self.last_index and self.term(position.index) == position.term

    def read(self, index: int) -> list[Entry]:
        """Returns the entries from `index` to the end of their extent. Raises LogCompacted, CorruptLogError or OSError."""
        if index <= self.previous_index:
            raise LogCompacted(f"entry {index} is compacted, the first is {self.previous_index + 1}")
        extent = self.extents[self._find_extent(index)]
        data = self._files.read(extent.name, extent.offset, extent.size_bytes)
        if crc32(data) != extent.checksum:
            raise CorruptLogError(extent.name, f"changed after byte {extent.offset} since the member started")
        payloads = [payload for payload, _ in split_frames(data, len(data))]
        if not extent.offset:
            _, payloads[0] = decode_segment_header(payloads[0])
        entries: list[Entry] = []
        for payload in payloads:
            entries += decode_changes(payload, extent.first_index + len(entries))[1]
        return entries[index - extent.first_index : extent.last_index + 1 - extent.first_index]

    def truncate(self, index: int) -> None:
        """Drops the entries after `index`."""
        assert self.previous_index <= index <= self.last_index
        self.last_index = index
        while self._term_starts[-1].index > index:
            self._term_starts.pop()
        while self.extents and self.extents[-1].first_index > index:
            self.extents.pop()
        if self.extents:
            self.extents[-1] = self.extents[-1]._replace(last_index=index)

    def compact(self, index: int) -> None:
        """Drops the entries up to `index`, as far as there are any."""
        self.previous_index = max(self.previous_index, min(index, self.last_index))
        del self.extents[: self._find_extent(index + 1)]

    def _find_extent(self, index: int) -> int:
        return bisect_left(self.extents, index, key=attrgetter("last_index"))
