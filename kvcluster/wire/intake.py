"""The limits on unfinished requests, which the server is still receiving: decides which of them may go on.

Normally, clients send without asking. When a connection or the server holds too many bytes of unfinished requests, each further
request needs a *grant*: room for its whole size. A request with a grant can always be completed, so requests that are sent
interleaved cannot wait for each other. A request without a grant waits, because its client gets no flow-control window
(unfinished.py), or because its socket is not read (server/http/metering.py).

    a connection's first grant     needs room below the server's limit
    its further grants             need room below half of that limit, and below the limit of the connection

So a few connections cannot take all room. Many can, but a connection that does not use its grants loses them, together with
their requests, when others wait. docs/decisions/0050-backpressure.md has the reasons.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable
from typing import Any, Final

MAX_SERVER_BYTES: Final = 128 * 1024 * 1024
"""The default limit for all connections together: eight times that of one connection (WireLimits.max_unfinished_bytes)."""
SMALL_BYTES: Final = 64 * 1024
"""Each connection may have this many bytes of unfinished requests, even if the server is full.

So small requests never wait for other connections. It is HTTP/2's default window, which every client may use unasked.
"""
MIN_PROGRESS_BYTES: Final = 256 * 1024
SLOW_CHECKS: Final = 3
"""A connection loses its grants if it has sent less than MIN_PROGRESS_BYTES in this many checks, and blocks another connection.

With a check each second, that is 87 kB/s, about what the gateway requires of a body. Less time would drop clients that only
pause. With more, the large requests of other clients would wait for longer.
"""
SILENT_CHECKS: Final = 30
"""A connection loses its grants if it has sent nothing for them in this many checks, and any request waits for the room.

With a check each second, it equals the gateway's timeout for a body (server/http/http_server.py).
"""


class ServerIntake:
    """The unfinished requests of all connections of a server. Call `check` every second.

    Attributes:
        limit_bytes: The limit of `size_bytes`, above which requests need grants. It is also the limit of all grants.
        size_bytes: The received bytes of unfinished requests. The connections keep it up to date.
        header_bytes: The memory of the headers of unfinished gRPC calls. The connections keep it up to date.
        granted_bytes: The total size of the requests that have a grant.
    """

    def __init__(self, limit_bytes: int = MAX_SERVER_BYTES) -> None:
        self.limit_bytes = limit_bytes
        self.size_bytes = 0
        self.header_bytes = 0
        self.granted_bytes = 0
        self._holders: dict[Grants, None] = {}
        """The connections that have grants."""
        self._blocked: OrderedDict[Grants, None] = OrderedDict()
        """The connections that wait for their first grant."""
        self._others: OrderedDict[Grants, None] = OrderedDict()
        """The connections that wait for a further grant, or that have stalled before."""
        self._serves_newest = False

    @property
    def is_full(self) -> bool:
        return self.size_bytes > self.limit_bytes

    def update(self, grants: Grants) -> None:
        """Handles a change of a connection's requests, and gives out all grants for which there is room."""
        self._file(grants)
        while self._blocked or self._others:
            # The oldest and the newest connection take turns. So none starves, and a client that comes after a flood of
            # stalling connections does not wait until each of them has been tried.
            if self._blocked:
                grants = next(reversed(self._blocked)) if self._serves_newest else next(iter(self._blocked))
                room_bytes = self.limit_bytes
            else:
                grants = next(iter(self._others))
                room_bytes = self.limit_bytes // 2
            # Without other grants, even a request that is larger than the limit gets one.
            if self.granted_bytes and self.granted_bytes + grants.next_bytes > room_bytes:
                return
            self._serves_newest = not self._serves_newest
            self._blocked.pop(grants, None)
            self._others.pop(grants, None)
            grants.grant_next()
            self._file(grants)

    def _file(self, grants: Grants) -> None:
        """Puts a connection into the queue that its state requires. It keeps its place if it is there already."""
        if grants.granted:
            self._holders[grants] = None
        else:
            self._holders.pop(grants, None)
        wanted = None
        if grants.wants_grant:
            wanted = self._others if grants.granted or grants.has_stalled else self._blocked
        for queue in (self._blocked, self._others):
            if queue is wanted:
                queue[grants] = None
            else:
                queue.pop(grants, None)

    def check(self) -> None:
        """Drops the granted requests of connections that do not send them, as far as other requests wait for the room.

        It counts checks instead of seconds, so a pause of the server is not held against a client.
        """
        holders = list(self._holders)
        for grants in holders:
            grants.slow_checks += 1
            grants.silent_checks += 1
        for grants in holders:
            blocks_connection = bool(self._blocked) and grants.slow_checks > SLOW_CHECKS
            blocks_request = bool(self._others or grants.waiting) and grants.silent_checks > SILENT_CHECKS
            if blocks_connection or blocks_request:
                grants.drop_granted()


class Grants:
    """The requests of one connection that have a grant, or wait for one. A request is any hashable object.

    Args:
        server: The intake that gives out the grants.
        limit_bytes: The limit of the connection's grants. A larger request gets a grant when it is the only one.
        on_grant: Called with a request that may go on. It must not call this object.
        on_stall: Called with a request that has lost its grant. It must fail the request.

    Attributes:
        granted: The size of each request that has a grant.
        waiting: The size of each request that waits, the oldest first.
        has_stalled: Whether the connection has lost grants, and has not sent MIN_PROGRESS_BYTES for a grant since.
        slow_checks: The number of checks in which it has sent less than MIN_PROGRESS_BYTES in total.
        silent_checks: The number of checks in which it has sent nothing.
    """

    def __init__(
        self,
        server: ServerIntake,
        limit_bytes: int,
        on_grant: Callable[[Any], object],
        on_stall: Callable[[Any], object],
    ) -> None:
        self.granted: dict[Any, int] = {}
        self.waiting: OrderedDict[Any, int] = OrderedDict()
        self.has_stalled = False
        self.slow_checks = 0
        self.silent_checks = 0
        self._server = server
        self._limit_bytes = limit_bytes
        self._on_grant = on_grant
        self._on_stall = on_stall
        self._granted_bytes = 0
        self._progress_bytes = 0

    def ask(self, request: Any, size_bytes: int) -> None:
        """Asks for a grant for a request that has none. `on_grant` may be called at once.

        A request that waits already keeps its place, and gets the new size.
        """
        assert request not in self.granted
        self.waiting[request] = size_bytes
        self._server.update(self)

    def record_progress(self, size_bytes: int) -> None:
        """Records that bytes of a granted request have arrived."""
        self.silent_checks = 0
        self._progress_bytes += size_bytes
        if self._progress_bytes >= MIN_PROGRESS_BYTES:
            self._progress_bytes = 0
            self.slow_checks = 0
            self.has_stalled = False

    def release(self, request: Any) -> None:
        """Ends the grant or the wait of a request, if it has either."""
        if request in self.granted:
            self._take_back(request)
        elif self.waiting.pop(request, None) is None:
            return
        self._server.update(self)

    def release_all(self) -> None:
        self.waiting.clear()
        for request in list(self.granted):
            self._take_back(request)
        self._server.update(self)

    def _take_back(self, request: Any) -> None:
        size_bytes = self.granted.pop(request)
        self._granted_bytes -= size_bytes
        self._server.granted_bytes -= size_bytes

    # ---- called by ServerIntake ----

    @property
    def next_bytes(self) -> int:
        """The size of the oldest request that waits."""
        return next(iter(self.waiting.values()))

    @property
    def wants_grant(self) -> bool:
        """Whether a request waits, and the connection's own limit allows its grant."""
        if not self.waiting:
            return False
        return not self.granted or self._granted_bytes + self.next_bytes <= self._limit_bytes

    def grant_next(self) -> None:
        if not self.granted:
            self.slow_checks = self.silent_checks = self._progress_bytes = 0
        request, size_bytes = self.waiting.popitem(last=False)
        self.granted[request] = size_bytes
        self._granted_bytes += size_bytes
        self._server.granted_bytes += size_bytes
        self._on_grant(request)

    def drop_granted(self) -> None:
        self.has_stalled = True
        stalled = list(self.granted)
        for request in stalled:
            self._take_back(request)
        self._server.update(self)
        for request in stalled:
            self._on_stall(request)
