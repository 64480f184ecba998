"""Attaches the request log and the faults to an API server, as its request interceptor."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from http import HTTPStatus
from typing import Protocol

from apiserver.server.fault_injection.activity import ROUTINE_RESOURCES, ClientActivity
from apiserver.server.fault_injection.faults import ApiFaults
from apiserver.server.fault_injection.request_log import RequestLog
from apiserver.server.http import Interceptor, Request, Response, Serve, authenticate_early
from apiserver.server.registry import Registry
from kvcluster.timing.timers import TimerClock


class InterceptableServer(Protocol):
    """The interface that an ApiFaultInjector needs from an ApiServer."""

    interceptor: Interceptor | None

    @property
    def registry(self) -> Registry: ...


class ApiFaultInjector:
    """The request log and the faults of one API server, from construction until `detach`.

    The request log shows the effects of faults.

    Args:
        server: The API server whose requests are intercepted.
        clock: The clock for timestamps in the request log, and for delays.
        seed: The random seed for faults with a probability.
        on_delete: Called before a DELETE request is served.

    Attributes:
        requests: The request log.
        faults: The methods that inject faults.
    """

    def __init__(
        self,
        server: InterceptableServer,
        clock: TimerClock,
        seed: int = 0,
        on_delete: Callable[[], object] = lambda: None,
    ) -> None:
        self.requests = RequestLog(server.registry, clock)
        self.faults = ApiFaults(server.registry, clock, seed)
        self._server = server
        self._on_delete = on_delete
        self._has_activity = False
        self._clients_in_flight = 0
        self._tracked: dict[str, ClientActivity] = {}  # by user
        server.interceptor = self

    async def __call__(self, request: Request, serve: Serve) -> Response:
        if request.method == "DELETE":
            self._on_delete()
        serve = partial(self.faults, serve=serve)
        if request.is_from_component:
            response = await self.requests(request, serve)
            self._has_activity = self._has_activity or not _is_routine(request, response)
            return response
        self._clients_in_flight += 1
        try:
            activity = self._tracked.get((await authenticate_early(request)).name)
            return await self.requests(request, serve if activity is None else partial(activity, serve=serve))
        finally:
            self._clients_in_flight -= 1
            self._has_activity = True

    def track(self, user: str) -> ClientActivity:
        """Tracks the requests and watches that a user starts from now on, until `restart`."""
        self._has_activity = True
        if user not in self._tracked:
            self._tracked[user] = ClientActivity(user, self._server.registry, self.faults.watches)
        return self._tracked[user]

    @property
    def has_activity(self) -> bool:
        """Whether a client has sent a request or was tracked, a fault was injected, or a component has done work.

        `restart` clears it.
        """
        return self._has_activity or self._clients_in_flight > 0 or self.faults.were_used

    def restart(self) -> None:
        """Ends all faults as `ApiFaults.reset` does, stops tracking users, and clears `has_activity`."""
        self.faults.reset()
        self._tracked.clear()
        self._has_activity = False

    def detach(self) -> None:
        """Ends all faults and stops intercepting requests. The request log can still be read."""
        self.faults.clear()
        self._server.interceptor = None


def _is_routine(request: Request, response: Response) -> bool:
    """Returns whether this is routine traffic of an idle component, such as a node creating an existing object."""
    is_duplicate = request.info.verb == "create" and response.status == HTTPStatus.CONFLICT
    return request.method == "GET" or request.info.resource in ROUTINE_RESOURCES or is_duplicate
