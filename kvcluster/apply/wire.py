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
    """PutResponse: 2 prev_kv."""
    return b"" if prev is None else encode_field(b"\x12", prev.wire)


def delete_body(deleted: int, prevs: Sequence[KeyValue]) -> bytes:
    """DeleteRangeResponse: 2 deleted, 3 prev_kvs."""
    parts = [b"\x10" + encode_varint(deleted)] if deleted else []
    parts += [encode_field(b"\x1a", prev.wire) for prev in prevs]
    return b"".join(parts)


def txn_body(succeeded: bool, responses: Sequence[bytes]) -> bytes:
    """TxnResponse: 2 succeeded, 3 responses. responses: from `encode_response`."""
    return b"".join((b"\x10\x01", *responses) if succeeded else responses)


def encode_response(tag: bytes, header: bytes, body: bytes) -> bytes:
    """An element of TxnResponse.responses: a ResponseOp in which the field of `tag` has the response header + body."""
    size = len(header) + len(body)
    length = encode_varint(size)
    return b"".join((b"\x1a", encode_varint(1 + len(length) + size), tag, length, header, body))


_PUT_RESPONSES: Final = [b"\x1a%c\x12%c\x0a%c\x18" % (size + 5, size + 3, size + 1) for size in range(11)]
"""The bytes before the revision in a TxnResponse whose only response is that of a put, by the size of the encoded revision."""


def put_txn_body(succeeded: bool, revision: int, put: bytes) -> bytes:
    """TxnResponse of a transaction that has done a single put. put: the body of the PutResponse."""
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
    """LeaseGrantResponse: 2 ID, 3 TTL."""
    return b"".join((b"\x10", encode_varint(id), b"\x18", encode_varint(ttl_s)))
