"""The API servers of a load test: their addresses and credentials, and requests whose errors name the likely cause."""

from __future__ import annotations

import asyncio
import copy
import ssl
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import asynccontextmanager
from functools import partial
from http import HTTPStatus
from typing import Any
from urllib.parse import urlencode, urlsplit

import orjson

from apiserver.load.driver.connection import CLOSED, Connection, Request, Response
from apiserver.load.driver.encodings import JSON, describe_failure
from apiserver.load.driver.http2 import NOT_PROCESSED, Http2Connection, Stream
from kvcluster.bench import LoadError, Plan
from kvcluster.support.kubeconfig import KubeconfigError, load_kubeconfig
from kvcluster.support.process.dialing import dial_protocol
from kvcluster.support.process.user_files import read_file, read_text_file
from kvcluster.support.security.trust import build_client_context, load_ca_bundle

USER_AGENT = "kvcluster-load"
"""It is also the name of our field manager, which a server derives from it."""
MAX_IDLE_S = 15.0
"""An older idle connection is not used again, because a proxy may be about to close it. It is aiohttp's default."""
MAX_RETRIES = 10
"""How often a request is repeated after a response with Retry-After, as in client-go."""
RETRIED_STATUSES = (HTTPStatus.TOO_MANY_REQUESTS, HTTPStatus.SERVICE_UNAVAILABLE)
"""With these, the server has not executed the request. After any other status, a repeated write might be applied twice."""

Query = Mapping[str, str | int]
Exchange = Connection | Stream
"""What carries one request: a connection of HTTP/1.1, or a stream of HTTP/2."""


class RequestError(LoadError):
    """A request has failed.

    Attributes:
        status: The HTTP status, or 0 if no response has arrived.
        is_unreachable: Whether not even a connection could be made.
        is_timeout: Whether the response has not arrived within the timeout of the plan.
    """

    def __init__(
        self, message: str, status: int = 0, *, is_unreachable: bool = False, is_timeout: bool = False
    ) -> None:
        super().__init__(message)
        self.status = status
        self.is_unreachable = is_unreachable
        self.is_timeout = is_timeout


class Servers:
    """The endpoints of a plan, or else the server of its kubeconfig. No other kubeconfig is ever read.

    In all methods, `server` is any number: it selects the endpoints in turn.

    As in client-go, all requests to a server share one connection if TLS negotiates HTTP/2.

    Attributes:
        protocols: The versions of HTTP that the connections have used so far, including those of `new_client`.

    Raises:
        LoadError: A file with credentials cannot be used.
    """

    def __init__(self, plan: Plan) -> None:
        token = ""
        tls = None
        endpoints = plan.endpoints
        try:
            if plan.kubeconfig:
                loaded = load_kubeconfig(plan.kubeconfig)
                token = loaded.token
                tls = loaded.ssl_context
                endpoints = endpoints or [loaded.server]
            if plan.token_file:
                token = read_text_file(plan.token_file).strip()
            if plan.ca_file:
                ca_bundle = read_file(plan.ca_file)
                tls = tls or build_client_context(ca_bundle)
                load_ca_bundle(tls, ca_bundle)  # in addition to the kubeconfig's CA
        except KubeconfigError as error:
            raise LoadError(str(error)) from error
        except (OSError, ValueError) as error:
            raise LoadError(f"token_file or ca_file: {error}") from error
        self.urls = [(url if "://" in url else f"http://{url}").rstrip("/") for url in endpoints]
        if tls is None and any(url.startswith("https:") for url in self.urls):
            tls = build_client_context()
        self._timeout_s = plan.timeout_s
        if tls is not None:
            tls.set_alpn_protocols(["http/1.1"] if plan.http1 else ["h2", "http/1.1"])
        self.protocols: set[str] = set()
        self._new_endpoint = partial(_Endpoint, tls=tls, token=token, protocols=self.protocols)
        self._endpoints = [self._new_endpoint(url) for url in self.urls]

    def new_client(self) -> Servers:
        """Returns the same servers with separate connections, as another process would have. The caller must close it."""
        client = copy.copy(self)
        client._endpoints = [self._new_endpoint(url) for url in self.urls]
        return client

    async def request(
        self,
        method: str,
        path: str,
        query: Query | None = None,
        body: Any = None,
        *,
        accept: str = JSON.media_type,
        server: int = 0,
        retries: int = MAX_RETRIES,
    ) -> bytes:
        """Sends a request and returns the response's body. Raises RequestError.

        Args:
            retries: How often to obey Retry-After. A request that is measured has 0, so that its rejection is counted.
        """
        endpoint = self._endpoints[server % len(self._endpoints)]
        request = endpoint.build_request(method, path, query, accept, body)
        connection, response = await self._exchange(endpoint, request, None, retries)
        endpoint.release(connection)
        return b"".join(response.pieces)

    async def read_headers(self, path: str, query: Query) -> dict[bytes, bytes]:
        """Returns the headers of the first server's response to a GET. Raises RequestError."""
        endpoint = self._endpoints[0]
        request = endpoint.build_request("GET", path, query, JSON.media_type, None)
        connection, response = await self._exchange(endpoint, request, None, MAX_RETRIES)
        endpoint.release(connection)
        return response.headers

    async def open_watch(
        self, path: str, query: Query, on_body: Callable[[bytes], None], *, accept: str, server: int
    ) -> tuple[Exchange, Response]:
        """Returns when the server has accepted the watch. The caller must close its exchange. Raises RequestError."""
        endpoint = self._endpoints[server % len(self._endpoints)]
        request = endpoint.build_request("GET", path, query, accept, None)
        return await self._exchange(endpoint, request, on_body, MAX_RETRIES)

    async def _exchange(
        self, endpoint: _Endpoint, request: Request, on_body: Callable[[bytes], None] | None, retries: int
    ) -> tuple[Exchange, Response]:
        """Waits for a whole successful response, or with `on_body` only for its headers."""
        while True:
            connection, response = await self._send(endpoint, request, on_body)
            if response.status == HTTPStatus.OK or (on_body is None and response.status < HTTPStatus.MULTIPLE_CHOICES):
                return connection, response
            endpoint.release(connection)
            retry_after = response.headers.get(b"retry-after", b"").strip()
            may_retry = retries > 0 and response.status in RETRIED_STATUSES and retry_after.isdigit()
            if not may_retry or float(retry_after) > self._timeout_s:
                raise RequestError(describe_failure(response.status, b"".join(response.pieces)), response.status)
            retries -= 1
            await asyncio.sleep(float(retry_after))

    async def _send(
        self, endpoint: _Endpoint, request: Request, on_body: Callable[[bytes], None] | None
    ) -> tuple[Exchange, Response]:
        """Waits for a whole response, or only for its headers if `on_body` gets its body."""
        connection = None
        try:
            async with asyncio.timeout(self._timeout_s):
                for _ in range(MAX_RETRIES):
                    connection, response = await endpoint.send(request, on_body)
                    if on_body is not None:
                        await response.begun
                        if response.status == HTTPStatus.OK:
                            return connection, response
                    reason = await response.ended
                    if not reason:
                        return connection, response
                    if reason != NOT_PROCESSED:
                        break
                raise RequestError(f"{endpoint.url}: {reason}")
        except BaseException as error:
            if connection is not None:
                connection.close()
            if isinstance(error, TimeoutError):
                raise RequestError(f"{endpoint.url} did not respond in time", is_timeout=True) from None
            raise

    def close(self) -> None:
        """Closes the idle and the shared connections. A later request opens a new one."""
        for endpoint in self._endpoints:
            endpoint.close()


class _Negotiation(asyncio.Protocol):
    """Hands a new socket to the protocol that TLS has negotiated, before its first bytes arrive."""

    connection: Connection | Http2Connection

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        tls = transport.get_extra_info("ssl_object")
        if tls is not None and tls.selected_alpn_protocol() == "h2":
            self.connection = Http2Connection()
        else:
            self.connection = Connection()
        transport.set_protocol(self.connection)
        self.connection.connection_made(transport)


class _Endpoint:
    """One server, and one client's connections to it. Raises LoadError if the URL is invalid."""

    def __init__(self, url: str, tls: ssl.SSLContext | None, token: str, protocols: set[str]) -> None:
        self.url = url
        try:
            address = urlsplit(url)
            if address.scheme not in ("http", "https") or not address.hostname:
                raise ValueError("it must start with http:// or https://, and name a host")
            self._tls = tls if address.scheme == "https" else None
            self._port = address.port or (443 if self._tls else 80)
        except ValueError as error:
            raise LoadError(f"{url} is not the URL of a server: {error}") from error
        self._host = address.hostname
        self._path_prefix = address.path
        self._authority = address.netloc
        self._headers = {"User-Agent": USER_AGENT}
        if not token.isprintable():
            raise LoadError("the token must be a single line")
        if token:
            self._headers["Authorization"] = f"Bearer {token}"
        self._protocols = protocols
        self._expects_http2 = self._tls is not None
        self._connecting = asyncio.Lock()
        self._shared: list[Http2Connection] = []
        self._idle: list[tuple[Connection, float]] = []
        """A stack of connections, each with the time of its last response. There are as many as were ever in use at once."""

    def build_request(self, method: str, path: str, query: Query | None, accept: str, body: Any) -> Request:
        target = f"{self._path_prefix}{path}?{urlencode(query)}" if query else f"{self._path_prefix}{path}"
        headers = {**self._headers, "Accept": accept}
        encoded = b""
        if body is not None:
            encoded = orjson.dumps(body, option=orjson.OPT_NON_STR_KEYS)
            headers["Content-Type"] = "application/merge-patch+json" if method == "PATCH" else JSON.media_type
            headers["Content-Length"] = str(len(encoded))
        return Request(method, self._authority, target, headers, encoded)

    async def send(self, request: Request, on_body: Callable[[bytes], None] | None) -> tuple[Exchange, Response]:
        """Sends a request on a connection that has room for it, or on a new one. Raises RequestError."""
        connection = await self._find_connection()
        if isinstance(connection, Connection):
            return connection, connection.send(request.encode(), on_body)
        stream = connection.send(request, on_body)
        return stream, stream.response

    async def _find_connection(self) -> Connection | Http2Connection:
        # Requests wait for a connection that is being opened, because they can probably share it.
        async with self._connecting:
            for shared in self._shared:
                if shared.has_room:
                    return shared
            if self._expects_http2:
                return self._take_idle() or await self._connect()
        return self._take_idle() or await self._connect()

    async def _connect(self) -> Connection | Http2Connection:
        """Opens a connection. Raises RequestError."""
        try:
            _, negotiation = await dial_protocol(_Negotiation, self._host, self._port, ssl=self._tls)
        except ssl.SSLCertVerificationError as error:
            raise RequestError(f"{self.url}: its certificate is not trusted: {error}", is_unreachable=True) from error
        except OSError as error:
            reason = error.strerror or str(error) or CLOSED
            is_overloaded = isinstance(error, ConnectionResetError)  # it has given up on the TLS handshake
            raise RequestError(f"{self.url}: {reason}", is_unreachable=not is_overloaded) from error
        connection = negotiation.connection
        self._expects_http2 = isinstance(connection, Http2Connection)
        if isinstance(connection, Connection):
            self._protocols.add("HTTP/1.1")
            return connection

        self._protocols.add("HTTP/2")
        try:
            await connection.settled.wait()
            if not connection.has_room:
                raise RequestError(f"{self.url}: a new HTTP/2 connection accepts no request")
        except BaseException:
            connection.close()
            raise
        self._shared = [shared for shared in self._shared if shared.is_open]
        self._shared.append(connection)
        return connection

    def _take_idle(self) -> Connection | None:
        while self._idle:
            connection, since_s = self._idle.pop()
            if connection.is_open and time.monotonic() - since_s < MAX_IDLE_S:
                return connection
            connection.close()
        return None

    def release(self, exchange: Exchange) -> None:
        """Keeps the HTTP/1.1 connection of a complete response for the next request."""
        if isinstance(exchange, Connection):
            self._idle.append((exchange, time.monotonic()))

    def close(self) -> None:
        while (connection := self._take_idle()) is not None:
            connection.close()
        while self._shared:
            self._shared.pop().close()


@asynccontextmanager
async def open_readers(plan: Plan, path: str) -> AsyncIterator[dict[str, Callable[[], Awaitable[str]]]]:
    """Yields, by URL, a function that reads `path` from each server, such as "/metrics". All raise LoadError."""
    servers = Servers(plan)

    async def read(server: int) -> str:
        return (await servers.request("GET", path, accept="*/*", server=server, retries=0)).decode("utf-8", "replace")

    try:
        yield {url: partial(read, server) for server, url in enumerate(servers.urls)}
    finally:
        servers.close()
