"""Backpressure for unary calls: counts the responses that wait for their clients, and decides which work has to wait.

A stream can pause between two messages. A unary response is one message, so it can only be delayed before it is built.

    backlog of a connection    at its limit            its large reads wait
                               at twice its limit      all of its new unary calls wait
    backlog of the server      at half of its limit    a large read waits until its connection has no backlog
                               at its limit            all large reads wait, and so do small reads on a connection
                                                       with a backlog

A response counts until its last byte is sent, but only up to a part of each limit. So one huge response that is read slowly,
or never, delays no other call. docs/decisions/0050-backpressure.md has the reasons.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

MAX_SERVER_BYTES: Final = 512 * 1024 * 1024
"""The default limit for all connections together: eight times that of one connection (WireLimits.max_queued_bytes)."""
OVERRUN_FACTOR: Final = 16
"""At this multiple of its limit, 1 GiB by default, a connection drops further responses.

Only writes that were proposed together can reach it: the size of their responses is not known before they are applied.
"""
MIN_RESERVATIONS: Final = 8
"""A connection has room for this many reservations of any size, so that its writes still share a round of Raft."""


class ServerBacklog:
    """The unsent unary responses of all connections of a server."""

    __slots__ = ("limit_bytes", "size_bytes", "waiting")

    def __init__(self, limit_bytes: int = MAX_SERVER_BYTES) -> None:
        self.limit_bytes = limit_bytes
        self.size_bytes = 0
        self.waiting: dict[Backlog, list[Callable[[], object]]] = {}
        """The callbacks of `Backlog.wait_for_room`, by connection."""


class Backlog:
    """The unsent unary responses of one connection.

    Args:
        server: The backlog of the server, to which this one contributes.
        limit_bytes: The size at which the connection's large reads wait.
    """

    __slots__ = ("accepts_calls", "server_bytes", "_limit_bytes", "_server", "_size_bytes")

    def __init__(self, server: ServerBacklog, limit_bytes: int) -> None:
        self.accepts_calls = True
        """Whether new unary calls may start. It is no property, because every request reads it."""
        self.server_bytes = 0
        """The part of the server's backlog that belongs to this connection."""
        self._server = server
        self._limit_bytes = limit_bytes
        self._size_bytes = 0

    @property
    def is_overrun(self) -> bool:
        """Whether further responses must be dropped (OVERRUN_FACTOR)."""
        return self._size_bytes >= OVERRUN_FACTOR * self._limit_bytes

    def has_room(self, is_large: bool) -> bool:
        """Returns whether a read may start. `is_large` is False for a read of a few keys."""
        server = self._server
        if not self._size_bytes:
            return not is_large or server.size_bytes < server.limit_bytes
        if is_large:
            return self._size_bytes < self._limit_bytes and server.size_bytes < server.limit_bytes // 2
        return self.accepts_calls and server.size_bytes < server.limit_bytes

    def wait_for_room(self, callback: Callable[[], object]) -> None:
        """Calls `callback` once, when `has_room` may have changed. The callback must only schedule work."""
        self._server.waiting.setdefault(self, []).append(callback)

    def add(self, response_bytes: int) -> None:
        """Counts a response that could not be sent at once."""
        self._count(response_bytes, 1)

    def remove(self, response_bytes: int) -> None:
        """Stops counting a response that was sent or dropped, and notifies the work that waits for room."""
        server = self._server
        before_bytes = server.size_bytes
        self._count(response_bytes, -1)
        callbacks = server.waiting.pop(self, [])
        for threshold_bytes in (server.limit_bytes // 2, server.limit_bytes):
            if server.size_bytes < threshold_bytes <= before_bytes:
                for others in server.waiting.values():
                    callbacks += others
                server.waiting.clear()
        for callback in callbacks:
            callback()

    def reserve(self, estimated_bytes: int) -> None:
        """Counts a response that does not exist yet. It takes no memory, so the server's backlog leaves it out."""
        self._resize(min(estimated_bytes, self._limit_bytes // MIN_RESERVATIONS))

    def release(self, estimated_bytes: int) -> None:
        """Ends a reservation, and notifies the work that waits for room."""
        self._resize(-min(estimated_bytes, self._limit_bytes // MIN_RESERVATIONS))
        for callback in self._server.waiting.pop(self, []):
            callback()

    def _count(self, response_bytes: int, sign: int) -> None:
        # In both backlogs, one response counts for at most half of the size at which reads begin to wait.
        self._resize(sign * min(response_bytes, self._limit_bytes // 2))
        change_bytes = sign * min(response_bytes, self._server.limit_bytes // 4)
        self.server_bytes += change_bytes
        self._server.size_bytes += change_bytes

    def _resize(self, change_bytes: int) -> None:
        self._size_bytes += change_bytes
        assert self._size_bytes >= 0, "a response was removed twice"
        self.accepts_calls = self._size_bytes < 2 * self._limit_bytes
