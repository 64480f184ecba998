"""Compares JSON values field by field."""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from typing import Any, NamedTuple

ABSENT = "(absent)"


class FieldDifference(NamedTuple):
    path: str
    real: Any
    ours: Any

    def __str__(self) -> str:
        return f"{self.path}: real {json.dumps(self.real)}, ours {json.dumps(self.ours)}"


def differing_fields(real: Any, ours: Any, path: str = "") -> Iterator[FieldDifference]:
    """Yields the innermost fields that differ. Lists of different lengths differ as a whole."""
    if isinstance(real, dict) and isinstance(ours, dict):
        for key in sorted(real.keys() | ours.keys()):
            yield from differing_fields(real.get(key, ABSENT), ours.get(key, ABSENT), f"{path}.{key}")
    elif isinstance(real, list) and isinstance(ours, list) and len(real) == len(ours):
        for at, pair in enumerate(zip(real, ours, strict=True)):
            yield from differing_fields(*pair, f"{path}[{at}]")
    elif real != ours or isinstance(real, bool) != isinstance(ours, bool):
        yield FieldDifference(path, real, ours)


def key_orders(value: Any, path: str = "") -> Iterator[tuple[str, list[str]]]:
    """Yields the path and the keys, in their order, of each JSON object with several keys."""
    if isinstance(value, dict):
        if len(value) > 1:
            yield path, list(value)
        for key, inner in value.items():
            yield from key_orders(inner, f"{path}.{key}")
    elif isinstance(value, list):
        for at, inner in enumerate(value):
            yield from key_orders(inner, f"{path}[{at}]")


def differing_orders(real: Mapping[str, list[str]], ours: Mapping[str, list[str]]) -> Iterator[FieldDifference]:
    """Yields the JSON objects that have the same keys in another order. The arguments are results of `key_orders`."""
    for path, keys in real.items():
        if path in ours and keys != ours[path] and sorted(keys) == sorted(ours[path]):
            yield FieldDifference(path, keys, ours[path])


def merge_patch(old: Any, new: Any) -> Any:
    """Returns the JSON merge patch that turns `old` into `new`."""
    if not isinstance(old, dict) or not isinstance(new, dict):
        return new
    changed = {key: merge_patch(old.get(key), value) for key, value in new.items() if repr(old.get(key)) != repr(value)}
    return changed | {key: None for key in old if key not in new}
