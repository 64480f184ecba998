"""Holds back writes while a member's disk has little room.

An entry cannot be taken back once it is proposed. If a burst of writes did not fit on the disk, the member could neither raise
the alarm NOSPACE nor log a delete. So the burst is proposed in parts, and the alarm rejects the rest.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from typing import NamedTuple

from kvcluster.member.proposals import Done, Proposals


class HeldWrite(NamedTuple):
    """A write of `size_bytes`. Either `retry` proposes it, or `done` gets its error."""

    size_bytes: int
    retry: Callable[[], object]
    done: Done
    deadline_tick: int


class DiskQueue:
    """The writes that wait for pending proposals to reach the disk.

    Attributes:
        room_bytes: Set by the driver. The limit on the size of the pending proposals, or None. One is always allowed.
        held: The writes, oldest first. The member appends to it, and counts them toward `max_pending_requests`.
    """

    __slots__ = ("room_bytes", "held", "_proposals")

    def __init__(self, proposals: Proposals) -> None:
        self.room_bytes: int | None = None
        self.held: deque[HeldWrite] = deque()
        self._proposals = proposals

    def is_full_for(self, size_bytes: int) -> bool:
        """Returns whether a write must wait. It takes the pending proposals to be as large, which saves counting their bytes."""
        return self.room_bytes is not None and len(self._proposals.waiting) * size_bytes > self.room_bytes

    def release(self) -> None:
        """Retries the oldest writes, as far as there is room."""
        while self.held and not self.is_full_for(self.held[0].size_bytes):
            self.held.popleft().retry()

    def expire(self, now_tick: int) -> list[Done]:
        """Removes the writes whose deadline has passed, and returns their callbacks."""
        expired = []
        while self.held and self.held[0].deadline_tick <= now_tick:
            expired.append(self.held.popleft().done)
        return expired

    def pop_all(self) -> list[Done]:
        """Removes all writes, and returns their callbacks."""
        dones = [write.done for write in self.held]
        self.held.clear()
        return dones
