"""The protobuf wire format: reads and writes varints, tags and lengths, and skips unknown fields.

The bytes come from clients, so every length is checked against the end of the message that contains it. Error messages are those
of Kubernetes' generated Go code.

Upstream: google.golang.org/protobuf/encoding/protowire.
"""

from __future__ import annotations

from functools import cache

from kvcluster.support.encoding.varints import encode_varint, read_varint

VARINT = 0
FIXED64 = 1
BYTES = 2
START_GROUP = 3
END_GROUP = 4
FIXED32 = 5

MAX_DEPTH = 100
"""The maximum nesting depth of messages.

Only JSON schemas are recursive. It is the default limit of protobuf's C++ and Java parsers; a deeper message is
rejected.
"""


class ProtobufError(ValueError):
    """The bytes are not a valid message."""


def unexpected_end() -> ProtobufError:
    return ProtobufError("unexpected EOF")


def wrong_wire_type(wire_type: int, field: str) -> ProtobufError:
    return ProtobufError(f"proto: wrong wireType = {wire_type} for field {field[:1].upper()}{field[1:]}")


def too_deep() -> ProtobufError:
    return ProtobufError("proto: exceeded max depth")


def read_length(data: bytes, at: int, end: int) -> tuple[int, int]:
    """Reads a length prefix, and returns the value's (begin, end) offsets. Raises ProtobufError."""
    size = data[at]
    at += 1
    if size >= 128:
        size, at = read_varint(data, at - 1)
    stop = at + size
    if stop > end:
        raise unexpected_end()
    return at, stop


def skip(data: bytes, at: int, end: int, tag: int, depth: int = 0) -> int:
    """Skips the value of an unknown field; returns the position of the next tag. Raises ProtobufError."""
    kind = tag & 7
    if tag >> 3 == 0:
        raise ProtobufError(f"proto: illegal tag {tag >> 3} (wire type {kind})")
    if kind == VARINT:
        at = read_varint(data, at)[1]
    elif kind == BYTES:
        at = read_length(data, at, end)[1]
    elif kind == FIXED64:
        at += 8
    elif kind == FIXED32:
        at += 4
    elif kind == START_GROUP:
        if depth > MAX_DEPTH:
            raise too_deep()
        while True:
            inner, at = read_varint(data, at)
            if inner & 7 == END_GROUP:
                break
            at = skip(data, at, end, inner, depth + 1)
    else:
        raise ProtobufError(f"proto: illegal wireType {kind}")
    if at > end:
        raise unexpected_end()
    return at


def tag_of(number: int, wire_type: int) -> bytes:
    return encode_varint(number << 3 | wire_type)


@cache
def field_headers(number: int) -> list[bytes]:
    """Returns the encoded tag and length for each length from 0 to 127. The result is read-only."""
    tag = tag_of(number, BYTES)
    return [tag + encode_varint(length) for length in range(128)]


def delimited(number: int, body: bytes) -> bytes:
    """Encodes a length-delimited field: tag, length, body."""
    if len(body) < 128:
        return field_headers(number)[len(body)] + body
    return b"".join((tag_of(number, BYTES), encode_varint(len(body)), body))
