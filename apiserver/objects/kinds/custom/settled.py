"""A cache that skips decoding for fields of custom resources that it would not change, such as an unchanged spec.

Every write is pruned and defaulted twice: when the request is decoded, and when the result is read from the store. A
top-level field is "settled" if it was once read from the store and these steps had nothing to change. A field with the
same name and value then skips them, and a stored object whose fields are all settled is served without a copy.

Upstream: none.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, TypeVar

from apiserver.objects.meta import Object, SizedCache, encode, is_reencoded
from apiserver.objects.meta.structural import WHOLE_OBJECT, Schema

T = TypeVar("T")

_PLACEHOLDER = ""
"""Stands in for a settled field during a step. No step changes it, and it keeps a default from filling the field."""


class SettledFields:
    """The settled fields of one CRD version."""

    def __init__(self) -> None:
        self._known: SizedCache[bool] = SizedCache()

    def skip(self, step: Callable[[Object], T], obj: Object) -> T:
        """Calls `step`, which changes the object in place, with the settled fields hidden. Returns the step's result."""
        return self._call_without(step, obj, _encode_fields(obj))

    def learn(self, read: Callable[[Object], None], obj: Object) -> None:
        """Works like `skip` for `read`, which runs all decoding steps. Fields that it leaves unchanged become settled."""
        encoded = _encode_fields(obj)
        self._call_without(read, obj, encoded)
        for name, before in encoded.items():
            if not self._known.get(before) and name in obj and encode({name: obj[name]}) == before:
                self._known.add(before, True, len(before))

    def covers(self, obj: Object, schema: Schema) -> bool:
        """Returns true only if decoding would change nothing in a stored object, apart from its metadata.

        Unlike `learn`, it does not run the steps, so it needs no copy. The fields that it accepts become settled.
        """
        names = [name for name in obj if name not in WHOLE_OBJECT]
        if schema.embedded or names != sorted(names) or any(name not in obj for name in schema.default_names):
            return False
        for name in names:
            field = {name: obj[name]}
            encoded = encode(field)
            if not self._known.get(encoded):
                if not (_has_settled_fields(field, schema) and is_reencoded(encoded, field)):
                    return False
                self._known.add(encoded, True, len(encoded))
        return True

    def _call_without(self, step: Callable[[Object], T], obj: Object, encoded: dict[str, bytes]) -> T:
        settled = {name: obj[name] for name, each in encoded.items() if self._known.get(each)}
        obj.update(dict.fromkeys(settled, _PLACEHOLDER))
        try:
            return step(obj)
        finally:
            obj.update(settled)


def _encode_fields(obj: Object) -> dict[str, bytes]:
    return {name: encode({name: value}) for name, value in obj.items() if type(value) is dict and name != "metadata"}


def _is_settled(value: Any, schema: Schema) -> bool:
    """Returns true only if pruning and defaulting would not change a value. Embedded objects never pass."""
    if type(value) is dict:
        for name in schema.default_names:
            if name not in value:
                return False
        return not schema.embedded and _has_settled_fields(value, schema)
    if type(value) is list:
        if schema.items is None:
            return schema.preserve
        for item in value:
            if type(item) is not str and not _is_settled(item, schema.items):
                return False
    return value is not None or schema.nullable


def _has_settled_fields(value: Object, schema: Schema) -> bool:
    properties, additional = schema.properties, schema.additional
    for name, inner in value.items():
        field = properties.get(name, additional)
        if field is None:
            if schema.has_additional or not schema.preserve:
                return False
        elif type(inner) is not str and not _is_settled(inner, field):
            return False
    return True
