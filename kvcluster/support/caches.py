"""The eviction rule of bounded caches that a load can cycle through, such as the tokens of all pods.

If a full cache dropped its oldest entry, or all entries, then a cycle that is just longer than the cache would lose each entry
before its next use. So a full cache drops entries of all ages, and its hit rate falls gradually as the cycle grows.

`functools.lru_cache` has that cliff. It is the right choice where a miss costs little beside the rest of the operation.
"""

from __future__ import annotations

from collections.abc import Iterable

EVICT_ONE_IN = 4
"""A full cache drops every fourth entry. A cycle that is a tenth longer than the cache then still finds most of its entries."""


def choose_evicted[K](keys: Iterable[K]) -> list[K]:
    """Returns the keys that a full cache drops. `keys` are those of the cache, the oldest first, which is always dropped."""
    return list(keys)[::EVICT_ONE_IN]


def make_room[K, V](cache: dict[K, V], max_entries: int) -> None:
    """Drops some entries if the cache has `max_entries`. Call it before adding an entry."""
    if len(cache) < max_entries:
        return
    for key in choose_evicted(cache):
        cache.pop(key, None)  # the servers of a process share some caches between their threads
