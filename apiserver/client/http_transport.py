"""The client's HTTP transport, built on aiohttp.

Upstream: client-go rest and transport.
"""

from __future__ import annotations

import asyncio
import logging
import math
import os
import socket
import ssl
from collections.abc import AsyncIterator, Iterator, Mapping, Sequence
from contextlib import contextmanager
from http import HTTPStatus
from typing import Any, NamedTuple, cast
from urllib.parse import urlencode, urlsplit

import aiohttp
from aiohttp.client_proto import ResponseHandler

from apiserver.client.responses import build_status_error, decode_body
from apiserver.client.silence import SilenceDetector
from apiserver.client.transport import LineStream, Pairs, TransportResponse
from apiserver.errors import ServerUnreachableError
from apiserver.objects.meta import split_lines
from kvcluster.support.configuration.argument_types import checked
from kvcluster.support.http_errors import describe_http_error
from kvcluster.support.http_writes import IdleCheckingConnector, send_writes_once
from kvcluster.support.kubeconfig import Kubeconfig, KubeconfigError
from kvcluster.support.kubeconfig.renewal import RenewedCredentials
from kvcluster.support.security.trust import build_client_context
from kvcluster.support.sockets.dialing import new_tcp_socket
from kvcluster.support.sockets.duplex import Duplex
from kvcluster.support.sockets.proxy_variables import choose_proxy
from kvcluster.support.sockets.tunnels import open_tunnel
from kvcluster.support.timing.timers import LoopClock, TimerClock

log = logging.getLogger(__name__)

USER_AGENT = "kvcluster-apiserver/0.1"
REQUEST_TIMEOUT_S = 55.0
"""With it, a client without watches notices a silent connection within a minute too.

A server gives up on a write after 34 s, and on other requests after 60 s.
"""
CONNECT_TIMEOUT_S = 10.0
"""It allows for three retransmitted SYNs (after 1, 3 and 7 s). Then the request fails."""
MAX_WATCH_TIMEOUT_S = 30
"""This and the grace period are the ReadIdleTimeout and the PingTimeout of client-go. silence.py explains them."""
WATCH_GRACE_S = 15.0
MIN_CALLER_TIMEOUT_S = 0.05
"""A request that is cancelled after this time counts as timed out, because callers set timeouts of their own.

The store's client has the same limit. A mistake costs only new connections.
"""


class HttpResponse(NamedTuple):
    status: int
    headers: Mapping[str, str]
    body: bytes


class _Connector(IdleCheckingConnector, aiohttp.TCPConnector):
    """Connects over TCP, and reuses only the idle connections that are still open.

    Args:
        proxy_url: The connector uses it if it is one of SOCKS5. aiohttp itself supports only HTTP proxies.
        is_duplex: Whether each connection passes through a `Duplex`. Call `abort` in the end.
    """

    def __init__(self, proxy_url: str, *, is_duplex: bool = False) -> None:
        super().__init__(limit=0, socket_factory=new_tcp_socket)
        self._proxy_url = proxy_url
        self._is_duplex = is_duplex
        self._duplexes: list[Duplex] = []

    async def abort(self) -> None:
        """Breaks all connections. `close` would wait until the server has read everything."""
        for protocol in list(self._used_protocols):
            cast("ResponseHandler", protocol).abort()
        while self._duplexes:
            await self._duplexes.pop().close()

    def _decouple(self, sock: socket.socket) -> socket.socket:
        if not self._is_duplex:
            return sock
        self._duplexes.append(Duplex(sock))
        return self._duplexes[-1].inner

    async def _wrap_create_connection(self, *arguments: Any, **options: Any) -> Any:
        if not self._is_duplex:
            return await super()._wrap_create_connection(*arguments, **options)
        tls = {name: options.pop(name) for name in ("ssl", "server_hostname") if name in options}
        plain, _ = await super()._wrap_create_connection(asyncio.Protocol, **options)
        try:
            sock = plain.get_extra_info("socket").dup()
        finally:
            plain.abort()
        return await self._loop.create_connection(*arguments, sock=self._decouple(sock), **tls)

    async def _create_connection(self, req: aiohttp.ClientRequest, traces: Any, timeout: Any) -> Any:
        if not self._proxy_url.lower().startswith("socks5:"):
            return await super()._create_connection(req, traces, timeout)
        host = req.url.raw_host or ""
        tls: dict[str, Any] = {"ssl": req.ssl, "server_hostname": host} if req.is_ssl() else {}
        async with asyncio.timeout(CONNECT_TIMEOUT_S):
            sock = await open_tunnel(self._proxy_url, host, req.port or 0)
            _, protocol = await self._loop.create_connection(self._factory, sock=self._decouple(sock), **tls)
        return protocol


class HttpTransport:
    """Sends requests over HTTP/1.1 with keep-alive. Each open stream uses its own connection.

    Use it to connect a `Client` to a server in another process. It ignores netrc, and only `from_kubeconfig` follows the
    proxy variables.

    A write is sent at most once. If its connection breaks, it raises ServerUnreachableError, and may have been applied.

    A connection can go silent without a reset. With an informer, the transport notices that within `watch_timeout_s` plus
    `watch_grace_s`, and logs a warning. All requests and streams that are silent then raise ServerUnreachableError.
    After that, and after any request that timed out, the transport uses new connections.

    Args:
        url: Such as "http://127.0.0.1:8001" or "https://…", optionally with a path prefix.
        token: A bearer token.
        token_file: A file whose token replaces `token`. It is read again once a second, because such a token is renewed.
        ssl_context: The TLS settings for https. Defaults to the system's CAs.
        user_agent: Sent with every request that has no User-Agent of its own.
        request_timeout_s: The timeout of non-streaming requests, in seconds.
        watch_timeout_s: The longest `timeoutSeconds` that informers request. They resume each watch without a new list.
        watch_grace_s: Seconds after a watch's `timeoutSeconds` at which its connection counts as silent.
        clock: Times the detection of silent connections. Defaults to the system clock.

    Raises:
        ValueError: The URL is invalid, or a period of watches is not positive.

    Example:

        async with Client(HttpTransport(cluster.url)) as remote:
            version = await remote.raw("/version")
    """

    def __init__(
        self,
        url: str,
        *,
        token: str = "",
        token_file: str = "",
        ssl_context: ssl.SSLContext | None = None,
        user_agent: str = USER_AGENT,
        request_timeout_s: float = REQUEST_TIMEOUT_S,
        watch_timeout_s: int = MAX_WATCH_TIMEOUT_S,
        watch_grace_s: float = WATCH_GRACE_S,
        clock: TimerClock | None = None,
    ) -> None:
        parsed = urlsplit(url)
        if parsed.scheme not in ("http", "https") or not parsed.netloc:
            raise ValueError(f"{url!r} is not the URL of a server: it starts with http:// or https:// and names a host")
        if watch_timeout_s <= 0 or watch_grace_s <= 0:
            raise ValueError("watch_timeout_s and watch_grace_s must be positive")
        self._base = url.rstrip("/")
        if ssl_context is None and parsed.scheme == "https":
            ssl_context = build_client_context()
        self._credentials = RenewedCredentials(Kubeconfig(url, token, ssl_context, "default", token_file=token_file))
        self._proxy_url = ""
        self._headers = {"User-Agent": user_agent, "Accept": "application/json"}
        self._request_timeout = aiohttp.ClientTimeout(total=request_timeout_s, sock_connect=CONNECT_TIMEOUT_S)
        self.watch_timeout_s = watch_timeout_s
        self._clock: TimerClock = clock if clock is not None else LoopClock()
        self._silence = SilenceDetector(self._clock, watch_grace_s, self._on_silence)
        self._host = parsed.netloc.rpartition("@")[2]  # for the log, which must not show credentials
        self._connector: _Connector | None = None
        self._session: aiohttp.ClientSession | None = None
        self._websockets: list[tuple[_Connector, aiohttp.ClientSession]] = []

    @classmethod
    def from_kubeconfig(cls, kubeconfig: Kubeconfig, *, uses_proxy_variables: bool = True) -> HttpTransport:
        """Returns a transport with the server, the proxy and the credentials of a kubeconfig.

        Without a proxy-url, it follows HTTPS_PROXY, HTTP_PROXY and NO_PROXY as client-go does, unless
        `uses_proxy_variables` is false.

        The transport renews the credentials. It reads their files again, and runs an exec plugin again when its
        credentials have expired. After status 401, it sends a request once more if the renewal gives other credentials.
        """
        transport = cls(kubeconfig.server, ssl_context=kubeconfig.ssl_context)
        transport._credentials = RenewedCredentials(kubeconfig)
        transport._proxy_url = kubeconfig.proxy_url
        if uses_proxy_variables and not kubeconfig.proxy_url:
            transport._proxy_url = choose_proxy(kubeconfig.server, os.environ, is_in_cluster=False)
        return transport

    @property
    def url(self) -> str:
        """The base URL of the API server."""
        return self._base

    async def request(
        self, method: str, path: str, *, query: Pairs = (), headers: Pairs = (), body: bytes = b""
    ) -> TransportResponse:
        """Sends a request and returns the complete response, whatever its status code. Redirects are not followed.

        Raises:
            ServerUnreachableError: The connection failed, or `request_timeout_s` passed.
        """
        with self._handling_failure(method, path):
            response = await self._send(method, self._build_url(path, query), headers, body, self._request_timeout)
            async with response:
                chunks = [await _read_chunk(response, self._silence)]
                while not response.content.at_eof():
                    chunks.append(await _read_chunk(response, self._silence))
        received = response.headers.copy()
        if "Warning" in received:  # kube-apiserver sends one header per warning
            received["Warning"] = ", ".join(received.getall("Warning"))
        return HttpResponse(response.status, received, b"".join(chunks))

    async def stream(self, method: str, path: str, *, query: Pairs = (), headers: Pairs = ()) -> LineStream:
        """Sends a request and returns the open response, such as a watch. The caller must close it.

        Raises:
            ServerUnreachableError: No response arrived.
        """
        timeout_s = float(dict(query).get("timeoutSeconds", 0)) or math.inf
        # A watch without a timeout may stay idle for hours, but a server sends its headers at once.
        headers_timeout_s = self.watch_timeout_s if "watch" in dict(query) else math.inf
        with self._handling_failure(method, path):
            timeout = aiohttp.ClientTimeout(total=None, sock_connect=CONNECT_TIMEOUT_S)
            url = self._build_url(path, query)
            response = await self._send(method, url, headers, b"", timeout, min(timeout_s, headers_timeout_s))
        # The timeout starts only now, because the request may have waited in a queue of the server.
        return _HttpStream(response, self._silence, self._silence.tick_after(timeout_s))

    @checked
    async def open_websocket(
        self, path: str, protocols: Sequence[str], *, query: Pairs = (), headers: Pairs = (), is_duplex: bool = False
    ) -> aiohttp.ClientWebSocketResponse:
        """Opens a WebSocket with one of these subprotocols, such as that of an exec. `close` breaks its connection.

        With `is_duplex`, what the server has sent can be read even after a write has failed. That costs a copy of all data.

        Raises:
            ServerUnreachableError: The connection failed, or `request_timeout_s` passed.
            StatusError: The server has rejected the request.
        """
        with self._handling_failure("GET", path):
            used = await self._credentials.get()
            connector = _Connector(self._proxy_url, is_duplex=is_duplex)
            session = self._open_session(connector)
            self._websockets.append((connector, session))
            async with asyncio.timeout(self._request_timeout.total):
                return await session.ws_connect(
                    self._build_url(path, query),
                    protocols=protocols,
                    headers=_add_credentials(headers, used),
                    ssl=used.ssl_context or True,
                    proxy=self._http_proxy_url,
                    max_msg_size=0,
                    autoclose=False,  # the reply to a Close frame would wait behind the data that the server has not read
                )

    @property
    def _http_proxy_url(self) -> str | None:
        return self._proxy_url if self._proxy_url.lower().startswith("http") else None

    async def close(self) -> None:
        """Closes all connections, including those of open streams."""
        while self._websockets:
            connector, session = self._websockets.pop()
            await connector.abort()
            await session.close()
        if self._session is not None:
            await self._session.close()
            self._session = None
        self._silence.stop()
        await self._credentials.close()

    async def _send(
        self,
        method: str,
        url: str,
        headers: Pairs,
        body: bytes,
        timeout: aiohttp.ClientTimeout,
        due_s: float = math.inf,
        *,
        may_retry: bool = True,
    ) -> aiohttp.ClientResponse:
        """Returns when the headers of the response have arrived, which is due within `due_s`."""
        used = await self._credentials.get()
        sending = self._ensure_session().request(
            method,
            url,
            headers=_add_credentials(headers, used),
            data=body or None,
            ssl=used.ssl_context or True,
            proxy=self._http_proxy_url,
            timeout=timeout,
            allow_redirects=False,
        )
        response = await self._silence.wait(sending, self._silence.tick_after(due_s))
        if any(name.lower() == "authorization" for name, _ in headers):
            return response
        try:
            should_retry = await self._credentials.should_retry(used, response.status)
        except BaseException:
            response.close()
            raise
        if not (should_retry and may_retry):
            return response
        response.close()  # the server has not executed the request
        return await self._send(method, url, headers, body, timeout, due_s, may_retry=False)

    @contextmanager
    def _handling_failure(self, method: str, path: str) -> Iterator[None]:
        """Converts the errors of a request to ServerUnreachableError, and retires the connections after a timeout.

        Otherwise, each retry could take another dead connection from the pool.
        """
        started_s = self._clock.monotonic_s()
        try:
            yield
        except asyncio.CancelledError:
            if self._clock.monotonic_s() - started_s >= MIN_CALLER_TIMEOUT_S:
                self._retire_connections()
            raise
        except (aiohttp.ClientError, OSError, KubeconfigError) as error:
            if isinstance(error, TimeoutError):
                log.warning("a %s request to %s timed out; reconnecting", method, self._host)
                self._retire_connections()
            raise ServerUnreachableError(f"{method} {self._base}{path}: {_describe_error(error)}") from error

    def _on_silence(self) -> None:
        log.warning("a connection to %s went silent; reconnecting", self._host)
        self._retire_connections()

    def _retire_connections(self) -> None:
        if self._connector is not None:
            self._connector.retire_connections()

    def _ensure_session(self) -> aiohttp.ClientSession:
        # Created lazily, because a session is bound to the running event loop.
        if self._session is None:
            self._connector = _Connector(self._proxy_url)
            self._session = self._open_session(self._connector)
        return self._session

    def _open_session(self, connector: _Connector) -> aiohttp.ClientSession:
        return aiohttp.ClientSession(
            connector=connector,
            headers=self._headers,
            auto_decompress=True,
            trust_env=False,
            middlewares=(_raise_rejected_upgrade, send_writes_once),
        )

    def _build_url(self, path: str, query: Pairs) -> str:
        return f"{self._base}{path}?{urlencode(query)}" if query else f"{self._base}{path}"


def _add_credentials(headers: Pairs, credentials: Kubeconfig) -> list[tuple[str, str]]:
    """The headers of the request replace those of the kubeconfig, which may have a name several times."""
    own = {name.lower() for name, _ in headers}
    added = [*credentials.headers, *([("Authorization", f"Bearer {credentials.token}")] if credentials.token else [])]
    return [*dict(headers).items(), *(pair for pair in added if pair[0].lower() not in own)]


async def _raise_rejected_upgrade(
    request: aiohttp.ClientRequest, send: aiohttp.ClientHandlerType
) -> aiohttp.ClientResponse:
    """A middleware. `ws_connect` of aiohttp 3.14 discards the body of a rejection, which has the reason."""
    response = await send(request)
    if "Sec-WebSocket-Key" in request.headers and response.status != HTTPStatus.SWITCHING_PROTOCOLS:
        body = await response.read()
        raise build_status_error(response.status, decode_body(body), body)
    return response


class _HttpStream:
    """A response that is read line by line.

    aiohttp's own readline rejects lines over 128 KiB, and an object can be as large as 1.5 MiB.
    """

    def __init__(self, response: aiohttp.ClientResponse, silence: SilenceDetector, due_tick: float) -> None:
        self._response = response
        self._silence = silence
        self._due_tick = due_tick

    @property
    def status(self) -> int:
        return self._response.status

    async def __aiter__(self) -> AsyncIterator[bytes]:
        try:
            async for line in split_lines(self._read_chunks()):
                yield line
        except (TimeoutError, aiohttp.ClientError, OSError) as error:
            self._response.close()
            raise ServerUnreachableError(f"the response was interrupted: {_describe_error(error)}") from error

    async def _read_chunks(self) -> AsyncIterator[bytes]:
        while True:
            yield await _read_chunk(self._response, self._silence, self._due_tick)
            if self._response.content.at_eof():
                return

    async def close(self) -> None:
        self._response.close()


async def _read_chunk(response: aiohttp.ClientResponse, silence: SilenceDetector, due_tick: float = math.inf) -> bytes:
    """Returns the next bytes of the body. The time between two calls does not count as silence."""
    content = response.content
    if content.is_eof():  # the whole body has arrived, as a small one does together with its headers
        return await content.readany()
    return await silence.wait(content.readany(), due_tick)


def _describe_error(error: BaseException) -> str:
    return describe_http_error(error) or type(error).__name__
