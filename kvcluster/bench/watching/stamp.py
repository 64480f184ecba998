"""The stamp that prefixes each value in a watch benchmark: the write's timestamp and sequence number.

    | written_ns, 8 bytes | number, 8 bytes | padding |        big endian; number counts from 0

A value is never shorter than the stamp, however small --val-size is. For HTTP the stamp is a string: "written_ns number".
"""

from __future__ import annotations

import struct

_STAMP = struct.Struct(">QQ")
STAMP_BYTES = _STAMP.size


def stamp_value(written_ns: int, number: int, size_bytes: int) -> bytes:
    """Builds a stamped value, padded to `size_bytes`."""
    return _STAMP.pack(written_ns, number).ljust(size_bytes, b"x")


def read_stamp(value: bytes) -> tuple[int, int] | None:
    """Parses a value's stamp into (written_ns, number). Returns None if it has none."""
    if len(value) < STAMP_BYTES:
        return None
    return _STAMP.unpack_from(value)


def stamp_text(written_ns: int, number: int) -> str:
    return f"{written_ns} {number}"


def read_stamp_text(text: object) -> tuple[int, int] | None:
    """Parses a stamp string into (written_ns, number). Returns None if it is invalid."""
    if not isinstance(text, str):
        return None
    written, _, number = text.partition(" ")
    if not (written.isascii() and written.isdigit() and number.isascii() and number.isdigit()):
        return None
    return int(written), int(number)
