"""Builds the type of a custom resource from its schema, for server-side apply.

An object with properties becomes a struct. Everything without a schema, such as preserved unknown fields, has the type `raw`.

Upstream: kube-openapi/pkg/schemaconv.
"""

from __future__ import annotations

from typing import Any

from apiserver.objects.meta.schema import (
    ANY_SCALAR,
    BOOLEAN,
    DOUBLE,
    INT64,
    LIST,
    PRIMITIVES,
    RAW,
    STRING,
    STRUCT,
    Field,
    Type,
)
from apiserver.objects.meta.schema import MAP as MAP_TYPE
from apiserver.objects.meta.structural.schema import ATOMIC, Schema

_SCALARS = {"string": STRING, "integer": INT64, "number": DOUBLE, "boolean": BOOLEAN}
_PRIMITIVES = {kind: Type(kind, kind, kind) for kind in (*PRIMITIVES, ANY_SCALAR)}


def build_type(schema: Schema, kind: str, object_meta: Type) -> Type:
    """Builds the root type of a custom resource, including apiVersion, kind and metadata."""
    root = _struct(schema, kind, object_meta, schema.preserve)
    _add_resource_fields(root, object_meta)
    return root


def _struct(schema: Schema, name: str, object_meta: Type, preserve: bool) -> Type:
    has_other_fields = schema.allows_additional if schema.has_additional else preserve
    made = Type(STRUCT, name, name, _PRIMITIVES[RAW] if has_other_fields else None)
    made.is_atomic = schema.map_type == ATOMIC
    made.required = frozenset(schema.required)
    for key, inner in schema.properties.items():
        made.fields[key] = Field(key, _type(inner, f"{name}.{key}", object_meta, preserve), _options(inner))
    if schema.embedded:
        _add_resource_fields(made, object_meta)
    return made


def _add_resource_fields(made: Type, object_meta: Type) -> None:
    string = _PRIMITIVES[STRING]
    for key, type_ in (("apiVersion", string), ("kind", string), ("metadata", object_meta)):
        made.fields[key] = Field(key, type_, {})


def _options(schema: Schema) -> dict[str, Any]:
    if schema.type == "array":
        return {"l": schema.list_type or ATOMIC, "m": schema.list_keys}
    if schema.map_type == ATOMIC:
        return {"l": ATOMIC}
    return {"d": schema.default} if schema.has_default and schema.type != "object" else {}


def _type(schema: Schema, name: str, object_meta: Type, preserve: bool) -> Type:
    """Builds the type of a value. Unlike in pruning, x-kubernetes-preserve-unknown-fields is inherited at any depth."""
    preserve = preserve or schema.preserve
    if schema.type == "string" and schema.format not in ("", "byte"):  # upstream: convertPrimitive
        return _PRIMITIVES[ANY_SCALAR]
    if schema.type in _SCALARS:
        return _PRIMITIVES[_SCALARS[schema.type]]
    if schema.type == "array" and schema.items is not None:
        made = Type(LIST, f"[{name}]", "[]interface {}", _type(schema.items, f"{name}[]", object_meta, preserve))
        made.list_type, made.list_map_keys = schema.list_type or ATOMIC, tuple(schema.list_keys)
        return made
    if schema.type != "object":
        return _PRIMITIVES[RAW]
    if schema.properties or schema.embedded or (schema.has_additional and not schema.allows_additional):
        return _struct(schema, name, object_meta, preserve)
    item = (
        _PRIMITIVES[RAW]
        if schema.additional is None
        else _type(schema.additional, f"{name}{{}}", object_meta, preserve)
    )
    made = Type(MAP_TYPE, f"{{{name}}}", "map[string]interface {}", item)
    made.is_atomic = schema.map_type == ATOMIC
    return made
