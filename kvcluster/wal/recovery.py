"""WAL recovery: reads the files after a restart, and detects missing or corrupt data.

The result is the newest snapshot whose entry is in the log, and the entries. A snapshot file that was written just before a
crash, and whose entry is not in the log yet, is kept until there is a newer snapshot. A torn tail of the log is removed if it
was never synced.

Upstream: ReadAll in server/storage/wal/wal.go, and repair.go.
"""

from __future__ import annotations

import re
import zlib
from collections.abc import Sequence

from kvcluster.errors import ConfigError, CorruptLogError
from kvcluster.raft import Entry, HardState, Snapshot, decode_snapshot
from kvcluster.wal.files import Files
from kvcluster.wal.frames import decode_frames
from kvcluster.wal.records import LogPosition, decode_changes, decode_segment_header

SYNCED = "synced"
CHECKSUM_BYTES = 4
"""Size of the checksum before the data of a snapshot file."""

SNAPSHOT_CHUNK_BYTES = 8 << 20
"""A snapshot file is read in chunks of this size. The store keeps the chunks that contain slabs, without copying them.

It shares them only within the bounds in mvcc/chunks.py: from 16 times a slab's size, up to 16 MiB.
"""

_SEGMENT_NAME = re.compile(r"(\d{8,})\.log")  # the directory may contain other logs and snapshots
_SNAPSHOT_NAME = re.compile(r"([0-9a-f]{16})-([0-9a-f]{16})\.snapshot")
_SYNCED_PATTERN = re.compile(rb"(\d{8,})\.log (\d{12})\n")


def segment_name(number: int) -> str:
    return f"{number:08}.log"


def snapshot_name(position: LogPosition) -> str:
    return f"{position.index:016x}-{position.term:016x}.snapshot"


def encode_synced(number: int, size_bytes: int) -> bytes:
    """Encodes the file `synced`: the newest segment and its size. It always has the same length."""
    return f"{segment_name(number)} {size_bytes:012}\n".encode()


class Recovery:
    """The state that is recovered from the files.

    Attributes:
        hard_state: The last hard state.
        entries: The log.
        previous: The entry before the log.
        segments: The number of each segment, and the index before its first entry.
        size_bytes: The size of the newest segment.
        total_bytes: The size of all segments.
        snapshot: The newest snapshot that belongs to the log.
        snapshot_bytes: The size of its file.
        saved: The positions of all snapshot files.
        newest_saved: The position of `snapshot`.
    """

    def __init__(self, files: Files, names: Sequence[str], *, must_exist: bool) -> None:
        """Recovers the log. `names` lists all files of the directory. With `must_exist`, a missing log is an error.

        Raises CorruptLogError, ConfigError or OSError.
        """
        self._files = files
        self.hard_state = HardState()
        self.previous = LogPosition(0, 0)
        self.entries: list[Entry] = []
        self.segments: list[tuple[int, int]] = []
        self.size_bytes = self.total_bytes = self.snapshot_bytes = 0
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
        if synced[0] > max(segments, default=0):
            raise CorruptLogError(segment_name(synced[0]), "is missing")
        for number in segments:
            self._read_segment(number, synced, is_last=number == segments[-1])
        self._read_snapshot()

    @property
    def end(self) -> LogPosition:
        """The last entry."""
        return LogPosition(self.entries[-1].index, self.entries[-1].term) if self.entries else self.previous

    def _read_synced(self) -> tuple[int, int]:
        """Returns the end of the synced log: the number of a segment, and its size."""
        match = _SYNCED_PATTERN.fullmatch(self._files.read(SYNCED))
        if match is None:
            raise CorruptLogError(SYNCED, "is corrupt: it does not contain the position in the log")
        return int(match[1]), int(match[2])

    def _read_segment(self, number: int, synced: tuple[int, int], *, is_last: bool) -> None:
        name = segment_name(number)
        if self.segments and number != self.segments[-1][0] + 1:
            raise CorruptLogError(segment_name(self.segments[-1][0] + 1), "is missing")
        data = self._files.read(name)
        payloads, size = decode_frames(data, name, number, is_last=is_last)
        if number == synced[0] and size < synced[1]:
            raise CorruptLogError(name, f"is truncated: {synced[1]} bytes were written, and only {size} are readable")
        if not payloads:
            if not is_last:
                raise CorruptLogError(name, "is empty")
            self._files.remove(name)  # begun just before a crash
            return
        # rewritten to make it durable: the process may have exited before the fsync, or the fsync may have failed
        if is_last:
            self._files.rewrite(name, data[:size])
        try:
            previous, payloads[0] = decode_segment_header(payloads[0])
        except ValueError as error:
            raise ConfigError(f"{name}: {error}") from None
        if self._contains_entry(previous):
            del self.entries[previous.index - self.previous.index :]
        else:
            self.previous, self.entries = previous, []
        for payload in payloads:
            self.hard_state, entries = decode_changes(payload, self.end.index + 1)
            self.entries += entries
        self.segments.append((number, previous.index))
        self.size_bytes = size
        self.total_bytes += size

    def _read_snapshot(self) -> None:
        usable = [position for position in self.saved if self._contains_entry(position)]
        if usable:
            self.newest_saved = usable[-1]
            name = snapshot_name(usable[-1])
            chunks = self._files.read_chunks(name, SNAPSHOT_CHUNK_BYTES)
            self.snapshot, self.snapshot_bytes = find_snapshot(*chunks), sum(map(len, chunks))
            if self.snapshot is None:
                raise CorruptLogError(name, "is corrupt: the data does not match its checksum")
        elif self.previous.index:
            raise CorruptLogError(
                segment_name(self.segments[0][0]),
                f"begins after entry {self.previous.index}, and the snapshot of the earlier entries is missing",
            )

    def _contains_entry(self, position: LogPosition) -> bool:
        """Returns whether the log contains this entry, or begins immediately after it."""
        count = position.index - self.previous.index
        if not 0 < count <= len(self.entries):
            return position == self.previous
        return self.entries[count - 1].term == position.term


def find_snapshot(first: bytes = b"", *following: bytes) -> Snapshot | None:
    """Decodes a snapshot file, which may be split into chunks. Returns None if it is corrupt, or another type of file."""
    checksum = zlib.crc32(memoryview(first)[CHECKSUM_BYTES:])
    for chunk in following:
        checksum = zlib.crc32(chunk, checksum)
    if len(first) <= CHECKSUM_BYTES or checksum.to_bytes(CHECKSUM_BYTES, "little") != first[:CHECKSUM_BYTES]:
        return None
    return decode_snapshot(first, CHECKSUM_BYTES, following)
