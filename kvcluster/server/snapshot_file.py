"""Checks and reads the file of `snapshot save` page by page, so that it is never in memory as a whole.

This module does not import the state machine, which `snapshot save` does not need.
"""

from __future__ import annotations

import hashlib
import os
from collections.abc import Iterator
from typing import BinaryIO

from google.protobuf.message import DecodeError

from kvcluster.bolt import BoltError, Database, StoredVersions
from kvcluster.errors import CorruptSnapshotError

HASH_BYTES = 32
SECTOR_BYTES = 512
"""The size of a database is a multiple of this, so extra bytes at the end of a file are its hash."""
WRONG_HASH = "the snapshot is corrupt: its hash does not match"
_READ_BYTES = 128 * 1024
"""The most bytes that are read at once, unless a single page is larger."""


def has_hash(file_bytes: int) -> bool:
    """Returns whether a file of this size ends with a hash."""
    return file_bytes % SECTOR_BYTES == HASH_BYTES


class SnapshotFile:
    """The database in an open, seekable file, without the hash at the end of that file.

    Reading raises CorruptSnapshotError if the file has been written to meanwhile, because the hash then proves nothing.

    Attributes:
        file_bytes: The size of the whole file.
        digest: The SHA-256 of the database, after `check_hash`.
    """

    def __init__(self, file: BinaryIO) -> None:
        self._file = file
        self._version = self._read_version()
        self.file_bytes = self._version[0]
        self._size_bytes = self.file_bytes - HASH_BYTES if has_hash(self.file_bytes) else self.file_bytes
        self._buffer = b""  # the result of the last read
        self._buffer_start = 0
        self.digest = hashlib.sha256()

    def _read_version(self) -> tuple[int, int]:
        status = os.fstat(self._file.fileno())
        return status.st_size, status.st_mtime_ns

    def __len__(self) -> int:
        return self._size_bytes

    def __getitem__(self, part: slice, /) -> bytes:
        start, stop, _ = part.indices(self._size_bytes)
        offset, buffered_bytes = start - self._buffer_start, len(self._buffer)
        if offset >= 0 and stop - self._buffer_start <= buffered_bytes:
            return self._buffer[offset : offset + stop - start]
        # Each read that continues the last one is twice as long. So a scan needs few system calls, and a jump wastes nothing.
        ahead_bytes = min(2 * buffered_bytes, _READ_BYTES) if 0 <= offset <= 2 * buffered_bytes else 0
        self._buffer, self._buffer_start = self._read(start, max(stop - start, ahead_bytes)), start
        return self._buffer[: stop - start]

    def _read(self, start: int, size_bytes: int) -> bytes:
        self._file.seek(start)
        data = self._file.read(size_bytes)
        if self._read_version() != self._version:
            raise CorruptSnapshotError("the snapshot has changed while it was read")
        return data

    def read_chunks(self, size_bytes: int) -> Iterator[bytes]:
        """Yields the first `size_bytes` of the file."""
        for start in range(0, size_bytes, _READ_BYTES):
            yield self._read(start, min(_READ_BYTES, size_bytes - start))

    def check_hash(self) -> bool:
        """Returns whether the file ends with the hash of its database."""
        self.digest = hashlib.sha256()
        for chunk in self.read_chunks(self._size_bytes):
            self.digest.update(chunk)
        return self._read(self._size_bytes, HASH_BYTES) == self.digest.digest()


def count_keys(database: Database) -> tuple[int, int]:
    """Returns the revision and the number of keys, and checks nothing else. Raises CorruptSnapshotError."""
    try:
        return StoredVersions(database).count_keys()
    except (BoltError, DecodeError) as error:
        raise CorruptSnapshotError(f"not an etcd snapshot: {error}") from error
