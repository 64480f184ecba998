"""The handles of the API server's request log. nodes.py and pods.py have those of nodes and pods."""

from __future__ import annotations

from collections.abc import Callable
from typing import Unpack

from apiserver.server.fault_injection import LoggedRequest, RequestLog
from apiserver.server.fault_injection.matching import Match
from kvcluster.harness.callers import in_cluster_loop
from kvcluster.harness.faults.handles import AsyncLogHandle, LogHandle
from kvcluster.support.configuration.argument_types import checked
from kvcluster.virtual_time.wait_limits import REQUEST_WAIT_S


class AsyncRequests(AsyncLogHandle[LoggedRequest]):
    """The asynchronous form of `Requests`, as returned by `requests` of an `AsyncLocalCluster`.

    Example:

        async with AsyncLocalCluster(nodes=0) as cluster:
            patches = await cluster.requests.count(verb="patch")
    """

    _find_log: Callable[[], RequestLog]

    @in_cluster_loop
    async def count(self, *, since: float | None = None, **match: Unpack[Match]) -> int:
        """Counts logged requests. See `Requests.count`."""
        return self._find_log().count(since=since, **match)

    @in_cluster_loop
    async def filter(self, *, since: float | None = None, **match: Unpack[Match]) -> list[LoggedRequest]:
        """Finds logged requests. See `Requests.filter`."""
        return self._find_log().filter(since=since, **match)

    @in_cluster_loop
    async def wait(
        self, count: int = 1, timeout_s: float = REQUEST_WAIT_S, *, since: float | None = None, **match: Unpack[Match]
    ) -> list[LoggedRequest]:
        """Waits until `count` logged requests match. Requests from before the call count too. See `Requests.wait`."""
        return await self._find_log().wait(count, timeout_s, since=since, **match)

    @in_cluster_loop
    async def tail(self, count: int = 20, *, since: float | None = None, **match: Unpack[Match]) -> str:
        """Formats the most recent requests as a table, for debugging. See `Requests.tail`."""
        return self._find_log().tail(count, since=since, **match)

    @in_cluster_loop
    async def clear(self) -> None:
        """Removes all requests from the log."""
        self._find_log().clear()


class Requests(LogHandle[LoggedRequest]):
    """The API server's request log, as returned by `kube.requests`.

    Use it to assert which requests the code under test has sent. Iterating yields the requests, oldest first. Printing
    shows the most recent ones as a table. Once the log has dropped a request, iterating and `len` raise
    IncompleteRecordError.

    Example:

        patches = kube.requests.count(verb="patch")
        print(kube.requests)
    """

    _requests: AsyncRequests

    @checked
    def count(self, *, since: float | None = None, **match: Unpack[Match]) -> int:
        """Counts logged requests.

        Args:
            since: Selects the requests that arrived at this time or later. Get it from the cluster's `now_s`.
            **match: The `Match` fields, which select the requests.

        Returns:
            The number of matching requests.

        Raises:
            IncompleteRecordError: The log dropped requests that could match.
            ValueError: The verb or the resource is unknown.
        """
        return self._caller.call(self._requests.count, since=since, **match)

    @checked
    def filter(self, *, since: float | None = None, **match: Unpack[Match]) -> list[LoggedRequest]:
        """Finds logged requests.

        Args:
            since: Selects the requests that arrived at this time or later. Get it from the cluster's `now_s`.
            **match: The `Match` fields, which select the requests.

        Returns:
            The matching requests, oldest first.

        Raises:
            IncompleteRecordError: The log dropped requests that could match.
            ValueError: The verb or the resource is unknown.
        """
        return self._caller.call(self._requests.filter, since=since, **match)

    @checked
    def wait(
        self, count: int = 1, timeout_s: float = REQUEST_WAIT_S, *, since: float | None = None, **match: Unpack[Match]
    ) -> list[LoggedRequest]:
        """Waits until `count` logged requests match. Requests from before the call count too.

        Args:
            count: The number of requests to wait for.
            timeout_s: The timeout, in seconds of real time.
            since: Selects the requests that arrived at this time or later. Get it from the cluster's `now_s`.
            **match: The `Match` fields, which select the requests.

        Returns:
            All matching requests that the log has kept, oldest first.

        Raises:
            IncompleteRecordError: The wait timed out, but the log dropped requests that could match.
            TimeoutError: Too few requests arrived. The message lists the most recent requests.
            ValueError: The verb or the resource is unknown.
        """
        return self._caller.call(self._requests.wait, count, timeout_s, since=since, **match)

    @checked
    def tail(self, count: int = 20, *, since: float | None = None, **match: Unpack[Match]) -> str:
        """Formats the most recent requests as a table, for debugging.

        Args:
            count: The maximum number of rows.
            since: Selects the requests that arrived at this time or later. Get it from the cluster's `now_s`.
            **match: The `Match` fields, which select the requests.

        Returns:
            The table. The status "none" means that there is no response, or none yet.

        Raises:
            ValueError: The verb or the resource is unknown.
        """
        return self._caller.call(self._requests.tail, count, since=since, **match)

    @checked
    def clear(self) -> None:
        """Removes all requests from the log."""
        self._caller.call(self._requests.clear)
