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

from collections.abc import Callable
from functools import lru_cache, partial
from typing import Final

from kvcluster.encoding.varints import encode_varint


def _encode_field(tag: bytes, number: int) -> bytes:
    """Encodes a tag with a number or a length. Returns no bytes for 0."""
    return tag + encode_varint(number) if number else b""


def _cached_field(tag: bytes) -> Callable[[int], bytes]:
    """Returns the encoder of a field whose numbers repeat often."""
    return lru_cache(maxsize=1024)(partial(_encode_field, tag))


_encode_key_length: Final = _cached_field(b"\x0a")
_encode_version: Final = _cached_field(b"\x20")
_encode_value_length: Final = _cached_field(b"\x2a")


def encode_key_value(
    key: bytes, value: bytes, create_revision: int, mod_revision: int, version: int, lease: int
) -> bytes:
    """Encodes one mvccpb.KeyValue, without tag and length."""
    modified = encode_varint(mod_revision)
    created = modified if create_revision == mod_revision else encode_varint(create_revision)
    fields = (
        _encode_key_length(len(key)),
        key,
        b"\x10" + created if create_revision else b"",
        b"\x18" + modified if mod_revision else b"",
        _encode_version(version),
        _encode_value_length(len(value)),
        value,
        b"\x30" + encode_varint(lease) if lease else b"",
    )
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
