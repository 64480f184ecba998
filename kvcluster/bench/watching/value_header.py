"""The header that prefixes each value in a watch benchmark: the write's timestamp and sequence number.

    | written_ns, 8 bytes | number, 8 bytes | padding |        big endian; number counts from 0

A value is never shorter than the header, however small --val-size is. For HTTP the header is a string: "written_ns number".
"""

from __future__ import annotations

import struct

_HEADER = struct.Struct(">QQ")
HEADER_BYTES = _HEADER.size


def encode_value(written_ns: int, number: int, size_bytes: int) -> bytes:
    """Builds a value that begins with the header, padded to `size_bytes`."""
    return _HEADER.pack(written_ns, number).ljust(size_bytes, b"x")


def decode_header(value: bytes) -> tuple[int, int] | None:
    """Parses a value's header into (written_ns, number). Returns None if it has none."""
    if len(value) < HEADER_BYTES:
        return None
    return _HEADER.unpack_from(value)


def format_header(written_ns: int, number: int) -> str:
    return f"{written_ns} {number}"


def parse_header(text: object) -> tuple[int, int] | None:
    """Parses a header string into (written_ns, number). Returns None if it is invalid."""
    if not isinstance(text, str):
        return None
    written, _, number = text.partition(" ")
    if not (written.isascii() and written.isdigit() and number.isascii() and number.isdigit()):
        return None
    return int(written), int(number)
