"""A control plane in this process, for an event loop that skips every wait (`in_virtual_time`).

Members and API servers have their default timeouts, and minutes pass in a fraction of a second. The seed chooses the faults
and the requests, but a run is not exactly reproducible, because the store's client has a random jitter.
"""

from __future__ import annotations

import asyncio
import tempfile
from collections.abc import AsyncIterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from datetime import timedelta
from random import Random
from typing import Any, NamedTuple

from apiserver import ApiServerConfig
from apiserver.client import Client, LoopClock, ServerUnreachableError, Transport
from apiserver.controllers import ControllerManager
from apiserver.server import ApiServer, connect_to_store
from apiserver.server.fault_injection import ApiFaultInjector, ApiFaults
from kvcluster import AsyncCluster
from kvcluster.support.concurrency.tasks import cancel_tasks
from kvcluster.virtual_time.loop_records import LoopRecords
from kvcluster.virtual_time.virtual_clock import VirtualClock
from tests.histories.faults import ControlPlane
from tests.histories.proxy import Proxy
from tests.histories.run import REPAIR_S

CONTROLLERS = (
    "deployment-controller",
    "endpoints-controller",
    "endpointslice-controller",
    "garbage-collector-controller",
    "pod-garbage-collector-controller",  # it removes a pod whose deletion failed between its two writes
    "replicaset-controller",
    "serviceaccount-controller",
)
"""The controllers that act on the objects of the workload."""
BEAT_S = 1.0
"""Requests cost CPU time and waiting does not. At this rate, one round of all faults has about 700 requests."""
START_TIME_S = 1_700_000_000.0
IDLE_S = 1e-6
"""In virtual time, even this wait ends only when the event loop is idle."""
CONFIG = ApiServerConfig(compaction_interval_s=0)


class LoopTimeClock(LoopClock):
    """A clock whose readings follow the event loop, as its timers do."""

    def monotonic_s(self) -> float:
        return asyncio.get_running_loop().time()

    def now_s(self) -> float:
        return START_TIME_S + self.monotonic_s()


class _AdvancingClock(VirtualClock):
    """A cluster's clock that follows the running event loop, instead of a loop of its own."""

    def __init__(self) -> None:
        super().__init__("real", START_TIME_S)

    @property
    def loop(self) -> Any:
        loop: Any = asyncio.get_running_loop()
        if not hasattr(loop, "clock_records"):  # a cluster's own loop has them
            loop.clock_records = LoopRecords()
            loop.io_count = 0
        return loop

    async def advance(self, seconds: float | timedelta = 0, **units: float) -> None:
        async with asyncio.TaskGroup() as tasks:
            advancing = tasks.create_task(super().advance(seconds, **units))
            while not advancing.done():
                await asyncio.sleep(IDLE_S)
                self._on_idle()


class _Member:
    def __init__(self, etcd: AsyncCluster, number: int) -> None:
        self._etcd = etcd
        self._number = number

    async def kill(self) -> None:
        await self._etcd.member(self._number).kill()

    async def start(self) -> None:
        await self._etcd.member(self._number).start()

    async def pause(self) -> None:
        await self._etcd.member(self._number).pause()

    async def resume(self) -> None:
        await self._etcd.member(self._number).resume()


class _Instance(NamedTuple):
    api: ApiServer
    faults: ApiFaults
    transport: Transport


class Server:
    """An API server that can be replaced by a new one, and the transport to whichever is running."""

    def __init__(self, config: ApiServerConfig, store_urls: Sequence[str], proxy: Proxy, clock: VirtualClock) -> None:
        self.clock = clock
        self._config = config
        self._store_urls = store_urls
        self.proxy = proxy
        self._running = AsyncExitStack()
        self._instance: _Instance | None = None

    @property
    def api(self) -> ApiServer:
        """The running server. Raises ServerUnreachableError while it is down."""
        return self._connect().api

    @property
    def faults(self) -> ApiFaults:
        """What `kube.outage` and `kube.lag` call. Raises ServerUnreachableError while the server is down."""
        return self._connect().faults

    async def start(self) -> None:
        store = await connect_to_store(self._store_urls)
        server = ApiServer(self._config, store, self.clock)
        # The store's client is closed first, so that a killed server cannot release what it has allocated.
        self._running.push_async_callback(server.stop)
        self._running.push_async_callback(store.close)
        await server.start()
        faults = ApiFaultInjector(server, self.clock).faults
        self._instance = _Instance(server, faults, server.in_process_transport())

    async def kill(self) -> None:
        self._instance = None
        await self._running.aclose()

    async def pause(self) -> None:
        """Holds the server's traffic with the store. To the store and to other servers, that is a frozen process."""
        self.proxy.passes.clear()

    async def resume(self) -> None:
        self.proxy.passes.set()

    def _connect(self) -> _Instance:
        if self._instance is None:
            raise ServerUnreachableError("the API server is down")
        return self._instance

    async def request(self, method: str, path: str, **options: Any) -> Any:
        return await self._connect().transport.request(method, path, **options)

    async def stream(self, method: str, path: str, **options: Any) -> Any:
        return await self._connect().transport.stream(method, path, **options)

    async def close(self) -> None:
        """Does nothing: the transport has no connection."""


@asynccontextmanager
async def run_in_process(
    server_count: int, seed: int, config: ApiServerConfig = CONFIG, controllers: Sequence[str] = CONTROLLERS
) -> AsyncIterator[ControlPlane]:
    async with AsyncExitStack() as stack:
        directory = stack.enter_context(tempfile.TemporaryDirectory())
        etcd = await stack.enter_async_context(AsyncCluster(members=3, seed=seed, fast_elections=False))
        store_urls = [await etcd.listen(number, path=f"{directory}/m{number}") for number in range(3)]

        clock = _AdvancingClock()
        servers, proxies = [], []
        for number in range(server_count):
            proxy = Proxy(Random(f"{seed}-{number}"))
            stack.push_async_callback(proxy.close)
            server = Server(config, await proxy.forward(store_urls, number), proxy, clock)
            stack.push_async_callback(server.kill)
            await server.start()
            servers.append(server)
            proxies.append(proxy)

        if controllers:
            manager = ControllerManager(Client(servers[0], clock=clock), clock, controllers)
            stack.push_async_callback(cancel_tasks, [asyncio.create_task(manager.run())])
        members = [_Member(etcd, number) for number in range(3)]
        yield ControlPlane(members, store_urls, servers, servers, proxies, BEAT_S, REPAIR_S)
