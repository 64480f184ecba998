"""Pruning of custom resources: removes fields that are not in the schema.

x-kubernetes-preserve-unknown-fields keeps them, but unknown fields inside known ones are still removed. apiVersion, kind and
metadata of the root and of embedded resources are always kept. `additionalProperties: true` keeps the keys of a map, but
no fields inside its values, even beside x-kubernetes-preserve-unknown-fields.

Upstream: apiextensions-apiserver/pkg/apiserver/schema/pruning.
"""

from __future__ import annotations

from typing import Any

from apiserver.objects.meta.causes import MAX_PATH_CHARS
from apiserver.objects.meta.structural.schema import Schema
from apiserver.objects.meta.typed import MAX_UNKNOWN

WHOLE_OBJECT = ("apiVersion", "kind", "metadata")
_CONTAINERS = frozenset((dict, list))


def prune(value: Any, schema: Schema, unknown: list[str], *, is_resource: bool = False, path: str = "") -> None:
    """Removes unknown fields, in place, and appends the paths of the first 100 to `unknown`.

    `is_resource` means that the value is a resource, with apiVersion, kind and metadata.
    """
    if type(value) is dict:
        content = {key: value[key] for key in value if key not in WHOLE_OBJECT} if is_resource else value
        if not _is_declared(content, schema):
            _prune_map(value, schema, unknown, path, False, is_resource)
    elif type(value) is list:
        _prune_list(value, schema, unknown, path, False)


def _is_declared(value: dict[str, Any] | list[Any], schema: Schema) -> bool:
    """Returns true only if there is nothing to prune, as in most objects. It is faster, because it builds no paths."""
    if isinstance(value, list):
        if schema.items is None:
            return schema.preserve
        for item in value:  # noqa: SIM110 - a generator takes twice as long
            if type(item) in _CONTAINERS and not _is_declared(item, schema.items):
                return False
        return True
    properties, additional = schema.properties, schema.additional
    for key, inner in value.items():
        field_schema = properties.get(key, additional)
        if field_schema is None:
            if schema.has_additional or not schema.preserve:
                return False
        elif type(inner) in _CONTAINERS and not _is_declared(inner, field_schema):
            return False
    return True


def _prune_list(value: list[Any], schema: Schema, unknown: list[str], path: str, preserve: bool) -> None:
    """Prunes a list. `preserve` is true for the items of a list that preserves unknown fields (skipPrune)."""
    preserve, path = preserve or schema.preserve, path[:MAX_PATH_CHARS]
    if schema.items is None:
        if not preserve:
            _drop_all(value, unknown, path)
        return
    for index, item in enumerate(value):
        if type(item) is dict:
            _prune_map(item, schema.items, unknown, f"{path}[{index}]", preserve)
        elif type(item) is list:
            _prune_list(item, schema.items, unknown, f"{path}[{index}]", preserve)


def _prune_map(
    value: dict[str, Any], schema: Schema, unknown: list[str], path: str, preserve: bool, is_resource: bool = False
) -> None:
    properties, additional = schema.properties, schema.additional
    is_resource = is_resource or schema.embedded
    prefix = f"{path[:MAX_PATH_CHARS]}." if path else ""
    dropped = []
    for key, inner in value.items():
        if is_resource and key in WHOLE_OBJECT:
            continue
        field_schema = properties.get(key, additional)
        if field_schema is not None:
            if type(inner) is dict:
                _prune_map(inner, field_schema, unknown, prefix + key, False)
            elif type(inner) is list:
                _prune_list(inner, field_schema, unknown, prefix + key, False)
        elif schema.has_additional:
            _drop_all(inner, unknown, prefix + key)
        elif not preserve and not schema.preserve:
            if len(unknown) < MAX_UNKNOWN:
                unknown.append(prefix + key)
            dropped.append(key)
    for key in dropped:
        del value[key]


def _drop_all(value: Any, unknown: list[str], path: str) -> None:
    """Removes all fields in a value without a schema."""
    path = path[:MAX_PATH_CHARS]
    if isinstance(value, dict):
        unknown.extend(f"{path}.{key}" for key, _ in zip(value, range(len(unknown), MAX_UNKNOWN), strict=False))
        value.clear()
    elif isinstance(value, list):
        for index, item in enumerate(value):
            _drop_all(item, unknown, f"{path}[{index}]")
