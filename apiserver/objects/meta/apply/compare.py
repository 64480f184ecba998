"""Computes field sets (field_set.py): the difference of two objects, and the fields of an applied configuration.

Equal subtrees are skipped, so comparing objects that differ in one field is fast. The objects must be in canonical form
(typed.py).

Upstream: structured-merge-diff, package typed.
"""

from __future__ import annotations

from typing import Any

from apiserver.objects.meta.apply.field_set import LEAF, SELF, Node, make_node, sort_steps, union
from apiserver.objects.meta.apply.shape import LEAF as LEAF_SHAPE
from apiserver.objects.meta.apply.shape import LIST_MAP, SET, STRUCT, UNKNOWN, Shape, field_set_of
from apiserver.objects.meta.codec import equal_json, is_go_float


def compare(shape: Shape, old: dict[str, Any], new: dict[str, Any]) -> tuple[Node, Node]:
    """Returns two field sets: (added and changed fields, removed fields). The first is in Kubernetes' order."""
    changed: Node = {}
    removed: Node = {}
    steps = shape.steps
    for key in sorted(new):
        value = new[key]
        if key in old:
            before = old[key]
            if before is value:
                continue
            if before != value or (type(value) is not str and not equal_json(before, value)):  # True == 1 in Python
                label, inner = steps.get(key) or shape.find_step(key)
                _compare_values(label, inner, before, value, changed, removed)
        else:
            label, inner = steps.get(key) or shape.find_step(key)
            changed[label] = field_set_of(inner, value)
    if not old.keys() <= new.keys():
        for key, value in old.items():
            if key not in new:
                label, inner = steps.get(key) or shape.find_step(key)
                removed[label] = field_set_of(inner, value)
    return changed, removed


def _compare_values(label: str, shape: Shape, old: Any, new: Any, changed: Node, removed: Node) -> None:
    """Compares two values that differ as JSON."""
    kind = shape.kind
    if kind == LEAF_SHAPE:
        if not shape.has_floats or not equal_values(old, new):
            changed[label] = LEAF
        return
    # If one value is null and the other a list or map, null means an empty one.
    empty: Any = [] if kind in (LIST_MAP, SET) else {}
    if old is None and new and isinstance(new, type(empty)):
        old = empty
    elif new is None and old and isinstance(old, type(empty)):
        new = empty
    if kind in (LIST_MAP, SET):
        if isinstance(old, list) and isinstance(new, list):
            below = _compare_lists(shape, old, new)
        else:
            changed[label] = LEAF
            return
    elif isinstance(old, dict) and isinstance(new, dict):
        below = compare(shape, old, new)
    elif equal_values(old, new):
        return
    else:  # without a schema, the type of a value may change
        changed[label] = field_set_of(shape, new)
        gone = field_set_of(shape, old)
        if gone:
            removed[label] = {name: node for name, node in gone.items() if name != SELF}
        return
    if below[0]:
        changed[label] = below[0]
    if below[1]:
        removed[label] = below[1]


def equal_values(old: Any, new: Any) -> bool:
    """Works like `equal_json`, but rounds an integer to compare it with a float. Upstream: value.Equals.

    A float beyond 2^53 is stored with its shortest digits, and read as an integer that need not be its exact value.
    """
    if isinstance(old, dict) and isinstance(new, dict):
        return old.keys() == new.keys() and all(map(equal_values, old.values(), map(new.get, old), strict=False))
    if isinstance(old, list) and isinstance(new, list):
        return len(old) == len(new) and all(map(equal_values, old, new, strict=False))
    if type(old) in (int, float) and type(new) in (int, float) and (is_go_float(old) or is_go_float(new)):
        return float(old) == float(new)
    return equal_json(old, new)


def _compare_lists(shape: Shape, old: list[Any], new: list[Any]) -> tuple[Node, Node]:
    changed: Node = {}
    removed: Node = {}
    before, after = _by_label(shape, old), _by_label(shape, new)
    item = shape.item
    assert item is not None
    for label, values in after.items():
        known = before.get(label)
        if known is None:
            changed[label] = _item_fields(shape, values)
        elif known != values or not equal_json(known, values):
            if len(known) == len(values) == 1:
                _compare_values(label, item, known[0], values[0], changed, removed)
            elif len(known) > 1 and len(values) > 1:
                if not equal_values(known, values):
                    changed[label] = LEAF
            else:  # the item is duplicated in only one of the lists
                changed[label], removed[label] = _item_fields(shape, values), _item_fields(shape, known)
    for label, values in before.items():
        if label not in after:
            removed[label] = _item_fields(shape, values)
    if len(changed) > 1:
        changed = sort_steps(changed)
    return changed, removed


def _item_fields(shape: Shape, values: list[Any]) -> Node:
    """Returns the fields of an added or removed item. Duplicate items are owned as one value."""
    item = shape.item
    if len(values) > 1 or shape.kind == SET or item is None:
        return LEAF
    return field_set_of(item, values[0])


def _by_label(shape: Shape, items: list[Any]) -> dict[str, list[Any]]:
    by_label: dict[str, list[Any]] = {}
    for item in items:
        by_label.setdefault(shape.label_of(item), []).append(item)
    return by_label


def fields_of(shape: Shape, value: Any) -> Node:
    """Returns the fields that an applied configuration (or a subtree of it) sets: leaves, list items, map keys.

    The set is in Kubernetes' order.
    """
    kind = shape.kind
    if kind in (LIST_MAP, SET):
        return _fields_of_items(shape, value) if type(value) is list else {}
    if kind == LEAF_SHAPE or type(value) is not dict:
        return {}
    fields: Node = {}
    steps = shape.steps
    for key in sorted(value):
        label, inner_shape = steps.get(key) or shape.find_step(key)
        if inner_shape.kind == LEAF_SHAPE:
            fields[label] = LEAF
            continue
        inner = value[key]
        below = fields_of(inner_shape, inner)
        if key not in shape.fields:  # the key of a map is a member itself
            fields[label] = make_node(True, below)
        elif below:
            fields[label] = below
        elif inner == {} or _is_leaf(inner_shape, inner):
            fields[label] = LEAF
    return fields


def _fields_of_items(shape: Shape, items: list[Any]) -> Node:
    """Returns the `fields_of` a SET or a LIST_MAP."""
    item_shape = shape.item
    assert item_shape is not None
    fields: Node = {}
    for item in items:
        label = shape.label_of(item)
        node = LEAF if shape.kind == SET else _node_of_item(item_shape, item)
        if label in fields:  # a stored object may have duplicate items
            node = union({label: fields[label]}, {label: node})[label]
        fields[label] = node
    return sort_steps(fields) if len(fields) > 1 else fields


def _node_of_item(shape: Shape, item: Any) -> Node:
    """Returns the node of an item of a LIST_MAP, which is a member itself."""
    if shape.kind == STRUCT and type(item) is dict and item:
        names = tuple(item)
        node, nested = shape.layouts.get(names) or shape.find_layout(names)
        if not nested:  # hot path: most items, such as variables and ports, have only leaves
            return node
    below = fields_of(shape, item)
    return {SELF: LEAF, **below} if below else LEAF


def _is_leaf(shape: Shape, value: Any) -> bool:
    """Returns whether a value is a leaf: it is not the list or map that its shape describes."""
    return not isinstance(value, list if shape.kind in (LIST_MAP, SET) else dict)


def adapt_to_schema(shape: Shape, fields: Node) -> Node:
    """Adapts a field set to the current schema: if a value has become atomic, the owner of a field in it owns all of it."""
    steps: Node = {}
    for label, node in fields.items():
        if label == SELF or not node:
            steps[label] = node
            continue
        inner = shape.field(label[2:]) if label[0] == "f" else shape.item
        if inner is None or inner.kind == LEAF_SHAPE:
            steps[label] = LEAF
        else:
            steps[label] = adapt_to_schema(inner, node)
    return steps


def with_struct_parents(shape: Shape, fields: Node) -> Node:
    """Returns the field set with its parent struct fields added as members: `.spec` for `.spec.x`."""
    steps: Node = {}
    for label, node in fields.items():
        if label == SELF:
            continue
        inner: Shape
        if label[0] == "f":
            key = label[2:]
            inner = shape.field(key)
            member = SELF in node or not node or (shape.kind == STRUCT and key in shape.fields)
        else:
            inner = shape.item if shape.kind == LIST_MAP and shape.item is not None else UNKNOWN
            member = SELF in node or not node
        made = make_node(member, with_struct_parents(inner, node))
        assert made is not None
        steps[label] = made
    return steps
