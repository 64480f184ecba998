"""Encodes response bodies without the protobuf library. The member that responds adds the header.

Field numbers are etcd's (proto/rpc.proto); tests compare with the messages of kvcluster.pb byte for byte.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from kvcluster.encoding.varints import encode_varint
from kvcluster.mvcc import KeyValue


def encode_field(tag: bytes, content: bytes) -> bytes:
    """Encodes a length-delimited field: tag, length, content."""
    return b"".join((tag, encode_varint(len(content)), content))


def put_body(prev: KeyValue | None) -> bytes:
    """Encodes a PutResponse: 2 prev_kv."""
    return b"" if prev is None else encode_field(b"\x12", prev.wire)


def delete_body(deleted: int, prevs: Sequence[KeyValue]) -> bytes:
    """Encodes a DeleteRangeResponse: 2 deleted, 3 prev_kvs."""
    chunks = [b"\x10" + encode_varint(deleted)] if deleted else []
    chunks += [encode_field(b"\x1a", prev.wire) for prev in prevs]
    return b"".join(chunks)


def txn_body(succeeded: bool, responses: Sequence[bytes]) -> bytes:
    """Encodes a TxnResponse: 2 succeeded, 3 responses (results of `encode_response`)."""
    return b"".join((b"\x10\x01", *responses) if succeeded else responses)


def encode_response(tag: bytes, header: bytes, body: bytes) -> bytes:
    """Encodes an element of TxnResponse.responses: a ResponseOp whose field `tag` holds header + body."""
    size = len(header) + len(body)
    length = encode_varint(size)
    return b"".join((b"\x1a", encode_varint(1 + len(length) + size), tag, length, header, body))


_PUT_RESPONSES: Final = [b"\x1a%c\x12%c\x0a%c\x18" % (size + 5, size + 3, size + 1) for size in range(11)]
"""The bytes that precede the revision in the TxnResponse of a single put, indexed by the encoded revision's size."""


def put_txn_body(succeeded: bool, revision: int, put: bytes) -> bytes:
    """Encodes the TxnResponse of a transaction that ran a single put, whose PutResponse body is `put`."""
    if put:
        return txn_body(succeeded, (encode_response(b"\x12", revision_header(revision), put),))
    number = encode_varint(revision)
    response = _PUT_RESPONSES[len(number)] + number
    return b"\x10\x01" + response if succeeded else response


def revision_header(revision: int) -> bytes:
    """Encodes field 1 of the responses inside a TxnResponse: a ResponseHeader with only the revision (3)."""
    return encode_field(b"\x0a", b"\x18" + encode_varint(revision))


EMPTY_HEADER: Final = b"\x0a\x00"
"""Field 1 of a nested TxnResponse: an empty header."""


def lease_grant_body(id: int, ttl_s: int) -> bytes:
    """Encodes a LeaseGrantResponse: 2 ID, 3 TTL."""
    return b"".join((b"\x10", encode_varint(id), b"\x18", encode_varint(ttl_s)))
