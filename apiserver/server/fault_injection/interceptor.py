"""Connects the journal and the faults to a server."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Protocol

from apiserver.server.fault_injection.faults import Faults
from apiserver.server.fault_injection.request_log import Journal
from apiserver.server.fault_injection.rules import TimerClock
from apiserver.server.http import Interceptor, Request, Response, Serve
from apiserver.server.registry import Registry


class Server(Protocol):
    """An ApiServer."""

    interceptor: Interceptor | None

    @property
    def registry(self) -> Registry: ...


class Traffic:
    """The journal and the faults of one server, from now on until `detach`. The journal contains the effects of faults.

    clock: for the times in the journal, and for delays. seed: for faults with a probability. on_delete: called before a DELETE
    request is served.
    """

    def __init__(
        self, server: Server, clock: TimerClock, seed: int = 0, on_delete: Callable[[], object] = lambda: None
    ) -> None:
        self.requests = Journal(server.registry, clock)
        self.faults = Faults(server.registry, clock, seed)
        self._server = server
        self._on_delete = on_delete
        server.interceptor = self

    async def __call__(self, request: Request, serve: Serve) -> Response:
        if request.method == "DELETE":
            self._on_delete()
        return await self.requests(request, partial(self.faults, serve=serve))

    def detach(self) -> None:
        """Ends all faults, and leaves the server as it was. The journal can still be read."""
        self.faults.clear()
        self._server.interceptor = None
