"""Opens a WebSocket to a subresource of a pod, with the administrator's credentials."""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, suppress
from typing import Protocol, cast

from aiohttp import ClientWebSocketResponse

from apiserver.client import Object
from apiserver.client.transport import Pairs
from apiserver.testing.backend import Endpoint
from apiserver.testing.local_backend.commands import TEST_AGENT
from kvcluster.support.concurrency.lifecycle import finish
from kvcluster.support.concurrency.tasks import Tasks
from kvcluster.support.timing import unpatched

HEARTBEAT_S = 5.0
"""The interval of pings, as in `kubectl exec`. A load balancer in front of an API server closes a silent connection."""


class WebSocketTransport(Protocol):
    """The transports that connect over HTTP."""

    async def open_websocket(
        self, path: str, protocols: Sequence[str], *, query: Pairs = (), headers: Pairs = (), is_duplex: bool = False
    ) -> ClientWebSocketResponse: ...

    async def close(self) -> None: ...


@asynccontextmanager
async def connecting(
    endpoint: Endpoint,
    pod: Object,
    subresource: str,
    protocols: Sequence[str],
    query: Pairs = (),
    *,
    is_duplex: bool = False,
) -> AsyncIterator[ClientWebSocketResponse]:
    """The end of the block breaks the connection, unless it was closed. Raises StatusError or ServerUnreachableError."""
    path = f"/api/v1/namespaces/{pod['metadata']['namespace']}/pods/{pod['metadata']['name']}/{subresource}"
    transport = cast(WebSocketTransport, endpoint.connect(endpoint.kubeconfig_path))
    heartbeat = Tasks(lambda error: None)  # it reports the error, which fails the test
    socket = None

    async def close() -> None:
        await heartbeat.stop()
        await (
            transport.close()
        )  # first, so that nothing waits for a node that has failed, or for a pod that reads nothing
        if socket is not None:
            await socket.close()

    try:
        headers = [("User-Agent", TEST_AGENT)]
        socket = await transport.open_websocket(path, protocols, query=query, headers=headers, is_duplex=is_duplex)
        heartbeat.start(_keep_pinging(socket), "heartbeat of a stream to a pod")
        yield socket
    finally:
        await finish(close())


async def _keep_pinging(socket: ClientWebSocketResponse) -> None:
    """Expects no pong, because a ping may wait behind input that the pod has not read yet."""
    with suppress(ConnectionError):  # the reader notices that too
        while True:
            await unpatched.sleep(HEARTBEAT_S)
            await socket.ping()
