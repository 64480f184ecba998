"""Converts the openAPIV3Schema of CRDs to the schemas that OpenAPI documents publish.

    published_name(resource)             "com.example.stable.v1.CronTab" for CronTab in stable.example.com/v1
    published_schema(resource, V2)       creates the schema of the whole object, which is published under that name

The v3 schema is complete. The v2 schema omits features that are unsupported in v2 or make kubectl reject valid objects: the type
of multi-typed values, the properties of objects with unknown fields, and allOf, anyOf, oneOf and not. In both, `metadata` is
an ObjectMeta, and embedded resources have apiVersion, kind and metadata.

Upstream: apiextensions-apiserver/pkg/controller/openapi/{builder,v2}.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from apiserver.objects.kinds.documents.openapi_schemas import GVK, META, SCHEMA_COST, V2, V3, Schema, gvk, reference
from apiserver.objects.kinds.resource import Resource
from apiserver.objects.meta import find_field
from kvcluster.support.steps import Steps

_EMBEDDED = "x-kubernetes-embedded-resource"
_UNKNOWN = "x-kubernetes-preserve-unknown-fields"
_INT_OR_STRING = "x-kubernetes-int-or-string"
_EITHER_TYPE = [{"type": "integer"}, {"type": "string"}]
_OBJECT_META = f"{META}.ObjectMeta"

# Keywords that contain other schemas: a single schema, a list of schemas, or a map from names to schemas.
_IN_ONE = ("items", "additionalProperties", "not")
_IN_LISTS = ("allOf", "anyOf", "oneOf")
_BY_NAME = ("properties", "patternProperties")
# Not supported by v2, or by versions of kubectl that use v2.
_NOT_IN_V2 = ("nullable", "anyOf", "oneOf", "allOf", "not", "default")


_CONVENTIONS = "More info: https://git.k8s.io/community/contributors/devel/sig-architecture/api-conventions.md"
_EMBEDDED_DESCRIPTIONS = {
    "apiVersion": f"apiVersion defines the versioned schema of this representation of an object. {_CONVENTIONS}#resources",
    "kind": f"kind is a string value representing the type of this object. In CamelCase. {_CONVENTIONS}#types-kinds",
}
_DESCRIPTIONS = {
    "apiVersion": (
        "APIVersion defines the versioned schema of this representation of an object. Servers should convert recognized "
        "schemas to the latest internal value, and may reject unrecognized values. More info: "
        "https://git.k8s.io/community/contributors/devel/sig-architecture/api-conventions.md#resources"
    ),
    "kind": (
        "Kind is a string value representing the REST resource this object represents. Servers may infer this from the "
        "endpoint the client submits requests to. Cannot be updated. In CamelCase. More info: "
        "https://git.k8s.io/community/contributors/devel/sig-architecture/api-conventions.md#types-kinds"
    ),
    "metadata": (
        "Standard object's metadata. More info: "
        "https://git.k8s.io/community/contributors/devel/sig-architecture/api-conventions.md#metadata"
    ),
}


def published_name(resource: Resource) -> str:
    return ".".join((*reversed(resource.group.split(".")), resource.version, resource.kind))


def published_schema(resource: Resource, dialect: str = V3) -> Steps[Schema]:
    """Returns the published schema of a custom resource. `dialect` is V2 or V3."""
    schema = resource.openapi_schema
    extensions = {GVK: [gvk(resource.group, resource.version, resource.kind)], **_selectable_fields(resource)}
    if schema is None or (dialect == V2 and schema.get(_UNKNOWN)):
        # If there were properties, even the standard ones, kubectl would report all others as unknown.
        return {"type": "object", **({_UNKNOWN: True} if dialect == V3 else {}), **extensions}
    published = yield from _convert(schema, dialect)
    if not published.get(_EMBEDDED):
        _add_standard_properties(published, dialect, _DESCRIPTIONS)
    return {**published, **extensions}


def complete_list_schema(schema: Schema, resource: Resource) -> Schema:
    """Returns the schema of a list of custom resources with its descriptions and selectable fields."""
    descriptions = {
        **_DESCRIPTIONS,
        "metadata": f"Standard list metadata. {_CONVENTIONS}#types-kinds",
        "items": f"List of {resource.plural}. {_CONVENTIONS}",
    }
    properties = {name: {"description": descriptions[name], **field} for name, field in schema["properties"].items()}
    description = f"{resource.list_kind} is a list of {resource.kind}"
    return {**schema, "description": description, "properties": properties, **_selectable_fields(resource)}


def _selectable_fields(resource: Resource) -> Schema:
    fields = [{"fieldPath": path} for path in resource.field_label_names]
    return {"x-kubernetes-selectable-fields": fields} if fields else {}


def _convert(schema: Mapping[str, Any], dialect: str) -> Steps[Schema]:
    yield SCHEMA_COST
    converted: Schema = {key: value for key, value in schema.items() if value is not None}
    for key in _BY_NAME:
        if key in converted:
            converted[key] = {}
            for name, inner in schema[key].items():
                converted[key][name] = yield from _convert(inner, dialect)
    for key in _IN_ONE:
        if key in converted and isinstance(schema[key], Mapping):
            converted[key] = yield from _convert(schema[key], dialect)
    for key in _IN_LISTS:
        if key in converted:
            converted[key] = []
            for inner in schema[key]:
                converted[key].append((yield from _convert(inner, dialect)))
    if dialect == V2:
        _reduce_to_v2(converted, schema)
    elif converted.get(_INT_OR_STRING):
        _unfold_int_or_string(converted)
    if converted.get(_EMBEDDED) and not (dialect == V2 and converted.get(_UNKNOWN)):
        _add_standard_properties(converted, dialect, _EMBEDDED_DESCRIPTIONS)
        required = converted.get("required", [])
        converted["required"] = required + [name for name in ("kind", "apiVersion") if name not in required]
    return converted


def _unfold_int_or_string(converted: Schema) -> None:
    """Adds an anyOf of integer and string, unless the schema already has it."""
    all_of = converted.get("allOf", [])
    if converted.get("anyOf") == _EITHER_TYPE or (all_of and all_of[0].get("anyOf") == _EITHER_TYPE):
        return
    if "anyOf" in converted:
        converted["allOf"] = [{"anyOf": _EITHER_TYPE}, *all_of]
    else:
        converted["anyOf"] = _EITHER_TYPE


def _reduce_to_v2(converted: Schema, source: Mapping[str, Any]) -> None:
    if source.get("nullable") or source.get(_UNKNOWN):
        converted.pop("items", None)
        converted.pop("properties", None)
        if source.get("nullable") or source.get("type") in ("array", "object"):
            converted.pop("type", None)
    # kubectl treats null as a missing value, so a nullable field must not be required.
    properties = source["properties"] if "properties" in converted else {}
    required = [name for name in converted.pop("required", ()) if not properties.get(name, {}).get("nullable")]
    if required and not find_field(source, "additionalProperties.nullable"):
        converted["required"] = required
    for key in _NOT_IN_V2:
        converted.pop(key, None)


def _add_standard_properties(schema: Schema, dialect: str, descriptions: Mapping[str, str]) -> None:
    """Adds the properties that every object has: apiVersion, kind and metadata."""
    target = reference(dialect, _OBJECT_META)
    fields = {name: {"description": descriptions[name], "type": "string"} for name in ("apiVersion", "kind")}
    metadata = {"description": _DESCRIPTIONS["metadata"], **(target if dialect == V2 else {"allOf": [target]})}
    schema["properties"] = {**schema.get("properties", {}), **fields, "metadata": metadata}
