"""The client's HTTP transport, built on aiohttp.

Upstream: client-go rest and transport.
"""

from __future__ import annotations

import ssl
from collections.abc import AsyncIterator, Mapping
from typing import NamedTuple
from urllib.parse import urlencode, urlsplit

import aiohttp

from apiserver.client.transport import LineStream, Pairs, TransportResponse
from apiserver.errors import ServerUnreachableError
from apiserver.objects.meta import split_lines
from kvcluster.support.http_writes import IdleCheckingConnector, send_writes_once
from kvcluster.support.kubeconfig import Kubeconfig
from kvcluster.support.process.dialing import new_tcp_socket
from kvcluster.support.security.trust import build_client_context

USER_AGENT = "kvcluster-apiserver/0.1"
REQUEST_TIMEOUT_S = 70.0
"""Slightly longer than the server's own 60 s timeout, so that its 504 arrives first."""
CONNECT_TIMEOUT_S = 10.0
"""It allows for three retransmitted SYNs (after 1, 3 and 7 s). Then the request fails."""
WATCH_GRACE_S = 30.0
"""How long a watch may outlast its timeoutSeconds.

A server that is alive ends it in time, so then the connection counts as dead.
"""


class HttpResponse(NamedTuple):
    status: int
    headers: Mapping[str, str]
    body: bytes


class _Connector(IdleCheckingConnector, aiohttp.TCPConnector):
    """Connects over TCP, and reuses only the idle connections that are still open."""


class HttpTransport:
    """Sends requests over HTTP/1.1 with keep-alive. Each open stream uses its own connection.

    Use it to connect a `Client` to a server in another process. Proxy variables and netrc are ignored.

    A write is sent at most once. If its connection breaks, it raises ServerUnreachableError, and may have been applied.

    Args:
        url: Such as "http://127.0.0.1:8001" or "https://…", optionally with a path prefix.
        token: A bearer token.
        ssl_context: The TLS settings for https. Defaults to the system's CAs.
        user_agent: Sent with every request that has no User-Agent of its own.
        request_timeout_s: The timeout of non-streaming requests, in seconds.
        watch_grace_s: Seconds after a watch's `timeoutSeconds` at which the client gives up. A live server closes the
            watch before that.

    Raises:
        ValueError: The URL is invalid.

    Example:

        async with Client(HttpTransport(cluster.url)) as remote:
            version = await remote.raw("/version")
    """

    def __init__(
        self,
        url: str,
        *,
        token: str = "",
        ssl_context: ssl.SSLContext | None = None,
        user_agent: str = USER_AGENT,
        request_timeout_s: float = REQUEST_TIMEOUT_S,
        watch_grace_s: float = WATCH_GRACE_S,
    ) -> None:
        parsed = urlsplit(url)
        if parsed.scheme not in ("http", "https") or not parsed.netloc:
            raise ValueError(f"{url!r} is not the URL of a server: it starts with http:// or https:// and names a host")
        self._base = url.rstrip("/")
        if ssl_context is None and parsed.scheme == "https":
            ssl_context = build_client_context()
        self._ssl: ssl.SSLContext | bool = ssl_context or True
        self._headers = {"User-Agent": user_agent, "Accept": "application/json"}
        if token:
            self._headers["Authorization"] = f"Bearer {token}"
        self._request_timeout = aiohttp.ClientTimeout(total=request_timeout_s, sock_connect=CONNECT_TIMEOUT_S)
        self._watch_grace_s = watch_grace_s
        self._session: aiohttp.ClientSession | None = None

    @classmethod
    def from_kubeconfig(cls, kubeconfig: Kubeconfig) -> HttpTransport:
        """Returns a transport with the server URL, token and TLS settings of a kubeconfig."""
        return cls(kubeconfig.server, token=kubeconfig.token, ssl_context=kubeconfig.ssl_context)

    @property
    def url(self) -> str:
        return self._base

    async def request(
        self, method: str, path: str, *, query: Pairs = (), headers: Pairs = (), body: bytes = b""
    ) -> TransportResponse:
        """Sends a request and returns the complete response, whatever its status code. Redirects are not followed.

        Raises:
            ServerUnreachableError: The connection failed, or `request_timeout_s` passed.
        """
        try:
            async with self._ensure_session().request(
                method,
                self._build_url(path, query),
                headers=dict(headers),
                data=body or None,
                ssl=self._ssl,
                timeout=self._request_timeout,
                allow_redirects=False,
            ) as response:
                received = response.headers.copy()
                if "Warning" in received:  # kube-apiserver sends one header per warning
                    received["Warning"] = ", ".join(received.getall("Warning"))
                return HttpResponse(response.status, received, await response.read())
        except (TimeoutError, aiohttp.ClientError, OSError) as error:
            raise ServerUnreachableError(f"{method} {self._base}{path}: {_describe_error(error)}") from error

    async def stream(self, method: str, path: str, *, query: Pairs = (), headers: Pairs = ()) -> LineStream:
        """Sends a request and returns the open response, such as a watch. The caller must close it.

        Raises:
            ServerUnreachableError: No response arrived.
        """
        limit_s = next((float(value) + self._watch_grace_s for name, value in query if name == "timeoutSeconds"), None)
        try:
            response = await self._ensure_session().request(
                method,
                self._build_url(path, query),
                headers=dict(headers),
                ssl=self._ssl,
                timeout=aiohttp.ClientTimeout(total=limit_s, sock_connect=CONNECT_TIMEOUT_S),
                allow_redirects=False,
            )
        except (TimeoutError, aiohttp.ClientError, OSError) as error:
            raise ServerUnreachableError(f"{method} {self._base}{path}: {_describe_error(error)}") from error
        return _HttpStream(response)

    async def close(self) -> None:
        """Closes all connections, including those of open streams."""
        if self._session is not None:
            await self._session.close()
            self._session = None

    def _ensure_session(self) -> aiohttp.ClientSession:
        # Created lazily, because a session is bound to the running event loop.
        if self._session is None:
            self._session = aiohttp.ClientSession(
                connector=_Connector(limit=0, socket_factory=new_tcp_socket),
                headers=self._headers,
                auto_decompress=True,
                trust_env=False,
                middlewares=(send_writes_once,),
            )
        return self._session

    def _build_url(self, path: str, query: Pairs) -> str:
        return f"{self._base}{path}?{urlencode(query)}" if query else f"{self._base}{path}"


class _HttpStream:
    """A response that is read line by line.

    aiohttp's own readline rejects lines over 128 KiB, and an object can be as large as 1.5 MiB.
    """

    def __init__(self, response: aiohttp.ClientResponse) -> None:
        self._response = response

    @property
    def status(self) -> int:
        return self._response.status

    async def __aiter__(self) -> AsyncIterator[bytes]:
        try:
            async for line in split_lines(self._response.content.iter_any()):
                yield line
        except (TimeoutError, aiohttp.ClientError, OSError) as error:
            raise ServerUnreachableError(f"the response was interrupted: {_describe_error(error)}") from error

    async def close(self) -> None:
        self._response.close()


def _describe_error(error: BaseException) -> str:
    return str(error) or type(error).__name__
