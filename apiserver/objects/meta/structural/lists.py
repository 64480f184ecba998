"""Finds duplicate items in lists with x-kubernetes-list-type `set` or `map`.

Upstream: apiextensions-apiserver/pkg/apiserver/schema/listtype.
"""

from __future__ import annotations

from collections.abc import Hashable
from operator import itemgetter
from typing import Any

from apiserver.errors import Cause, Causes
from apiserver.objects.meta.causes import at, child, duplicate, invalid
from apiserver.objects.meta.codec import encode, reencode
from apiserver.objects.meta.structural.schema import MAP, SET, Schema

_NO_KEY = sentinel("_NO_KEY")


def find_duplicates(value: Any, schema: Schema, path: str = "") -> list[Cause]:
    """Returns one cause for each duplicate item, with the path of its second occurrence."""
    causes: list[Cause] = []
    if type(value) is dict:
        for key, inner in value.items():
            field_schema = schema.properties.get(key, schema.additional)
            if field_schema is not None and field_schema.holds_unique:
                causes += find_duplicates(
                    inner, field_schema, child(path, key) if key in schema.properties else at(path, key)
                )
    elif type(value) is list:
        if schema.list_type == SET:
            causes += _duplicates(value, value, path)
        elif schema.list_type == MAP:
            causes += _duplicate_keys(value, schema.list_keys, path)
        if schema.items is not None and schema.items.holds_unique:
            for index, item in enumerate(value):
                causes += find_duplicates(item, schema.items, at(path, index))
    return causes


def has_distinct_items(items: list[Any], schema: Schema) -> bool:
    """Returns true only if a set has different scalars, or a list of type `map` has objects with different, complete keys."""
    try:
        identities = set(items if schema.list_type == SET else map(itemgetter(*schema.list_keys), items))
    except KeyError, TypeError:
        return False
    return len(identities) == len(items) and None not in identities


def _duplicate_keys(items: list[Any], keys: tuple[str, ...], path: str) -> Causes:
    for index, item in enumerate(items):
        if item is not None and not isinstance(item, dict):
            return [invalid(at(path, index), item, "must be an object for an array of list-type map")]
    if len(items) < 2:
        return []
    key_fields = [{key: item[key] for key in keys if key in item} if item else {} for item in items]
    # A single key is compared as a scalar.
    return _duplicates(
        key_fields, [fields.get(keys[0], _NO_KEY) for fields in key_fields] if len(keys) == 1 else key_fields, path
    )


def _duplicates(items: list[Any], compared: list[Any], path: str) -> Causes:
    """Yields an error for each duplicate in `items`. `compared` holds the comparison key of each item."""
    seen: dict[Hashable, int] = {}
    for index, identity in enumerate(map(_identity, compared)):
        seen[identity] = seen.get(identity, 0) + 1
        if seen[identity] == 2:
            yield duplicate(at(path, index), reencode(items[index]))


def _identity(value: Any) -> bytes | tuple[type, Any]:
    """Returns a comparison key. As in validateListSet, 1 differs from 1.0, except inside an object or a list."""
    return encode(reencode(value)) if isinstance(value, dict | list) else (type(value), value)
