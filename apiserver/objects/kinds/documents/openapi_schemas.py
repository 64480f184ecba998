"""The schemas of built-in types in OpenAPI documents, in v3 and v2.

    v3  references begin with #/components/schemas/. A reference cannot have other fields beside it, so it is wrapped in
        an `allOf`.
    v2  references begin with #/definitions/. A value that can have two types is a string with a `format`.

kubectl needs `x-kubernetes-group-version-kind`, the fields with their types, and the patch strategy and merge key of
lists.
Schemas are cached for each dialect; never mutate them.

Upstream: pkg/generated/openapi.
"""

from __future__ import annotations

from collections.abc import Iterable
from functools import cache
from typing import Any

from apiserver.objects.kinds.documents.descriptions import describe
from apiserver.objects.kinds.enums import enum, is_enum
from apiserver.objects.kinds.schemas import find_type, openapi_name
from apiserver.objects.meta import Field, Type
from kvcluster.support.steps import Steps

Schema = dict[str, Any]

V2, V3 = "#/definitions/", "#/components/schemas/"
"""The dialects v2 and v3, named by the prefix of their references."""
GVK = "x-kubernetes-group-version-kind"
PKG = "io.k8s.apimachinery.pkg"
META = f"{PKG}.apis.meta.v1"
PATCH = f"{META}.Patch"
SCHEMA_COST = 1024
"""The cost of creating the schema of one field (kvcluster/support/steps.py). Hashing that many bytes takes as long."""
_LOAD_COST = 64 * SCHEMA_COST
"""The cost of the first use of a kind's type, which also loads those of its fields, typically some dozens."""

_TIME: Schema = {"type": "string", "format": "date-time"}
# Maps a `Type.kind` to (published name, schema in v2, schema in v3).
_NAMED: dict[str, tuple[str, Schema, Schema]] = {
    "quantity": (
        f"{PKG}.api.resource.Quantity",
        {"type": "string"},
        {"oneOf": [{"type": "string"}, {"type": "number"}]},
    ),
    "time": (f"{META}.Time", _TIME, _TIME),
    "microtime": (f"{META}.MicroTime", _TIME, _TIME),
    "int-or-string": (
        f"{PKG}.util.intstr.IntOrString",
        {"type": "string", "format": "int-or-string"},
        {"format": "int-or-string", "oneOf": [{"type": "integer"}, {"type": "string"}]},
    ),
}
_PLAIN: dict[str, Schema] = {
    "string": {"type": "string"},
    "bytes": {"type": "string", "format": "byte"},
    "int32": {"type": "integer", "format": "int32"},
    "int64": {"type": "integer", "format": "int64"},
    "double": {"type": "number", "format": "double"},
    "boolean": {"type": "boolean"},
}
# A field that holds arbitrary JSON is published under one of three type names, depending on where it is used.
_RAW_EXTENSION, _FIELDS, _ANY_JSON = f"{PKG}.runtime.RawExtension", f"{META}.FieldsV1", "apiextensions.v1."


def gvk(group: str, version: str, kind: str) -> Schema:
    return {"group": group, "version": version, "kind": kind}


def reference(dialect: str, name: str) -> Schema:
    return {"$ref": dialect + name}


def add_definitions(names: Iterable[str], dialect: str, schemas: dict[str, Schema]) -> Steps[None]:
    """Adds the schemas of types (named as in schemas.json) and of all types that they use, under their published names."""
    pending = []
    for type_name in names:
        pending.append(find_type(type_name))
        yield _LOAD_COST
    while pending:
        type_ = _innermost(pending.pop())
        if type_.kind != "struct" and type_.kind not in _NAMED:
            continue
        name = _NAMED[type_.kind][0] if type_.kind in _NAMED else openapi_name(type_.name)
        if name in schemas:
            continue
        if type_.kind in _NAMED:
            _, in_v2, in_v3 = _NAMED[type_.kind]
            schemas[name] = in_v2 if dialect == V2 else in_v3
            continue
        schemas[name] = definition(type_, dialect)
        for field in type_.fields.values():
            if _innermost(field.type).kind == "raw":
                raw = _raw_name(type_.name, field.name)
                schemas[raw] = {"type": "object"} if not raw.endswith(".JSON") else {}
            pending.append(field.type)
        yield SCHEMA_COST * len(type_.fields)


def _innermost(type_: Type) -> Type:
    while type_.item is not None:
        type_ = type_.item
    return type_


def _raw_name(definition_name: str, field: str) -> str:
    if field == "fieldsV1":
        return _FIELDS
    return openapi_name("apiextensions.v1.JSON") if definition_name.startswith(_ANY_JSON) else _RAW_EXTENSION


@cache
def definition(type_: Type, dialect: str) -> Schema:
    """Returns the schema of a type, without its group, version and kind."""
    published = openapi_name(type_.name)
    schema: Schema = {}
    description = describe(published)
    if description:
        schema["description"] = description
    schema["type"] = "object"
    if type_.fields:
        schema["properties"] = {
            field.name: _field(type_.name, published, field, dialect) for field in type_.fields.values()
        }
    if type_.required:
        schema["required"] = sorted(type_.required)
    if type_.is_atomic:
        schema["x-kubernetes-map-type"] = "atomic"
    return schema


def _type(type_: Type, raw: str, dialect: str) -> Schema:
    if type_.item is not None:
        inner = _type(type_.item, raw, dialect)
        if type_.kind == "list":
            return {"type": "array", "items": inner}
        return {"type": "object", "additionalProperties": inner}
    if type_.kind == "struct":
        return reference(dialect, openapi_name(type_.name))
    if type_.kind in _NAMED:
        return reference(dialect, _NAMED[type_.kind][0])
    return reference(dialect, raw) if type_.kind == "raw" else dict(_PLAIN[type_.kind])


def _field(definition_name: str, published: str, field: Field, dialect: str) -> Schema:
    schema = _type(field.type, _raw_name(definition_name, field.name), dialect)
    if "$ref" in schema and dialect == V3:
        schema = {"allOf": [schema]}  # because the field may need extensions beside the reference
    go_name = field.go_name.removeprefix("[]")
    if dialect == V3 and is_enum(go_name):  # v2 has no enums, as in Kubernetes
        schema.get("items", schema)["enum"] = sorted(enum(go_name))
    if dialect == V3 and field.default is not None:  # a client needs it to identify an item that omits this key
        schema["default"] = field.default
    description = describe(published, field.name)
    if description:
        schema["description"] = description
    if field.patch_strategy:
        schema["x-kubernetes-patch-strategy"] = field.patch_strategy
    if field.merge_key:
        schema["x-kubernetes-patch-merge-key"] = field.merge_key
    if field.list_type:
        extension = "x-kubernetes-map-type" if field.type.kind in ("map", "struct") else "x-kubernetes-list-type"
        schema[extension] = field.list_type
    if field.list_map_keys:
        schema["x-kubernetes-list-map-keys"] = list(field.list_map_keys)
    return schema


def list_schema(item: str, kind: Schema, dialect: str) -> Schema:
    """Returns the schema of a list. `item` is the published name of its items, and `kind` is the list's GVK."""
    metadata: Schema = reference(dialect, f"{META}.ListMeta")
    return {
        "description": f"{kind['kind']} is a list of {kind['kind'].removesuffix('List')}",
        "type": "object",
        "required": ["items"],
        "properties": {
            "apiVersion": {"type": "string"},
            "kind": {"type": "string"},
            "metadata": metadata if dialect == V2 else {"allOf": [metadata]},
            "items": {"type": "array", "items": reference(dialect, item)},
        },
        GVK: [kind],
    }
