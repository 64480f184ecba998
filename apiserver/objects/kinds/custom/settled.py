"""Skips the fields of a custom resource that decoding would not change, such as the spec in a write of the status.

Every write is pruned and defaulted twice: when the request is decoded, and when the result is read from the store. A top-level
field is settled if it was read from the store once and came out unchanged. Equal fields need none of these steps again.

Upstream: none.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, TypeVar

from apiserver.objects.meta import Object, encode, remember

T = TypeVar("T")

_PLACEHOLDER = ""
"""A value that no step changes. It keeps the position of a field, which a default would take otherwise."""


class SettledFields:
    """The settled fields of one CRD version."""

    def __init__(self) -> None:
        self._known: dict[int, None] = {}

    def skip(self, step: Callable[[Object], T], obj: Object) -> T:
        """Calls a step that changes the object in place, without the settled fields. Returns its result."""
        return self._call_without(step, obj, _fingerprints(obj))

    def learn(self, read: Callable[[Object], None], obj: Object) -> None:
        """Works like `skip` for `read`, which does all steps. The fields that it leaves unchanged become settled."""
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
