"""Protobuf varints: seven bits per byte, the lowest first; all bytes but the last have the high bit set.

Upstream: google.golang.org/protobuf/encoding/protowire.
"""

from __future__ import annotations

from typing import Final

_ONE_BYTE: Final = tuple(bytes((n,)) for n in range(0x80))
_UINT64_MASK: Final = (1 << 64) - 1


def encode_varint(number: int) -> bytes:
    """Encodes a 64-bit number. A negative one is written as its two's complement, in ten bytes."""
    if 0 <= number < 0x80:
        return _ONE_BYTE[number]
    number &= _UINT64_MASK
    if number < 0x4000:
        return (0x80 | number & 0x7F | (number & 0x3F80) << 1).to_bytes(2, "little")
    if number < 0x200000:
        return (0x8080 | number & 0x7F | (number & 0x3F80) << 1 | (number & 0x1FC000) << 2).to_bytes(3, "little")
    out = bytearray()
    while number >= 0x80:
        out.append(number & 0x7F | 0x80)
        number >>= 7
    out.append(number)
    return bytes(out)


def read_varint(data: bytes, at: int) -> tuple[int, int]:
    """Decodes the unsigned 64-bit varint at an offset. Returns (number, next offset).

    Raises OverflowError, or IndexError at the end of the data.
    """
    byte = data[at]
    if byte < 0x80:
        return byte, at + 1
    high = data[at + 1]
    if high < 0x80:
        return byte + (high << 7) - 0x80, at + 2
    number = byte & 0x7F
    for shift in range(7, 70, 7):
        at += 1
        byte = data[at]
        number |= (byte & 0x7F) << shift
        if byte < 0x80:
            return number & _UINT64_MASK, at + 1
    raise OverflowError("a varint has at most ten bytes")
