"""Defaulting of custom resources: sets the defaults of a schema, and drops nulls that it does not allow.

                                                                                   set_defaults     drop_nulls
    {"size": null} with size: {"type": "integer", "default": 1}                    {"size": 1}      {"size": null}
    {"size": null} with size: {"type": "integer"}                                  {"size": null}   {}
    {"size": null} with size: {"type": "integer", "nullable": true, "default": 1}  {"size": null}   {"size": null}

Defaults of fields in an object only apply if the object exists or has a default itself.

Upstream: apiextensions-apiserver/pkg/apiserver/schema/defaulting.
"""

from __future__ import annotations

from typing import Any

import orjson

from apiserver.objects.meta.codec import deep_copy
from apiserver.objects.meta.structural.schema import Schema


def set_defaults(value: Any, schema: Schema) -> None:
    """Sets the schema's defaults in the value, in place."""
    if isinstance(value, dict):
        for key, field in schema.properties.items():
            if key not in value and field.has_default:
                value[key] = deep_copy(field.default)
        for key, inner in list(value.items()):
            found = schema.properties.get(key) or schema.additional
            if found is None:
                continue
            if inner is None and found.has_default and not found.nullable:
                inner = value[key] = deep_copy(found.default)
            set_defaults(inner, found)
    elif isinstance(value, list) and schema.items is not None:
        for index, item in enumerate(value):
            if item is None and not schema.items.nullable and schema.items.has_default:
                item = value[index] = deep_copy(schema.items.default)
            set_defaults(item, schema.items)


def drop_nulls(value: Any, schema: Schema) -> None:
    """Removes fields, in place, that are null although they are neither nullable nor have a default."""
    if b"null" in orjson.dumps(value):  # much faster than a walk through the object
        _drop_nulls(value, schema)


def _drop_nulls(value: Any, schema: Schema) -> None:
    if isinstance(value, dict):
        for key, inner in list(value.items()):
            found = schema.properties.get(key) or schema.additional
            if found is None:
                continue
            if inner is None and not found.nullable and not found.has_default:
                del value[key]
            elif isinstance(inner, dict | list):
                _drop_nulls(inner, found)
    elif isinstance(value, list) and schema.items is not None:
        for item in value:
            _drop_nulls(item, schema.items)
