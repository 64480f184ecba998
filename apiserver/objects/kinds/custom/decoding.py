"""Decodes custom resources: prunes unknown fields, and decodes apiVersion, kind and metadata as for any object.

The same is done for embedded objects, which a schema marks with x-kubernetes-embedded-resource.

Upstream: apiextensions-apiserver/pkg/apiserver/schema (pruning, objectmeta).
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from typing import Any

from apiserver.errors import Cause, Causes
from apiserver.objects import api
from apiserver.objects.kinds.metadata import validate_metadata
from apiserver.objects.kinds.schemas import find_type
from apiserver.objects.meta import (
    DecodeError,
    Object,
    Type,
    at,
    check_dns1035_label,
    check_path_segment,
    child,
    decode_typed,
    deep_copy,
    invalid,
    missing,
    reencode,
)
from apiserver.objects.meta.structural import Schema, drop_nulls, format_causes, prune

_SORTED_METADATA = ("labels", "annotations")


def object_meta() -> Type:
    return find_type("meta.v1.ObjectMeta")


def decode_custom(obj: Object, schema: Schema) -> list[str]:
    """Prunes unknown fields and nulls in place, and converts metadata to canonical form.

    Returns the paths of the unknown fields. Raises DecodeError for malformed metadata.
    """
    unknown: list[str] = []
    if obj.get("metadata") is None:
        obj.pop("metadata", None)
    else:
        _decode_metadata(obj, "", unknown)
    pruned: list[str] = []
    prune(obj, schema, pruned, is_resource=True)
    drop_nulls(obj, schema)
    in_embedded: list[str] = []
    if causes := decode_embedded(obj, schema, in_embedded):
        raise DecodeError(format_causes(causes))
    return unknown + sorted(pruned) + sorted(in_embedded)


def decode_embedded(value: Any, schema: Schema, unknown: list[str], path: str = "") -> list[Cause]:
    """Converts the metadata of embedded objects to canonical form, in place. Returns the first error, if there is one."""
    for where, inner in embedded(value, schema, path):
        for key in ("apiVersion", "kind"):
            if not isinstance(inner.get(key, ""), str):
                return [invalid(child(where, key), inner[key], "must be a string")]
        if "metadata" in inner:
            sent = reencode(inner["metadata"])
            try:
                _decode_metadata(inner, where, unknown)
            except DecodeError as problem:
                return [invalid(child(where, "metadata"), sent, str(problem))]
    return []


def repair_custom(obj: Object, schema: Schema) -> None:
    """Prunes a stored object like `decode_custom`, but drops malformed embedded metadata instead of rejecting it."""
    prune(obj, schema, [], is_resource=True)
    drop_nulls(obj, schema)
    for _, inner in embedded(obj, schema):
        for key in ("apiVersion", "kind"):
            if not isinstance(inner.get(key, ""), str):
                del inner[key]
        metadata = inner.get("metadata", False)
        if metadata is None or isinstance(metadata, dict):
            inner["metadata"] = {}
            for key, value in (metadata or {}).items():
                with suppress(DecodeError):
                    field = {key: value}
                    decode_typed(field, object_meta())
                    inner["metadata"] |= field


def canonicalize_custom(obj: Object) -> None:
    """Changes an object in place as Go's JSON encoder would: it sorts the keys of maps, and 1.0 becomes 1.

    The fields of metadata keep their order, but the keys of labels and annotations are sorted.
    """
    metadata = obj["metadata"]
    content = reencode({**obj, "metadata": None})
    obj.clear()
    obj.update(content, metadata=metadata)
    for name in _SORTED_METADATA:
        if name in metadata:
            metadata[name] = dict(sorted(metadata[name].items()))


def has_canonical_metadata(obj: Object) -> bool:
    """Returns whether `canonicalize_custom` would leave the metadata as it is."""
    maps = [obj["metadata"].get(name, ()) for name in _SORTED_METADATA]
    return all(list(mapping) == sorted(mapping) for mapping in maps)


def _decode_metadata(obj: Object, path: str, unknown: list[str]) -> None:
    if obj["metadata"] is None:
        obj["metadata"] = {}
    unknown_paths = decode_typed(obj["metadata"], object_meta())
    unknown += [child(child(path, "metadata"), unknown_path) for unknown_path in unknown_paths]


def embedded(value: Any, schema: Schema, path: str = "") -> Iterator[tuple[str, Object]]:
    """Yields (path, object) for each embedded object, outer ones first."""
    if not has_embedded(schema):
        return
    if isinstance(value, dict):
        if schema.embedded:
            yield path, value
        for key, inner in value.items():
            if key in schema.properties:
                yield from embedded(inner, schema.properties[key], child(path, key))
            elif schema.additional is not None:
                yield from embedded(inner, schema.additional, at(path, key))
    elif isinstance(value, list) and schema.items is not None:
        for index, item in enumerate(value):
            yield from embedded(item, schema.items, at(path, index))


def has_embedded(schema: Schema) -> bool:
    """Returns whether the schema or a nested one has x-kubernetes-embedded-resource."""
    if schema.holds_embedded is None:
        schema.holds_embedded = schema.embedded or any(map(has_embedded, schema.children))
    return schema.holds_embedded


def validate_embedded(value: Any, schema: Schema, path: str = "") -> list[Cause]:
    """Validates embedded objects. They need apiVersion and kind, and valid metadata, which may lack a name."""
    return [cause for where, inner in embedded(value, schema, path) for cause in _validate_resource(inner, where)]


def _validate_resource(obj: Object, path: str) -> Causes:
    """Validates an embedded object. Also checks field types, because a server-side apply leaves it undecoded."""
    for key in ("apiVersion", "kind"):
        if key not in obj:
            yield missing(child(path, key))
        elif not isinstance(obj[key], str):
            yield invalid(child(path, key), obj[key], "must be a string")
        elif not obj[key]:
            yield invalid(child(path, key), "", "must not be empty")
    version, kind = obj.get("apiVersion"), obj.get("kind")
    if isinstance(version, str) and version.count("/") > 1:
        yield invalid(child(path, "apiVersion"), version, f"unexpected GroupVersion string: {version}")
    if kind and isinstance(kind, str) and (errors := check_dns1035_label(kind.lower())):
        yield invalid(child(path, "kind"), kind, f"may have mixed case, but should otherwise match: {','.join(errors)}")
    if "metadata" in obj:
        decoded = {"metadata": deep_copy(obj["metadata"])}
        try:
            _decode_metadata(decoded, path, [])
        except DecodeError as problem:
            yield invalid(child(path, "metadata"), reencode(obj["metadata"]), str(problem))
            return
        metadata: api.ObjectMeta = {"name": "unnamed", **decoded["metadata"]}
        yield from validate_metadata(metadata, check_path_segment, "namespace" in metadata, child(path, "metadata"))
        for index, entry in enumerate(metadata.get("managedFields", ())):
            where = at(child(path, "metadata.managedFields"), index)
            if entry.get("operation") not in ("Apply", "Update"):
                yield invalid(child(where, "operation"), entry.get("operation", ""), "must be `Apply` or `Update`")
            if entry.get("fieldsType", "FieldsV1") != "FieldsV1":
                yield invalid(child(where, "fieldsType"), entry["fieldsType"], "must be `FieldsV1`")
