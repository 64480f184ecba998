"""An API server that records requests and injects faults, and clients that use it over HTTP."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack

import pytest

from apiserver.client import Client, HttpTransport
from apiserver.config import ApiServerConfig
from apiserver.server import ApiServer
from apiserver.server.fault_injection import ApiFaultInjector, ApiFaults, RequestLog
from kvcluster import AsyncCluster
from tests.apiserver.http2_clients import each_protocol, reach
from tests.apiserver.servers import running
from tests.helpers.clocks import ManualTimerClock

protocol = each_protocol()


@pytest.fixture
async def server(clock: ManualTimerClock) -> AsyncIterator[ApiServer]:
    async with AsyncCluster(members=1) as store, running(ApiServer(ApiServerConfig(), store.client(), clock)) as server:
        yield server


@pytest.fixture
async def injector(server: ApiServer, clock: ManualTimerClock) -> AsyncIterator[ApiFaultInjector]:
    injector = ApiFaultInjector(server, clock)
    yield injector
    injector.detach()


@pytest.fixture
def faults(injector: ApiFaultInjector) -> ApiFaults:
    return injector.faults


@pytest.fixture
def requests(injector: ApiFaultInjector) -> RequestLog:
    return injector.requests


@pytest.fixture
async def connect(server: ApiServer, clock: ManualTimerClock, protocol: str) -> AsyncIterator[Callable[[str], Client]]:
    """`connect(user_agent)` returns a client with its own connections."""
    async with reach(server, protocol) as url, AsyncExitStack() as stack:

        def new_client(user_agent: str = "tester/1.0") -> Client:
            transport = HttpTransport(url)
            stack.push_async_callback(transport.close)
            return Client(transport, clock=clock, user_agent=user_agent)

        yield new_client


@pytest.fixture
def client(connect: Callable[[str], Client]) -> Client:
    return connect("tester/1.0")
