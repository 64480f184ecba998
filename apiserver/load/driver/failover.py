"""Applies the load tester's rule for an outage (kvcluster/bench/outage_rule.py) to the API servers of one process.

    in use ──▶ a connection fails, or the server is silent while another one responds ──▶ down ──▶ /readyz passes ──▶ in use

All clients of the process share this state. So a server that restarts gets one probe at a time, and not one from each watcher.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field
from http import HTTPStatus
from weakref import WeakSet

from apiserver.load.driver.connection import Connection
from apiserver.load.driver.http2 import Http2Connection
from kvcluster.bench import LoadError
from kvcluster.bench.driver import SILENT_CHECKS, DriverContext, Outage, find_check_interval_s, make_tasks

PING_PATH = "/version"
"""Unlike /livez, it does not wait for etcd, whose stall is no reason to prefer another API server."""


@dataclass(eq=False)
class ServerState:
    """What one process knows about a server.

    Attributes:
        failure: Why the server is down, or "" while it is in use.
        connections: The connections of all clients.
        deadlines: Those of the requests that wait for a connection or a response.
        quiet_checks: The number of checks in a row before which no data arrived.
        ping: The last probe of a quiet server.
    """

    url: str
    failure: str = ""
    connections: WeakSet[Connection | Http2Connection] = field(default_factory=WeakSet)
    deadlines: set[asyncio.Timeout] = field(default_factory=set)
    quiet_checks: int = 0
    ping: asyncio.Task[None] | None = None


class Failover:
    """Chooses the server for each request.

    Args:
        probe: Sends a GET for a path to the server with an index, and returns the status. Raises LoadError.
    """

    def __init__(
        self, context: DriverContext, servers: Sequence[ServerState], probe: Callable[[int, str], Awaitable[int]]
    ) -> None:
        self._context = context
        self._servers = servers
        self._probe = probe
        self._recovered = asyncio.Event()
        self._tasks = make_tasks(context.interrupt)
        if len(servers) > 1:
            self._tasks.start(self._leave_silent_servers(), "check for silent servers")

    def begin_outage(self, reason: str) -> Outage:
        return Outage(reason=reason, began_s=time.monotonic(), timeout_s=self._context.plan.timeout_s)

    async def find_other(self, server: int, outage: Outage) -> int:
        """Returns the index of a server that is in use, and waits for one if necessary. Any number `server` selects it.

        Raises:
            LoadError: The outage has lasted for the whole timeout. The run is interrupted.
        """
        while remaining_s := outage.find_remaining_s(time.monotonic()):
            in_use = [index for index, state in enumerate(self._servers) if not state.failure]
            if in_use:
                # The quotient spreads the clients of one server over all others.
                return in_use[server // len(self._servers) % len(in_use)]
            self._recovered.clear()
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(remaining_s):
                    await self._recovered.wait()
        message = outage.describe_timeout(self._servers[server % len(self._servers)].failure or outage.reason)
        self._context.interrupt(message)
        raise LoadError(message)

    def report_failure(self, index: int, reason: str) -> None:
        """Sends no new requests to a server until it is ready. Its watches stay: a graceful shutdown still serves them."""
        state = self._servers[index]
        if state.failure:
            return
        state.failure = reason
        self._context.member_failed(index, reason)
        self._tasks.start(self._wait_until_ready(index, self.begin_outage(reason)), "probe of a failed server")

    async def stop(self) -> None:
        await self._tasks.stop()

    async def _wait_until_ready(self, index: int, outage: Outage) -> None:
        """kube-apiserver accepts connections some seconds before it can serve them."""
        state = self._servers[index]
        # The probes outlast the timeout if other servers work. Their backoff must not, because those may fail next.
        max_backoff_s = find_check_interval_s(outage.timeout_s)
        while state.failure:
            await asyncio.sleep(min(outage.find_backoff_s(time.monotonic()), max_backoff_s))
            try:
                status = await self._probe(index, "/readyz")
            except LoadError as error:
                state.failure = str(error)
                continue
            if status >= HTTPStatus.INTERNAL_SERVER_ERROR or status == HTTPStatus.TOO_MANY_REQUESTS:
                state.failure = f"{state.url}/readyz responded with {status}"
            else:  # a server may also forbid this path, or lack it
                state.failure = ""
        self._recovered.set()

    async def _leave_silent_servers(self) -> None:
        """The checks are counted, so that a stall of this process is not blamed on a server."""
        while True:
            await asyncio.sleep(find_check_interval_s(self._context.plan.timeout_s))
            for index, state in enumerate(self._servers):
                state.quiet_checks += 1
                is_draining = False  # after a GOAWAY, the watches go on, and only a probe shows a shutdown
                for connection in state.connections:
                    if connection.has_received:
                        connection.has_received = False
                        state.quiet_checks = 0
                        is_draining = is_draining or not connection.is_open
                if (state.quiet_checks or is_draining) and (state.ping is None or state.ping.done()):
                    state.ping = self._tasks.start(self._ping(index), "probe of a quiet server")

            if any(not state.quiet_checks and not state.failure for state in self._servers):
                for index, state in enumerate(self._servers):
                    if state.quiet_checks >= SILENT_CHECKS:
                        self._leave(index)

    async def _ping(self, index: int) -> None:
        try:
            await self._probe(index, PING_PATH)
        except LoadError as error:
            self.report_failure(index, str(error))
        else:
            self._servers[index].quiet_checks = 0  # the connection may be gone before the next check

    def _leave(self, index: int) -> None:
        """Ends all requests and watches of a silent server, including those that are still in their TLS handshake."""
        state = self._servers[index]
        state.quiet_checks = 0
        self.report_failure(index, f"{state.url} went silent")
        for deadline in state.deadlines:
            if not deadline.expired():
                deadline.reschedule(asyncio.get_running_loop().time())
        for connection in list(state.connections):
            connection.close("the server went silent")
