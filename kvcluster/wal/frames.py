"""The format of a WAL segment: frames, each written and synced as a whole, in units of disk sectors.

    frame     header: size of the payload u32, number of blank sectors u32, checksum of the body u32, checksum of the header u32
              body: payload, and zeros up to the next multiple of SECTOR_BYTES

A frame is begun only when its predecessor is durable. So only the last frame can be incomplete after a crash: the file ends
within it, or sectors of it were never written and contain zeros. This torn write was never acknowledged, and is truncated.
Anything else that does not match its checksum is corruption of acknowledged data, and an error.

The checksum of the header includes the frame's position and the segment's number, so that no data that a client stored can look
like a frame.

Upstream: server/storage/wal/encoder.go and decoder.go, which use a different format.
"""

from __future__ import annotations

from collections.abc import Iterator
from struct import Struct

from kvcluster.errors import CorruptLogError
from kvcluster.support.encoding.deflate import crc32

SECTOR_BYTES = 512
"""The smallest unit that disks write."""

_HEADER = Struct("<IIII")
_POSITION = Struct("<QQ")
_BLANK = bytes(SECTOR_BYTES)


def encode_frame(payload: bytes, number: int, offset: int) -> bytes:
    """Encodes the frame at byte `offset` of segment `number`."""
    body = payload + bytes(-(_HEADER.size + len(payload)) % SECTOR_BYTES)
    header = _HEADER.pack(len(payload), _count_blank_sectors(body), crc32(body), 0)[:-4]
    return header + _checksum(header, number, offset) + body


def find_complete_size(data: bytes, name: str, number: int, *, is_last: bool) -> int:
    """Validates the frames of segment `number`, and returns the size up to which it is complete.

    `name` is the file name, for errors. `is_last` marks the newest segment, whose last frame may be incomplete. Raises
    CorruptLogError.
    """
    offset = 0
    while offset < len(data):
        problem, end = _validate_frame(data, number, offset)
        if problem is not None:
            if not is_last or problem or _has_frame(data, number, end):
                reason = problem or "a part was never written, but there is newer data after it"
                raise CorruptLogError(name, f"is corrupt at byte {offset}: {reason}")
            break
        offset = end
    return offset


def split_frames(data: bytes, size_bytes: int) -> Iterator[tuple[bytes, int]]:
    """Yields the payload and the end of each frame in the first `size_bytes`, which must have been validated."""
    offset = 0
    while offset < size_bytes:
        start = offset + _HEADER.size
        end = start + _HEADER.unpack_from(data, offset)[0]
        offset = end + -end % SECTOR_BYTES
        yield data[start:end], offset


def _validate_frame(data: bytes, number: int, offset: int) -> tuple[str | None, int]:
    """Validates the frame at `offset`.

    Returns:
        (None, its end) if it is complete, ("", where the next frame could begin) if it is incomplete, or (the reason, 0) if
        it is corrupt.
    """
    if len(data) - offset < SECTOR_BYTES:
        return "", len(data)
    if not _is_header(data, number, offset):
        is_blank = data[offset : offset + SECTOR_BYTES] == _BLANK
        return ("", offset + SECTOR_BYTES) if is_blank else ("the header does not match its checksum", 0)
    size, blank, checksum, _ = _HEADER.unpack_from(data, offset)
    end = offset + _HEADER.size + size
    end += -end % SECTOR_BYTES
    body = data[offset + _HEADER.size : end]
    if end > len(data):
        return "", len(data)
    if crc32(body) == checksum:
        return None, end
    return ("", end) if _count_blank_sectors(body) > blank else ("the data does not match its checksum", 0)


def begins_with_frame(sector: bytes, number: int) -> bool:
    """Returns whether a file with this first sector was written as segment `number`."""
    return _has_frame(sector, number, 0)


def _has_frame(data: bytes, number: int, offset: int) -> bool:
    """Returns whether any frame begins at `offset` or later."""
    return any(_is_header(data, number, start) for start in range(offset, len(data) - SECTOR_BYTES + 1, SECTOR_BYTES))


def _is_header(data: bytes, number: int, offset: int) -> bool:
    end = offset + _HEADER.size
    return _checksum(data[offset : end - 4], number, offset) == data[end - 4 : end]


def _checksum(header: bytes, number: int, offset: int) -> bytes:
    return crc32(header, crc32(_POSITION.pack(number, offset))).to_bytes(4, "little")


def _count_blank_sectors(body: bytes) -> int:
    """Counts the frame's sectors that contain only zeros. Its first sector has the header, and never counts."""
    if _BLANK not in body:
        return 0
    return sum(
        1
        for offset in range(SECTOR_BYTES - _HEADER.size, len(body), SECTOR_BYTES)
        if body[offset : offset + SECTOR_BYTES] == _BLANK
    )
