"""The response that an unsynced watcher is collecting, and the memory that such responses take.

etcd reads a watcher's whole catch-up at once, and sends up to 1,000 revisions in one response, whatever their size. The hub reads
the history in bounded steps. So it collects the events of several steps, and delivers them together.

Upstream: eventBatch in server/storage/mvcc/watcher_group.go.
"""

from __future__ import annotations

from collections.abc import Iterable

from kvcluster.steps import STEP_BYTES


class PartialResponse:
    """The events that were read for one watcher, and are not delivered yet.

    Attributes:
        start: The first revision that was read. The watcher returns to it if the response is dropped.
        store_revision: The store's revision when the first step was read. The response is complete when it gets there.
        chunks: The encoded events. Watchers that were served in the same step share them.
        count: The number of events.
        revisions: The number of revisions with a key in the watcher's range, even if a filter has dropped their events.
        size_bytes: The size of the chunks.
    """

    __slots__ = ("start", "store_revision", "chunks", "count", "revisions", "size_bytes")

    def __init__(self, start: int, store_revision: int) -> None:
        self.start = start
        self.store_revision = store_revision
        self.chunks: list[bytes] = []
        self.count = 0
        self.revisions = 0
        self.size_bytes = 0

    @property
    def is_small(self) -> bool:
        """Whether it may be kept while its receiver is full."""
        return self.size_bytes < STEP_BYTES

    def add(self, chunks: tuple[bytes, ...], count: int, revisions: int) -> None:
        self.chunks += chunks
        self.count += count
        self.revisions += revisions
        self.size_bytes += sum(map(len, chunks))


class SharedChunks:
    """Counts the memory of chunks that have several owners. `size_bytes` includes each chunk once."""

    __slots__ = ("size_bytes", "_owners")

    def __init__(self) -> None:
        self.size_bytes = 0
        # The number of owners by the chunk's identity, because hashing would read its bytes.
        self._owners: dict[int, int] = {}

    def add(self, chunks: Iterable[bytes]) -> None:
        """Adds an owner of the chunks. The owner must keep them until it calls `remove`."""
        for chunk in chunks:
            owners = self._owners.get(id(chunk), 0)
            self._owners[id(chunk)] = owners + 1
            if not owners:
                self.size_bytes += len(chunk)

    def remove(self, chunks: Iterable[bytes]) -> None:
        for chunk in chunks:
            owners = self._owners.pop(id(chunk)) - 1
            if owners:
                self._owners[id(chunk)] = owners
            else:
                self.size_bytes -= len(chunk)
