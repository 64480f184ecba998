"""Attaches the request log and the faults to an API server, as its request interceptor."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import partial
from typing import Protocol

from apiserver.server.auth import find_token_id
from apiserver.server.fault_injection.activity import ClientActivity
from apiserver.server.fault_injection.faults import ApiFaults
from apiserver.server.fault_injection.outages import RestartableServer
from apiserver.server.fault_injection.request_log import RequestLog
from apiserver.server.http import Interceptor, Request, Response, Serve, authenticate_early
from kvcluster.harness.faults.ledger import Ledger
from kvcluster.harness.faults.request_log import MAX_REQUESTS
from kvcluster.harness.faults.rules import FaultRules
from kvcluster.support.timing.timers import TimerClock


class Inspector(Protocol):
    """Middleware that can also send requests of its own: `probe` serves them without the request log and the faults."""

    async def __call__(self, request: Request, serve: Serve, probe: Serve) -> Response: ...


class InterceptableServer(RestartableServer, Protocol):
    """The interface that an ApiFaultInjector needs from an ApiServer."""

    interceptor: Interceptor | None


class ApiFaultInjector:
    """The request log and the faults of one API server, from construction until `detach`.

    The request log shows the effects of faults.

    Args:
        server: The API server whose requests are intercepted.
        clock: The clock for timestamps in the request log, and for delays.
        seed: The random seed for faults with a probability.
        before_request: Awaited before each request.
        ledger: The ledger of the server's cluster. By default, the faults get one of their own.
        max_logged_requests: The number of requests that the log keeps.

    Attributes:
        requests: The request log.
        faults: The methods that inject faults.
        inspector: Sees each request of a client right before the faults do; or None.
        on_client_request: Called with the name of the authenticated user and each request of a client; or None.
        tracked: The activity of each process of `track`, by its name.
        operator_prefixes: How the names of the processes of each running `run_operator` begin.
    """

    def __init__(
        self,
        server: InterceptableServer,
        clock: TimerClock,
        seed: int = 0,
        before_request: Callable[[Request], Awaitable[None]] | None = None,
        ledger: Ledger | None = None,
        max_logged_requests: int = MAX_REQUESTS,
    ) -> None:
        self.requests = RequestLog(server.registry, clock, max_logged_requests)
        self.faults = ApiFaults(server, clock, FaultRules(ledger or Ledger(), self.requests.buffer, seed))
        self.inspector: Inspector | None = None
        self.on_client_request: Callable[[str, Request], None] | None = None
        self.operator_prefixes: set[str] = set()
        self._server = server
        self._before_request = before_request
        self.tracked: dict[str, ClientActivity] = {}
        server.interceptor = self

    async def __call__(self, request: Request, serve: Serve) -> Response:
        if self._before_request is not None:
            await self._before_request(request)
        probe, serve = serve, partial(self.faults, serve=serve)
        if request.is_from_component:
            return await self.requests(request, serve)
        if self.inspector is not None:
            serve = partial(self.inspector, serve=serve, probe=probe)
        user = await authenticate_early(request)
        request.process = find_token_id(user) or user.name
        if self.on_client_request is not None:
            self.on_client_request(user.name, request)
        activity = self.tracked.get(request.process)
        return await self.requests(request, serve if activity is None else partial(activity, serve=serve))

    def track(self, process: str) -> ClientActivity:
        """Tracks the requests and watches that a process starts from now on. It is named as in `Match.process`."""
        if process not in self.tracked:
            self.tracked[process] = ClientActivity(process, self._server.registry, self.faults.watches)
        return self.tracked[process]

    def is_from_operator(self, request: Request) -> bool:
        """Returns whether a process of `run_operator` has sent a request."""
        return request.process.startswith(tuple(self.operator_prefixes))

    def detach(self) -> None:
        """Ends all faults and stops intercepting requests. The request log can still be read."""
        self.faults.rules.stop_all()
        self._server.interceptor = None
