"""The steps of server-side apply: validate an applied configuration, merge it, and remove fields that it dropped.

The old object is not changed, but the result may share values with it and with the configuration.

Upstream: structured-merge-diff, package typed.
"""

from __future__ import annotations

from typing import Any

import orjson

from apiserver.errors import StatusError
from apiserver.objects.meta.apply.field_set import Node, is_member, render_step
from apiserver.objects.meta.apply.shape import LEAF as LEAF_SHAPE
from apiserver.objects.meta.apply.shape import LIST_MAP, SET, STRUCT, UNKNOWN, Shape
from apiserver.objects.meta.causes import MAX_PATH_CHARS
from apiserver.objects.meta.codec import encode_sorted, go_type
from apiserver.objects.meta.schema import (
    ANY_SCALAR,
    BOOLEAN,
    DOUBLE,
    INT32,
    INT64,
    INT_OR_STRING,
    QUANTITY,
    RAW,
)
from apiserver.objects.meta.schema import LIST as LIST_TYPE
from apiserver.objects.meta.schema import MAP as MAP_TYPE
from apiserver.objects.meta.schema import STRUCT as STRUCT_TYPE

MAX_ERRORS = 100
"""Further errors of an applied object are not reported. It bounds the message, and equals MAX_UNKNOWN of typed.py."""

_ABSENT: Any = sentinel("_ABSENT")
_FieldError = tuple[str, str]
"""A path and a message."""

_NO_SCALAR: dict[type, str] = {
    type(None): "associative list without keys has an element that's an explicit null",
    dict: "associative list without keys has an element that's a map type",
    list: "not supported: associative list with lists as elements",
}


# Validation ----------------------------------------------------------------------------------------------------------


def find_schema_errors(shape: Shape, obj: Any, *, allow_duplicates: bool = False) -> list[str]:
    """Validates an object against its shape. Reports unknown fields, invalid types, duplicate items and items without keys."""
    errors = [] if _is_valid_fast(shape, obj) else _check(shape, obj, allow_duplicates)[:MAX_ERRORS]
    return [f"{path}: {message}" if path else message for path, message in errors]


def fits_shape(shape: Shape, obj: dict[str, Any]) -> bool:
    """Returns whether an object has no schema errors, apart from duplicate items and metadata.

    Most fields have been checked by an earlier write, so the JSON of valid fields is cached.
    """
    for key, value in obj.items():
        if key == "metadata" or (type(value) is str and shape.field(key).usual_class is str):
            continue
        field = {key: value}
        encoded = encode_sorted(field)
        if not shape.fitting.get(encoded):
            if not _is_valid_fast(shape, field) and _check(shape, field, allow_duplicates=True):
                return False
            shape.fitting.add(encoded, True, len(encoded))
    return True


def check_typed(shape: Shape, obj: Any) -> None:
    """Raises a 500 with the errors of `find_schema_errors`, if there are any."""
    errors = find_schema_errors(shape, obj)
    if errors:
        raise StatusError(500, "", format_errors(errors))


def format_errors(errors: list[str]) -> str:
    return errors[0] if len(errors) == 1 else "\n".join(["errors:", *(f"  {message}" for message in errors)])


def _is_valid_fast(shape: Shape, value: Any) -> bool:
    """Returns whether `_check` would find no errors, and no duplicates. It is faster, because it collects nothing."""
    if type(value) is not shape.usual_class:
        return not _check(shape, value, allow_duplicates=False)
    if type(value) is dict:
        fields = shape.fields
        for key, inner in value.items():
            below = fields[key] if key in fields else shape.item  # noqa: SIM401 - faster than a call
            if below is None:
                if _is_closed(shape):
                    return False
            elif type(inner) is not below.scalar_class and not _is_valid_fast(below, inner):
                return False
    elif type(value) is list:
        item = shape.item or UNKNOWN
        for inner in value:
            if type(inner) is not item.scalar_class and not _is_valid_fast(item, inner):
                return False
        return shape.kind == LEAF_SHAPE or _has_distinct_items(shape, value)
    return True


def _is_closed(shape: Shape) -> bool:
    """Returns whether a field without a shape is an error."""
    return shape.kind == STRUCT or bool(shape.fields)


def _has_distinct_items(shape: Shape, items: list[Any]) -> bool:
    """Returns whether each item of a SET or a LIST_MAP has a unique key."""
    if shape.kind == LIST_MAP and _has_distinct_names(items, shape.keys):
        return True
    for item in items:
        if _item_key_error(shape, item):
            return False
    return len(items) < 2 or len({shape.label_of(item) for item in items}) == len(items)


def _has_distinct_names(items: list[Any], keys: tuple[str, ...]) -> bool:
    """Returns whether each item has another string as its only key. That is the usual case, and needs no labels."""
    if len(keys) != 1:
        return False
    names = set()
    for item in items:
        name = item.get(keys[0]) if type(item) is dict else None
        if type(name) is not str:
            return False
        names.add(name)
    return len(names) == len(items)


def _check(shape: Shape, value: Any, allow_duplicates: bool) -> list[_FieldError]:
    """Checks a value, also inside atomic lists and maps."""
    kind = shape.type.kind
    if value is None or kind == RAW:
        return []
    if kind in (STRUCT_TYPE, MAP_TYPE):
        if isinstance(value, dict):
            return _check_fields(shape, value, allow_duplicates)
        return [("", f"expected map, got {_format_value(value)}")]
    if kind == LIST_TYPE:
        if isinstance(value, list):
            return _check_items(shape, value, allow_duplicates)
        return [("", f"expected list, got {_format_value(value)}")]
    message = _check_scalar(kind, value)
    return [("", message)] if message else []


def _check_fields(shape: Shape, value: dict[str, Any], allow_duplicates: bool) -> list[_FieldError]:
    errors: list[_FieldError] = []
    for key, inner in value.items():
        below = shape.fields.get(key, shape.item)
        if below is None:
            field_errors = [("", "field not declared in schema")] if _is_closed(shape) else []
        else:
            field_errors = _check(below, inner, allow_duplicates)
        if field_errors:
            errors += _prefix_paths(f".{key}", field_errors)
            if len(errors) >= MAX_ERRORS:
                break
    return errors


def _check_items(shape: Shape, items: list[Any], allow_duplicates: bool) -> list[_FieldError]:
    errors: list[_FieldError] = []
    seen: set[str] = set()
    is_associative = shape.kind != LEAF_SHAPE
    for index, item in enumerate(items):
        if len(errors) >= MAX_ERRORS:
            break
        if is_associative and (message := _item_key_error(shape, item)):
            return [*errors, ("", f"element {index}: {message}")]
        if is_associative and not allow_duplicates:
            label = shape.label_of(item)
            if label in seen:
                errors.append(("", f"duplicate entries for key {render_step(label)}"))
            seen.add(label)
        if item_errors := _check(shape.item or UNKNOWN, item, allow_duplicates):
            errors += _prefix_paths(render_step(shape.label_of(item)) if is_associative else f"[{index}]", item_errors)
    return errors


def _item_key_error(shape: Shape, item: Any) -> str:
    """Returns why an item of a SET or a LIST_MAP cannot be identified, or "" (upstream: listItemToPathElement)."""
    if shape.kind == SET:
        return _NO_SCALAR.get(type(item), "")
    if not isinstance(item, dict):
        return f"associative list with keys may not have {'a null element' if item is None else 'non-map elements'}"
    if shape.key_defaults or not item.keys().isdisjoint(shape.keys):
        return ""
    names = " ".join(f'"{key}"' for key in shape.keys)
    why = f"associative list with keys has an element that omits all key fields [{names}]"
    return f"{why} (and doesn't have default values for any key fields)"


def _check_scalar(kind: str, value: Any) -> str:
    if kind in (INT32, INT64, DOUBLE):
        return "" if type(value) in (int, float) else f"expected numeric (int or float), got {go_type(value)}"
    if kind == BOOLEAN:
        return "" if isinstance(value, bool) else f"expected boolean, got {_go_value(value)}"
    if kind in (QUANTITY, INT_OR_STRING):
        return ""  # their schemas have no type, so a wrong value fails only when the merged object is decoded
    if kind == ANY_SCALAR:
        return f"expected any scalar, got {_format_value(value)}" if isinstance(value, list | dict) else ""
    return "" if isinstance(value, str) else f"expected string, got {_go_value(value)}"


def _prefix_paths(step: str, errors: list[_FieldError]) -> list[_FieldError]:
    return [((step[:MAX_PATH_CHARS] + path)[:MAX_PATH_CHARS], message) for path, message in errors]


def _go_value(value: Any) -> str:
    """Formats a value as Go prints it."""
    inner = orjson.dumps(value).decode() if not isinstance(value, list | dict) else f"{go_type(value)}{{...}}"
    return f"&value.valueUnstructured{{Value:{inner}}}"


def _format_value(value: Any) -> str:
    inner = value if isinstance(value, str) else orjson.dumps(value).decode()
    return f"&{{{inner}}}"


# Merging --------------------------------------------------------------------------------------------------------------


def merge(shape: Shape, live: dict[str, Any], config: dict[str, Any]) -> dict[str, Any]:
    """Merges a valid configuration into the live object."""
    merged = _merge(shape, live, config)
    return merged if isinstance(merged, dict) else {}


def _merge(shape: Shape, left: Any, right: Any) -> Any:
    """Returns the merged value. `left` may be _ABSENT."""
    if left is _ABSENT:
        return right
    kind = shape.kind
    if right is None and kind != LEAF_SHAPE and left and isinstance(left, list if kind in (LIST_MAP, SET) else dict):
        return left  # null means an empty list or map, which removes no items
    if kind in (LIST_MAP, SET):
        if not isinstance(right, list) or not (isinstance(left, list) or left is None):
            return right
        if not right and not left:
            return right
        return _merge_lists(shape, left if isinstance(left, list) else [], right)
    if kind == LEAF_SHAPE or not isinstance(right, dict) or (not right and not left):
        return right
    before = left if isinstance(left, dict) else {}
    out = dict(before)
    for key, value in right.items():
        out[key] = value if type(value) is str else _merge(shape.field(key), before.get(key, _ABSENT), value)
    return out


def _merge_lists(shape: Shape, left: list[Any], right: list[Any]) -> list[Any]:
    """Merges two lists. Items of the configuration keep its order; the other items keep their relative positions."""
    item = shape.item
    assert item is not None
    inside = item if shape.kind == LIST_MAP else None
    left_labels = [shape.label_of(value) for value in left]
    right_labels = [shape.label_of(value) for value in right]
    live: dict[str, Any] = {}
    for label, value in zip(left_labels, left, strict=True):
        live[label] = _ABSENT if label in live else value  # a duplicate item is replaced
    config = dict(zip(right_labels, right, strict=True))
    shared = [label for label in right_labels if label in live]
    shared.reverse()
    next_shared = shared.pop() if shared else None
    merged: set[str] = set()
    out: list[Any] = []

    def take(label: str) -> None:
        merged.add(label)
        value = config[label]
        out.append(value if inside is None else _merge(inside, live.get(label, _ABSENT), value))

    i = j = 0
    while i < len(left) or j < len(right):
        if i < len(left) and j < len(right):
            label = left_labels[i]
            if label == right_labels[j]:
                take(label)
                i += 1
                j += 1
                next_shared = shared.pop() if shared else None
                continue
            if label in config and next_shared is not None and next_shared != label:
                i += 1  # the item is in both lists, and is added when its turn in `right` comes
                continue
        if i < len(left):
            label = left_labels[i]
            if label not in config:
                out.append(left[i])
                i += 1
                continue
            if label in merged:
                i += 1
        if j < len(right):
            label = right_labels[j]
            take(label)
            j += 1
            if next_shared == label:
                next_shared = shared.pop() if shared else None
    return out


# Removing -------------------------------------------------------------------------------------------------------------


def remove(shape: Shape, value: Any, fields: Node) -> Any:
    """Returns the value without the members of `fields`. As in Kubernetes, maps and lists that become empty are null."""
    if not fields:
        return value
    kind = shape.kind
    if kind in (LIST_MAP, SET):
        if not isinstance(value, list):
            return value
        kept = []
        for item in value:
            node = fields.get(shape.label_of(item))
            if node is None:
                kept.append(item)
            elif not is_member(node):
                kept.append(remove(shape.item, item, node) if shape.item is not None else item)
        return kept or None
    if kind == LEAF_SHAPE or not isinstance(value, dict):
        return value
    left = {}
    for key, inner in value.items():
        node = fields.get(f"f:{key}")
        if node is None:
            left[key] = inner
        elif not is_member(node):
            left[key] = remove(shape.field(key), inner, node)
    return left or None
