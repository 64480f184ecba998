"""Go's zero values: the fields that the JSON of a built-in object has even if nobody has set them.

kube-apiserver decodes an object into Go structs, and encodes those. A field is then written unless it is empty and has
the tag `omitempty`, which has no effect on structs, times and quantities. The decoder (typed.py) adds these fields. The
functions here add them to objects that the server has built or changed. They do not change their arguments, and their
results share all complete subtrees with them.

Go also writes the keys of a map in sorted order, which a client in Python sees. The same functions sort them.

    with_zero_values({"name": "c"}, find_type("core.v1.Container"))        # {"name": "c", "resources": {}}

Upstream: encoding/json, and the generated protobuf code of k8s.io/api.
"""

from __future__ import annotations

from functools import cache
from typing import Any, NamedTuple

from apiserver.objects.meta.objects import Object
from apiserver.objects.meta.schema import LIST, MAP, STRUCT, Type

_NOTHING: Object = {}


class _Plan(NamedTuple):
    """The places in a struct that can lack a zero value, or have an unsorted map. Other fields are not visited.

    Attributes:
        nested: For each field that contains such a struct: its plan, and whether the field is a STRUCT, LIST or MAP.
        maps: The fields that are maps.
        collections: The lists and maps that are always present.
        present: The fields that are always present.
        visited: The names in `nested`, `maps` and `collections`. A struct with all of `present` and none of these is
            complete.
    """

    type: Type
    nested: dict[str, tuple[_Plan, str]]
    maps: tuple[str, ...]
    collections: tuple[str, ...]
    present: frozenset[str]
    visited: frozenset[str]


def with_zero_values(obj: Object, type_: Type, known: Object | None = None, *, sorts_maps: bool = True) -> Object:
    """Returns the object with all fields that Go writes. A custom resource has no such fields.

    Top-level fields that it shares with `known`, a stored object, are skipped. Without `sorts_maps` it is faster, for an
    object whose maps are sorted in a later step.
    """
    plan = _find_plan(type_, sorts_maps) if type_.present else None
    return obj if plan is None else _complete(obj, plan, False, known or _NOTHING)


def after_protobuf(obj: Object, type_: Type, known: Object | None = None) -> Object:
    """Returns the object as it is read back from protobuf: with its zero values, and null for an empty list or map.

    Top-level fields that it shares with `known`, an earlier result, are skipped.
    """
    plan = _find_plan(type_, True) if type_.present else None
    return obj if plan is None else _complete(obj, plan, True, known or _NOTHING)


def _complete(obj: Object, plan: _Plan, drops_empty: bool, known: Object) -> Object:
    type_, nested, maps, collections, _, _ = plan
    result = obj
    for name in obj:
        if name in nested and (value := obj[name]) is not None and value is not known.get(name):
            inner, kind = nested[name]
            completed: Any = value
            _, _, _, _, present, visited = inner  # hot path: most structs need no call
            if kind is STRUCT:
                if not visited.isdisjoint(value) or (present and not present <= value.keys()):
                    completed = _complete(value, inner, drops_empty, _NOTHING)
            else:
                for key, item in enumerate(value) if kind is LIST else value.items():
                    if visited.isdisjoint(item) and (not present or present <= item.keys()):
                        continue
                    if (completed_item := _complete(item, inner, drops_empty, _NOTHING)) is not item:
                        completed = completed.copy() if completed is value else completed
                        completed[key] = completed_item
            if completed is not value:
                result = {**result, name: completed}
    for name in maps:
        if (value := result.get(name)) and len(value) > 1 and (keys := sorted(value)) != list(value):
            result = {**result, name: {key: value[key] for key in keys}}
    for name in type_.present:
        if name not in obj:
            result = {**result, name: type_.zero_of(name)}
    if drops_empty:
        for name in collections:
            if not result[name] and result[name] is not None:
                result = {**result, name: None}
    return result


@cache
def _find_plan(type_: Type, sorts_maps: bool) -> _Plan | None:
    """Returns the plan of a struct, or None if neither it nor any struct in it has a map or a field that is always present."""
    nested = {}
    recursive = []
    for name, field in type_.fields.items():
        inner = field.type.item or field.type
        if inner is type_:  # the only recursive type is the schema in a CRD
            recursive.append(name)
        elif inner.kind is STRUCT and (plan := _find_plan(inner, sorts_maps)) is not None:
            nested[name] = plan, field.type.kind
    collections = tuple(name for name in type_.present if type_.fields[name].type.kind in (LIST, MAP))
    maps = tuple(name for name, field in type_.fields.items() if sorts_maps and field.type.kind is MAP)
    if not nested and not maps and not type_.present:
        return None
    visited = frozenset((*nested, *recursive, *maps, *collections))
    plan = _Plan(type_, nested, maps, collections, frozenset(type_.present), visited)
    for name in recursive:
        nested[name] = plan, type_.fields[name].type.kind
    return plan
