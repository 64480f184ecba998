"""JSON Patch (RFC 6902) and JSON Merge Patch (RFC 7386).

Both functions return a new object, which may share values with the old one, and do not change the old one.

A JSON Patch is atomic. A body that is not a patch raises BadRequest. A patch that cannot be applied,
because a path is missing or a test fails, raises PatchError.

As in kube-apiserver, JSON Patch differs from the RFC: a missing key of an object is equal to
null, so `replace` can add it and `test` can check that it is missing; an operation without `value` has the value null; negative
indexes count from the end of the list.

Upstream: gopkg.in/evanphx/json-patch.v4.
"""

from __future__ import annotations

import re
from typing import Any

from apiserver.errors import PatchError, StatusError, bad_request, too_large
from apiserver.objects.meta.codec import JSON_NAMES, deep_copy, encode, parse_json, sorted_json

MAX_OPERATIONS = 10_000  # kube-apiserver's maxJSONPatchOperations
MAX_COPIED_BYTES = 3 * 1024 * 1024
"""Limit for all `copy` operations of a patch together, because copies of copies grow exponentially (JSONPatchMaxCopyBytes)."""
_INDEX = re.compile("[+-]?[0-9]{1,9}")


def merge_patch(target: Any, patch: Any) -> Any:
    """Merges objects; null removes a field, every other value replaces it."""
    if not isinstance(target, dict):
        return _without_null_fields(patch)
    if not isinstance(patch, dict):
        return patch
    merged = dict(target)
    for key, value in patch.items():
        if value is None:
            merged.pop(key, None)
        else:
            merged[key] = merge_patch(merged.get(key), value)
    return merged


def _without_null_fields(value: Any) -> Any:
    """Removes the null fields of a new value. Unlike in the RFC, that includes the objects in lists (upstream: pruneNulls)."""
    if isinstance(value, dict):
        return {key: _without_null_fields(inner) for key, inner in value.items() if inner is not None}
    return [_without_null_fields(item) for item in value] if isinstance(value, list) else value


class _OperationError(Exception):
    """An operation cannot be applied to the document."""


def json_patch(obj: Any, operations: Any) -> Any:
    """Applies the operations in order. Raises BadRequest, RequestEntityTooLarge, or PatchError."""
    # Go decodes null as the zero value of any type. So null is no error here, and an operation that is null fails below.
    if operations is None:
        operations = []
    if not isinstance(operations, list):
        raise _patch_decode_error(operations, "value of type []handlers.jsonPatchOp")
    if len(operations) > MAX_OPERATIONS:
        raise too_large(f"The allowed maximum operations in a JSON patch is {MAX_OPERATIONS}, got {len(operations)}")
    operations = [{} if operation is None else operation for operation in operations]
    for operation in operations:
        if not isinstance(operation, dict):
            raise _patch_decode_error(operation, "value of type handlers.jsonPatchOp")
        for field in ("op", "path", "from"):
            if not isinstance(operation.get(field), str | None):
                raise _patch_decode_error(operation[field], f"struct field jsonPatchOp.{field} of type string")
    document = deep_copy(obj)
    budget = [MAX_COPIED_BYTES]
    for operation in operations:
        try:
            document = _apply(document, operation, budget)
        except _OperationError:
            raise PatchError(operation) from None
    return document


def _patch_decode_error(value: Any, wanted: str) -> StatusError:
    name = JSON_NAMES[type(value)]
    return bad_request(f"error decoding patch: json: cannot unmarshal {name} into Go {wanted}")


def _apply(document: Any, operation: dict[str, Any], budget: list[int]) -> Any:
    """Applies one operation and returns the document. `budget` holds the bytes that `copy` may still copy."""
    op, value = operation.get("op"), deep_copy(operation.get("value"))
    path = operation.get("path", "")
    if path is None:
        raise _OperationError
    if path == "" and op in ("replace", "test"):
        if op == "replace":
            return value
        if not _equal(document, value):
            raise _OperationError
        return document
    if op in ("move", "copy"):
        parent, key = _find(document, operation.get("from") or "")
        value = _get(parent, key)
        if op == "move":
            _remove(parent, key)
        else:
            copied = encode(value)
            budget[0] -= len(copied)
            if budget[0] < 0:
                raise too_large(f"the copies of the JSON patch are too large: limit is {MAX_COPIED_BYTES} bytes")
            value = parse_json(copied)
    parent, key = _find(document, path)
    if op in ("add", "move", "copy"):
        _add(parent, key, value)
    elif op == "remove":
        _remove(parent, key)
    elif op == "replace":
        parent[key if isinstance(parent, dict) else _index(key, len(parent))] = value
    elif op != "test" or not _equal(_get(parent, key), value):
        raise _OperationError
    return document


def _find(document: Any, pointer: str) -> tuple[Any, str]:
    """Resolves a JSON pointer (RFC 6901) to (object or list, key). Ignores anything before the first slash."""
    _, *steps = pointer.split("/")
    if not steps:
        raise _OperationError
    *parents, key = (step.replace("~1", "/").replace("~0", "~") for step in steps)
    for step in parents:
        document = _get(document, step)
    if not isinstance(document, dict | list):
        raise _OperationError
    return document, key


def _index(step: str, size: int) -> int:
    """Parses an index below `size`. A negative index counts from the end."""
    index = int(step) if _INDEX.fullmatch(step) else size
    if not -size <= index < size:
        raise _OperationError
    return index % size


def _get(parent: Any, key: str) -> Any:
    """Returns the value of a key, or None if an object does not have it."""
    if isinstance(parent, dict):
        return parent.get(key)
    if not isinstance(parent, list):
        raise _OperationError
    return parent[_index(key, len(parent))]


def _add(parent: Any, key: str, value: Any) -> None:
    if isinstance(parent, dict):
        parent[key] = value
    else:
        parent.insert(len(parent) if key == "-" else _index(key, len(parent) + 1), value)


def _remove(parent: Any, key: str) -> None:
    if isinstance(parent, dict) and key not in parent:
        raise _OperationError
    del parent[key if isinstance(parent, dict) else _index(key, len(parent))]


def _equal(left: Any, right: Any) -> bool:
    """Compares the JSON encodings, so neither true nor 1.0 equals 1."""
    return sorted_json(left) == sorted_json(right)
