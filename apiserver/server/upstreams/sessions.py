"""aiohttp client sessions with a custom dial function."""

from __future__ import annotations

import ssl
from collections.abc import Awaitable, Callable
from typing import Any

import aiohttp
from yarl import URL

from kvcluster.support.http_writes import IdleCheckingConnector, send_writes_once
from kvcluster.support.sockets.dialing import new_tcp_socket

Connect = Callable[[Callable[[], Any]], Awaitable[tuple[Any, Any]]]
"""A dial function that takes a protocol factory, and returns (transport, protocol) or raises OSError."""


class _Connector(IdleCheckingConnector):
    def __init__(self, connect: Connect, *, keeps_connections: bool) -> None:
        super().__init__(force_close=not keeps_connections)
        self._connect_protocol = connect

    async def _create_connection(self, *_: Any) -> Any:
        """Opens a new connection. aiohttp calls this method."""
        return (await self._connect_protocol(self._factory))[1]


def new_session(connect: Connect, *, keeps_connections: bool = False) -> aiohttp.ClientSession:
    """Creates a session without decompression and timeouts. `keeps_connections` enables keep-alive.

    A proxy passes compressed bodies on as they are. So a request asks for compression only if its caller sets Accept-Encoding.
    A write is sent at most once, also if its connection breaks.
    """
    return aiohttp.ClientSession(
        connector=_Connector(connect, keeps_connections=keeps_connections),
        cookie_jar=aiohttp.DummyCookieJar(),
        timeout=aiohttp.ClientTimeout(total=None),
        auto_decompress=False,
        skip_auto_headers=("accept-encoding",),
        middlewares=(send_writes_once,),
    )


class _ProxyConnector(IdleCheckingConnector, aiohttp.TCPConnector):
    """Connects to an HTTP proxy."""


def new_proxy_session(proxy: str, tls: ssl.SSLContext) -> aiohttp.ClientSession:
    """Works like `new_session`, through the HTTP proxy at a URL. It reads no .netrc. Raises ValueError."""
    try:
        is_valid = URL(proxy).scheme in ("http", "https") and bool(URL(proxy).host)
    except ValueError:
        is_valid = False
    if not is_valid:  # the message omits the URL, which may have a password
        raise ValueError("proxyconnect tcp: the proxy needs a valid http:// or https:// URL")
    return aiohttp.ClientSession(
        connector=_ProxyConnector(ssl=tls, socket_factory=new_tcp_socket),
        proxy=proxy,
        cookie_jar=aiohttp.DummyCookieJar(),
        timeout=aiohttp.ClientTimeout(total=None),
        auto_decompress=False,
        middlewares=(send_writes_once, _hide_proxy_url),
    )


async def _hide_proxy_url(request: aiohttp.ClientRequest, send: aiohttp.ClientHandlerType) -> aiohttp.ClientResponse:
    """aiohttp's error has the proxy's URL with its password, and clients see the errors of webhooks."""
    try:
        return await send(request)
    except aiohttp.ClientResponseError as error:
        raise aiohttp.ClientConnectionError(error.message) from None
