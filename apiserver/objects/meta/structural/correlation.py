"""Correlation for ratcheting: finds the old value that an updated value replaces, and compares the two.

Fields are correlated by name, and items by their keys, but only in lists with x-kubernetes-list-type `map`.

Upstream: apiserver/pkg/cel/common (CorrelatedObject, MapList).
"""

from __future__ import annotations

from typing import Any

import orjson

from apiserver.objects.meta.codec import is_go_float
from apiserver.objects.meta.structural.numbers import MAX_INT64
from apiserver.objects.meta.structural.schema import MAP, Schema


def deep_equal(left: Any, right: Any) -> bool:
    """Returns whether two values are equal as in Go's reflect.DeepEqual, where 1 is neither true nor 1.0."""
    if not isinstance(left, dict | list):
        if is_go_float(left) and is_go_float(right):
            return float(left) == float(right)
        return type(left) is type(right) and bool(left == right)
    sort = orjson.OPT_SORT_KEYS
    if left == right and orjson.dumps(left, option=sort) == orjson.dumps(right, option=sort):
        return True
    if isinstance(left, list):
        return isinstance(right, list) and len(left) == len(right) and all(map(deep_equal, left, right, strict=False))
    has_same_keys = isinstance(right, dict) and left.keys() == right.keys()
    return has_same_keys and all(deep_equal(left[key], right[key]) for key in left)


def _key_of(item: Any, keys: tuple[str, ...]) -> bytes | None:
    """Returns the encoded values of an item's list map keys, or None unless all of them are scalars."""
    if not isinstance(item, dict):
        return None
    values = [item.get(key) for key in keys]
    values = [float(value) if type(value) is int and value > MAX_INT64 else value for value in values]
    return orjson.dumps(values) if all(isinstance(value, str | int | float) for value in values) else None


def old_items(items: list[Any], old: Any, schema: Schema) -> list[Any]:
    """Returns the old item for each item of a list, or None where there is none."""
    if schema.list_type != MAP or not isinstance(old, list):
        return [None] * len(items)
    by_key = {_key_of(item, schema.list_keys): item for item in reversed(old)}  # the first duplicate wins
    by_key.pop(None, None)
    return [by_key.get(_key_of(item, schema.list_keys)) for item in items]


def is_unchanged(value: Any, old: Any, schema: Schema) -> bool:
    """Returns whether a value is unchanged, so that its errors are ratcheted (ignored).

    As in CachedDeepEqual, the order of a list of type `map` does not count, and an object with a field that is not in
    the schema always counts as changed.
    """
    if isinstance(value, dict) and isinstance(old, dict):
        if value.keys() != old.keys():
            return False
        for key, inner in value.items():
            field_schema = schema.properties.get(key) or schema.additional
            if field_schema is None or not is_unchanged(inner, old[key], field_schema):
                return False
        return True
    if schema.list_type == MAP and schema.items is not None and isinstance(value, list) and isinstance(old, list):
        pairs = zip(value, old_items(value, old, schema), strict=True)
        return len(value) == len(old) and all(
            former is not None and is_unchanged(item, former, schema.items) for item, former in pairs
        )
    return deep_equal(value, old)
