"""Member status of a store that is known only by its client endpoints, such as the external etcd of an API server.

    each endpoint ─► member list ─► linearizable read      a read that succeeds proves a quorum
                         └─► each member: status           the first list is used

A starting member serves no gRPC, so it is asked over HTTP/1.1.

All requests run concurrently on new connections, so a frozen member delays no other. The query ends after
QUORUM_TIMEOUT_S if no quorum has responded. Otherwise a slow member gets the usual QUERY_TIMEOUT_S.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, suppress
from functools import partial

from kvcluster.client import MemberInfo, TlsConfig
from kvcluster.client.endpoints import parse_endpoints
from kvcluster.client.pool import build_pool
from kvcluster.client.remote import RemoteClient
from kvcluster.cluster.status.members import (
    AUTH_ERRORS,
    QUERY_TIMEOUT_S,
    MemberStatus,
    describe_lost_quorum,
    fill_in_lags,
    list_members_if_starting,
    query_if_starting,
    query_published,
    query_status,
)
from kvcluster.support.concurrency.tasks import Nursery, race
from kvcluster.support.errors import STORE_ERRORS
from kvcluster.support.timing.timeouts import response_timeout

QUORUM_TIMEOUT_S = 0.8
"""Short enough that a command reports a lost quorum within two seconds of its start."""


async def endpoint_status(endpoints: Sequence[str], tls: TlsConfig = TlsConfig()) -> list[MemberStatus]:
    """Queries the status of each member at its advertised URLs. The PIDs are 0.

    If no endpoint sends the member list, there is a row for each endpoint instead, named by its address.
    """
    async with Nursery() as nursery:
        return await _Survey(nursery, endpoints, tls).run()


class _Survey:
    """One query of all members. Its tasks fill in the rows as the responses arrive."""

    def __init__(self, nursery: Nursery, endpoints: Sequence[str], tls: TlsConfig) -> None:
        self._start = partial(nursery.start, name="status query", is_daemon=True)
        self._tls = tls
        self._endpoints = [
            MemberStatus(endpoint.path or endpoint.authority, 0, str(endpoint), True, "no response")
            for endpoint in parse_endpoints(endpoints, is_tls=any(tls))
        ]
        self._members: list[tuple[MemberStatus, int]] = []
        self._has_quorum = False
        self.tasks = [self._start(self._query_endpoint(index)) for index in range(len(self._endpoints))]

    async def run(self) -> list[MemberStatus]:
        for index in range(len(self._endpoints)):
            self._start(self._query_starting_endpoint(index))
        with suppress(TimeoutError):
            async with response_timeout(QUORUM_TIMEOUT_S):
                while not self._has_quorum and (pending := [task for task in self.tasks if not task.done()]):
                    await asyncio.wait(pending, return_when=asyncio.FIRST_COMPLETED)
        if not self._members:
            return self._endpoints
        if self._has_quorum or not describe_lost_quorum([row for row, _ in self._members]):
            await asyncio.wait(self.tasks[len(self._endpoints) :])
        rows = fill_in_lags(self._members)
        if self._has_quorum and describe_lost_quorum(rows):  # the advertised URLs may not be reachable from this host
            return [row if row.id else row._replace(state="unknown") for row in rows]
        return rows

    async def _query_endpoint(self, index: int) -> None:
        try:
            async with _connect_once(self._endpoints[index].url, self._tls) as client:
                self._query_members(await client.members())
                with suppress(*AUTH_ERRORS):
                    await client.get(b"health")
                self._has_quorum = True
        except AUTH_ERRORS as error:
            self._endpoints[index] = self._endpoints[index]._replace(state="unknown", error=str(error))
        except STORE_ERRORS as error:
            self._endpoints[index] = _describe_failure(self._endpoints[index], error)

    async def _query_starting_endpoint(self, index: int) -> None:
        endpoint = self._endpoints[index]
        members = await list_members_if_starting(endpoint.url, self._tls)
        if not members:
            return
        self._endpoints[index] = endpoint._replace(state="no leader")
        if all(member.client_urls for member in members):  # in a new cluster, they have not been published yet
            self._query_members(members)
        # The member has just responded, even if its full status comes too late.
        for position, (row, _) in enumerate(self._members):
            if row.state == "no response" and endpoint.url in row.url.split(","):
                self._members[position] = row._replace(state="no leader"), 0

    def _query_members(self, members: Sequence[MemberInfo]) -> None:
        """Starts a query of each member, unless another endpoint has sent its list first."""
        if self._members:
            return
        for index, member in enumerate(sorted(members, key=lambda member: member.name)):
            self._members.append((MemberStatus(member.name, 0, ",".join(member.client_urls), True, "no response"), 0))
            self.tasks.append(self._start(self._query_member(index, member.client_urls)))

    async def _query_member(self, index: int, urls: Sequence[str]) -> None:
        base, _ = self._members[index]
        for url in urls:
            try:
                self._members[index] = await race(
                    _call_status(url, self._tls, base), query_if_starting(url, self._tls, base), expected=STORE_ERRORS
                )
                return
            except AUTH_ERRORS:
                self._members[index] = base._replace(state="unknown"), 0
                self._members[index] = await query_published(url, self._tls, base)
                return
            except STORE_ERRORS as error:
                self._members[index] = _describe_failure(base, error), 0


async def _call_status(url: str, tls: TlsConfig, base: MemberStatus) -> tuple[MemberStatus, int]:
    async with _connect_once(url, tls) as client:
        return await query_status(client, base)


@asynccontextmanager
async def _connect_once(url: str, tls: TlsConfig) -> AsyncIterator[RemoteClient]:
    """Like `connect`, but a refused connection is not retried."""
    pool = build_pool([url], tls)
    async with RemoteClient(pool, timeout_s=QUERY_TIMEOUT_S) as client:
        await pool.acquire()
        yield client


def _describe_failure(base: MemberStatus, error: Exception) -> MemberStatus:
    is_closed = isinstance(error.__cause__, ConnectionRefusedError | FileNotFoundError)
    return base._replace(state="unreachable" if is_closed else "no response", error=str(error) or "no response")
