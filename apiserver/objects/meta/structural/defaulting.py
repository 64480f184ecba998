"""Defaulting of custom resources: sets the defaults of a schema, and drops nulls that it does not allow.

                                                                                   set_defaults     drop_nulls
    {"size": null} with size: {"type": "integer", "default": 1}                    {"size": 1}      {"size": null}
    {"size": null} with size: {"type": "integer"}                                  {"size": null}   {}
    {"size": null} with size: {"type": "integer", "nullable": true, "default": 1}  {"size": null}   {"size": null}

Defaults of fields in an object only apply if the object exists or has a default itself.

Upstream: apiextensions-apiserver/pkg/apiserver/schema/defaulting.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

import orjson

from apiserver.objects.meta.codec import deep_copy
from apiserver.objects.meta.defaults_budget import DefaultsBudget
from apiserver.objects.meta.structural.schema import Schema


def set_defaults(value: Any, schema: Schema, budget: DefaultsBudget) -> None:
    """Sets the schema's defaults in the value, in place. Raises RequestEntityTooLarge if they exceed the budget."""
    if type(value) is dict:
        properties = schema.properties
        for key in schema.default_names:
            if key not in value or (value[key] is None and not properties[key].nullable):
                value[key] = _copy_default(properties[key], len(key), budget)
        if holders := schema.default_holders:
            for key in value:
                if key in holders:
                    set_defaults(value[key], properties[key], budget)
        if schema.additional is not None:
            _default_elements(value, value.keys() - properties.keys(), schema.additional, budget)
    elif type(value) is list and (items := schema.items) is not None:
        if items.has_default:
            _default_elements(value, range(len(value)), items, budget)
        elif items.holds_defaults:
            for item in value:
                set_defaults(item, items, budget)


def _copy_default(schema: Schema, key_bytes: int, budget: DefaultsBudget) -> Any:
    budget.spend(key_bytes + schema.default_bytes)
    return schema.default if type(schema.default) is str else deep_copy(schema.default)


def _default_elements(values: Any, keys: Iterable[str | int], schema: Schema, budget: DefaultsBudget) -> None:
    """Sets the defaults of the values of a map, or of the items of a list."""
    for key in keys:
        if values[key] is None and schema.has_default and not schema.nullable:
            values[key] = _copy_default(schema, 0, budget)
        if schema.holds_defaults:
            set_defaults(values[key], schema, budget)


def drop_nulls(value: Any, schema: Schema) -> None:
    """Removes, in place, the null fields that are not nullable and have no default."""
    if b"null" in orjson.dumps(value):  # much faster than a walk through the object
        _drop_nulls(value, schema)


def _drop_nulls(value: Any, schema: Schema) -> None:
    if isinstance(value, dict):
        for key, inner in list(value.items()):
            field_schema = schema.properties.get(key) or schema.additional
            if field_schema is None:
                continue
            if inner is None and not field_schema.nullable and not field_schema.has_default:
                del value[key]
            elif isinstance(inner, dict | list):
                _drop_nulls(inner, field_schema)
    elif isinstance(value, list) and schema.items is not None:
        for item in value:
            _drop_nulls(item, schema.items)
