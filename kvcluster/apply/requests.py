"""Client requests as plain objects, with fast parsers for the most frequent ones.

Creating a message of the protobuf library, and reading its fields one by one, costs more than the rest of a small request. So the
common forms are parsed without the protobuf library:

    PutRequest      the fields key (1), value (2) and, optionally, lease (3)
    RangeRequest    the fields key (1) and, optionally, serializable (7)
    Compare         the fields result (1), target (2), key (3) and the expected version or revision (4, 5 or 6)

This covers keys under 128 bytes and values under 16 KB. Everything else is left to the library: other fields or another order,
malformed input. A test compares these parsers with the library.
"""

from __future__ import annotations

from typing import Final, NamedTuple

from kvcluster import pb
from kvcluster.support.encoding.varints import read_varint

_new = tuple.__new__  # builds a named tuple in a third of the time, as in kvcluster.raft
_NEGATIVE: Final = 1 << 63
_MAX_SIZE: Final = 0x4000
"""The first size that a varint of two bytes cannot hold. The fast parsers leave such requests to protobuf."""
_LAST_RESULT: Final = 3
_LAST_REVISION: Final = 2
"""The highest Compare.target value that refers to a version or a revision."""
_EXPECTED: Final = ("version", "create_revision", "mod_revision", "value", "lease")
"""The name of the field with the expected value, indexed by Compare.target."""


class PutFields(NamedTuple):
    """The fields of a PutRequest."""

    key: bytes
    value: bytes
    lease: int = 0
    prev_kv: bool = False
    ignore_value: bool = False
    ignore_lease: bool = False


class KeyRead:
    """A RangeRequest for the newest version of one key."""

    __slots__ = ("key", "serializable")

    range_end: bytes = b""
    limit: int = 0
    revision: int = 0
    sort_order: int = 0
    sort_target: int = 0
    keys_only: bool = False
    count_only: bool = False
    min_mod_revision: int = 0
    max_mod_revision: int = 0
    min_create_revision: int = 0
    max_create_revision: int = 0

    def __init__(self, key: bytes, serializable: bool = False) -> None:
        self.key = key
        self.serializable = serializable


class ParsedCompare(NamedTuple):
    """A parsed Compare. `target` and `result` are its enums; `expected` is the operand for the target field."""

    key: bytes
    range_end: bytes
    target: int
    result: int
    expected: int | bytes


def put_fields(request: pb.PutRequest) -> PutFields:
    return PutFields(
        request.key, request.value, request.lease, request.prev_kv, request.ignore_value, request.ignore_lease
    )


def convert_compare(compare: pb.Compare) -> ParsedCompare:
    """Converts a Compare message. An unknown target compares zero with zero, as in etcd."""
    target = compare.target
    expected = getattr(compare, _EXPECTED[target]) if 0 <= target < len(_EXPECTED) else 0
    return ParsedCompare(compare.key, compare.range_end, target, compare.result, expected)


# These functions parse the message in data[at:end], where end 0 means the end of the data. They raise DecodeError.


def parse_put(data: bytes, at: int = 0, end: int = 0) -> PutFields:
    end = end or len(data)
    try:
        key_size = data[at + 1]
        key_end = at + 2 + key_size
        size = data[key_end + 1]
        value_at = key_end + 2
        if size >= 0x80:
            size += (data[value_at] << 7) - 0x80
            value_at += 1
        value_end = stop = value_at + size
        lease = 0
        if value_end < end and data[value_end] == 0x18:
            lease, stop = read_varint(data, value_end + 1)
        if (
            stop == end
            and data[at] == 0x0A
            and key_size < 0x80
            and data[key_end] == 0x12
            and size < _MAX_SIZE
            and lease < _NEGATIVE
        ):
            return _new(PutFields, (data[at + 2 : key_end], data[value_at:value_end], lease, False, False, False))
    except IndexError, OverflowError:
        pass
    return put_fields(pb.PutRequest.FromString(data[at:end]))


def parse_range(data: bytes, at: int = 0, end: int = 0) -> KeyRead | pb.RangeRequest:
    end = end or len(data)
    if end - at > 2 and data[at] == 0x0A and 0 < data[at + 1] < 0x80:
        key_end = at + 2 + data[at + 1]
        serializable = key_end + 2 == end and data[key_end:end] == b"\x38\x01"
        if serializable or key_end == end:
            return KeyRead(data[at + 2 : key_end], serializable)
    return pb.RangeRequest.FromString(data[at:end])


def parse_compare(data: bytes, at: int, end: int) -> ParsedCompare:
    try:
        begin = at
        result = 0
        target = 0
        if data[at] == 0x08:
            result = data[at + 1]
            at += 2
        if data[at] == 0x10:
            target = data[at + 1]
            at += 2
        key_size = data[at + 1]
        key_end = at + 2 + key_size
        if (
            data[at] == 0x1A
            and data[key_end] == 0x20 + 8 * target
            and target <= _LAST_REVISION
            and result <= _LAST_RESULT
            and key_size < 0x80
        ):
            expected, stop = read_varint(data, key_end + 1)
            if stop == end and expected < _NEGATIVE:
                return _new(ParsedCompare, (data[at + 2 : key_end], b"", target, result, expected))
    except IndexError, OverflowError:
        pass
    return convert_compare(pb.Compare.FromString(data[begin:end]))
