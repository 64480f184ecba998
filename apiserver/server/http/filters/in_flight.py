"""Max-in-flight limits: requests beyond them get status 429, and the client may retry after a second.

    reads     --max-requests-inflight             GET, HEAD
    writes    --max-mutating-requests-inflight    everything else

Watches, logs, exec sessions and proxied requests are not counted, because they may take hours. The server's own clients are
always served, and so are administrators, except on a server without access control, where every client is an administrator.

Each request in flight occupies a seat. When all seats are taken, requests that keep a cluster alive get reserved seats,
in four priority levels:

    system-leases    Leases of nodes, and the leader elections of system components
    system           other requests of system components: kubelets, scheduler, controllers
    leader-election  other Leases, such as the leader elections of operators
    probes           /healthz, /livez, /readyz

A level cannot take the seats of another one, and a flow, which is one client, gets only a fraction of its level. Clients are
identified by their credentials. Only a server without authentication has to trust the User-Agent header.

The levels follow the suggested FlowSchemas of API Priority and Fairness. Nothing is queued here.

Upstream: apiserver/pkg/server/filters/maxinflight.go.
"""

from __future__ import annotations

from collections import Counter
from typing import NamedTuple

from apiserver.config import ApiServerConfig
from apiserver.server.auth import LOOPBACK_USER, MASTERS, NODE_GROUP, SERVICE_ACCOUNT_PREFIX, UNSECURED_USER
from apiserver.server.http.requests import Request
from apiserver.server.http.responses import Response

DEFAULTS = ApiServerConfig()
READ_ONLY, MUTATING = "readOnly", "mutating"
READ_ONLY_METHODS = ("GET", "HEAD")

LEVEL_SEATS = 200
"""Reserved seats of each priority level.

Requests beyond them get status 429. It equals the default of --max-mutating-requests-inflight.
"""
FLOW_SEATS = 25
"""The number of seats of a level that one flow may take.

Its further requests get status 429. It takes eight flows to fill a level, so one busy client cannot starve the others.
"""

_SYSTEM_AGENTS = ("kubelet", "kube-scheduler", "kube-controller-manager")
_SYSTEM_USERS = ("system:kube-scheduler", "system:kube-controller-manager")
_SYSTEM_ACCOUNTS = f"{SERVICE_ACCOUNT_PREFIX}kube-system:"
_LEASE_VERBS = ("get", "create", "update", "patch")
_PROBES = ("/healthz", "/livez", "/readyz")


class Flow(NamedTuple):
    """The requests of one client in one priority level."""

    level: str
    client: str


Seat = str | Flow
"""The seat that a request occupies: READ_ONLY, MUTATING, a reserved seat of a flow, or "" for none."""


class InFlightLimiter:
    """The max-in-flight limiter of one server.

    Attributes:
        now: Requests being served, by READ_ONLY or MUTATING, without those in reserved seats.
        dropped: Requests that were rejected, by READ_ONLY or MUTATING.
    """

    def __init__(
        self,
        max_reading: int = DEFAULTS.max_requests_in_flight,
        max_writing: int = DEFAULTS.max_mutating_in_flight,
    ) -> None:
        self.limits = {READ_ONLY: max_reading, MUTATING: max_writing}
        self.now = {READ_ONLY: 0, MUTATING: 0}
        self.dropped = {READ_ONLY: 0, MUTATING: 0}
        self._by_level: Counter[str] = Counter()
        self._by_flow: Counter[Flow] = Counter()

    def try_acquire_seat(self, request: Request) -> Seat | None:
        """Admits an authorized request. Returns its seat, which must be passed to `release`, or None if no seat is free."""
        kind = READ_ONLY if request.method in READ_ONLY_METHODS else MUTATING
        if request.info.is_long_running:
            return ""
        if self.now[kind] < self.limits[kind]:
            self.now[kind] += 1
            return kind
        if _is_exempt(request):
            return ""
        flow = _find_flow(request)
        if flow is None or self._by_flow[flow] >= FLOW_SEATS or self._by_level[flow.level] >= LEVEL_SEATS:
            self.dropped[kind] += 1
            return None
        self._by_flow[flow] += 1
        self._by_level[flow.level] += 1
        return flow

    def release(self, seat: Seat) -> None:
        if isinstance(seat, Flow):
            self._by_level[seat.level] -= 1
            self._by_flow[seat] -= 1
            if not self._by_flow[seat]:
                del self._by_flow[seat]
        elif seat:
            self.now[seat] -= 1


def _is_exempt(request: Request) -> bool:
    return request.user is LOOPBACK_USER or (MASTERS in request.user.groups and not request.auth.is_open)


def _find_flow(request: Request) -> Flow | None:
    """Classifies a request into a flow. Returns None if it is not entitled to a reserved seat."""
    info = request.info
    client, is_system = _identify(request)
    if info.group == "coordination.k8s.io" and info.verb in _LEASE_VERBS:
        return Flow("system-leases" if is_system else "leader-election", client)
    if is_system:
        return Flow("system", client)
    return Flow("probes", client) if request.path in _PROBES else None


def _identify(request: Request) -> tuple[str, bool]:
    """Returns the client of a request, and whether it is a system component."""
    user = request.user
    if user is UNSECURED_USER:
        agent = request.headers.get("user-agent", "").partition("/")[0]
        return agent, agent in _SYSTEM_AGENTS
    if NODE_GROUP in user.groups or user.name in _SYSTEM_USERS or user.name.startswith(_SYSTEM_ACCOUNTS):
        return user.name, True
    if user.name.startswith(SERVICE_ACCOUNT_PREFIX):
        return user.name.rpartition(":")[0], False  # one flow per namespace: its owner can add accounts
    return user.name, False


def too_many_requests(retry_after_s: int = 1) -> Response:
    headers = {
        "Content-Type": "text/plain; charset=utf-8",
        "Retry-After": str(retry_after_s),
        "X-Content-Type-Options": "nosniff",
    }
    return Response(429, headers, b"Too many requests, please try again later.\n")
