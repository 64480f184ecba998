"""The data of a snapshot that is still arriving: the queue between the peer transport and the member's decoder."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterator


class IncomingSnapshot:
    """The `data` of a snapshot whose message is delivered before its chunks. Each chunk can be taken once.

    Args:
        size_bytes: The size of all chunks.
        acknowledge: Called for each chunk that has left the queue, so that the sender can send another one.

    Attributes:
        missing_bytes: The size of the chunks that have not arrived. Read only.
        is_discarded: Whether the transport or the member has given up the snapshot. Read only.
    """

    def __init__(self, size_bytes: int, acknowledge: Callable[[], object]) -> None:
        self.size_bytes = size_bytes
        self.missing_bytes = size_bytes
        self.is_discarded = False
        self._acknowledge = acknowledge
        self._queue: deque[bytes] = deque()

    def add(self, chunk: bytes) -> None:
        """Queues the next chunk. Raises ValueError if it exceeds the size of the snapshot."""
        if len(chunk) > self.missing_bytes:
            raise ValueError(f"a snapshot has more than the {self.size_bytes} bytes that were announced")
        self.missing_bytes -= len(chunk)
        if self.is_discarded:
            self._acknowledge()
        else:
            self._queue.append(chunk)

    def take_chunks(self) -> Iterator[bytes | None]:
        """Removes and yields the chunks. Yields None whenever the next chunk has not arrived."""
        while self._queue or self.missing_bytes:
            if self._queue:
                self._acknowledge()
                yield self._queue.popleft()
            else:
                yield None

    def chunks(self) -> Iterator[bytes]:
        """Raises RuntimeError, because the data is not kept. The member replaces this object before Raft stores the snapshot."""
        raise RuntimeError("an incoming snapshot cannot be read from its start")

    def discard(self) -> None:
        """Drops the queued chunks, and all later ones."""
        self.is_discarded = True
        while self._queue:
            self._queue.popleft()
            self._acknowledge()
