"""Reads a byte sequence that is split into chunks, so that a large snapshot never has to be joined.

    reader = ChunkReader(chunks)
    reader.begin_section(100)        # the next 100 bytes; the reader does not go beyond them
    reader.begin_checksum(); reader.read(7); reader.read(93); reader.checksum()

Reading beyond the section raises EOFError, and so does a section that is longer than the remaining bytes.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final
from zlib import crc32

MAX_CHECKED_BYTES: Final = 1 << 20
"""Checksums are computed over pieces of up to about this size."""


class ChunkReader:
    """Reads bytes across chunks. `left_bytes` (read-only) is the number of unread bytes in the section."""

    __slots__ = ("left_bytes", "_chunks", "_chunk", "_at", "_checked_to", "_checksum")

    def __init__(self, chunks: Iterable[bytes]) -> None:
        self.left_bytes = 0
        self._chunks = iter(chunks)
        self._chunk = b""
        self._at = 0
        self._checked_to = 0
        self._checksum = 0

    def begin_section(self, size_bytes: int) -> None:
        self.left_bytes = size_bytes

    def read(self, count: int) -> bytes:
        """The next `count` bytes."""
        self.left_bytes -= count
        if self.left_bytes < 0:
            raise EOFError("the section ends too early")
        start = self._at
        end = self._at = start + count
        if end <= len(self._chunk):
            if end - self._checked_to > MAX_CHECKED_BYTES:
                self._check()
            return self._chunk[start:end]
        self._at = len(self._chunk)
        parts = [self._chunk[start:]]
        missing = end - len(self._chunk)
        while missing > 0:
            self._next_chunk()
            self._at = min(missing, len(self._chunk))
            parts.append(self._chunk[: self._at])
            missing -= self._at
        return b"".join(parts)

    def unread(self) -> tuple[bytes, int, int]:
        """The current chunk, and the begin and end of its unread part. Call `skip` for what was read there."""
        return self._chunk, self._at, min(len(self._chunk), self._at + self.left_bytes)

    def skip(self, count: int) -> None:
        """Moves forward by `count` bytes of the current chunk."""
        self.left_bytes -= count
        self._at += count
        if self._at - self._checked_to > MAX_CHECKED_BYTES:
            self._check()

    def is_at_end(self) -> bool:
        """Whether everything has been read."""
        while self._at == len(self._chunk):
            try:
                self._next_chunk()
            except EOFError:
                return True
        return False

    def begin_checksum(self) -> None:
        """Starts the checksum at the current position."""
        self._checksum = 0
        self._checked_to = self._at

    def checksum(self) -> int:
        """crc32 of the bytes read since `begin_checksum`."""
        self._check()
        return self._checksum

    def _check(self) -> None:
        while self._checked_to < self._at:
            end = min(self._at, self._checked_to + MAX_CHECKED_BYTES)
            self._checksum = crc32(self._chunk[self._checked_to : end], self._checksum)
            self._checked_to = end

    def _next_chunk(self) -> None:
        """Starts the next chunk, after the end of the current one."""
        self._check()
        chunk = next(self._chunks, None)
        if chunk is None:
            raise EOFError("unexpected end of data")
        self._chunk = chunk
        self._at = self._checked_to = 0
