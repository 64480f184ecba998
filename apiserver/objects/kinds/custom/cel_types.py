"""Converts schemas of custom resources to CEL types, with the maximum sizes that cost estimates use.

Rules cannot use values without a type, such as preserved unknown fields. Of metadata, they can use only name and generateName.

Upstream: apiserver/pkg/cel/common/schemas.go, apiextensions-apiserver/pkg/apiserver/schema/cel/model.
"""

from __future__ import annotations

from collections.abc import Container

from apiserver.features import is_enabled
from apiserver.objects.kinds.custom.cel_values import escape
from apiserver.objects.meta.cel import DYN, LIST, MAP, CelType, StructType, parse_type
from apiserver.objects.meta.structural import Schema

MAX_REQUEST_BYTES = 3 * 1024 * 1024
MAX_NAME = 253

SELF_TYPE = "selfType0"
"""The name of the type of `self`. Kubernetes appends a random number, so that no rule can depend on the name."""

_MAX_CONTENT = MAX_REQUEST_BYTES - 2
"""The size of a string, list or map that fills a whole request, not counting its quotes or brackets."""
_STRING = Schema({"type": "string"})
_SCALARS = {"integer": ("int", 1), "number": ("double", 1), "boolean": ("bool", 4)}
"""For each scalar schema type, the CEL type and the minimum size of a value as JSON."""
_TIMES = {"duration": ("duration", 3, 32), "date": ("timestamp", 12, 12), "date-time": ("timestamp", 21, 32)}
"""For each time format, the CEL type and the minimum and maximum size of a value as JSON."""


def type_of(
    schema: Schema, name: str = SELF_TYPE, *, is_resource: bool = False, only: Container[str] | None = None
) -> CelType | None:
    """Returns the CEL type of a schema's values, or None if they have none (SchemaDeclType).

    Args:
        schema: The schema. Whether it is nullable makes no difference.
        name: The name for an object type. Objects in it are named by their paths, so they all have different types.
        is_resource: Whether the schema is a resource root, which has apiVersion, kind and metadata.
        only: The names of the fields that objects have at any depth, or None for all fields.
    """
    if not has_type(schema):
        return None
    if schema.int_or_string:
        return CelType(DYN.name, size=_MAX_CONTENT if schema.max_length is None else _max_bytes(schema))
    if schema.type == "string":
        return _type_of_string(schema)
    if schema.type in _SCALARS:
        return parse_type(_SCALARS[schema.type][0])
    if schema.type == "array":
        assert schema.items is not None
        items = type_of(schema.items, f"{name}.@idx", only=only) or DYN
        return CelType(LIST, items, size=_max_count(schema.max_items, min_json_bytes(schema.items) + 1))
    if schema.additional is not None:
        values = type_of(schema.additional, f"{name}.@elem", only=only) or DYN
        size = _max_count(schema.max_properties, min_json_bytes(schema.additional) + 6)
        return CelType(MAP, parse_type("string"), values, size=size)
    fields = {}
    for key, inner in typed_properties(schema, is_resource=is_resource).items():
        escaped = escape(key)
        if escaped is None or not (only is None or escaped in only or key in only):  # keywords match either form
            continue
        if (field_type := type_of(inner, f"{name}.{escaped}", only=only)) is not None:
            fields[escaped] = field_type
    return StructType(name, fields)


def has_type(schema: Schema) -> bool:
    """Whether the values of a schema have a CEL type. Lists and maps have one only if their elements do."""
    if schema.int_or_string:
        return True
    if schema.type == "array":
        return schema.items is not None and has_type(schema.items)
    if schema.type == "object" and schema.additional is not None:
        return has_type(schema.additional)
    return bool(schema.type)


def typed_properties(schema: Schema, *, is_resource: bool = False) -> dict[str, Schema]:
    """Returns the properties from which an object's CEL type is made (WithTypeAndObjectMeta).

    A resource that does not declare all of apiVersion, kind, metadata.name and metadata.generateName gets standard schemas for
    all of them.
    """
    properties = schema.properties
    if not is_resource and not schema.embedded:
        return properties
    metadata = properties["metadata"].properties if "metadata" in properties else {}
    declared = (
        properties.get("apiVersion"),
        properties.get("kind"),
        metadata.get("name"),
        metadata.get("generateName"),
    )
    if all(field_schema is not None and field_schema.type == "string" for field_schema in declared):
        return properties
    names = {"name": _STRING.source, "generateName": _STRING.source}
    if is_enabled("CelNameLengthLimited"):
        for key, limit in (("name", MAX_NAME), ("generateName", MAX_NAME - 1)):
            own = metadata.get(key, _STRING).max_length
            names[key] = {"type": "string", "maxLength": limit if own is None else min(own, limit)}
    standard = Schema({"type": "object", "properties": names})
    return {**properties, "apiVersion": _STRING, "kind": _STRING, "metadata": standard}


def _type_of_string(schema: Schema) -> CelType:
    if schema.format in _TIMES:
        name, _, size = _TIMES[schema.format]
        return CelType(parse_type(name).name, size=size)
    if schema.format == "byte":
        return CelType("bytes", size=_max_count(schema.max_length, 1))
    return CelType("string", size=_max_bytes(schema))


def _max_bytes(schema: Schema) -> int:
    """Returns the maximum size of a string in bytes. A character takes up to four bytes."""
    if schema.max_length is not None:
        return max(int(schema.max_length), 0) * 4
    if schema.enum:
        return max(
            (len(choice.encode(errors="replace")) for choice in schema.enum if isinstance(choice, str)), default=0
        )
    return _MAX_CONTENT


def _max_count(declared: int | None, element_bytes: int) -> int:
    """Returns the declared maximum, or else the number of elements that fit into a request."""
    return _MAX_CONTENT // element_bytes if declared is None else max(int(declared), 0)


def min_json_bytes(schema: Schema) -> int:
    """Returns the minimum size of a value as JSON, in bytes."""
    if schema.int_or_string:
        return 1
    if schema.type in _SCALARS:
        return _SCALARS[schema.type][1]
    if schema.type == "string" and schema.format in _TIMES:
        return _TIMES[schema.format][1]
    if schema.type != "object":
        return 2
    return 2 + sum(
        len(key.encode(errors="replace")) + 4 + min_json_bytes(inner)
        for key, inner in typed_properties(schema).items()
        if key in schema.required and not inner.has_default and has_type(inner)
    )
