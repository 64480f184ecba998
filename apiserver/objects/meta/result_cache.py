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
MAX_CACHE_BYTES, ENTRY_BYTES = 8 * 2**20, 160
"""The memory of a SizedCache, and what each entry takes besides its JSON."""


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


class SizedCache(dict[Hashable, T]):
    """A cache whose keys contain whole JSON values, so that no two values can be confused. It is cleared when it is full."""

    def __init__(self) -> None:
        super().__init__()
        self._size_bytes = 0

    def add(self, key: Hashable, result: T, key_bytes: int) -> None:
        """Adds a result. `key_bytes` is the length of the JSON in its key."""
        size_bytes = key_bytes + ENTRY_BYTES
        if self._size_bytes + size_bytes > MAX_CACHE_BYTES:
            self.clear()
            self._size_bytes = 0
        self._size_bytes += size_bytes
        self[key] = result


def remember(results: dict[int, T], fingerprint: int, result: T, limit: int = MAX_FINGERPRINTS) -> None:
    """Adds a result to a table that is keyed by the hashes of JSON values. Clears the table when it is full."""
    if len(results) >= limit:
        results.clear()
    results[fingerprint] = result
