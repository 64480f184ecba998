"""Writes and reads a byte sequence in chunks, so that a large snapshot is never in memory as a whole.

    reader = ChunkReader(chunks)
    reader.begin_section(100)        # the next 100 bytes; the reader does not go beyond them
    reader.begin_checksum(); reader.read(7); reader.read(93); reader.checksum()

Reading beyond the section raises EOFError, and so does a section that is longer than the remaining bytes.

Chunks may still be arriving from another member. A decoder is therefore a generator, which waits for the bytes that it needs:
`header = yield from reader.receive(8)`.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Generator, Iterable, Iterator
from typing import Final

from kvcluster.support.encoding.deflate import crc32

MAX_CHECKED_BYTES: Final = 1 << 20
"""The checksum is updated after about this many bytes, so that no later step has much to catch up on.

It is the size of a step (snapshot.py).
"""

END_OF_STEP: Final = 1 << 62
"""Encoders and decoders yield the number of bytes that they have processed. This number exceeds the budget of any step."""

Part = bytes | Callable[[], bytes]
"""A chunk, or a function that encodes it. The function returns the same bytes at any time and on any thread."""


def encode_part(part: Part) -> bytes:
    return part if isinstance(part, bytes) else part()


class Image:
    """Snapshot data that refers to the store's immutable records, and encodes them each time that it is read.

    It takes 8 to 16 bytes of memory for a record, and stays valid whatever happens to the store (decision 0049). It implements
    raft's SnapshotSource.
    """

    __slots__ = ("parts", "size_bytes")

    def __init__(self, parts: list[Part], size_bytes: int) -> None:
        self.parts = parts
        self.size_bytes = size_bytes

    def chunks(self) -> Iterator[bytes]:
        return map(encode_part, self.parts)


class ChunkReader:
    """Reads bytes across chunks. A None among the chunks means that the next chunk has not arrived yet.

    Attributes:
        remaining_bytes: The number of unread bytes in the section. Read only.
        is_waiting: Whether the last `has` found that bytes have yet to arrive. Read only.
    """

    __slots__ = (
        "remaining_bytes",
        "is_waiting",
        "_chunks",
        "_ahead",
        "_ahead_bytes",
        "_chunk",
        "_offset",
        "_checked_to",
        "_checksum",
    )

    def __init__(self, chunks: Iterable[bytes | None]) -> None:
        self.remaining_bytes = 0
        self.is_waiting = False
        self._chunks = iter(chunks)
        self._ahead: deque[bytes] = deque()  # the chunks after the current one that `has` has fetched
        self._ahead_bytes = 0
        self._chunk = b""
        self._offset = 0
        self._checked_to = 0
        self._checksum = 0

    def begin_section(self, size_bytes: int) -> None:
        self.remaining_bytes = size_bytes

    def has(self, count: int) -> bool:
        """Returns whether `count` bytes can be read without waiting. If the data ends earlier, the read raises EOFError."""
        self.is_waiting = False
        while len(self._chunk) - self._offset + self._ahead_bytes < count:
            try:
                chunk = next(self._chunks)
            except StopIteration:
                break
            if chunk is None:
                self.is_waiting = True
                return False
            self._ahead.append(chunk)
            self._ahead_bytes += len(chunk)
        return True

    def wait_for(self, count: int) -> Iterator[int]:
        """Yields END_OF_STEP until `count` bytes can be read."""
        while not self.has(count):
            yield END_OF_STEP

    def receive(self, count: int) -> Generator[int, None, bytes]:
        """Waits for the next `count` bytes, and returns them."""
        while not self.has(count):
            yield END_OF_STEP
        return self.read(count)

    def read(self, count: int) -> bytes:
        """Returns the next `count` bytes, which must have arrived."""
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
        has_arrived = self.has(1)
        assert has_arrived, "the decoder did not wait for its bytes"
        if not self._ahead:
            raise EOFError("unexpected end of data")
        self._chunk = self._ahead.popleft()
        self._ahead_bytes -= len(self._chunk)
        self._offset = self._checked_to = 0
