"""The schemas of built-in kinds in the form that a CRD has, so that their samples are changed by the same rules."""

from __future__ import annotations

from apiserver.client import Object
from apiserver.explore.properties.changes.fields import NOT_DESIRED_STATE
from apiserver.features import DEFAULT_VERSION, find_features, using_features
from apiserver.objects.kinds.enums import enum, is_enum
from apiserver.objects.kinds.resource import Resource
from apiserver.objects.meta import Type

_NEVER_ADDED = ("immutable", "stringData")
"""Top-level fields that are never added to a sample, because no patch could undo that."""
_ANY_VALUE = {"x-kubernetes-preserve-unknown-fields": True}
_SCALARS: dict[str, Object] = {
    "string": {"type": "string"},
    "bytes": {"type": "string", "format": "byte"},
    "int32": {"type": "integer"},
    "int64": {"type": "integer"},
    "double": {"type": "number"},
    "boolean": {"type": "boolean"},
    "time": {"type": "string", "format": "date-time"},
    "quantity": {"x-kubernetes-int-or-string": True},
    "int-or-string": {"x-kubernetes-int-or-string": True},
}


def build_schema(resource: Resource) -> Object:
    """Returns an openAPIV3Schema for the desired state of a built-in kind. Only a dry run applies the kind's other rules."""
    with using_features(find_features(DEFAULT_VERSION)):
        schema = _convert(resource.schema, ())
    for name in (*NOT_DESIRED_STATE, *_NEVER_ADDED):
        schema["properties"].pop(name, None)
    strings = {"type": "object", "additionalProperties": {"type": "string"}}
    schema["properties"]["metadata"] = {"type": "object", "properties": {"labels": strings, "annotations": strings}}
    return schema


def _convert(type_: Type, outer_types: tuple[Type, ...]) -> Object:
    if type_ in outer_types:  # the type of a CRD's schema contains itself
        return dict(_ANY_VALUE)
    if type_.item is not None:
        item = _convert(type_.item, outer_types)
        if type_.kind == "list":
            return {"type": "array", "items": item}
        return {"type": "object", "additionalProperties": item}
    if type_.kind != "struct":
        return dict(_SCALARS.get(type_.kind, _ANY_VALUE))

    properties = {}
    for name, field in type_.fields.items():
        schema = _convert(field.type, (*outer_types, type_))
        go_name = field.go_name.removeprefix("[]")
        if is_enum(go_name):
            schema.get("items", schema)["enum"] = sorted(enum(go_name))
        properties[name] = schema
    return {"type": "object", "properties": properties, "required": sorted(type_.required)}
