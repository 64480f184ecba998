"""Encodes OpenAPI documents as gnostic's protobuf messages (openapi.v2, openapi.v3), for Go clients without JSON.

The tables below give the number and type of each field of the JSON document. Fields that are not in the tables are left out. A
type is a scalar, the name of a table, a list `[T]`, or

    {T}     a map: a message whose field 1 is a list of {1: name, 2: T}
    =T      {1: name, 2: T}, for fields whose names are paths or response codes; `*` stands for them in the table
    <T      T in a message of its own, as its field 1; gnostic does this where a value may have one of several types
    any     {2: the value as YAML}; JSON is valid YAML

Extensions (`x-…`) are written as {1: name, 2: any} to the field `x-` of the table. The numbers come from gnostic's
OpenAPIv2.proto and OpenAPIv3.proto.

The encoders are generators of steps (kvcluster/support/steps.py), because the schema of a CRD can take hundreds of milliseconds.

Upstream: github.com/google/gnostic-models (openapiv2, openapiv3).
"""

from __future__ import annotations

import struct
from collections.abc import Callable
from functools import cache, partial
from typing import Any, NamedTuple

import orjson

from apiserver.objects.protobuf.encoder import Put, memoize, put_body
from apiserver.objects.protobuf.wire import BYTES, FIXED64, VARINT, delimited, tag_of
from kvcluster.support.encoding.varints import encode_varint
from kvcluster.support.steps import Steps, finish

V2_MEDIA_TYPE = "application/com.github.proto-openapi.spec.v2@v1.0+protobuf"
V3_MEDIA_TYPE = "application/com.github.proto-openapi.spec.v3@v1.0+protobuf"

_FIELD_COST = 512
"""The cost of encoding a field or an item of a list. It takes about as long as hashing that many bytes."""
_ITEMS_PER_YIELD = 64
"""A list, such as an enum, yields after that many items. Most lists are shorter, and so they need no yield of their own."""
_REPEATED = ("Parameter", "Response")
"""The small messages that most operations have in common. Their encodings are memoized."""

_V2: dict[str, dict[str, str]] = {
    "Document": {
        "swagger": "1 string", "info": "2 Info", "consumes": "6 [string]", "produces": "7 [string]",
        "paths": "8 Paths", "definitions": "9 {Schema}", "x-": "16",
    },
    "Info": {"title": "1 string", "version": "2 string", "description": "3 string"},
    "Paths": {"*": "2 =PathItem", "x-": "1"},
    "PathItem": {
        "get": "2 Operation", "put": "3 Operation", "post": "4 Operation", "delete": "5 Operation",
        "options": "6 Operation", "head": "7 Operation", "patch": "8 Operation", "parameters": "9 [<Parameter]", "x-": "10",
    },
    "Operation": {
        "tags": "1 [string]", "summary": "2 string", "description": "3 string", "operationId": "5 string",
        "produces": "6 [string]", "consumes": "7 [string]", "parameters": "8 [<Parameter]", "responses": "9 Responses",
        "schemes": "10 [string]", "deprecated": "11 boolean", "x-": "13",
    },
    "BodyParameter": {
        "description": "1 string", "name": "2 string", "in": "3 string", "required": "4 boolean", "schema": "5 Schema",
    },
    "QueryParameter": {
        "required": "1 boolean", "in": "2 string", "description": "3 string", "name": "4 string",
        "type": "6 string", "format": "7 string", "uniqueItems": "20 boolean", "x-": "23",
    },
    "PathParameter": {
        "required": "1 boolean", "in": "2 string", "description": "3 string", "name": "4 string",
        "type": "5 string", "format": "6 string", "uniqueItems": "19 boolean", "x-": "22",
    },
    "Responses": {"*": "1 =<Response", "x-": "2"},
    "Response": {"description": "1 string", "schema": "2 <Schema", "x-": "5"},
    "Schema": {
        "$ref": "1 string", "format": "2 string", "title": "3 string", "description": "4 string", "default": "5 any",
        "multipleOf": "6 double", "maximum": "7 double", "exclusiveMaximum": "8 boolean", "minimum": "9 double",
        "exclusiveMinimum": "10 boolean", "maxLength": "11 int64", "minLength": "12 int64", "pattern": "13 string",
        "maxItems": "14 int64", "minItems": "15 int64", "uniqueItems": "16 boolean", "maxProperties": "17 int64",
        "minProperties": "18 int64", "required": "19 [string]", "enum": "20 [any]",
        "additionalProperties": "21 schema-or-boolean", "type": "22 <string", "items": "23 <Schema",
        "allOf": "24 [Schema]", "properties": "25 {Schema}", "readOnly": "27 boolean", "example": "30 any", "x-": "31",
    },
}  # fmt: skip

_V3: dict[str, dict[str, str]] = {
    "Document": {"openapi": "1 string", "info": "2 Info", "paths": "4 Paths", "components": "5 Components", "x-": "9"},
    "Info": {"title": "1 string", "description": "2 string", "version": "6 string"},
    "Paths": {"*": "1 =PathItem", "x-": "2"},
    "PathItem": {
        "summary": "2 string", "description": "3 string", "get": "4 Operation", "put": "5 Operation", "post": "6 Operation",
        "delete": "7 Operation", "options": "8 Operation", "head": "9 Operation", "patch": "10 Operation",
        "parameters": "13 [<Parameter]", "x-": "14",
    },
    "Operation": {
        "tags": "1 [string]", "summary": "2 string", "description": "3 string", "operationId": "5 string",
        "parameters": "6 [<Parameter]", "requestBody": "7 <RequestBody", "responses": "8 Responses",
        "deprecated": "10 boolean", "x-": "13",
    },
    "Parameter": {
        "name": "1 string", "in": "2 string", "description": "3 string", "required": "4 boolean",
        "schema": "10 SchemaOrReference", "x-": "14",
    },
    "RequestBody": {"description": "1 string", "content": "2 {MediaType}", "required": "3 boolean", "x-": "4"},
    "MediaType": {"schema": "1 SchemaOrReference"},
    "Responses": {"*": "2 =<Response", "x-": "3"},
    "Response": {"description": "1 string", "content": "3 {MediaType}", "x-": "5"},
    "Components": {"schemas": "1 {SchemaOrReference}", "x-": "10"},
    "Reference": {"$ref": "1 string"},
    "Schema": {
        "nullable": "1 boolean", "readOnly": "3 boolean", "writeOnly": "4 boolean", "example": "7 any",
        "deprecated": "8 boolean", "title": "9 string", "multipleOf": "10 double", "maximum": "11 double",
        "exclusiveMaximum": "12 boolean", "minimum": "13 double", "exclusiveMinimum": "14 boolean", "maxLength": "15 int64",
        "minLength": "16 int64", "pattern": "17 string", "maxItems": "18 int64", "minItems": "19 int64",
        "uniqueItems": "20 boolean", "maxProperties": "21 int64", "minProperties": "22 int64", "required": "23 [string]",
        "enum": "24 [any]", "type": "25 string", "allOf": "26 [SchemaOrReference]", "oneOf": "27 [SchemaOrReference]",
        "anyOf": "28 [SchemaOrReference]", "not": "29 Schema", "items": "30 <SchemaOrReference",
        "properties": "31 {SchemaOrReference}", "additionalProperties": "32 schema-or-boolean", "default": "33 scalar",
        "description": "34 string", "format": "35 string", "x-": "36",
    },
}  # fmt: skip


def encode_openapi_v2(document: dict[str, Any]) -> bytes:
    """Encodes a whole v2 document without a pause."""
    return finish(_v2_writer().message("Document", document))


def encode_v2_path(path: str, item: dict[str, Any]) -> Steps[bytes]:
    """Encodes one entry of `paths`, for `arrange_openapi_v2`."""
    return _v2_writer().message("Paths", {path: item})


def encode_v2_definition(name: str, schema: dict[str, Any]) -> Steps[bytes]:
    """Encodes one entry of `definitions`, for `arrange_openapi_v2`."""
    return _encode_map(partial(_v2_writer().message, "Schema"), {name: schema})


def arrange_openapi_v2(head: dict[str, Any], paths: list[bytes], definitions: list[bytes]) -> list[bytes]:
    """Returns the pieces of a v2 document in order, from encoded entries. `head` has the fields before them."""
    return [encode_openapi_v2(head), *_delimit_pieces(8, paths), *_delimit_pieces(9, definitions)]


def encode_v3_path(path: str, item: dict[str, Any]) -> Steps[bytes]:
    """Encodes one entry of `paths`, for `arrange_openapi_v3`."""
    return _v3_writer().message("Paths", {path: item})


def encode_v3_definition(name: str, schema: dict[str, Any]) -> Steps[bytes]:
    """Encodes one entry of `components.schemas`, for `arrange_openapi_v3`."""
    return _encode_map(partial(_v3_schema, _v3_writer()), {name: schema})


def arrange_openapi_v3(head: dict[str, Any], paths: list[bytes], definitions: list[bytes]) -> list[bytes]:
    """Returns the pieces of a v3 document in order, from encoded entries. `head` has the fields before them."""
    components = _delimit_pieces(1, definitions)
    return [finish(_v3_writer().message("Document", head)), *_delimit_pieces(4, paths), *_delimit_pieces(5, components)]


def _delimit_pieces(number: int, pieces: list[bytes]) -> list[bytes]:
    """Returns the pieces of a length-delimited field, without joining those of its body."""
    return [tag_of(number, BYTES) + encode_varint(sum(map(len, pieces))), *pieces]


@cache
def _v2_writer() -> _Writer:
    return _Writer(_V2, {"Parameter": _v2_parameter}, "Schema")


@cache
def _v3_writer() -> _Writer:
    return _Writer(_V3, {"SchemaOrReference": _v3_schema}, "SchemaOrReference")


_Encode = Callable[[Any], Steps[bytes]]
"""Encodes a value in steps, without tag and length."""


class _Field(NamedTuple):
    """How a field is written. For a list, the functions take one item.

    Attributes:
        put: Writes a value that has no nested schemas, at once. It is None for other values.
        encode: Encodes a value that can be of any size. It is None if there is `put`.
    """

    number: int
    is_list: bool
    put: Put | None = None
    encode: _Encode | None = None


class _Writer:
    """Encodes the documents of one version of OpenAPI.

    Args:
        tables: The fields of each message.
        choices: The encoders of types that are one of several messages (oneof).
        inner: The type of a nested schema.
    """

    def __init__(
        self,
        tables: dict[str, dict[str, str]],
        choices: dict[str, Callable[[_Writer, dict[str, Any]], Steps[bytes]]],
        inner: str,
    ) -> None:
        self._tables = tables
        self._choices = choices
        self._inner = inner
        self._fields = {
            name: {key: self._field(entry) for key, entry in table.items() if key != "x-"}
            for name, table in tables.items()
        }

    def message(self, name: str, obj: dict[str, Any]) -> Steps[bytes]:
        """Encodes an object as the message that has this name in the tables."""
        fields = self._fields[name]
        chunks: list[bytes] = []
        for key, value in obj.items():
            field = fields.get(key)
            if field is None:
                extension = self._tables[name].get("x-")
                if extension and key[:2] == "x-":
                    chunks.append(delimited(int(extension), _named(key, _any(value))))
                    continue
                if "*" not in fields:
                    continue
                field, value = fields["*"], (key, value)
            number, is_list, put, encode = field
            count = 0
            for item in value if is_list else (value,):
                if put is not None:
                    put(item, chunks)
                else:
                    assert encode is not None
                    chunks.append(delimited(number, (yield from encode(item))))
                count += 1
                if count == _ITEMS_PER_YIELD:
                    yield _FIELD_COST * count
                    count = 0
        yield _FIELD_COST * (1 + len(chunks))
        return b"".join(chunks)

    def _field(self, entry: str) -> _Field:
        """Returns how to write a field, given its entry in the table."""
        digits, _, kind = entry.partition(" ")
        number = int(digits)
        is_list = kind[0] == "["
        if is_list:
            kind = kind[1:-1]
        if kind in ("boolean", "int64"):
            tag = tag_of(number, VARINT)
            return _Field(number, is_list, put=lambda value, chunks: chunks.append(tag + encode_varint(int(value))))
        if kind == "double":
            tag = tag_of(number, FIXED64)
            return _Field(number, is_list, put=lambda value, chunks: chunks.append(tag + struct.pack("<d", value)))
        if kind in _BODIES:
            return _Field(number, is_list, put=put_body(number, _BODIES[kind]))
        encode = self._encoder(kind)
        if kind.lstrip("=<") in _REPEATED:
            return _Field(number, is_list, put=put_body(number, memoize(lambda value: finish(encode(value)))))
        return _Field(number, is_list, encode=encode)

    def _encoder(self, kind: str) -> _Encode:
        """Returns the function that encodes the values of a type that consists of messages."""
        if kind == "schema-or-boolean":
            return partial(_encode_schema_or_boolean, self._encoder(self._inner))
        if kind[0] == "<":
            return partial(_encode_wrapped, self._encoder(kind[1:]))
        if kind[0] == "=":
            return partial(_encode_pair, self._encoder(kind[1:]))
        if kind[0] == "{":
            return partial(_encode_map, self._encoder(kind[1:-1]))
        if kind in self._choices:
            return partial(self._choices[kind], self)
        return partial(self.message, kind)


def _encode_wrapped(encode: _Encode, value: Any) -> Steps[bytes]:
    return delimited(1, (yield from encode(value)))


def _encode_pair(encode: _Encode, pair: tuple[str, Any]) -> Steps[bytes]:
    name, value = pair
    return _named(name, (yield from encode(value)))


def _encode_map(encode: _Encode, values: dict[str, Any]) -> Steps[bytes]:
    entries = []
    for name, value in values.items():
        body = yield from encode(value)
        entries.append(delimited(1, _named(name, body)))
    return b"".join(entries)


def _encode_schema_or_boolean(encode: _Encode, value: Any) -> Steps[bytes]:
    if isinstance(value, bool):
        return tag_of(2, VARINT) + encode_varint(int(value))
    return delimited(1, (yield from encode(value)))


def _named(name: str, body: bytes) -> bytes:
    return delimited(1, name.encode()) + delimited(2, body)


def _any(value: Any) -> bytes:
    return delimited(2, orjson.dumps(value))


def _scalar(value: Any) -> bytes:
    """Encodes a default value. The result is empty for a list or an object, which this type cannot hold."""
    if isinstance(value, bool):
        return tag_of(2, VARINT) + encode_varint(int(value))
    if isinstance(value, int | float):
        return tag_of(1, FIXED64) + struct.pack("<d", value)
    return delimited(3, value.encode()) if isinstance(value, str) else b""


_BODIES: dict[str, Callable[[Any], bytes]] = {
    "string": str.encode,
    "<string": lambda value: delimited(1, str.encode(value)),
    "any": _any,
    "scalar": _scalar,
}


def _v2_parameter(writer: _Writer, obj: dict[str, Any]) -> Steps[bytes]:
    if obj["in"] == "body":
        return delimited(1, (yield from writer.message("BodyParameter", obj)))
    number, name = (3, "QueryParameter") if obj["in"] == "query" else (4, "PathParameter")
    return delimited(2, delimited(number, (yield from writer.message(name, obj))))


def _v3_schema(writer: _Writer, obj: dict[str, Any]) -> Steps[bytes]:
    if "$ref" in obj:
        return delimited(2, (yield from writer.message("Reference", obj)))
    return delimited(1, (yield from writer.message("Schema", obj)))
