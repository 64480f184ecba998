"""Semantic equality: two quantities with the same value are equal, and so are an empty list and null.

Upstream compares an update with the stored object in this way. Here the stored object gets the spelling of the new one,
so that the hooks of a kind can compare them with `==`.

Upstream: apimachinery pkg/api/equality.
"""

from __future__ import annotations

from typing import Any

from apiserver.objects.meta.objects import Object
from apiserver.objects.meta.schema import LIST, MAP, QUANTITY, STRUCT, Type
from apiserver.objects.meta.values.quantity import equal_quantities


def spelled_like(old: Object, new: Object, type_: Type) -> Object:
    """Returns `old` with the values of `new` that are semantically equal, except in metadata and status.

    It does not change its arguments, and usually returns `old` itself.
    """
    result = old
    for name, value in new.items():
        before = old.get(name, value)
        if before is value or name in ("metadata", "status") or name not in type_.fields:
            continue
        if (spelled := _spell(before, value, type_.fields[name].type)) is not before:
            result = {**result, name: spelled}
    return result


def _spell(old: Any, new: Any, type_: Type) -> Any:
    kind = type_.kind
    if old == new or new is None:
        return old
    if old is None:
        return new if (kind is LIST or kind is MAP) and not new else old
    if kind is QUANTITY:
        return new if equal_quantities(old, new) else old
    if kind is not STRUCT and kind is not LIST and kind is not MAP:
        return old
    result = old
    for key in range(min(len(old), len(new))) if kind is LIST else old.keys() & new.keys():
        if old[key] != new[key]:
            spelled = _spell(old[key], new[key], type_.item or type_.fields[str(key)].type)
            if spelled is not old[key]:
                result = result.copy() if result is old else result
                result[key] = spelled
    return result
