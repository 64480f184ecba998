"""A cache of custom resource fields for which decoding is a no-op and can be skipped, such as an unchanged spec.

Every write is pruned and defaulted twice: when the request is decoded, and when the result is read from the store. A
top-level field is "settled" if it was once read from the store and these steps had nothing to change. A field with the
same name and value then skips them, and a stored object whose fields are all settled is served without a copy.

Upstream: none.
"""

from __future__ import annotations

from collections.abc import Callable

from apiserver.objects.kinds.custom.conforming import ConformingFields
from apiserver.objects.meta import Object, SizedCache, encode, may_have_whole_floats
from apiserver.objects.meta.structural import WHOLE_OBJECT

_PLACEHOLDER = ""
"""Stands in for a settled field during a step. No step changes it, and it keeps a default from filling the field."""


class SettledFields:
    """The settled fields of one CRD version."""

    def __init__(self) -> None:
        self._known: SizedCache[bool] = SizedCache()

    def skip[T](self, step: Callable[[Object], T], obj: Object) -> T:
        """Calls `step`, which changes the object in place, with the settled fields hidden. Returns the step's result."""
        return self._call_without(step, obj, _encode_fields(obj))

    def learn(self, read: Callable[[Object], None], obj: Object) -> None:
        """Works like `skip` for `read`, which runs all decoding steps. Fields that it leaves unchanged become settled."""
        encoded = _encode_fields(obj)
        self._call_without(read, obj, encoded)
        for name, before in encoded.items():
            if not self._known.get(before) and name in obj and encode({name: obj[name]}) == before:
                self._known.add(before, True, len(before))

    def covers(self, obj: Object, conforming: ConformingFields) -> bool:
        """Returns whether the fields of an object are sorted, and all but its metadata are settled.

        Unlike `learn`, it does not run the steps, so it needs no copy. Canonical fields that conform become settled.
        """
        names = [name for name in obj if name not in WHOLE_OBJECT]
        for name in names:
            encoded = encode({name: obj[name]})
            if not self._known.get(encoded):
                if not conforming.is_known(encoded) or may_have_whole_floats(encoded):
                    return False
                self._known.add(encoded, True, len(encoded))
        return names == sorted(names)

    def _call_without[T](self, step: Callable[[Object], T], obj: Object, encoded: dict[str, bytes]) -> T:
        settled = {name: obj[name] for name, encoding in encoded.items() if self._known.get(encoding)}
        obj.update(dict.fromkeys(settled, _PLACEHOLDER))
        try:
            return step(obj)
        finally:
            obj.update(settled)


def _encode_fields(obj: Object) -> dict[str, bytes]:
    return {name: encode({name: value}) for name, value in obj.items() if type(value) is dict and name != "metadata"}
