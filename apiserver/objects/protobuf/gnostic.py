"""Encodes OpenAPI documents as gnostic's protobuf messages (openapi.v2, openapi.v3), for Go clients without JSON.

The tables below give the number and type of each field of the JSON document. Fields that are not in the tables are left out. A
type is a scalar, the name of a table, a list `[T]`, or

    {T}     a map: a message whose field 1 is a list of {1: name, 2: T}
    =T      {1: name, 2: T}, for fields whose names are paths or response codes; `*` stands for them in the table
    <T      T in a message of its own, as its field 1; gnostic does this where a value may have one of several types
    any     {2: the value as YAML}; JSON is valid YAML

Extensions (`x-…`) are written as {1: name, 2: any} to the field `x-` of the table. The numbers come from gnostic's
OpenAPIv2.proto and OpenAPIv3.proto.

Upstream: github.com/google/gnostic-models (openapiv2, openapiv3).
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Iterable
from functools import cache
from typing import Any

import orjson

from apiserver.objects.protobuf.encoder import Put, put_body
from apiserver.objects.protobuf.wire import FIXED64, VARINT, delimited, tag_of
from kvcluster.support.encoding.varints import encode_varint

V2_MEDIA_TYPE = "application/com.github.proto-openapi.spec.v2@v1.0+protobuf"
V3_MEDIA_TYPE = "application/com.github.proto-openapi.spec.v3@v1.0+protobuf"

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
    return _v2_writer().message("Document", document)


def encode_v2_path(path: str, item: dict[str, Any]) -> bytes:
    """Encodes one entry of `paths`, for `join_openapi_v2`."""
    return _v2_writer().message("Paths", {path: item})


def encode_v2_definition(name: str, schema: dict[str, Any]) -> bytes:
    """Encodes one entry of `definitions`, for `join_openapi_v2`."""
    return delimited(1, _named(name, _v2_writer().message("Schema", schema)))


def join_openapi_v2(head: dict[str, Any], paths: Iterable[bytes], definitions: Iterable[bytes]) -> bytes:
    """Returns the same bytes as `encode_openapi_v2`, from encoded entries. `head` has the fields before them."""
    return b"".join((encode_openapi_v2(head), delimited(8, b"".join(paths)), delimited(9, b"".join(definitions))))


@cache
def _v2_writer() -> _Writer:
    return _Writer(_V2, {"Parameter": _v2_parameter}, "Schema")


def encode_openapi_v3(document: dict[str, Any]) -> bytes:
    return _Writer(_V3, {"SchemaOrReference": _v3_schema}, "SchemaOrReference").message("Document", document)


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
        choices: dict[str, Callable[[_Writer, dict[str, Any]], bytes]],
        inner: str,
    ) -> None:
        self._tables = tables
        self._choices = choices
        self._inner = inner
        self._puts: dict[str, dict[str, Put]] = {}

    def message(self, name: str, obj: dict[str, Any]) -> bytes:
        choose = self._choices.get(name)
        if choose is not None:
            return choose(self, obj)
        puts = self._puts.get(name)
        if puts is None:
            puts = self._puts[name] = {
                field: self._put(entry) for field, entry in self._tables[name].items() if field != "x-"
            }
        chunks: list[bytes] = []
        wildcard = puts.get("*")
        extension = self._tables[name].get("x-")
        for key, value in obj.items():
            put = puts.get(key)
            if put is not None:
                put(value, chunks)
            elif extension and key[:2] == "x-":
                chunks.append(delimited(int(extension), delimited(1, key.encode()) + delimited(2, _any(value))))
            elif wildcard is not None:
                wildcard((key, value), chunks)
        return b"".join(chunks)

    def _put(self, entry: str) -> Put:
        """Returns the function that writes a field, given its entry in the table."""
        digits, _, kind = entry.partition(" ")
        number = int(digits)
        if kind in ("boolean", "int64"):
            tag = tag_of(number, VARINT)
            return lambda value, chunks: chunks.append(tag + encode_varint(int(value)))
        if kind == "double":
            tag = tag_of(number, FIXED64)
            return lambda value, chunks: chunks.append(tag + struct.pack("<d", value))
        if kind[0] != "[":
            return put_body(number, self._body(kind))
        put_item = self._put(f"{number} {kind[1:-1]}")

        def put(values: Any, chunks: list[bytes]) -> None:
            for value in values:
                put_item(value, chunks)

        return put

    def _body(self, kind: str) -> Callable[[Any], bytes]:
        """Returns the function that encodes the values of a type, without tag and length."""
        if kind in _BODIES:
            return _BODIES[kind]
        if kind == "schema-or-boolean":
            return self._schema_or_boolean
        if kind[0] == "<":
            inner = self._body(kind[1:])
            return lambda value: delimited(1, inner(value))
        if kind[0] == "=":
            inner = self._body(kind[1:])
            return lambda pair: _named(pair[0], inner(pair[1]))
        if kind[0] == "{":
            inner = self._body(kind[1:-1])
            return lambda values: b"".join([delimited(1, _named(name, inner(value))) for name, value in values.items()])
        return lambda value: self.message(kind, value)

    def _schema_or_boolean(self, value: Any) -> bytes:
        if isinstance(value, bool):
            return tag_of(2, VARINT) + encode_varint(int(value))
        return delimited(1, self.message(self._inner, value))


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


_BODIES: dict[str, Callable[[Any], bytes]] = {"string": str.encode, "any": _any, "scalar": _scalar}


def _v2_parameter(writer: _Writer, obj: dict[str, Any]) -> bytes:
    if obj["in"] == "body":
        return delimited(1, writer.message("BodyParameter", obj))
    number, name = (3, "QueryParameter") if obj["in"] == "query" else (4, "PathParameter")
    return delimited(2, delimited(number, writer.message(name, obj)))


def _v3_schema(writer: _Writer, obj: dict[str, Any]) -> bytes:
    if "$ref" in obj:
        return delimited(2, writer.message("Reference", obj))
    return delimited(1, writer.message("Schema", obj))
