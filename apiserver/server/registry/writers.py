"""Records the authors of recent writes, since objects do not show who deleted them or removed a field.

    set_write_author("ada", "kubectl/v1.37", manager="kubectl-edit")        # every later write of this task has this author

Writes from any other task are attributed to the API server.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextvars import ContextVar
from functools import lru_cache
from typing import NamedTuple

from kvcluster.support.timing.clock import Clock

MAX_KEPT = 20_000
"""The size of one generation of recorded writes.

The current and the previous generation are kept. The history attributes older writes by their managedFields, which is
less exact.
"""
MAX_WRITERS = 1000
"""The distinct authors that share one record each. Further ones only take more memory."""


class WriteAuthor(NamedTuple):
    """The author of a write.

    Attributes:
        user: The username; "" for the API server itself.
        user_agent: The User-Agent header.
        manager: The field manager, if the client has named one.
        subresource: The subresource that was written, such as "status".
    """

    user: str = ""
    user_agent: str = ""
    manager: str = ""
    subresource: str = ""


_find_writer = lru_cache(MAX_WRITERS)(WriteAuthor)  # most writes have the same few authors
_SERVER = WriteAuthor()
_writer: ContextVar[WriteAuthor] = ContextVar("writer", default=_SERVER)


def set_write_author(user: str, user_agent: str, manager: str = "", subresource: str = "") -> None:
    """Sets the author of subsequent writes by this task, and by tasks that it creates."""
    _writer.set(_find_writer(user, user_agent, manager, subresource))


class Writers:
    """The authors and times of the newest writes, by the revision of the store."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._newer: dict[int, tuple[float, WriteAuthor]] = {}
        self._older: dict[int, tuple[float, WriteAuthor]] = {}

    def record(self, revision: int) -> None:
        """Records the author and time of a write."""
        if len(self._newer) >= MAX_KEPT:
            self._older, self._newer = self._newer, {}
        self._newer[revision] = self._clock.now_s(), _writer.get()

    def find(self, revision: int) -> tuple[float, WriteAuthor] | None:
        """Returns the time (seconds since the epoch) and author of a write; None if it is external or too old."""
        return self._newer.get(revision) or self._older.get(revision)

    @property
    def first(self) -> int:
        """The oldest recorded revision; 0 if there is none."""
        return next(iter(self._older or self._newer), 0)

    def writes_after(self, revision: int) -> Iterator[tuple[int, tuple[float, WriteAuthor]]]:
        """Returns the writes after a revision, with their revisions."""
        return (
            write for generation in (self._older, self._newer) for write in generation.items() if write[0] > revision
        )
