"""The sliding window of append messages that were sent to a member and are not acknowledged yet.

Each message is represented by the index of its last entry. Acknowledgments are cumulative, so the window is a queue. Its limit
prevents a slow member from filling the leader's memory and the network with copies of the log (messages ×
Config.max_message_size_bytes). Upstream: tracker/inflights.go.
"""

from __future__ import annotations

from collections import deque


class Inflights:
    """A window of at most `limit` messages. Invariant: the indexes increase strictly."""

    __slots__ = ("_last_indexes", "limit")

    def __init__(self, limit: int) -> None:
        self.limit = limit
        self._last_indexes: deque[int] = deque()

    def __len__(self) -> int:
        return len(self._last_indexes)

    @property
    def is_full(self) -> bool:
        return len(self._last_indexes) >= self.limit

    def add(self, last_index: int) -> None:
        """Adds a message that was just sent. Raises ValueError if the window is full: check `is_full` first."""
        if self.is_full:
            raise ValueError("the window is full")
        self._last_indexes.append(last_index)

    def free_to(self, index: int) -> None:
        """Removes every message whose last entry is at or below `index`."""
        window = self._last_indexes
        while window and window[0] <= index:
            window.popleft()

    def clear(self) -> None:
        self._last_indexes.clear()

    def check_invariants(self) -> None:
        indexes = list(self._last_indexes)
        assert len(indexes) <= self.limit
        assert all(a < b for a, b in zip(indexes, indexes[1:], strict=False))
