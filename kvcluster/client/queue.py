"""A bounded queue of watch events, with backpressure from the reading task to the connection.

`put` always accepts a batch, and returns False once the limit is reached: then the producer must pause (the remote client cancels
the watcher on its stream, the embedded client notifies the watch hub) until `on_drained` is called. So an unread watcher uses at
most the limit plus one batch of memory, and no event is lost.

Only one task may read at a time. After `fail` the reader gets the queued batches, then the error on every further call. After
`close` it gets nothing more.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable

MAX_QUEUED_BYTES = 8 * 1024 * 1024
"""The number of bytes queued for one watcher at which backpressure begins.

It holds five values of the largest default size (1.5 MiB). Further events wait in the server.
"""

MAX_QUEUED_BATCHES = 4096
"""The limit on queued batches, because many small batches use more memory than their payload size suggests.

It is reached before MAX_QUEUED_BYTES if batches average less than 2 KiB.
"""


class WatchQueue[T]:
    """A single-consumer queue of batches. `get` calls `on_drained` when a full queue is half empty again."""

    __slots__ = (
        "_items",
        "_size_bytes",
        "_max_bytes",
        "_max_batches",
        "_is_full",
        "_waiter",
        "_error",
        "_closed",
        "_on_drained",
    )

    def __init__(
        self,
        on_drained: Callable[[], None],
        max_bytes: int = MAX_QUEUED_BYTES,
        max_batches: int = MAX_QUEUED_BATCHES,
    ) -> None:
        self._items: deque[tuple[T, int]] = deque()
        self._size_bytes = 0
        self._max_bytes = max_bytes
        self._max_batches = max_batches
        self._is_full = False
        self._waiter: asyncio.Future[None] | None = None
        self._error: BaseException | None = None
        self._closed = False
        self._on_drained = on_drained

    @property
    def is_full(self) -> bool:
        """Whether the limit was reached, and the reader has not drained the queue enough yet."""
        return self._is_full

    @property
    def is_finished(self) -> bool:
        """Whether the queue has failed or is closed, so that `put` does nothing."""
        return self._closed or self._error is not None

    def put(self, item: T, size_bytes: int) -> bool:
        """Adds a batch. Returns False if the producer must pause until `on_drained`. A no-op after `fail` or `close`."""
        if self.is_finished:
            return True
        # One response of a catch-up can exceed the limit. A reader that already waits for it is not behind.
        is_behind = self._waiter is None or bool(self._items)
        self._items.append((item, size_bytes))
        self._size_bytes += size_bytes
        if is_behind and (self._size_bytes >= self._max_bytes or len(self._items) >= self._max_batches):
            self._is_full = True
        self._wake()
        return not self._is_full

    def fail(self, error: BaseException) -> None:
        """Fails the queue: the reader gets `error` after the queued batches. Later calls have no effect."""
        if self._error is None:
            self._error = error
        self._wake()

    def close(self) -> None:
        """Stops the iteration immediately and drops the queued batches."""
        self._closed = True
        self._items.clear()
        self._size_bytes = 0
        self._is_full = False
        self._wake()

    async def get(self) -> T:
        """Waits for the next batch and returns it.

        Raises StopAsyncIteration after `close`, the error after `fail`, and RuntimeError for a concurrent reader.
        """
        while not self._items:
            if self._closed:
                raise StopAsyncIteration
            if self._error is not None:
                raise self._error
            if self._waiter is not None:
                raise RuntimeError("another task is already reading from this watcher")
            self._waiter = asyncio.get_running_loop().create_future()
            try:
                await self._waiter
            finally:
                self._waiter = None
        item, size_bytes = self._items.popleft()
        self._size_bytes -= size_bytes
        if self._is_full and self._has_drained():
            self._is_full = False
            self._on_drained()
        return item

    def _has_drained(self) -> bool:
        return self._size_bytes <= self._max_bytes // 2 and len(self._items) <= self._max_batches // 2

    def _wake(self) -> None:
        if self._waiter is not None and not self._waiter.done():
            self._waiter.set_result(None)
