"""Decodes custom resources: prunes unknown fields, and decodes apiVersion, kind and metadata as for any object.

The same is done for embedded objects, which a schema marks with x-kubernetes-embedded-resource.

Upstream: apiextensions-apiserver/pkg/apiserver/schema (pruning, objectmeta).
"""

from __future__ import annotations

from collections.abc import Iterator
from functools import lru_cache
from typing import Any

from apiserver.errors import Cause
from apiserver.objects.kinds.metadata import check_path_segment, validate_metadata
from apiserver.objects.kinds.schemas import find_type
from apiserver.objects.meta import (
    DecodeError,
    Object,
    Type,
    at,
    check_dns1035_label,
    child,
    decode_typed,
    invalid,
    missing,
)
from apiserver.objects.meta.structural import Schema, drop_nulls, prune


@lru_cache(maxsize=1)
def object_meta() -> Type:
    return find_type("meta.v1.ObjectMeta")


def decode_custom(obj: Object, schema: Schema) -> list[str]:
    """Prunes unknown fields and nulls in place, and converts metadata to canonical form.

    Returns the paths of the unknown fields. Raises DecodeError for malformed metadata.
    """
    unknown: list[str] = []
    _decode_metadata(obj, "", unknown)
    prune(obj, schema, unknown, is_whole=True)
    drop_nulls(obj, schema)
    for path, inner in embedded(obj, schema):
        for key in ("apiVersion", "kind"):
            if not isinstance(inner.get(key, ""), str):
                raise DecodeError(f"{path}.{key}: must be string")
        _decode_metadata(inner, path, unknown)
    return unknown


def repair_custom(obj: Object, schema: Schema) -> None:
    """Prunes a stored object like `decode_custom`, but drops invalid embedded metadata instead of rejecting it."""
    prune(obj, schema, [], is_whole=True)
    drop_nulls(obj, schema)
    for _, inner in embedded(obj, schema):
        try:
            _decode_metadata(inner, "", [])
        except DecodeError:
            inner.pop("metadata", None)


def _decode_metadata(obj: Object, path: str, unknown: list[str]) -> None:
    metadata = obj.get("metadata")
    if metadata is None:
        obj.pop("metadata", None)
        return
    found = decode_typed(metadata, object_meta())
    unknown += [child(child(path, "metadata"), each) for each in found]


def embedded(value: Any, schema: Schema, path: str = "") -> Iterator[tuple[str, Object]]:
    """Yields (path, object) for each embedded object, outer ones first."""
    if not has_embedded(schema):
        return
    if isinstance(value, dict):
        if schema.embedded:
            yield path, value
        for key, inner in value.items():
            found = schema.properties.get(key) or schema.additional
            if found is not None and isinstance(inner, dict | list):
                yield from embedded(inner, found, child(path, key))
    elif isinstance(value, list) and schema.items is not None:
        for index, item in enumerate(value):
            yield from embedded(item, schema.items, at(path, index))


def has_embedded(schema: Schema) -> bool:
    """Returns whether the schema or a nested one has x-kubernetes-embedded-resource."""
    if schema.holds_embedded is None:
        schema.holds_embedded = schema.embedded or any(map(has_embedded, schema.children))
    return schema.holds_embedded


def validate_embedded(obj: Object, schema: Schema) -> list[Cause]:
    """Validates embedded objects. They need apiVersion and kind, and valid metadata, which may lack a name."""
    causes: list[Cause] = []
    for path, inner in embedded(obj, schema):
        version, kind = inner.get("apiVersion", ""), inner.get("kind", "")
        if not version.strip():
            causes.append(missing(child(path, "apiVersion"), "must not be empty"))
        elif version.count("/") > 1:
            causes.append(invalid(child(path, "apiVersion"), version, f"unexpected GroupVersion string: {version}"))
        if not kind.strip():
            causes.append(missing(child(path, "kind"), "must not be empty"))
        else:
            errors = check_dns1035_label(kind.lower())
            if errors:
                why = f"may have mixed case, but should otherwise match: {','.join(errors)}"
                causes.append(invalid(child(path, "kind"), kind, why))
        metadata = inner.get("metadata")
        if isinstance(metadata, dict):
            where = child(path, "metadata")
            found = validate_metadata(metadata, check_path_segment, bool(metadata.get("namespace")), where)
            causes += [cause for cause in found if cause.reason != "FieldValueRequired"]
    return causes
