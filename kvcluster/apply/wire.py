"""Encodes response bodies without the protobuf library. The member that responds adds the header.

Field numbers are etcd's (proto/rpc.proto); tests compare with the messages of kvcluster.pb byte for byte.
"""

from __future__ import annotations

from typing import Final

from kvcluster.mvcc import KeyValue
from kvcluster.support.encoding.varints import encode_varint


def encode_field(tag: bytes, content: bytes) -> bytes:
    """Encodes a length-delimited field: tag, length, content."""
    return b"".join((tag, encode_varint(len(content)), content))


def put_body(prev: KeyValue | None) -> bytes:
    """Encodes a PutResponse: 2 prev_kv."""
    return b"" if prev is None else encode_field(b"\x12", prev.wire)


def range_totals(count: int, more: bool) -> bytes:
    """Encodes the fields of a RangeResponse that follow the pairs: 3 more, 4 count."""
    encoded = b"\x18\x01" if more else b""
    if count:
        encoded += b"\x20" + encode_varint(count)
    return encoded


def delete_total(deleted: int) -> bytes:
    """Encodes the field of a DeleteRangeResponse that precedes the pairs: 2 deleted."""
    return b"\x10" + encode_varint(deleted) if deleted else b""


SUCCEEDED: Final = b"\x10\x01"
"""The field of a successful TxnResponse that precedes the responses: 2 succeeded."""


def response_prefix(tag: bytes, header: bytes, body_bytes: int) -> bytes:
    """Encodes an element of TxnResponse.responses up to its body: a ResponseOp whose field `tag` holds header + body."""
    size = len(header) + body_bytes
    length = encode_varint(size)
    return b"".join((b"\x1a", encode_varint(1 + len(length) + size), tag, length, header))


_PUT_RESPONSES: Final = [b"\x1a%c\x12%c\x0a%c\x18" % (size + 5, size + 3, size + 1) for size in range(11)]
"""The bytes that precede the revision in the TxnResponse of a single put, indexed by the encoded revision's size."""


def swap_body(revision: int, put: bytes) -> bytes:
    """Encodes the TxnResponse of a successful compare-and-swap, whose PutResponse body is `put`."""
    if put:
        return SUCCEEDED + response_prefix(b"\x12", revision_header(revision), len(put)) + put
    number = encode_varint(revision)
    return SUCCEEDED + _PUT_RESPONSES[len(number)] + number


def revision_header(revision: int) -> bytes:
    """Encodes field 1 of the responses inside a TxnResponse: a ResponseHeader with only the revision (3)."""
    number = encode_varint(revision)
    return b"\x0a%c\x18%b" % (1 + len(number), number)


EMPTY_HEADER: Final = b"\x0a\x00"
"""Field 1 of a nested TxnResponse: an empty header."""


def lease_grant_body(id: int, ttl_s: int) -> bytes:
    """Encodes a LeaseGrantResponse: 2 ID, 3 TTL."""
    return b"".join((b"\x10", encode_varint(id), b"\x18", encode_varint(ttl_s)))
