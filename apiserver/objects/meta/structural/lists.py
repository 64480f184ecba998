"""Finds duplicate items in lists with x-kubernetes-list-type `set` or `map`.

Upstream: apiextensions-apiserver/pkg/apiserver/schema/listtype.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Hashable
from typing import Any

from apiserver.errors import Causes
from apiserver.objects.meta.causes import at, child, duplicate, invalid
from apiserver.objects.meta.codec import encode, reencode
from apiserver.objects.meta.structural.schema import MAP, SET, Schema

_NO_KEY = object()


def find_duplicates(value: Any, schema: Schema, path: str = "") -> Causes:
    """Yields one cause for each duplicate item, with the path of its second occurrence."""
    if not _has_unique_lists(schema):
        return
    if isinstance(value, dict):
        for key, inner in value.items():
            if isinstance(inner, dict | list):
                if key in schema.properties:
                    yield from find_duplicates(inner, schema.properties[key], child(path, key))
                elif schema.additional is not None:
                    yield from find_duplicates(inner, schema.additional, at(path, key))
    elif isinstance(value, list):
        if schema.list_type == SET:
            yield from _duplicates(value, value, path)
        elif schema.list_type == MAP:
            yield from _duplicate_keys(value, schema.list_keys, path)
        if schema.items is not None:
            for index, item in enumerate(value):
                if isinstance(item, dict | list):
                    yield from find_duplicates(item, schema.items, at(path, index))


def _has_unique_lists(schema: Schema) -> bool:
    """Whether the schema, or one inside it, is for a set or a map."""
    if schema.holds_unique is None:
        schema.holds_unique = schema.list_type in (SET, MAP) or any(map(_has_unique_lists, schema.children))
    return schema.holds_unique


def _duplicate_keys(items: list[Any], keys: tuple[str, ...], path: str) -> Causes:
    for index, item in enumerate(items):
        if item is not None and not isinstance(item, dict):
            return [invalid(at(path, index), item, "must be an object for an array of list-type map")]
    found = [{key: item[key] for key in keys if key in item} if item else {} for item in items]
    # A single key is compared as a scalar.
    return _duplicates(found, [each.get(keys[0], _NO_KEY) for each in found] if len(keys) == 1 else found, path)


def _duplicates(items: list[Any], compared: list[Any], path: str) -> Causes:
    """Yields the errors for `items`, of which each is represented by the value at the same index of `compared`."""
    seen: Counter[Hashable] = Counter()
    for index, identity in enumerate(map(_identity, compared)):
        seen[identity] += 1
        if seen[identity] == 2:
            yield duplicate(at(path, index), reencode(items[index]))


def _identity(value: Any) -> Hashable:
    """Returns what validateListSet compares: 1 differs from 1.0, except inside an object or a list."""
    return encode(reencode(value)) if isinstance(value, dict | list) else (type(value), value)
