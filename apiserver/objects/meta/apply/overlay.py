"""Merges fields into an object like server-side apply, but without owners, for mutating admission policies.

Upstream: apiserver/pkg/admission/plugin/policy/mutating/patch/smd.go.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from apiserver.objects.meta.apply.apply_merge import find_schema_errors, format_errors, merge
from apiserver.objects.meta.apply.shape import LEAF, Shape


def overlay(shape: Shape, obj: dict[str, Any], fields: dict[str, Any]) -> dict[str, Any]:
    """Returns the object with these fields merged in. The result may share values with both arguments.

    Raises ValueError for unknown fields, and for atomic lists, maps and structs, which would be replaced completely.
    """
    problems = find_schema_errors(shape, fields)
    if problems:
        raise ValueError(f"failed to convert patch object to typed object: {format_errors(problems)}")
    atomics = list(_find_atomics(shape, fields, ""))
    if atomics:
        why = f"may not mutate atomic arrays, maps or structs: {', '.join(atomics)}"
        raise ValueError(f"invalid ApplyConfiguration: {why}")
    return merge(shape, obj, fields)


def _find_atomics(shape: Shape, value: Any, path: str) -> Iterator[str]:
    if not isinstance(value, dict | list):
        return
    if shape.kind == LEAF:
        yield path
    elif isinstance(value, dict):
        for name, inner in value.items():
            yield from _find_atomics(shape.field(name), inner, f"{path}.{name}")
    elif shape.item is not None:
        for index, inner in enumerate(value):
            yield from _find_atomics(shape.item, inner, f"{path}[{index}]")
