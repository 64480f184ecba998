"""Servers on this host, and a kubelet that forwards connections to a pod to them."""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import AsyncIterator, Awaitable, Callable

import pytest
from aiohttp import web

from apiserver.nodes.reports.log_query import RejectedError
from apiserver.nodes.streaming import KubeletServer, serve_ports
from apiserver.protocols.kubelet_socket import KubeletSocket
from kvcluster.support.security.pki import KeyPair, issue_serving, make_ca

NAME = "web.shop.svc"


@pytest.fixture(scope="session")
def authority() -> KeyPair:
    return make_ca()


@pytest.fixture
async def serve(authority: KeyPair, tmp_path) -> AsyncIterator[Callable[..., Awaitable[str]]]:
    """`await serve(handler, scheme)` starts a server and returns its URL. Its certificate for https is issued to NAME."""
    listeners, servers = [], []

    async def start(handler: Callable[[web.BaseRequest], Awaitable[web.StreamResponse]], scheme: str = "http") -> str:
        context = None
        if scheme == "https":
            issued = issue_serving(authority, [NAME])
            (tmp_path / "server.pem").write_bytes(issued.certificate + issued.key)
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.load_cert_chain(tmp_path / "server.pem")
        servers.append(web.Server(handler))
        listeners.append(await asyncio.get_running_loop().create_server(servers[-1], "127.0.0.1", 0, ssl=context))
        return f"{scheme}://127.0.0.1:{listeners[-1].sockets[0].getsockname()[1]}"

    yield start
    for listener in listeners:
        listener.close()
    for server in servers:
        await server.shutdown(0.1)


class _Pods:
    """Connects port N of the pod "web" to port N of this host."""

    async def forward_ports(self, request: web.BaseRequest, pod: str) -> web.StreamResponse:
        if pod != "web":
            raise RejectedError(400, "simulated pods have no ports")
        return await serve_ports(request, lambda port, _: asyncio.open_connection("127.0.0.1", port))

    async def read_usage(self, keys: object) -> dict:
        return {}


@pytest.fixture
async def kubelet() -> AsyncIterator[str]:
    """The path of the socket of a running kubelet."""
    socket = KubeletSocket()
    yield str(await socket.open(lambda: KubeletServer(_Pods(), lambda namespace, name: name)))  # type: ignore[arg-type]
    await socket.close()
