"""Field sets, the sets of field paths in managedFields (FieldsV1), and operations on them.

A field set is a tree of dicts. Each key is a step: `f:name` is a field or a key of a map, `k:{"name":"c"}` an item of a list by
its keys, `v:"a"` an item of a set by its value, `i:0` an item by its index. A path is a member of the set if its node is empty or
contains `.`; other nodes only lead to members.

    {"f:data": {".": {}, "f:a": {}}}          .data and .data.a
    {"f:spec": {"f:replicas": {}}}            .spec.replicas only

The root is never a member, so `{}` at the root is the empty set. No function changes a set, so sets may share nodes. As in
structured-merge-diff, a member does not include the fields below it; only `without_prefixes` works on whole
subtrees.

Upstream: structured-merge-diff's package fieldpath.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from decimal import Decimal
from functools import lru_cache
from typing import Any

import orjson

from apiserver.objects.meta.causes import shown_as_json
from apiserver.objects.meta.codec import go_format, go_quote, reencode

Node = dict[str, Any]

LEAF: Node = {}
"""A member with no fields below it."""
SELF = "."

MAX_DEPTH = 100
"""Deeper managedFields are invalid. The functions on field sets are recursive, and must stay within Python's limit."""
MAX_CACHED_STEPS = 32
"""The maximum number of steps of a node whose sort order is cached.

Small nodes recur, because they are the fields of a struct. Larger ones are sorted each time.
"""


def is_member(node: Node) -> bool:
    """Whether the path of a node below the root is a member."""
    return not node or SELF in node


def make_node(member: bool, steps: Node) -> Node | None:
    """Returns the node with these steps below it, or None if it has no members. `steps` must not contain `.`."""
    if not steps:
        return LEAF if member else None
    return {SELF: LEAF, **steps} if member else steps


def union(left: Node, right: Node) -> Node:
    """Returns the union of two sets. The result is `left` itself if `right` is a subset of it.

    If both sets are in Kubernetes' order (`sort_field_set`), so is the result.
    """
    if not left:
        return right
    joined = left
    for label, node in right.items():
        known = left.get(label)
        if known is node:
            continue
        both = node if known is None else _union_nodes(known, node)
        if both is not known:
            if joined is left:
                joined = dict(left)
            joined[label] = both
    return sort_steps(joined) if len(joined) > len(left) else joined


def _union_nodes(left: Node, right: Node) -> Node:
    if not (left or right):
        return left
    if not left:
        return right if SELF in right else {SELF: LEAF, **right}
    if not right:
        return left if SELF in left else {SELF: LEAF, **left}
    return union(left, right)


def difference(left: Node, right: Node) -> Node:
    """Returns the members of `left` that are not in `right`. The result is `left` itself if the sets are disjoint."""
    rest = left
    for label, other in right.items():
        node = left.get(label)
        if node is None or label == SELF:
            continue
        inner = difference(node, other)
        loses_itself = is_member(node) and is_member(other)
        if inner is node and not loses_itself:
            continue
        if rest is left:
            rest = dict(left)
        made = make_node(is_member(node) and not loses_itself, _steps(inner))
        if made is None:
            del rest[label]
        else:
            rest[label] = made
    return rest


def intersection(left: Node, right: Node) -> Node:
    """Returns the members of both sets."""
    both: Node = {}
    for label, node in left.items():
        other = right.get(label)
        if other is None:
            continue
        made = make_node(is_member(node) and is_member(other), intersection(_steps(node), _steps(other)))
        if made is not None:
            both[label] = made
    return both


def without_prefixes(left: Node, prefixes: Node) -> Node:
    """Returns `left` without the members of `prefixes` and everything below them."""
    rest: Node = {}
    for label, node in left.items():
        other = prefixes.get(label)
        if other is None:
            rest[label] = node
        elif not is_member(other):
            made = make_node(is_member(node), without_prefixes(_steps(node), other))
            if made is not None:
                rest[label] = made
    return rest


ANY = "*"


def _steps(node: Node) -> Node:
    return {label: inner for label, inner in node.items() if label != SELF} if SELF in node else node


def has(left: Node, path: tuple[str, ...]) -> bool:
    """Whether a path is a member."""
    node = left
    for label in path:
        child = node.get(label)
        if child is None:
            return False
        node = child
    return bool(path) and is_member(node)


def set_of_path(path: tuple[str, ...]) -> Node:
    """Returns the set whose only member is `path`."""
    node = LEAF
    for label in reversed(path):
        node = {label: node}
    return node


# Formatting ---------------------------------------------------------------------------------------------------------


def paths(node: Node, prefix: str = "") -> Iterator[str]:
    """Yields the members as strings, such as `.spec.containers[name="c"].image`, in Kubernetes' order.

    All numbers appear as floats, because that is how Kubernetes decodes them from managedFields.
    """
    labels = sorted((label for label in node if label != SELF), key=_order)
    for label in labels:
        if is_member(node[label]):
            yield prefix + render_step(label, as_floats=True)
    for label in labels:
        if node[label]:
            yield from paths(node[label], prefix + render_step(label, as_floats=True))


_KINDS = {"f": 0, "k": 1, "v": 2, "i": 3}


def sort_field_set(node: Node) -> Node:
    """Sorts the steps of a set in Kubernetes' order, at all levels. Returns `node` itself if it is already sorted."""
    made = sort_steps(node)
    for label, inner in node.items():
        ordered = sort_field_set(inner) if inner else inner
        if ordered is not inner:
            if made is node:
                made = dict(node)
            made[label] = ordered
    return made


def sort_steps(node: Node) -> Node:
    """Works like `sort_field_set`, but only on the first level."""
    known = tuple(node)
    labels = _sorted_cached(known) if len(known) <= MAX_CACHED_STEPS else _sorted(known)
    return node if labels == known else {label: node[label] for label in labels}


def _sorted(labels: tuple[str, ...]) -> tuple[str, ...]:
    ordered = sorted(labels)
    if len(ordered) > 1 and ordered[-1][0] != "f":  # field names sort as strings
        ordered.sort(key=_order)
    return tuple(ordered)


_sorted_cached = lru_cache(maxsize=1024)(_sorted)
"""A cached `_sorted`, because most objects of a kind have the same fields."""


def _order(label: str) -> tuple[int, Any]:
    kind, rest = label[0], label[2:]
    if kind in ".f":
        return -(kind == SELF), rest
    value = orjson.loads(rest)
    return _KINDS[kind], [_rank(inner) for inner in value.values()] if kind == "k" else _rank(value)


def _rank(value: Any) -> tuple[int, Any]:
    """Returns a sort key: numbers sort before strings, and strings before other values."""
    if isinstance(value, int | float) and not isinstance(value, bool):
        return 0, value
    return (1, value) if isinstance(value, str) else (2, orjson.dumps(value))


def render_step(label: str, *, as_floats: bool = False) -> str:
    """Formats a step for a message (upstream: PathElement.String). `as_floats` turns 1000000 into 1e+06."""
    kind, rest = label[0], label[2:]
    if kind == "f":
        return f".{rest}"
    if kind == "k":
        pairs = ",".join(f"{key}={_render_value(value, as_floats)}" for key, value in orjson.loads(rest).items())
        return f"[{pairs}]"
    return f"[={_render_value(orjson.loads(rest), as_floats)}]" if kind == "v" else f"[{rest}]"


def _render_value(value: Any, as_floats: bool) -> str:
    if isinstance(value, str):
        return go_quote(value)
    if type(value) in (int, float):
        return go_format(float(value) if as_floats or value >= 2**63 else value)
    return orjson.dumps(value).decode()


def parse_fields(fields: Any, depth: int = 0) -> Node:
    """Validates a field set from a client, and converts its keys to canonical form. Raises ValueError."""
    if not isinstance(fields, dict):
        raise ValueError(f"expected a map of fields, got {type(fields).__name__}")
    if depth > MAX_DEPTH:
        raise ValueError("fields are nested too deeply")
    parsed: Node = {}
    for label, inner in fields.items():
        if label != SELF:
            parsed[_parse_label(label)] = parse_fields(inner, depth + 1)
        elif depth and len(fields) > 1:
            parsed[SELF] = LEAF
    return parsed


def _parse_label(label: str) -> str:
    kind, rest = label[:1], label[2:]
    if label[1:2] != ":" or kind not in _KINDS:
        raise ValueError(f"unknown type of field: {label!r}")
    if kind == "f":
        return label
    if kind == "i":
        return f"i:{int(rest)}"
    value = orjson.loads(rest)
    if kind == "k" and (not isinstance(value, dict) or not value):
        raise ValueError(f"keys of an item are a map: {label!r}")
    return item_label(kind, value)


_LONG_ESCAPES = {r"\b": r"\u0008", r"\f": r"\u000c"}


def item_label(kind: str, value: Any) -> str:
    """Returns the label of a list item, from its keys ("k") or its value ("v"), in JSON as Go's jsoniter writes it."""
    if kind == "k":
        text = "{" + ",".join(f"{orjson.dumps(key).decode()}:{_encode(value[key])}" for key in sorted(value)) + "}"
    else:
        text = _encode(value)
    if "\\" in text:
        text = re.sub(r"\\.", lambda escape: _LONG_ESCAPES.get(escape[0], escape[0]), text)
    return f"{kind}:{text}"


def _encode(value: Any) -> str:
    if not isinstance(value, float):
        return shown_as_json(reencode(value))
    if not value:
        return "0"
    return f"{Decimal(repr(value)).normalize():f}" if 1e-6 <= abs(value) < 1e21 else repr(value)
