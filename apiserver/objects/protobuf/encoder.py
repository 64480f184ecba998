"""Encodes plain objects as protobuf messages.

    body = encode_message("core.v1.Pod", pod)       # without apiVersion and kind, which are in the envelope

Fields that the message does not have are left out. The fields are in the order of the object, not of their numbers; protobuf
allows that. Objects come from the store and are valid, so a type mismatch is a bug and may raise any exception.

The encoder of a message is one loop over the object. The loop itself writes strings and single messages, which are most
fields; each other field has a function that writes it.

Upstream: the generated Marshal methods in k8s.io/api (generated.pb.go).
"""

from __future__ import annotations

import struct
import threading
from binascii import a2b_base64
from collections.abc import Callable
from functools import lru_cache
from typing import Any

import orjson

from apiserver.features import RELEASES, current_features
from apiserver.objects.meta import Object, parse_time, shrink_to_fit
from apiserver.objects.protobuf.table import WireField, fields_of
from apiserver.objects.protobuf.wire import BYTES, FIXED64, VARINT, delimited, field_headers, tag_of
from kvcluster.support.encoding.varints import encode_varint

Chunks = list[bytes]
Put = Callable[[Any, Chunks], None]
"""A function that appends an encoded field, with its tag, to the chunks: (value, chunks)."""
Body = Callable[[Any], bytes]
"""A function that encodes a value, without tag and length."""

REPEATED_MESSAGES = frozenset(
    {
        "core.v1.ContainerPort",
        "core.v1.PodCondition",
        "core.v1.Probe",
        "core.v1.ProjectedVolumeSource",
        "core.v1.ResourceRequirements",
        "core.v1.Toleration",
    }
)
"""The messages that are equal in many pods, because they come from a template, from admission, or from the same second."""
MAX_MEMOIZED, MAX_MEMOIZED_BYTES = 256, 1024
"""The number of results that are kept for each such message, and the largest JSON of one. Together they take at most 3 MB."""


def encode_message(name: str, obj: Object) -> bytes:
    """Encodes an object as the message `name`. Raises KeyError for an unknown message (see table.py)."""
    return writer(name)(obj)


_Entry = tuple[list[bytes] | None, bytes, Any]
"""How a field is written: its `field_headers`, its tag and its Body.

A number, a list or a map has None, b"" and its Put instead.
"""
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
            write_message = _writer(entries, inlines if has_inlines else None)
            if name in REPEATED_MESSAGES:
                write_message = memoize(write_message)
            # The encoder is cached before its fields are built, because messages can be recursive.
            writers[name] = write_message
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
            headers, tag, function = entry
            if headers is None:
                function(value, chunks)
                continue
            body = function(value)
            size = len(body)
            if size < 128:
                chunks.append(headers[size])
            else:
                chunks.append(tag + encode_varint(size))
            chunks.append(body)
        return b"".join(chunks)

    def write_with_inlines(obj: Object) -> bytes:
        chunks = [write(obj)]
        for number, inner in inlines or ():
            body = inner(obj)  # an inlined message picks its own fields from the outer object
            if body:
                chunks.append(delimited(number, body))
        return b"".join(chunks)

    return write if inlines is None else write_with_inlines


def memoize(write: Body) -> Body:
    """Returns an encoder that keeps its results. Their key is the value's JSON, which is much cheaper to produce."""
    bodies: dict[bytes, bytes] = {}

    def write_once(value: Any) -> bytes:  # not only objects: gnostic.py passes pairs, and compiled code checks types
        key = orjson.dumps(value)
        body = bodies.get(key)
        if body is None:
            body = write(value)
            if len(bodies) >= MAX_MEMOIZED:
                bodies.clear()
            if len(key) <= MAX_MEMOIZED_BYTES:
                bodies[shrink_to_fit(key)] = body
        return body

    return write_once


# Fields -------------------------------------------------------------------------------------------------------------


def _entry(field: WireField) -> _Entry:
    kind, number = field.type, field.number
    if kind in _NUMBERS or kind == "double" or kind[0] in "[{":
        return None, b"", _put(field)
    return field_headers(number), tag_of(number, BYTES), value_encoder(kind)


def _put(field: WireField) -> Put:
    """Returns the encoder of a number, a list or a map."""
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
    return _put_map(number, value_encoder(kind[1:-1]))


_NUMBERS = ("boolean", "int32", "int64")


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
    """Returns the encoder of a map, which is a list of messages with a key (1) and a value (2)."""
    heads, key_heads, value_heads = field_headers(number), field_headers(1), field_headers(2)
    tag, value_tag = tag_of(number, BYTES), tag_of(2, BYTES)

    def put(values: Object, chunks: Chunks) -> None:
        for key, value in values.items():
            key_body = key.encode()
            value_body = make(value)
            size = len(key_body) + len(value_body) + 4
            if size < 128:  # hot path: each length is one byte
                chunks += (heads[size], key_heads[len(key_body)], key_body, value_heads[len(value_body)], value_body)
            else:  # the value is not copied, because that of a Secret can be large
                head = delimited(1, key_body) + value_tag + encode_varint(len(value_body))
                chunks += (tag, encode_varint(len(head) + len(value_body)), head, value_body)

    return put


# Values -------------------------------------------------------------------------------------------------------------


def value_encoder(kind: str) -> Body:
    """Returns the function that encodes the values of a type."""
    encode_body = _BODIES.get(kind)
    return encode_body if encode_body is not None else writer(kind)


def _quantity(value: str | int | float) -> bytes:
    return delimited(1, str(value).encode())


@lru_cache(maxsize=64)  # parsing takes microseconds, and the writes of one second share their times
def _time(text: str | None) -> bytes:
    if text is None:  # Go's zero time, as the value of a map
        return b""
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
    "bytes": a2b_base64,  # b64decode would first copy the string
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
