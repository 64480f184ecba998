"""The format of a WAL segment: frames, each written and synced as a whole, in units of disk sectors.

    frame     header: size of the payload u32, number of blank sectors u32, checksum of the body u32, checksum of the header u32
              body: payload, and zeros up to the next multiple of SECTOR_BYTES

A frame is begun only when the one before it is durable. So only the last one can be incomplete after a crash: the file ends
within it, or sectors of it were never written and contain zeros. This torn write was never acknowledged, and is truncated.
Anything else that does not match its checksum is damage to acknowledged data, and an error.

The checksum of the header includes the frame's position and the segment's number, so that no data that a client stored can look
like a frame.

Upstream: wal/encoder.go and wal/decoder.go, which use a different format.
"""

from __future__ import annotations

import zlib
from struct import Struct

from kvcluster.errors import DamagedLogError

SECTOR_BYTES = 512
"""The smallest unit that disks write."""

_HEADER = Struct("<IIII")
_POSITION = Struct("<QQ")
_BLANK = bytes(SECTOR_BYTES)


def encode_frame(payload: bytes, number: int, offset: int) -> bytes:
    """The frame at byte `offset` of segment `number`."""
    body = payload + bytes(-(_HEADER.size + len(payload)) % SECTOR_BYTES)
    head = _HEADER.pack(len(payload), _count_blank(body), zlib.crc32(body), 0)[:-4]
    return head + _checksum(head, number, offset) + body


def decode_frames(data: bytes, name: str, number: int, *, is_last: bool) -> tuple[list[bytes], int]:
    """Returns the payloads in segment `number`, and the size up to which it is complete.

    name: the file name, for errors. is_last: whether it is the newest segment, whose last frame may be incomplete. Raises
    DamagedLogError.
    """
    payloads: list[bytes] = []
    at = 0
    while at < len(data):
        problem, end = _check(data, number, at)
        if problem is not None:
            if not is_last or problem or _has_frame(data, number, end):
                reason = problem or "a part was never written, but there is newer data after it"
                raise DamagedLogError(name, f"is damaged at byte {at}: {reason}")
            break
        start = at + _HEADER.size
        payloads.append(data[start : start + _HEADER.unpack_from(data, at)[0]])
        at = end
    return payloads, at


def _check(data: bytes, number: int, at: int) -> tuple[str | None, int]:
    """Checks the frame at `at`. Returns (None, its end) if it is complete; ("", where a next one could begin) if it is
    incomplete; (the reason, 0) if it is damaged."""
    if len(data) - at < SECTOR_BYTES:
        return "", len(data)
    if not _is_header(data, number, at):
        is_blank = data[at : at + SECTOR_BYTES] == _BLANK
        return ("", at + SECTOR_BYTES) if is_blank else ("the header does not match its checksum", 0)
    size, blank, checksum, _ = _HEADER.unpack_from(data, at)
    end = at + _HEADER.size + size
    end += -end % SECTOR_BYTES
    body = data[at + _HEADER.size : end]
    if end > len(data):
        return "", len(data)
    if zlib.crc32(body) == checksum:
        return None, end
    return ("", end) if _count_blank(body) > blank else ("the data does not match its checksum", 0)


def _has_frame(data: bytes, number: int, at: int) -> bool:
    """Whether any frame begins at `at` or later."""
    return any(_is_header(data, number, offset) for offset in range(at, len(data) - SECTOR_BYTES + 1, SECTOR_BYTES))


def _is_header(data: bytes, number: int, at: int) -> bool:
    end = at + _HEADER.size
    return _checksum(data[at : end - 4], number, at) == data[end - 4 : end]


def _checksum(head: bytes, number: int, offset: int) -> bytes:
    return zlib.crc32(head, zlib.crc32(_POSITION.pack(number, offset))).to_bytes(4, "little")


def _count_blank(body: bytes) -> int:
    """Number of the frame's sectors that contain only zeros; never its first, which has the header."""
    if _BLANK not in body:
        return 0
    return sum(
        body[at : at + SECTOR_BYTES] == _BLANK for at in range(SECTOR_BYTES - _HEADER.size, len(body), SECTOR_BYTES)
    )
