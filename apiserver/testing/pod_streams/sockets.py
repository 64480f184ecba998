"""Opens a WebSocket to a subresource of a pod, with the administrator's credentials."""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from typing import Protocol, cast

from aiohttp import ClientWebSocketResponse

from apiserver.client import Object
from apiserver.client.transport import Pairs
from apiserver.testing.backend import Endpoint
from apiserver.testing.local_backend.commands import TEST_AGENT


class WebSocketTransport(Protocol):
    """The transports that connect over HTTP."""

    async def open_websocket(
        self, path: str, protocols: Sequence[str], *, query: Pairs = (), headers: Pairs = ()
    ) -> ClientWebSocketResponse: ...

    async def close(self) -> None: ...


@asynccontextmanager
async def connecting(
    endpoint: Endpoint, pod: Object, subresource: str, protocols: Sequence[str], query: Pairs = ()
) -> AsyncIterator[ClientWebSocketResponse]:
    """The end of the block breaks the connection, unless it was closed. Raises StatusError or ServerUnreachableError."""
    path = f"/api/v1/namespaces/{pod['metadata']['namespace']}/pods/{pod['metadata']['name']}/{subresource}"
    transport = cast(WebSocketTransport, endpoint.connect(endpoint.kubeconfig_path))
    socket = None
    try:
        socket = await transport.open_websocket(path, protocols, query=query, headers=[("User-Agent", TEST_AGENT)])
        yield socket
    finally:
        await transport.close()  # first, so that nothing waits for a node that has failed
        if socket is not None:
            await socket.close()
