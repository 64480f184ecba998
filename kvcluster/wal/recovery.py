"""WAL recovery: reads the files after a restart, and detects missing or corrupt data.

The result is the newest snapshot whose entry is in the log, and the entries. A snapshot from the leader that was written just
before a crash, and whose entry is not in the log yet, is removed. So is a torn tail of the log, if it was never synced.

Upstream: ReadAll in server/storage/wal/wal.go, and repair.go.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from itertools import chain, groupby

from kvcluster.errors import ConfigError, CorruptLogError
from kvcluster.raft import Entry, HardState, Snapshot
from kvcluster.support.encoding.deflate import crc32
from kvcluster.wal.backlog import Backlog, Extent
from kvcluster.wal.files import Files
from kvcluster.wal.frames import SECTOR_BYTES, begins_with_frame, find_complete_size, split_frames
from kvcluster.wal.records import LogPosition, decode_segment_header, decode_terms
from kvcluster.wal.snapshot_file import open_snapshot

SYNCED = "synced"

_SEGMENT_NAME = re.compile(r"([0-9]{8}|[1-9][0-9]{8,17})\.log")  # the directory may contain other logs and snapshots
_SNAPSHOT_NAME = re.compile(r"([0-9a-f]{16})-([0-9a-f]{16})\.snapshot")
_SYNCED_PATTERN = re.compile(rb"(\d{8,})\.log (\d{12})\n")


def segment_name(number: int) -> str:
    return f"{number:08}.log"


def snapshot_name(position: LogPosition) -> str:
    return f"{position.index:016x}-{position.term:016x}.snapshot"


def is_segment_name(name: str) -> bool:
    return _SEGMENT_NAME.fullmatch(name) is not None


def is_snapshot_name(name: str) -> bool:
    return _SNAPSHOT_NAME.fullmatch(name) is not None


def parse_synced(content: bytes) -> tuple[int, int] | None:
    """Reverses `encode_synced`. Returns None for any other content."""
    match = _SYNCED_PATTERN.fullmatch(content)
    return None if match is None else (int(match[1]), int(match[2]))


def encode_synced(number: int, size_bytes: int) -> bytes:
    """Encodes the file `synced`: the newest segment and its size. It always has the same length."""
    return f"{segment_name(number)} {size_bytes:012}\n".encode()


class Recovery:
    """The state that is recovered from the files.

    Attributes:
        hard_state: The last hard state.
        backlog: The start of the log, which is committed.
        entries: The rest of the log.
        previous: The entry before `entries`.
        segments: The number of each segment, and the index before its first entry.
        size_bytes: The size of the newest segment.
        segment_sizes: The size of each segment, by number.
        snapshot: The newest snapshot that belongs to the log.
        snapshot_bytes: The size of its data.
        saved: The positions of all snapshot files.
        newest_saved: The position of `snapshot`.
    """

    def __init__(self, files: Files, names: Sequence[str], *, must_exist: bool, extent_bytes: int) -> None:
        """Recovers the log. `names` lists all files of the directory. With `must_exist`, a missing log is an error.

        `extent_bytes` is the size at which an extent of the backlog ends. Raises CorruptLogError, ConfigError or OSError.
        """
        self._files = files
        self.hard_state = HardState()
        self._extent_bytes = extent_bytes
        self.backlog = Backlog(files, LogPosition(0, 0))
        self.entries: list[Entry] = []
        self.segments: list[tuple[int, int]] = []
        self.segment_sizes: dict[int, int] = {}
        self.size_bytes = self.snapshot_bytes = 0
        self.snapshot: Snapshot | None = None
        segments = [int(name[1]) for name in map(_SEGMENT_NAME.fullmatch, names) if name]
        matches = [name for name in map(_SNAPSHOT_NAME.fullmatch, names) if name]
        self.saved = [LogPosition(int(name[1], 16), int(name[2], 16)) for name in matches]
        self.newest_saved = LogPosition(0, 0)
        synced = (0, 0)
        if SYNCED in names:
            synced = self._read_synced()
        elif must_exist or segments or self.saved:
            raise CorruptLogError(SYNCED, "is missing")
        else:
            files.write(SYNCED, [encode_synced(0, 0)])
        segments = self._select_own_segments(segments, synced[0] or 1)
        if synced[0] > max(segments, default=0):
            raise CorruptLogError(segment_name(synced[0]), "is missing")
        for number in segments:
            self._read_segment(number, synced, is_last=number == segments[-1])
        self._read_snapshot()
        # Raft may replace uncommitted entries, so they are loaded. So is the last extent, which is all of a small log.
        backlog = self.backlog
        while backlog.extents and (not self.entries or backlog.last_index > self.hard_state.commit):
            first_index = backlog.extents[-1].first_index
            self.entries[:0] = backlog.read(first_index)
            backlog.truncate(first_index - 1)
        self.previous = LogPosition(backlog.last_index, backlog.term(backlog.last_index))

    @property
    def end(self) -> LogPosition:
        """The last entry."""
        return LogPosition(self.entries[-1].index, self.entries[-1].term) if self.entries else self.previous

    def _read_synced(self) -> tuple[int, int]:
        """Returns the end of the synced log: the number of a segment, and its size."""
        synced = parse_synced(self._files.read(SYNCED))
        if synced is None:
            raise CorruptLogError(SYNCED, "is corrupt: it does not contain the position in the log")
        return synced

    def _select_own_segments(self, numbers: Sequence[int], known: int) -> list[int]:
        """Leaves out files that only have the name of a segment, such as a user's 20270105.log.

        Consecutive numbers belong together. They are ours if they include the `known` one, or if one of them has our frames.
        """
        own = []
        for _, pairs in groupby(enumerate(sorted(numbers)), key=lambda pair: pair[1] - pair[0]):
            run = [number for _, number in pairs]
            if known in run or any(map(self._has_frames, run)):
                own += run
        return own

    def _has_frames(self, number: int) -> bool:
        return begins_with_frame(self._files.read(segment_name(number), 0, SECTOR_BYTES), number)

    def _read_segment(self, number: int, synced: tuple[int, int], *, is_last: bool) -> None:
        name = segment_name(number)
        if self.segments and number != self.segments[-1][0] + 1:
            raise CorruptLogError(segment_name(self.segments[-1][0] + 1), "is missing")
        data = self._files.read(name)
        size = find_complete_size(data, name, number, is_last=is_last)
        if number == synced[0] and size < synced[1]:
            raise CorruptLogError(name, f"is truncated: {synced[1]} bytes were written, and only {size} are readable")
        if not size:
            if not is_last:
                raise CorruptLogError(name, "is empty")
            self._files.remove(name)  # begun just before a crash
            return
        # rewritten to make it durable: the process may have exited before the fsync, or the fsync may have failed
        if is_last:
            self._files.rewrite(name, memoryview(data)[:size])
        self._index_frames(number, data, size)
        self.size_bytes = self.segment_sizes[number] = size

    def _index_frames(self, number: int, data: bytes, size_bytes: int) -> None:
        """Adds the entries in the first `size_bytes` of a segment to the backlog."""
        name = segment_name(number)
        frames = split_frames(data, size_bytes)
        payload, end = next(frames)
        try:
            previous, payload = decode_segment_header(payload)
        except ValueError as error:
            raise ConfigError(f"{name}: {error}") from None
        if self.backlog.contains(previous):
            self.backlog.truncate(previous.index)
        else:
            self.backlog = Backlog(self._files, previous)
        self.segments.append((number, previous.index))
        backlog = self.backlog
        start = 0
        first_index = previous.index + 1
        all_frames = chain([(payload, end)], frames)
        for payload, end in all_frames:
            self.hard_state, terms = decode_terms(payload)
            for term, count in terms:
                backlog.add_entries(term, count)
            is_extent_complete = end - start >= self._extent_bytes or end == size_bytes
            if is_extent_complete and backlog.last_index >= first_index:
                checksum = crc32(memoryview(data)[start:end])
                backlog.extents.append(Extent(name, start, end - start, checksum, first_index, backlog.last_index))
                start = end
                first_index = backlog.last_index + 1

    def _read_snapshot(self) -> None:
        usable = [position for position in self.saved if self.backlog.contains(position)]
        if usable:
            self.newest_saved = usable[-1]
            self.snapshot = open_snapshot(self._files, snapshot_name(usable[-1]))
            self.snapshot_bytes = self.snapshot.size_bytes
        elif self.backlog.previous_index:
            raise CorruptLogError(
                segment_name(self.segments[0][0]),
                f"begins after entry {self.backlog.previous_index}, and the snapshot of the earlier entries is missing",
            )
        # The log is intact, so the member has never acknowledged a newer snapshot. That file would only take the room that
        # the leader's next attempt needs.
        for position in [position for position in self.saved if position > self.newest_saved]:
            self._files.remove(snapshot_name(position))
            self.saved.remove(position)
