"""Decodes protobuf messages into plain objects, the same as if they had been sent as JSON.

    pod = decode_message("core.v1.Pod", body)       # without apiVersion and kind, which are in the envelope

The reader of a message is built from the message table (table.py) when it is first needed. It is one loop over the
bytes, with a dict from tag to field. The loop itself reads scalars, messages and lists of messages, which are nearly all fields;
each other field has a function that reads it.

Zero values of fields that Go always writes are left out, as in Go's JSON (`?` in the table). Unknown fields are
skipped. Invalid bytes always raise ProtobufError, never another exception.

Upstream: the generated Unmarshal methods in k8s.io/api (generated.pb.go).
"""

from __future__ import annotations

import struct
import threading
from base64 import b64encode
from collections.abc import Callable
from functools import lru_cache
from typing import Any, Final

import orjson

from apiserver.features import RELEASES, current_features
from apiserver.objects.meta import Object, canonical_quantity, format_time
from apiserver.objects.protobuf.table import WireField, fields_of
from apiserver.objects.protobuf.wire import (
    BYTES,
    FIXED64,
    MAX_DEPTH,
    VARINT,
    ProtobufError,
    read_length,
    skip,
    too_deep,
    unexpected_end,
    wrong_wire_type,
)
from kvcluster.support.encoding.varints import read_varint

Reader = Callable[[bytes, int, int, Object, int], None]
"""A function that reads a message: (data, begin, end, object to fill, depth)."""
ValueReader = Callable[[bytes, int, int, int], Any]
"""A function that reads a length-delimited value: (data, begin, end, depth) → value."""
FieldReader = Callable[[bytes, int, int, Object, int], int]
"""A function that reads a field after its tag: (data, offset, end, object to fill, depth) → offset of the next tag."""

MAX_ITEMS = 20_000
"""The maximum number of items in one list. It is the same as for JSON."""

# The ways in which the loop reads a field. For _OTHER, it calls the field's FieldReader.
_STRING: Final = 0
_MESSAGE: Final = 1
_INLINE: Final = 2
_MESSAGES: Final = 3
_INT: Final = 4
_BOOLEAN: Final = 5
_OTHER: Final = 6
_Entries = dict[int, tuple[int, str, Any, bool]]
"""Tag → (how it is read, name, the function that reads or converts it, whether a zero value is left out)."""
_MIN_SECONDS, _MAX_SECONDS = -62_135_596_800, 253_402_300_799  # the years 1 to 9999


def decode_message(name: str, data: bytes) -> Object:
    """Decodes the message `name`. Raises ProtobufError; KeyError for a name that is not in the table."""
    obj: Object = {}
    read = reader(name)
    try:
        read(data, 0, len(data), obj, 0)
    except IndexError:
        raise unexpected_end() from None
    except OverflowError:
        raise ProtobufError("proto: integer overflow") from None
    except UnicodeDecodeError:
        raise ProtobufError("proto: string field contains invalid UTF-8") from None
    except RecursionError:
        raise too_deep() from None
    return obj


_readers: dict[str, dict[str, Reader]] = {version: {} for version in RELEASES}
"""The cache of readers, by Kubernetes version and message."""
_building = threading.RLock()
"""Keeps the clusters in other threads from a reader that is cached, but not complete yet."""


def reader(name: str) -> Reader:
    """Returns the cached reader of the message `name`. Also builds the readers of the messages in its fields."""
    readers = _readers[current_features().version]
    with _building:
        read_message = readers.get(name)
        if read_message is None:
            fields = fields_of(name)
            entries: _Entries = {}
            # The reader is cached before its entries are filled, because messages can be recursive.
            read_message = readers[name] = _reader(entries, fields)
            _fill(entries, fields)
    return read_message


def _reader_of(*fields: WireField) -> Reader:
    entries: _Entries = {}
    read = _reader(entries, fields)
    _fill(entries, fields)
    return read


def _fill(entries: _Entries, fields: tuple[WireField, ...]) -> None:
    for field in fields:
        entries.update(_entries(field))


def _reader(entries: _Entries, fields: tuple[WireField, ...]) -> Reader:
    names = {field.number: field.name for field in fields}

    def read(data: bytes, at: int, end: int, obj: Object, depth: int) -> None:
        if depth > MAX_DEPTH:
            raise too_deep()
        while at < end:
            tag = data[at]
            at += 1
            if tag > 127:
                tag, at = read_varint(data, at - 1)
            try:
                kind, name, function, drops = entries[tag]
            except KeyError:
                if tag >> 3 in names:
                    raise wrong_wire_type(tag & 7, names[tag >> 3]) from None
                at = skip(data, at, end, tag)
                continue
            if kind == _OTHER:
                at = function(data, at, end, obj, depth)
                continue

            # The tag is followed by a varint: a number, or the length of a string or a message.
            value = data[at]
            at += 1
            if value > 127:
                value, at = read_varint(data, at - 1)
            if drops and not value:
                continue
            if kind >= _INT:
                obj[name] = value != 0 if kind == _BOOLEAN else function(value)
                continue

            stop = at + value
            if stop > end:
                raise unexpected_end()
            if kind == _STRING:
                obj[name] = data[at:stop].decode()
            elif kind == _MESSAGES:
                item: Object = {}
                function(data, at, stop, item, depth + 1)
                if name not in obj:
                    obj[name] = [item]
                elif len(obj[name]) < MAX_ITEMS:
                    obj[name].append(item)
                else:
                    raise ProtobufError(f"{name} has more than {MAX_ITEMS} items")
            elif kind == _MESSAGE:
                function(data, at, stop, obj.setdefault(name, {}), depth + 1)
            else:
                function(data, at, stop, obj, depth + 1)
            at = stop
        if at > end:
            raise unexpected_end()

    return read


def _entries(field: WireField) -> list[tuple[int, tuple[int, str, Any, bool]]]:
    """Returns the dispatch entries of one field. A list of numbers has two, because it may be packed."""
    kind = field.type
    length, number = field.number << 3 | BYTES, field.number << 3 | VARINT
    if field.inline:
        return [(length, (_INLINE, field.name, reader(kind), False))]
    if kind == "string":
        return [(length, (_STRING, field.name, None, field.drops_zero))]
    if kind == "boolean":
        return [(number, (_BOOLEAN, field.name, None, field.drops_zero))]
    if kind in _INTEGERS:
        return [(number, (_INT, field.name, _INTEGERS[kind], field.drops_zero))]
    if kind == "double":
        return [(field.number << 3 | FIXED64, (_OTHER, field.name, _double(field), False))]
    if kind[0] == "{":
        return [(length, (_OTHER, field.name, _map(field.name, kind[1:-1]), False))]
    if kind[0] == "[" and (kind[1:-1] == "boolean" or kind[1:-1] in _INTEGERS):
        convert = bool if kind[1:-1] == "boolean" else _INTEGERS[kind[1:-1]]
        return [
            (number, (_OTHER, field.name, _numbers(field.name, convert, packed=False), False)),
            (length, (_OTHER, field.name, _numbers(field.name, convert, packed=True), False)),
        ]
    if kind[0] == "[" and kind[1:-1] in _VALUE_READERS:
        return [(length, (_OTHER, field.name, _list(field.name, _VALUE_READERS[kind[1:-1]]), False))]
    if kind[0] == "[":
        return [(length, (_MESSAGES, field.name, reader(kind[1:-1]), False))]
    if kind in _VALUE_READERS:
        return [(length, (_OTHER, field.name, _single(field, _VALUE_READERS[kind]), False))]
    return [(length, (_MESSAGE, field.name, reader(kind), False))]


# Fields that the loop does not read itself ----------------------------------------------------------------------------


def _single(field: WireField, read_value: ValueReader) -> FieldReader:
    name, drops = field.name, field.drops_zero

    def step(data: bytes, at: int, end: int, obj: Object, depth: int) -> int:
        at, stop = read_length(data, at, end)
        value = read_value(data, at, stop, depth + 1)
        if value is not None and (value or not drops):
            obj[name] = value
        return stop

    return step


def _list(name: str, read_value: ValueReader) -> FieldReader:
    def step(data: bytes, at: int, end: int, obj: Object, depth: int) -> int:
        at, stop = read_length(data, at, end)
        value = read_value(data, at, stop, depth + 1)
        items = obj.get(name)
        if items is None:
            obj[name] = [value]
        elif len(items) < MAX_ITEMS:
            items.append(value)
        else:
            raise ProtobufError(f"{name} has more than {MAX_ITEMS} items")
        return stop

    return step


def _numbers(name: str, convert: Callable[[int], Any], *, packed: bool) -> FieldReader:
    def step(data: bytes, at: int, end: int, obj: Object, depth: int) -> int:
        items = obj.setdefault(name, [])
        at, stop = read_length(data, at, end) if packed else (at, at + 1)
        while at < stop:
            value, at = read_varint(data, at)
            items.append(convert(value))
        if len(items) > MAX_ITEMS:
            raise ProtobufError(f"{name} has more than {MAX_ITEMS} items")
        return stop if packed else at

    return step


def _map(name: str, kind: str) -> FieldReader:
    """Returns the reader of a map: a list of messages with a key (1) and a value (2). Either may be missing."""
    read_value = _value_reader(kind)

    def step(data: bytes, at: int, end: int, obj: Object, depth: int) -> int:
        at, stop = read_length(data, at, end)
        key, value = "", None
        while at < stop:
            tag, at = read_varint(data, at)
            if tag == 0x0A:
                begin, at = read_length(data, at, stop)
                key = data[begin:at].decode()
            elif tag == 0x12:
                begin, at = read_length(data, at, stop)
                value = read_value(data, begin, at, depth + 1)
            else:
                at = skip(data, at, stop, tag)
        if value is None:
            value = read_value(b"", 0, 0, depth)
        inner = obj.get(name)
        if inner is None:
            obj[name] = {key: value}
        else:
            inner[key] = value
        return stop

    return step


def _double(field: WireField) -> FieldReader:
    name = field.name

    def step(data: bytes, at: int, end: int, obj: Object, depth: int) -> int:
        if at + 8 > end:
            raise unexpected_end()
        (value,) = struct.unpack_from("<d", data, at)
        if value != value or value in (float("inf"), float("-inf")):
            raise ProtobufError("proto: a number that JSON cannot represent")
        obj[name] = int(value) if value.is_integer() and abs(value) < 2**53 else value
        return at + 8

    return step


# Values -------------------------------------------------------------------------------------------------------------


def _int32(value: int) -> int:
    value &= 0xFFFFFFFF
    return value - (1 << 32) if value & 0x80000000 else value


def _int64(value: int) -> int:
    return value - (1 << 64) if value >> 63 else value


_INTEGERS: dict[str, Callable[[int], int]] = {"int32": _int32, "int64": _int64}


def _value_reader(kind: str) -> ValueReader:
    known_reader = _VALUE_READERS.get(kind)
    if known_reader is not None:
        return known_reader
    read = reader(kind)

    def read_value(data: bytes, at: int, end: int, depth: int) -> Object:
        obj: Object = {}
        read(data, at, end, obj, depth)
        return obj

    return read_value


def _string(data: bytes, at: int, end: int, depth: int) -> str:
    return data[at:end].decode()


def _bytes(data: bytes, at: int, end: int, depth: int) -> str:
    return b64encode(memoryview(data)[at:end]).decode()


_read_quantity = _reader_of(WireField("string", 1, "string", False, False))
_read_time = _reader_of(WireField("seconds", 1, "int64", False, False), WireField("nanos", 2, "int32", False, False))
_read_int_or_string = _reader_of(
    WireField("type", 1, "int64", False, False),
    WireField("intVal", 2, "int32", False, False),
    WireField("strVal", 3, "string", False, False),
)


def _quantity(data: bytes, at: int, end: int, depth: int) -> str:
    """Reads a Quantity, a message with one string field. The fast path handles a message without other bytes."""
    size = end - at - 2
    if 0 <= size < 128 and data[at] == 0x0A and data[at + 1] == size:
        return _canonical(data[at + 2 : end])
    obj: Object = {}
    _read_quantity(data, at, end, obj, depth)
    return _canonical(obj.get("string", "").encode())


@lru_cache(maxsize=4096)
def _canonical(text: bytes) -> str:
    try:
        return canonical_quantity(text.decode()) if text else "0"
    except ValueError as problem:
        raise ProtobufError(str(problem)) from None


def _read_timestamp(data: bytes, at: int, end: int, depth: int) -> tuple[int, int] | None:
    """Reads (seconds, nanoseconds). Returns None for the zero time, which Go writes as an empty message."""
    if at == end:
        return None
    obj: Object = {}
    _read_time(data, at, end, obj, depth)
    seconds, nanos = obj.get("seconds", 0), obj.get("nanos", 0)
    if not _MIN_SECONDS <= seconds <= _MAX_SECONDS or not 0 <= nanos < 1_000_000_000:
        raise ProtobufError("Time.MarshalJSON: year outside of range [0,9999]")
    return seconds, nanos


def _time(data: bytes, at: int, end: int, depth: int) -> str | None:
    timestamp = _read_timestamp(data, at, end, depth)
    return None if timestamp is None else _format_seconds(timestamp[0])


@lru_cache(maxsize=1024)
def _format_seconds(seconds: int) -> str:
    return format_time(seconds)


def _micro_time(data: bytes, at: int, end: int, depth: int) -> str | None:
    timestamp = _read_timestamp(data, at, end, depth)
    if timestamp is None:
        return None
    return f"{_format_seconds(timestamp[0])[:-1]}.{timestamp[1] // 1000:06}Z"


def _int_or_string(data: bytes, at: int, end: int, depth: int) -> int | str:
    obj: Object = {}
    _read_int_or_string(data, at, end, obj, depth)
    kind = obj.get("type", 0)
    if kind not in (0, 1):
        raise ProtobufError("impossible IntOrString.Type")
    value: int | str = obj.get("strVal", "") if kind else obj.get("intVal", 0)
    return value


def _raw(data: bytes, at: int, end: int, depth: int) -> Any:
    """Reads a message with one field of JSON (RawExtension, FieldsV1, JSON). Returns None if it is empty."""
    content = b""
    while at < end:
        tag, at = read_varint(data, at)
        if tag == 0x0A:
            begin, at = read_length(data, at, end)
            content = data[begin:at]
        else:
            at = skip(data, at, end, tag)
    if not content:
        return None
    try:
        return orjson.loads(content)
    except orjson.JSONDecodeError as problem:
        raise ProtobufError(f"json: {problem}") from None


def _wrapped(data: bytes, at: int, end: int, depth: int) -> list[str]:
    """Reads a message whose only field is a list of strings."""
    items = []
    while at < end:
        tag, at = read_varint(data, at)
        if tag == 0x0A:
            begin, at = read_length(data, at, end)
            items.append(data[begin:at].decode())
        else:
            at = skip(data, at, end, tag)
    return items


def _schema_or(number: int, other: WireField, choose: Callable[[Object], Any]) -> ValueReader:
    """Returns the reader of a union: a JSON schema in the field `number`, or another type in the field `other`."""
    schema = WireField("schema", number, "apiextensions.v1.JSONSchemaProps", False, False)
    entries: _Entries = {}
    read = _reader(entries, (schema, other))

    def read_value(data: bytes, at: int, end: int, depth: int) -> Any:
        if not entries:
            _fill(entries, (schema, other))
        obj: Object = {}
        read(data, at, end, obj, depth)
        return choose(obj)

    return read_value


_VALUE_READERS: dict[str, ValueReader] = {
    "string": _string,
    "bytes": _bytes,
    "quantity": _quantity,
    "time": _time,
    "microtime": _micro_time,
    "int-or-string": _int_or_string,
    "raw": _raw,
    "wrapped": _wrapped,
    "schema-or-array": _schema_or(
        1,
        WireField("array", 2, "[apiextensions.v1.JSONSchemaProps]", False, False),
        lambda fields: fields["array"] if "array" in fields else fields.get("schema"),
    ),
    "schema-or-bool": _schema_or(
        2,
        WireField("allows", 1, "boolean", False, False),
        lambda fields: fields.get("schema", fields.get("allows", False)),
    ),
    "schema-or-strings": _schema_or(
        1,
        WireField("property", 2, "[string]", False, False),
        lambda fields: fields.get("schema", fields.get("property")),
    ),
}
