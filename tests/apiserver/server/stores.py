"""API servers on a store that a test can break, in an event loop that skips every wait.

The servers reach the store through Unix sockets, with the client that `apiserver serve` uses.
"""

from __future__ import annotations

import asyncio
import tempfile
from collections.abc import AsyncIterator, Callable, Coroutine
from contextlib import AsyncExitStack, asynccontextmanager
from functools import wraps
from typing import Any, NamedTuple

from apiserver.client import Client
from apiserver.config import ApiServerConfig
from apiserver.server import ApiServer, connect_to_store
from kvcluster import AsyncCluster
from kvcluster.support.timing.timers import LoopClock
from tests.apiserver.servers import running
from tests.kvcluster.failover.virtual import in_virtual_time


def virtual_time[**P](test: Callable[P, Coroutine[Any, Any, None]]) -> Callable[P, None]:
    """Runs a test in virtual time, so that it can wait for the real timeouts of etcd and Kubernetes."""

    @wraps(test)
    def run(*args: P.args, **kwargs: P.kwargs) -> None:
        in_virtual_time(test(*args, **kwargs))

    return run


class _VirtualLoopClock(LoopClock):
    def monotonic_s(self) -> float:
        return asyncio.get_running_loop().time()


class Setup(NamedTuple):
    """A store with etcd's timeouts, and two API servers.

    Attributes:
        etcd: The store.
        client: A client of the first API server, which uses only `own_member`.
        other_client: A client of the second API server, which uses all members.
        own_member: A follower, if the store has several members.
    """

    etcd: AsyncCluster
    client: Client
    other_client: Client
    own_member: int


@asynccontextmanager
async def run_servers(members: int = 1, config: ApiServerConfig | None = None) -> AsyncIterator[Setup]:
    async with AsyncExitStack() as stack:
        directory = stack.enter_context(tempfile.TemporaryDirectory())
        etcd = AsyncCluster(members=members, seed=0, fast_elections=False, intercept_requests=True)
        await stack.enter_async_context(etcd)
        urls = [await etcd.listen(member, path=f"{directory}/{member}") for member in range(members)]
        own_member = (await etcd.wait_leader() + 1) % members
        clients = []
        for endpoints in ([urls[own_member]], urls):
            kv = await connect_to_store(endpoints)
            stack.push_async_callback(kv.close)
            server = ApiServer(config or ApiServerConfig(), kv, _VirtualLoopClock())
            await stack.enter_async_context(running(server))
            clients.append(Client(server.in_process_transport()))
        yield Setup(etcd, clients[0], clients[1], own_member)
