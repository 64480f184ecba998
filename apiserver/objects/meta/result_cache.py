"""A cache of results that are computed from a JSON value, such as the spec that all pods of a workload share."""

from __future__ import annotations

from collections.abc import Hashable
from typing import Any, Generic, TypeVar

import orjson

from apiserver.objects.meta.codec import trim

T = TypeVar("T")

MAX_ENTRIES = 512
MAX_BYTES = 8192
"""The size of the largest cached value, as JSON. Larger values rarely recur."""


class ResultCache(Generic[T]):
    """Results by key. The cache is cleared when it is full."""

    __slots__ = ("_found",)

    def __init__(self) -> None:
        self._found: dict[tuple[Hashable, bytes], T] = {}

    def __len__(self) -> int:
        return len(self._found)

    def key_of(self, scope: Hashable, value: Any) -> tuple[Hashable, bytes] | None:
        """The key for a value; None if it cannot be cached. scope: distinguishes different results for the same value."""
        try:
            text = orjson.dumps(value)
        except TypeError:  # a number or depth that orjson does not support
            return None
        return (scope, text) if len(text) <= MAX_BYTES else None

    def find(self, key: tuple[Hashable, bytes] | None) -> T | None:
        return None if key is None else self._found.get(key)

    def keep(self, key: tuple[Hashable, bytes] | None, found: T) -> T:
        if key is not None:
            if len(self._found) >= MAX_ENTRIES:
                self._found.clear()
            scope, text = key
            self._found[scope, trim(text)] = found
        return found
