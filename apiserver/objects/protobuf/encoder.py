"""Encodes plain objects as protobuf messages.

    body = encode_message("core.v1.Pod", pod)       # without apiVersion and kind, which are in the envelope

Fields that the message does not have are left out. The fields are in the order of the object, not of their numbers; protobuf
allows that. Objects come from the store and are valid, so a type mismatch is a bug and may raise any exception.

Scalar fields mostly have one of a few values ("Always", 30, "TCP"). So each scalar field caches the encoded bytes of the first
values that it wrote, including the tag, and most of an object is looked up instead of encoded.

Upstream: the generated Marshal methods in k8s.io/api (generated.pb.go).
"""

from __future__ import annotations

import struct
import threading
from base64 import b64decode
from collections.abc import Callable
from typing import Any

import orjson

from apiserver.features import RELEASES, current_features
from apiserver.objects.meta import Object, parse_time
from apiserver.objects.protobuf.table import WireField, fields_of
from apiserver.objects.protobuf.wire import BYTES, FIXED64, VARINT, delimited, field_headers, tag_of
from kvcluster.support.encoding.varints import encode_varint

Chunks = list[bytes]
Put = Callable[[Any, Chunks], None]
"""A function that appends an encoded field, with its tag, to the chunks: (value, chunks)."""
Body = Callable[[Any], bytes]
"""A function that encodes a value, without tag and length."""


def encode_message(name: str, obj: Object) -> bytes:
    """Encodes an object as the message `name`. Raises KeyError for an unknown message (see table.py)."""
    return writer(name)(obj)


_CACHE_LIMIT = 128
"""The number of encoded values that a scalar field caches, and their maximum length in characters.

It is meant for fields with few values, such as a phase; a field of names fills it once. Other values are encoded each
time.
"""
_Entry = tuple[dict[Any, bytes] | None, Put]
"""A field's cache of encoded values (None unless it is a scalar), and the function that encodes it."""
_writers: dict[str, dict[str, Body]] = {version: {} for version in RELEASES}
"""The cache of encoders, by Kubernetes version and message."""
_building = threading.RLock()
"""Keeps the clusters in other threads from an encoder that is cached, but not complete yet."""


def writer(name: str) -> Body:
    """Returns the cached encoder of the message `name`. Also builds the encoders of the messages in its fields."""
    writers = _writers[current_features().version]
    with _building:
        write_message = writers.get(name)
        if write_message is None:
            fields = fields_of(name)
            entries: dict[str, _Entry] = {}
            inlines: list[tuple[int, Body]] = []
            has_inlines = any(field.inline for field in fields)
            # The encoder is cached before its fields are built, because messages can be recursive.
            write_message = writers[name] = _writer(entries, inlines if has_inlines else None)
            entries.update((field.name, _entry(field)) for field in fields if not field.inline)
            inlines += [(field.number, writer(field.type)) for field in fields if field.inline]
    return write_message


def _writer(entries: dict[str, _Entry], inlines: list[tuple[int, Body]] | None) -> Body:
    find = entries.get

    def write(obj: Object) -> bytes:
        chunks: Chunks = []
        for key, value in obj.items():
            entry = find(key)
            if entry is None or value is None:
                continue
            cache, put = entry
            if cache is None:
                put(value, chunks)
                continue
            written = cache.get(value)
            if written is not None:
                chunks.append(written)
                continue
            begin = len(chunks)
            put(value, chunks)
            if len(cache) < _CACHE_LIMIT and (type(value) is not str or len(value) < _CACHE_LIMIT):
                cache[value] = b"".join(chunks[begin:])
        return b"".join(chunks)

    def write_with_inlines(obj: Object) -> bytes:
        chunks = [write(obj)]
        for number, inner in inlines or ():
            body = inner(obj)  # an inlined message picks its own fields from the outer object
            if body:
                chunks.append(delimited(number, body))
        return b"".join(chunks)

    return write if inlines is None else write_with_inlines


# Fields -------------------------------------------------------------------------------------------------------------


def _entry(field: WireField) -> _Entry:
    return ({} if field.type in _SCALARS else None), _put(field)


def _put(field: WireField) -> Put:
    kind, number = field.type, field.number
    if kind in _NUMBERS:
        return _put_number(tag_of(number, VARINT), field.drops_zero)
    if kind == "double":
        tag64 = tag_of(number, FIXED64)
        return lambda value, chunks: chunks.append(tag64 + struct.pack("<d", value))
    if kind[0] == "[" and kind[1:-1] in _NUMBERS:
        return _put_numbers(tag_of(number, VARINT))
    if kind[0] == "[":
        return _put_list(number, value_encoder(kind[1:-1]))
    if kind == "{string}":
        return _put_string_map(number)
    if kind[0] == "{":
        return _put_map(number, value_encoder(kind[1:-1]))
    return put_body(number, value_encoder(kind))


_NUMBERS = ("boolean", "int32", "int64")
_SCALARS = (*_NUMBERS, "string", "quantity", "time", "int-or-string")


def _put_number(tag: bytes, drops_zero: bool) -> Put:
    def put(value: int, chunks: Chunks) -> None:
        if value or not drops_zero:
            chunks.append(tag + encode_varint(value))

    return put


def _put_numbers(tag: bytes) -> Put:
    def put(values: list[int], chunks: Chunks) -> None:
        for value in values:
            chunks.append(tag + encode_varint(value))

    return put


def put_body(number: int, make: Body) -> Put:
    """Returns a function that appends a length-delimited field."""
    heads, tag = field_headers(number), tag_of(number, BYTES)

    def put(value: Any, chunks: Chunks) -> None:
        body = make(value)
        size = len(body)
        chunks += (heads[size], body) if size < 128 else (tag, encode_varint(size), body)

    return put


def _put_list(number: int, make: Body) -> Put:
    heads, tag = field_headers(number), tag_of(number, BYTES)

    def put(values: list[Any], chunks: Chunks) -> None:
        for value in values:
            body = make(value)
            size = len(body)
            chunks += (heads[size], body) if size < 128 else (tag, encode_varint(size), body)

    return put


def _put_map(number: int, make: Body) -> Put:
    tag = tag_of(number, BYTES)
    put_key, put_value = put_body(1, str.encode), put_body(2, make)

    def put(values: Object, chunks: Chunks) -> None:
        for key, value in values.items():
            entry: Chunks = []
            put_key(key, entry)
            put_value(value, entry)
            chunks += (tag, encode_varint(sum(map(len, entry))), *entry)

    return put


def _put_string_map(number: int) -> Put:
    """Returns the encoder of a map from strings to strings, such as labels."""
    heads, tag = field_headers(number), tag_of(number, BYTES)
    key_heads, value_heads = field_headers(1), field_headers(2)
    slow = _put_map(number, str.encode)

    def put(values: Object, chunks: Chunks) -> None:
        for key, value in values.items():
            left, right = key.encode(), value.encode()
            size = len(left) + len(right) + 4
            if size < 128:
                chunks += (heads[size], key_heads[len(left)], left, value_heads[len(right)], right)
            elif len(left) < 128 and len(right) < 128:
                chunks += (tag, encode_varint(size), key_heads[len(left)], left, value_heads[len(right)], right)
            else:
                slow({key: value}, chunks)

    return put


# Values -------------------------------------------------------------------------------------------------------------


def value_encoder(kind: str) -> Body:
    """Returns the function that encodes the values of a type."""
    encode_body = _BODIES.get(kind)
    return encode_body if encode_body is not None else writer(kind)


def _quantity(value: str | int | float) -> bytes:
    return delimited(1, str(value).encode())


def _time(text: str) -> bytes:
    return _timestamp(int(parse_time(text) // 1), 0)


def _micro_time(text: str) -> bytes:
    micros = round(parse_time(text) * 1_000_000)
    return _timestamp(micros // 1_000_000, micros % 1_000_000 * 1000)


def _timestamp(seconds: int, nanos: int) -> bytes:
    return b"".join((b"\x08", encode_varint(seconds), b"\x10", encode_varint(nanos)))


def _int_or_string(value: int | str) -> bytes:
    if isinstance(value, str):
        return b"\x08\x01\x10\x00" + delimited(3, value.encode())
    return b"\x08\x00\x10" + encode_varint(value) + b"\x1a\x00"


def _raw(value: Any) -> bytes:
    return delimited(1, orjson.dumps(value))


def _wrapped(values: list[str]) -> bytes:
    return b"".join([delimited(1, value.encode()) for value in values])


def _schema(obj: Object) -> bytes:
    return writer("apiextensions.v1.JSONSchemaProps")(obj)


def _schema_or_list(item_body: Body) -> Body:
    """Returns an encoder for either a JSON schema or a list of items."""

    def body(value: Any) -> bytes:
        if isinstance(value, list):
            return b"".join([delimited(2, item_body(item)) for item in value])
        return delimited(1, _schema(value))

    return body


def _schema_or_bool(value: Any) -> bytes:
    if isinstance(value, bool):
        return b"\x08\x01" if value else b"\x08\x00"
    return b"\x08\x01" + delimited(2, _schema(value))


_BODIES: dict[str, Body] = {
    "string": str.encode,
    "bytes": b64decode,
    "quantity": _quantity,
    "time": _time,
    "microtime": _micro_time,
    "int-or-string": _int_or_string,
    "raw": _raw,
    "wrapped": _wrapped,
    "schema-or-array": _schema_or_list(_schema),
    "schema-or-bool": _schema_or_bool,
    "schema-or-strings": _schema_or_list(str.encode),
}
