"""The events of one payload, parsed once for all watchers that receive the same bytes.

`BatchCache` caches bytes → Batch in two generations: when the new one is full it replaces the old one. So memory is bounded, and
recently used batches stay.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

MAX_CACHE_ENTRIES = 2048
"""The cache must span the lag between a worker's first and last watcher. An evicted payload is parsed again."""
MAX_CACHE_BYTES = 8 * 1024 * 1024
"""It is reached first if payloads average more than 4 KiB."""


class Batch:
    """The events of one payload. `pending` counts its deliveries during the current socket read (deliveries.py)."""

    __slots__ = ("first", "last", "count", "revisions", "keys", "write_times_ns", "size_bytes", "pending", "sampled")

    def __init__(
        self, revisions: Sequence[int], keys: Sequence[bytes], write_times_ns: Sequence[int], size_bytes: int = 0
    ) -> None:
        self.revisions = revisions
        self.keys = keys
        self.write_times_ns = write_times_ns
        """The write time of each event, in nanoseconds of the run's clock."""
        self.size_bytes = size_bytes
        self.count = len(revisions)
        is_ascending = self.count == 1 or all(map(int.__lt__, revisions, revisions[1:]))
        self.first = revisions[0] if revisions and is_ascending else 0
        """The first revision, or 0 (older than any) if the batch must take the slow path."""
        self.last = max(revisions) if revisions else 0
        self.pending = 0
        self.sampled: Sequence[int] = ()
        """The revisions whose skew (the time from the first to the last delivery to any watcher) is measured."""


class BatchCache:
    """A bounded cache of parsed batches, keyed by body. `parses` counts the cache misses."""

    def __init__(
        self,
        parse: Callable[[bytes], Batch | None],
        *,
        max_entries: int = MAX_CACHE_ENTRIES,
        max_bytes: int = MAX_CACHE_BYTES,
    ) -> None:
        self.parses = 0
        self._parse = parse
        self._max_entries = max_entries
        self._max_bytes = max_bytes
        self._young: dict[bytes, Batch] = {}
        self._old: dict[bytes, Batch] = {}
        self._young_bytes = 0

    def find(self, body: bytes) -> Batch | None:
        """Returns the body's Batch, parsing it on a cache miss.

        Returns None if the body holds anything but events; the caller then decodes the whole payload.
        """
        batch = self._young.get(body)
        if batch is None:
            batch = self._old.get(body)
            if batch is None:
                self.parses += 1
                batch = self._parse(body)
                if batch is None:
                    return None
            self._insert(body, batch)
        return batch

    def _insert(self, body: bytes, batch: Batch) -> None:
        if len(self._young) >= self._max_entries or self._young_bytes > self._max_bytes:
            self._old = self._young
            self._young = {}
            self._young_bytes = 0
        self._young[body] = batch
        self._young_bytes += len(body)
