"""Connections from the API server to other servers: with and without TLS, directly and through a kubelet."""

from __future__ import annotations

import asyncio
import base64
import socket
import ssl
from contextlib import closing

import aiohttp
import pytest
from aiohttp import web

from apiserver.protocols.requesting import send_request
from apiserver.server.upstreams import Upstream, open_session, tls_context
from tests.helpers.ports import free_ports

NAME = "web.shop.svc"


async def _greet(request: web.BaseRequest) -> web.Response:
    return web.Response(text=f"hello {request.path}")


async def _get(upstream: Upstream, tls: ssl.SSLContext | None = None) -> str:
    async with open_session(upstream, tls) as session, session.get(f"{upstream.url}/you") as response:
        return await response.text()


@pytest.mark.parametrize("scheme", ["http", "https"])
async def test_a_server_is_called_directly_and_through_a_kubelet(serve, kubelet, authority, scheme):
    url, tls = await serve(_greet, scheme), tls_context(base64.b64encode(authority.certificate).decode())
    assert await _get(Upstream(url, NAME), tls) == "hello /you"
    assert await _get(Upstream(url, NAME, kubelet, "shop/web"), tls) == "hello /you"


async def test_certificates_are_verified_unless_this_is_switched_off(serve, authority):
    url, tls = await serve(_greet, "https"), tls_context(base64.b64encode(authority.certificate).decode())
    with pytest.raises(aiohttp.ClientError, match="x509: certificate signed by unknown authority"):
        await _get(Upstream(url, NAME))
    with pytest.raises(aiohttp.ClientError, match=r"x509: certificate is not valid for other\.svc"):
        await _get(Upstream(url, "other.svc"), tls)
    assert await _get(Upstream(url, "other.svc"), tls_context(verifies=False)) == "hello /you"


async def test_errors_have_the_messages_of_kubernetes(serve, kubelet):
    (port,) = free_ports(1)
    url = f"http://127.0.0.1:{port}"
    with pytest.raises(aiohttp.ClientError, match=f"dial tcp 127.0.0.1:{port}: connect: connection refused"):
        await _get(Upstream(url))
    with pytest.raises(aiohttp.ClientError, match="simulated pods have no ports"):
        await _get(Upstream(url, "", kubelet, "shop/other"))
    with pytest.raises(aiohttp.ClientError, match="server gave HTTP response to HTTPS client"):
        await _get(Upstream((await serve(_greet)).replace("http", "https")))
    with pytest.raises(ValueError, match="unable to load root certificates"):
        tls_context("bm8gY2VydGlmaWNhdGU=")


@pytest.mark.parametrize("response", [b"", b"\r\n\r\n", b"hello\r\n\r\n", b"HTTP/1.1 yes\r\n\r\n"])
async def test_an_invalid_response_to_an_upgrade_is_an_error(response: bytes):
    near, far = socket.socketpair()
    reader, writer = await asyncio.open_connection(sock=near)
    with far, closing(writer):
        far.sendall(response)
        far.shutdown(socket.SHUT_WR)
        with pytest.raises(ValueError, match="closed the connection|response is not HTTP"):
            await send_request((reader, writer), "GET", "/", [])


async def test_a_name_of_several_lines_adds_no_headers_to_an_upgrade():
    near, far = socket.socketpair()
    reader, writer = await asyncio.open_connection(sock=near)
    with far, closing(writer), pytest.raises(ValueError, match="line break"):
        await send_request((reader, writer), "GET", "/", [("X-Remote-User", "ada\r\nX-Remote-Group: system:masters")])
