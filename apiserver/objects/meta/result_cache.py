"""Caches of results that are computed from a JSON value, such as the spec that all pods of a workload share."""

from __future__ import annotations

from collections.abc import Hashable
from typing import Any, Generic, TypeVar

import orjson

from apiserver.objects.meta.codec import trim

T = TypeVar("T")

MAX_ENTRIES = 512
MAX_BYTES = 8192
"""The size of the largest cached value, as JSON. Larger values rarely recur."""
MAX_FINGERPRINTS = 20_000


class ResultCache(Generic[T]):
    """A bounded cache of results, keyed by JSON value. It is cleared when it is full."""

    __slots__ = ("_results",)

    def __init__(self) -> None:
        self._results: dict[tuple[Hashable, bytes], T] = {}

    def __len__(self) -> int:
        return len(self._results)

    def key_of(self, scope: Hashable, value: Any) -> tuple[Hashable, bytes] | None:
        """Returns the cache key, or None if the value cannot be cached. `scope` separates results for the same value."""
        try:
            encoded = orjson.dumps(value)
        except TypeError:  # a number or depth that orjson does not support
            return None
        return (scope, encoded) if len(encoded) <= MAX_BYTES else None

    def find(self, key: tuple[Hashable, bytes] | None) -> T | None:
        return None if key is None else self._results.get(key)

    def keep(self, key: tuple[Hashable, bytes] | None, result: T) -> T:
        if key is not None:
            if len(self._results) >= MAX_ENTRIES:
                self._results.clear()
            scope, encoded = key
            self._results[scope, trim(encoded)] = result
        return result


def remember(results: dict[int, T], fingerprint: int, result: T, limit: int = MAX_FINGERPRINTS) -> None:
    """Adds a result to a table that is keyed by the hashes of JSON values. Clears the table when it is full."""
    if len(results) >= limit:
        results.clear()
    results[fingerprint] = result
