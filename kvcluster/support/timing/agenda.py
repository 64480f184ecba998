"""The times at which many objects need attention, so that a tick visits only those that are due."""

from __future__ import annotations

import math
from heapq import heapify, heappop, heappush
from itertools import count


class Agenda[T]:
    """Keeps the earliest time that was asked for each item. It reads no clock."""

    def __init__(self) -> None:
        self._entries: dict[T, tuple[float, int]] = {}
        """The time and a unique number for each item."""
        self._items: dict[int, T] = {}
        self._heap: list[tuple[float, int]] = []
        """The entries, including those of removed items."""
        self._numbers = count()

    def add(self, item: T, due_s: float) -> None:
        """Makes an item due at this time, unless it is due earlier. Infinity means never."""
        if due_s >= self._entries.get(item, (math.inf, 0))[0]:
            return
        self.discard(item)
        entry = self._entries[item] = (due_s, next(self._numbers))
        self._items[entry[1]] = item
        heappush(self._heap, entry)

    def discard(self, item: T) -> None:
        entry = self._entries.pop(item, None)
        if entry is None:
            return
        del self._items[entry[1]]
        if len(self._heap) > 2 * len(self._entries):
            self._heap = list(self._entries.values())
            heapify(self._heap)

    def pop_due(self, now_s: float) -> list[T]:
        """Removes and returns the items whose time has come, the earliest first."""
        due: list[T] = []
        while self._heap and self._heap[0][0] <= now_s:
            number = heappop(self._heap)[1]
            if number in self._items:
                due.append(self._items.pop(number))
                del self._entries[due[-1]]
        return due
