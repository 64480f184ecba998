"""A cache that skips decoding for fields of custom resources that it would not change, such as an unchanged spec.

Every write is pruned and defaulted twice: when the request is decoded, and when the result is read from the store. A
top-level field is "settled" if it was once read from the store and these steps left it unchanged. A field with the same
name and value then skips them.

Upstream: none.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, TypeVar

from apiserver.objects.meta import Object, encode, remember

T = TypeVar("T")

_PLACEHOLDER = ""
"""Stands in for a settled field during a step. No step changes it, and it keeps a default from filling the field."""


class SettledFields:
    """The settled fields of one CRD version."""

    def __init__(self) -> None:
        self._known: dict[int, None] = {}

    def skip(self, step: Callable[[Object], T], obj: Object) -> T:
        """Calls `step`, which changes the object in place, with the settled fields hidden. Returns the step's result."""
        return self._call_without(step, obj, _fingerprints(obj))

    def learn(self, read: Callable[[Object], None], obj: Object) -> None:
        """Works like `skip` for `read`, which runs all decoding steps. Fields that it leaves unchanged become settled."""
        fingerprints = _fingerprints(obj)
        self._call_without(read, obj, fingerprints)
        for name, before in fingerprints.items():
            if before not in self._known and name in obj and _fingerprint(name, obj[name]) == before:
                remember(self._known, before, None)

    def _call_without(self, step: Callable[[Object], T], obj: Object, fingerprints: dict[str, int]) -> T:
        settled = {name: obj[name] for name, each in fingerprints.items() if each in self._known}
        obj.update(dict.fromkeys(settled, _PLACEHOLDER))
        try:
            return step(obj)
        finally:
            obj.update(settled)


def _fingerprint(name: str, value: Any) -> int:
    return hash((name, encode(value)))


def _fingerprints(obj: Object) -> dict[str, int]:
    return {
        name: _fingerprint(name, value) for name, value in obj.items() if type(value) is dict and name != "metadata"
    }
