"""Converts the openAPIV3Schema of CRDs to the schemas that OpenAPI documents publish.

    published_name(resource)             "com.example.stable.v1.CronTab" for CronTab in stable.example.com/v1
    published_schema(resource, V2)       the schema of the whole object, which is published under that name

The v3 schema is complete. The v2 schema leaves out what v2 does not support or what makes kubectl reject valid objects: the type
of values that can have several, the properties of objects with unknown fields, and logical combinations. In both, `metadata` is
an ObjectMeta, and embedded resources have apiVersion, kind and metadata.

Upstream: Kubernetes 1.36, apiextensions-apiserver, controller/openapi/builder and v2.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from apiserver.objects.kinds.documents.openapi_schemas import GVK, META, V2, V3, Schema, gvk, reference
from apiserver.objects.kinds.resource import Resource

_EMBEDDED = "x-kubernetes-embedded-resource"
_UNKNOWN = "x-kubernetes-preserve-unknown-fields"
_INT_OR_STRING = "x-kubernetes-int-or-string"
_OBJECT_META = f"{META}.ObjectMeta"

# Fields that contain other schemas: one, a list, or a map from names.
_IN_ONE = ("items", "additionalProperties", "not")
_IN_LISTS = ("allOf", "anyOf", "oneOf")
_BY_NAME = ("properties", "patternProperties")
# Not supported by v2, or by versions of kubectl that use v2.
_NOT_IN_V2 = ("nullable", "anyOf", "oneOf", "allOf", "not", "default", "x-kubernetes-validations")


_TYPE_TEXTS = {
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


def published_schema(resource: Resource, dialect: str = V3) -> Schema:
    """The schema of the whole object. dialect: V2 or V3."""
    schema = resource.openapi_schema
    own: Schema = {GVK: [gvk(resource.group, resource.version, resource.kind)]}
    if resource.field_labels and dialect == V3:
        own["x-kubernetes-selectable-fields"] = [{"fieldPath": path} for path in resource.field_labels]
    if schema is None or (dialect == V2 and schema.get(_UNKNOWN)):
        # If there were properties, even these three, kubectl would report all others as unknown.
        return {"type": "object", **({_UNKNOWN: True} if dialect == V3 else {}), **own}
    published = _convert(schema, dialect)
    published.setdefault("type", "object")
    published["properties"] = {**published.get("properties", {}), **_whole_object(dialect)}
    published.pop(_EMBEDDED, None)
    return {**published, **own}


def _convert(schema: Mapping[str, Any], dialect: str) -> Schema:
    made: Schema = {key: value for key, value in schema.items() if value is not None}
    for key in _BY_NAME:
        if key in made:
            made[key] = {name: _convert(inner, dialect) for name, inner in made[key].items()}
    for key in _IN_ONE:
        if isinstance(made.get(key), Mapping):
            made[key] = _convert(made[key], dialect)
    for key in _IN_LISTS:
        if key in made:
            made[key] = [_convert(inner, dialect) for inner in made[key]]
    if made.get(_EMBEDDED):
        made["properties"] = {**made.get("properties", {}), **_whole_object(dialect)}
        made["required"] = sorted({*made.get("required", ()), "apiVersion", "kind"})
    if dialect == V2:
        _reduce(made)
    return made


def _reduce(made: Schema) -> None:
    if made.get("nullable"):
        for key in ("type", "items", "properties", "additionalProperties"):
            made.pop(key, None)
    if made.get(_INT_OR_STRING):
        made.pop("type", None)
    if made.get(_UNKNOWN):
        for key in ("items", "properties", "additionalProperties"):
            made.pop(key, None)
    for key in _NOT_IN_V2:
        made.pop(key, None)


def _whole_object(dialect: str) -> dict[str, Schema]:
    """The properties of every object."""
    target = reference(dialect, _OBJECT_META)
    fields = {name: {"description": text, "type": "string"} for name, text in _TYPE_TEXTS.items()}
    metadata: Schema = target if dialect == V2 else {"allOf": [target]}
    return {**fields, "metadata": {"description": _TYPE_TEXTS["metadata"], **metadata}}
