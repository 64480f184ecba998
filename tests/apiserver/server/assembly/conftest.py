"""API servers with access control, requests of their users, and web servers that they call."""

from __future__ import annotations

import asyncio
import json
import ssl
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine
from contextlib import AsyncExitStack, asynccontextmanager
from typing import Any

import aiohttp
import pytest
from aiohttp import web

from apiserver.config import AccessConfig, ApiServerConfig
from apiserver.server import ApiServer
from apiserver.server.auth import User
from kvcluster import AsyncCluster

Start = Callable[..., Coroutine[Any, Any, ApiServer]]


@pytest.fixture
async def start() -> AsyncIterator[Start]:
    """`await start(access)` starts a server for the duration of the test. It shares the store of `beside`."""
    stores: dict[ApiServer, AsyncCluster] = {}
    async with AsyncExitStack() as stack:

        async def start_server(access: AccessConfig, *, beside: ApiServer | None = None) -> ApiServer:
            store = stores[beside] if beside else await stack.enter_async_context(AsyncCluster(members=1))
            server = ApiServer(ApiServerConfig(access=access), store.client())
            await server.start()
            stores[server] = store
            stack.push_async_callback(server.stop)
            return server

        yield start_server


async def call(
    server: ApiServer, user: User, method: str, path: str, body: Any = None, **headers: str
) -> tuple[int, Any]:
    """Sends a request as this user, without a socket and authentication. Returns (status, body)."""
    transport = server.in_process_transport(user)
    pairs = [(name.replace("_", "-"), value) for name, value in headers.items()]
    if body is not None and "Content_Type" not in headers:
        pairs.append(("Content-Type", "application/json"))
    sent = b"" if body is None else json.dumps(body).encode()
    path, _, query = path.partition("?")
    parameters = [tuple(part.split("=", 1)) for part in query.split("&") if part]
    response = await transport.request(method, path, query=parameters, headers=pairs, body=sent)
    return response.status, json.loads(response.body)


async def call_over_socket(
    server: ApiServer,
    method: str,
    path: str,
    body: Any = None,
    *,
    token: str = "",
    context: ssl.SSLContext | None = None,
    headers: list[tuple[str, str]] | None = None,
    source: str = "127.0.0.1",
) -> tuple[int, Any]:
    """Sends a request over a socket. Returns (status, body).

    `context` has the CA to trust and a client certificate. `source` is the client's address.
    """
    headers = [*(headers or []), *([("Authorization", f"Bearer {token}")] if token else [])]
    async with (
        aiohttp.ClientSession(connector=aiohttp.TCPConnector(local_addr=(source, 0))) as session,
        session.request(method, server.url + path, json=body, headers=headers, ssl=context or True) as response,
    ):
        raw = await response.read()
        return response.status, json.loads(raw) if "json" in response.headers.get("Content-Type", "") else raw.decode()


@asynccontextmanager
async def serving(
    handle: Callable[[web.BaseRequest], Awaitable[web.StreamResponse]], context: ssl.SSLContext | None = None
) -> AsyncIterator[str]:
    """Runs a web server. Yields its URL."""
    server = web.Server(handle, handler_cancellation=True)
    listener = await asyncio.get_running_loop().create_server(server, "127.0.0.1", 0, ssl=context)
    try:
        yield f"http{'s' if context else ''}://127.0.0.1:{listener.sockets[0].getsockname()[1]}"
    finally:
        listener.close()
        await server.shutdown(0.01)  # 0 means no limit
