"""Shapes: the merge schemas of server-side apply, which decide which fields can have different owners.

LEAF        one value: a scalar, or an atomic list, map or struct (lists are atomic by default)
STRUCT      fields with names
MAP         arbitrary keys
LIST_MAP    a list whose items are identified by some of their fields
SET         a list whose items are identified by their values
DEDUCED     without a schema: maps are granular, all other values are leaves

A *label* is a serialized path element of a field set, such as `f:spec` or `k:{"name":"c"}`.

Upstream: structured-merge-diff's package schema.
"""

from __future__ import annotations

import threading
from typing import Any

import orjson

from apiserver.objects.meta.apply.field_set import LEAF as LEAF_NODE
from apiserver.objects.meta.apply.field_set import SELF, Node, item_label, sort_steps
from apiserver.objects.meta.result_cache import SizedCache
from apiserver.objects.meta.schema import (
    BOOLEAN,
    DOUBLE,
    INT32,
    INT64,
    INT_OR_STRING,
    QUANTITY,
    RAW,
    STRING,
    Field,
    Type,
)
from apiserver.objects.meta.schema import LIST as LIST_TYPE
from apiserver.objects.meta.schema import MAP as MAP_TYPE
from apiserver.objects.meta.schema import STRUCT as STRUCT_TYPE

LEAF, STRUCT, MAP, LIST_MAP, SET, DEDUCED = range(6)

MAX_LABELS = 4096
"""Maximum number of cached item labels per list.

Names of containers, ports and conditions recur; once the cache is full, further labels are built each time.
"""
MAX_LABEL_CHARS = 256
"""Maximum length of a value whose label is cached. It covers every DNS name, and bounds the memory of the cache."""
MAX_LAYOUTS = 256
"""Maximum number of cached layouts per struct. Objects use few combinations of its fields; further ones are built each time."""
_USUAL_CLASSES: dict[str, type] = {
    STRUCT_TYPE: dict, MAP_TYPE: dict, LIST_TYPE: list, STRING: str, INT32: int, INT64: int, BOOLEAN: bool,
    QUANTITY: str, INT_OR_STRING: str,
}  # fmt: skip


class Shape:
    """The merge schema of a type.

    Attributes:
        kind: LEAF, STRUCT, MAP, LIST_MAP, SET or DEDUCED.
        fields: The shapes of the fields of a struct. An atomic value has `fields` and `item` only for its validation.
        item: The shape of items, and of fields that a STRUCT does not name.
        steps: The label and the shape of each field.
        has_optional_keys: Whether it has a LIST_MAP, at any depth, whose items may lack all keys.
        has_floats: Whether a value can contain a float, at any depth.
        labels: A cache of the labels of items, such as `k:{"name":"c"}`.
        layouts: A cache of `find_layout`.
        fitting: The JSON of the fields that `fits_shape` has accepted.
        usual_class: The Python class of most valid values, or None.
        scalar_class: The same class, unless it is dict or list. All of its values are valid.
    """

    __slots__ = (
        "fields",
        "fitting",
        "has_floats",
        "has_optional_keys",
        "item",
        "keys",
        "key_defaults",
        "kind",
        "labels",
        "layouts",
        "name",
        "scalar_class",
        "steps",
        "type",
        "usual_class",
    )

    def __init__(self, kind: int, type_: Type) -> None:
        self.kind = kind
        self.type = type_
        self.name = type_.name
        self.usual_class = _USUAL_CLASSES.get(type_.kind)
        self.scalar_class = None if self.usual_class in (dict, list) else self.usual_class
        self.fields: dict[str, Shape] = {}
        self.item: Shape | None = None
        self.keys: tuple[str, ...] = ()
        self.key_defaults: dict[str, Any] = {}
        self.has_optional_keys = False
        self.has_floats = True
        self.fitting: SizedCache[bool] = SizedCache()
        self.labels: dict[Any, str] = {}
        self.steps: dict[str, tuple[str, Shape]] = {}
        self.layouts: dict[tuple[str, ...], tuple[Node, list[tuple[str, str, Shape]]]] = {}

    def __repr__(self) -> str:
        return f"Shape({self.kind}, {self.name})"

    def field(self, name: str) -> Shape:
        """Returns the shape of a field of a STRUCT, or of a value in a MAP."""
        declared = self.fields.get(name)
        if declared is not None:
            return declared
        return self.item if self.item is not None else UNKNOWN

    def find_step(self, name: str) -> tuple[str, Shape]:
        """Returns the label and the shape of a field. Caches them in `steps` if the schema names the field."""
        step = f"f:{name}", self.field(name)
        if name in self.fields:
            self.steps[name] = step
        return step

    def find_layout(self, names: tuple[str, ...]) -> tuple[Node, list[tuple[str, str, Shape]]]:
        """Returns what all values of a STRUCT with these fields have in common, such as all variables with a name and a value.

        That is their sorted field set, in which each field is a leaf; and the name, label and shape of each field that can
        have fields below it. The result is cached in `layouts` if the schema names all fields.
        """
        node: Node = {SELF: LEAF_NODE}
        nested = []
        for name in sorted(names):
            label, below = self.steps.get(name) or self.find_step(name)
            node[label] = LEAF_NODE
            if below.kind != LEAF:
                nested.append((name, label, below))
        if len(self.layouts) < MAX_LAYOUTS and self.fields.keys() >= set(names):
            self.layouts[names] = node, nested
        return node, nested

    def label_of(self, item: Any) -> str:
        """Returns the label of an item of a SET or a LIST_MAP."""
        if self.kind == SET:
            if type(item) is str:
                return self.labels.get(item) or self._remember(item, item_label("v", item))
            return item_label("v", item)
        if not isinstance(item, dict):
            return item_label("v", item)  # invalid; it is rejected later
        keys = self.keys
        if len(keys) == 1:
            value = item.get(keys[0])
            if type(value) is str:
                return self.labels.get(value) or self._remember(value, item_label("k", {keys[0]: value}))
        defaults = self.key_defaults
        named = {key: item.get(key, defaults.get(key)) for key in keys if key in item or key in defaults}
        encoded = orjson.dumps(named)
        return self.labels.get(encoded) or self._remember(encoded, item_label("k", named))

    def _remember(self, identity: str | bytes, label: str) -> str:
        if len(self.labels) < MAX_LABELS and len(identity) <= MAX_LABEL_CHARS:
            self.labels[identity] = label
        return label


UNKNOWN = Shape(DEDUCED, Type(RAW, RAW, RAW))

_ShapeCache = dict[tuple[Any, ...], tuple[Shape, Type]]
_shapes: _ShapeCache = {}
"""The cache of the shapes of built-in types, which are never evicted."""
_building = threading.RLock()
"""Keeps the clusters in other threads from a shape that is cached, but not complete yet."""


def shape_of(type_: Type, *, is_custom: bool = False) -> Shape:
    """Returns the shape of an object's type. The shape of a custom resource (`is_custom`) is not cached."""
    with _building:
        if not is_custom:
            return _shape(type_, None, _shapes)
        metadata = type_.fields.get("metadata")
        if metadata is not None:  # metadata is a built-in type, so its shape is cached
            _shape(metadata.type, metadata, _shapes, is_custom=True)
        return _shape(type_, None, {}, is_custom=True)


def _shape(type_: Type, field: Field | None, shapes: _ShapeCache, *, is_custom: bool = False) -> Shape:
    """Builds the shape of a type. New shapes are cached in `shapes`; lookups also use the built-in cache."""
    source = field if field is not None else type_
    list_type, keys = source.list_type, source.list_map_keys
    identity = (id(type_), list_type, keys, is_custom)
    known = shapes.get(identity) or _shapes.get(identity)
    if known is not None:
        return known[0]
    shape = Shape(_kind_of(type_, list_type, is_custom), type_)
    # The shape is cached before its children are built, because they may refer to it. The type is stored, too, so that
    # its id remains unique.
    shapes[identity] = shape, type_
    if type_.kind is STRUCT_TYPE:
        for name, inner in type_.fields.items():
            shape.fields[name] = _shape(inner.type, inner, shapes, is_custom=is_custom)
        if type_.item is not None:
            shape.item = _shape(type_.item, None, shapes, is_custom=is_custom)
        elif not type_.fields and not is_custom:  # in OpenAPI, a Go struct without fields is an arbitrary object
            shape.item = UNKNOWN
    elif type_.item is not None:
        shape.item = _shape(type_.item, None, shapes, is_custom=is_custom)
        shape.keys = tuple(sorted(keys))
        for key in shape.keys:
            field = type_.item.fields.get(key)
            if field is not None and field.default is not None:
                shape.key_defaults[key] = field.default
            elif field is not None and shapes is _shapes and key in (type_.item.present or type_.item.required):
                shape.key_defaults[key] = (
                    "" if field.type.kind == STRING else 0
                )  # openapi-gen makes Go's zero value the default
    children = [*shape.fields.values(), *filter(None, [shape.item])]
    lacks_defaults = shape.kind == LIST_MAP and not shape.key_defaults
    shape.has_optional_keys = lacks_defaults or any(child.has_optional_keys for child in children)
    shape.has_floats = is_custom or type_.kind in (DOUBLE, RAW) or any(child.has_floats for child in children)
    return shape


def _kind_of(type_: Type, list_type: str, is_custom: bool) -> int:
    kind = type_.kind
    if list_type == "atomic" or (type_.is_atomic and list_type != "granular"):
        return LEAF
    if kind is STRUCT_TYPE:
        return STRUCT
    if kind is MAP_TYPE:
        return MAP
    if kind is LIST_TYPE:
        return LIST_MAP if list_type == "map" else SET if list_type == "set" else LEAF
    return DEDUCED if kind is RAW and is_custom else LEAF


# Fields of a new value ------------------------------------------------------------------------------------------------


def field_set_of(shape: Shape, value: Any) -> Node:
    """Returns the field set of a new value, in Kubernetes' order. In that order, `.` is first and fields sort by name."""
    kind = shape.kind
    if kind == LEAF or not value:
        return LEAF_NODE
    if kind in (LIST_MAP, SET):
        return _items_added(shape, value) if type(value) is list else LEAF_NODE
    if type(value) is not dict:
        return LEAF_NODE
    if kind == STRUCT:
        names = tuple(value)
        node, nested = shape.layouts.get(names) or shape.find_layout(names)
        if nested:
            node = node.copy()
            for name, label, below in nested:
                node[label] = field_set_of(below, value[name])
        return node
    node = {SELF: LEAF_NODE}
    item = shape.item if kind == MAP else shape  # everything inside a DEDUCED value is DEDUCED too
    is_leaf = item is None or item.kind == LEAF
    for key in sorted(value):
        node[f"f:{key}"] = LEAF_NODE if is_leaf or item is None else field_set_of(item, value[key])
    return node


def _items_added(shape: Shape, items: list[Any]) -> Node:
    item = shape.item
    node: Node = {SELF: LEAF_NODE}
    for member in items:
        label = shape.label_of(member)  # duplicate items are owned as one value
        node[label] = LEAF_NODE if item is None or label in node else field_set_of(item, member)
    return sort_steps(node) if len(items) > 1 else node
