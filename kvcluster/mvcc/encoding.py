"""Hand-written protobuf encoders for KeyValue, Event and the body of a RangeResponse, for speed.

The messages are those of kvcluster.pb; a test compares the bytes with protobuf's own. They are encoded once per change and shared
by all watchers, ranges and responses. Creating a protobuf object for each would cost three times as much as the rest of a put.

    KeyValue  1 key  2 create_revision  3 mod_revision  4 version  5 value  6 lease        (mvccpb, kv.proto)
    Event     1 type (DELETE = 1; PUT = 0 is not written)  2 kv  3 prev_kv

The encoded bytes are embedded in a WatchResponse (11 events) or a RangeResponse (2 kvs, 3 more, 4 count).

As in every proto3 encoder, fields are in the order of their numbers, a zero or empty field is not written, and a negative int64
takes ten bytes.

Upstream: api/mvccpb/kv.proto.
"""

from __future__ import annotations

from functools import lru_cache
from typing import Final

from kvcluster.encoding.varints import encode_varint

_encode_repeated: Final = lru_cache(maxsize=1024)(encode_varint)
"""Encodes lengths and versions, which repeat often."""


class FieldPrefixes:
    """Encodes the tag and the length of one field. Hot loops look into the cache `known` first, which saves a call.

    All stores can share it: it holds nothing of any store, and an entry never changes.
    """

    __slots__ = ("known", "_tag")

    def __init__(self, tag: bytes) -> None:
        self.known: dict[int, bytes] = {}
        self._tag = tag

    def encode(self, size: int) -> bytes:
        prefix = self._tag + encode_varint(size)
        if size < 0x4000:  # small sizes repeat often
            self.known[size] = prefix
        return prefix


def encode_head(key: bytes, create_revision: int, mod_revision: int, version: int) -> bytes:
    """Encodes the fields of an mvccpb.KeyValue that precede its value."""
    if not (key and create_revision and mod_revision and version):
        return encode_key_value(key, b"", create_revision, mod_revision, version, 0)
    key_size = _encode_repeated(len(key))
    modified = encode_varint(mod_revision)
    created = modified if create_revision == mod_revision else encode_varint(create_revision)
    return b"".join((b"\x0a", key_size, key, b"\x10", created, b"\x18", modified, b"\x20", _encode_repeated(version)))


def encode_key_value(
    key: bytes, value: bytes, create_revision: int, mod_revision: int, version: int, lease: int
) -> bytes:
    """Encodes one mvccpb.KeyValue, without tag and length."""
    fields: list[bytes] = []
    if key:
        fields += (b"\x0a", _encode_repeated(len(key)), key)
    modified = encode_varint(mod_revision)
    if create_revision:
        fields += (b"\x10", modified if create_revision == mod_revision else encode_varint(create_revision))
    if mod_revision:
        fields += (b"\x18", modified)
    if version:
        fields += (b"\x20", _encode_repeated(version))
    if value:
        fields += (b"\x2a", _encode_repeated(len(value)), value)
    if lease:
        fields += (b"\x30", encode_varint(lease))
    return b"".join(fields)


def splice_event(is_delete: bool, kv_wire: bytes, prev_wire: bytes = b"") -> bytes:
    """Encodes one element of WatchResponse.events: tag 11, length, mvccpb.Event. An empty `prev_wire` is omitted."""
    kv_length = encode_varint(len(kv_wire))
    kind = b"\x08\x01\x12" if is_delete else b"\x12"
    length = len(kind) + len(kv_length) + len(kv_wire)
    if not prev_wire:
        return b"".join((b"\x5a", encode_varint(length), kind, kv_length, kv_wire))
    prev_length = encode_varint(len(prev_wire))
    length += 1 + len(prev_length) + len(prev_wire)
    return b"".join((b"\x5a", encode_varint(length), kind, kv_length, kv_wire, b"\x1a", prev_length, prev_wire))
