"""Reads a byte sequence that is split into chunks, so that a large snapshot never has to be joined.

    reader = ChunkReader(chunks)
    reader.begin_section(100)        # the next 100 bytes; the reader does not go beyond them
    reader.begin_checksum(); reader.read(7); reader.read(93); reader.checksum()

Reading beyond the section raises EOFError, and so does a section that is longer than the remaining bytes.
"""

from __future__ import annotations

import sys
from array import array
from collections.abc import Iterable, Sequence
from typing import Final
from zlib import crc32

MAX_CHECKED_BYTES: Final = 1 << 20
"""The checksum is updated after about this many bytes, so that no later step has much to catch up on.

It is the size of a step (snapshot.py).
"""

MIN_SHARING_FACTOR: Final = 16
"""`read_shared` shares a chunk that is this many times larger than the bytes read.

Bytes that span two chunks are copied, and then exist twice. With smaller chunks, that would waste too much memory. This
factor limits the waste to about a sixteenth.
"""

MAX_SHARED_CHUNK_BYTES: Final = 16 << 20
"""`read_shared` shares no larger chunk, because a single slab would keep all of it in memory.

The limit must be at least SNAPSHOT_CHUNK_BYTES (wal/recovery.py) and CHUNK_BYTES (peer/framing.py), or a restart and a
follower that catches up copy all slabs.
"""


def encode_array(typecode: str, numbers: Sequence[int]) -> bytes:
    """Encodes numbers of a fixed size, little endian. `ChunkReader.read_array` decodes them."""
    copy = array(typecode, numbers)
    if sys.byteorder == "big":
        copy.byteswap()
    return copy.tobytes()


class ChunkReader:
    """Reads bytes across chunks. `remaining_bytes` (read-only) is the number of unread bytes in the section."""

    __slots__ = ("remaining_bytes", "_chunks", "_chunk", "_offset", "_checked_to", "_checksum", "_is_shared")

    def __init__(self, chunks: Iterable[bytes]) -> None:
        self.remaining_bytes = 0
        self._chunks = iter(chunks)
        self._chunk = b""
        self._offset = 0
        self._checked_to = 0
        self._checksum = 0
        self._is_shared: bool | None = None  # whether `read_shared` shares the current chunk; None until it has decided

    def begin_section(self, size_bytes: int) -> None:
        self.remaining_bytes = size_bytes

    def read(self, count: int) -> bytes:
        """Returns the next `count` bytes."""
        self.remaining_bytes -= count
        if self.remaining_bytes < 0:
            raise EOFError("the section ends too early")
        start = self._offset
        end = self._offset = start + count
        if end <= len(self._chunk):
            if end - self._checked_to > MAX_CHECKED_BYTES:
                self._update_checksum()
            return self._chunk[start:end]
        self._offset = len(self._chunk)
        pieces = [self._chunk[start:]]
        missing = end - len(self._chunk)
        while missing > 0:
            self._next_chunk()
            self._offset = min(missing, len(self._chunk))
            pieces.append(self._chunk[: self._offset])
            missing -= self._offset
        return b"".join(pieces)

    def read_array(self, typecode: str, count: int) -> array[int]:
        """Returns the next `count` numbers."""
        numbers = array(typecode, self.read(count * array(typecode).itemsize))
        if sys.byteorder == "big":
            numbers.byteswap()
        return numbers

    def read_shared(self, count: int) -> tuple[bytes, int]:
        """Returns a bytes object that contains the next `count` bytes, and their offset. It may be the current chunk.

        The first call in a chunk decides for all. If only some shared the chunk, the bytes of the others would exist twice.
        """
        chunk, begin, end = self.unread()
        if self._is_shared is None:
            self._is_shared = MIN_SHARING_FACTOR * count <= len(chunk) <= MAX_SHARED_CHUNK_BYTES
        if begin + count > end or not self._is_shared:
            return self.read(count), 0
        self.skip(count)
        return chunk, begin

    def unread(self) -> tuple[bytes, int, int]:
        """Returns the current chunk, and the start and end offsets of its unread bytes. Call `skip` to consume them."""
        return self._chunk, self._offset, min(len(self._chunk), self._offset + self.remaining_bytes)

    def skip(self, count: int) -> None:
        """Moves forward by `count` bytes of the current chunk."""
        self.remaining_bytes -= count
        self._offset += count
        if self._offset - self._checked_to > MAX_CHECKED_BYTES:
            self._update_checksum()

    def is_at_end(self) -> bool:
        """Returns whether everything has been read."""
        while self._offset == len(self._chunk):
            try:
                self._next_chunk()
            except EOFError:
                return True
        return False

    def begin_checksum(self) -> None:
        """Starts the checksum at the current position."""
        self._checksum = 0
        self._checked_to = self._offset

    def checksum(self) -> int:
        """Returns the CRC-32 of the bytes read since `begin_checksum`."""
        self._update_checksum()
        return self._checksum

    def _update_checksum(self) -> None:
        self._checksum = crc32(memoryview(self._chunk)[self._checked_to : self._offset], self._checksum)
        self._checked_to = self._offset

    def _next_chunk(self) -> None:
        """Starts the next chunk, after the end of the current one."""
        self._update_checksum()
        chunk = next(self._chunks, None)
        if chunk is None:
            raise EOFError("unexpected end of data")
        self._chunk = chunk
        self._is_shared = None
        self._offset = self._checked_to = 0
