"""The API servers of a load test: their addresses and credentials, and requests whose errors name the likely cause."""

from __future__ import annotations

import asyncio
import ssl
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import asynccontextmanager
from functools import partial
from http import HTTPStatus
from typing import Any
from urllib.parse import urlencode, urlsplit

import orjson

from apiserver.load.driver.connection import CLOSED, Connection, Response
from apiserver.load.driver.encodings import JSON, describe_failure
from kvcluster.bench import LoadError, Plan
from kvcluster.support.kubeconfig import KubeconfigError, load_kubeconfig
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


class RequestError(LoadError):
    """A request has failed.

    Attributes:
        status: The HTTP status, or 0 if no response has arrived.
        is_unreachable: Whether not even a connection could be made.
    """

    def __init__(self, message: str, status: int = 0, *, is_unreachable: bool = False) -> None:
        super().__init__(message)
        self.status = status
        self.is_unreachable = is_unreachable


class Servers:
    """The endpoints of a plan, or else the server of its kubeconfig. No other kubeconfig is ever read.

    In all methods, `server` is any number: it selects the endpoints in turn.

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
        self._endpoints = [_Endpoint(url, tls, token) for url in self.urls]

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
        """Sends a request on an idle or a new connection, and returns the response's body. Raises RequestError.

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
    ) -> tuple[Connection, Response]:
        """Returns when the server has accepted the watch. The caller must close its connection. Raises RequestError."""
        endpoint = self._endpoints[server % len(self._endpoints)]
        request = endpoint.build_request("GET", path, query, accept, None)
        return await self._exchange(endpoint, request, on_body, MAX_RETRIES)

    async def _exchange(
        self, endpoint: _Endpoint, request: bytes, on_body: Callable[[bytes], None] | None, retries: int
    ) -> tuple[Connection, Response]:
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
        self, endpoint: _Endpoint, request: bytes, on_body: Callable[[bytes], None] | None
    ) -> tuple[Connection, Response]:
        """Waits for a whole response, or only for its headers if `on_body` gets its body."""
        connection = None
        try:
            async with asyncio.timeout(self._timeout_s):
                connection = endpoint.take_idle() or await endpoint.connect()
                response = connection.send(request, on_body)
                if on_body is not None:
                    await response.begun
                    if response.status == HTTPStatus.OK:
                        return connection, response
                if reason := await response.ended:
                    raise RequestError(f"{endpoint.url}: {reason}")
        except BaseException as error:
            if connection is not None:
                connection.close()
            if isinstance(error, TimeoutError):
                raise RequestError(f"{endpoint.url} did not respond in time") from None
            raise
        return connection, response

    def close(self) -> None:
        """Closes the idle connections. A request that is cancelled closes its own."""
        for endpoint in self._endpoints:
            while (connection := endpoint.take_idle()) is not None:
                connection.close()


class _Endpoint:
    """One server, and our idle connections to it. Raises LoadError if the URL is invalid."""

    def __init__(self, url: str, tls: ssl.SSLContext | None, token: str) -> None:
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
        self._headers = f"Host: {address.netloc}\r\nUser-Agent: {USER_AGENT}\r\n"
        if not token.isprintable():
            raise LoadError("the token must be a single line")
        if token:
            self._headers += f"Authorization: Bearer {token}\r\n"
        self._idle: list[tuple[Connection, float]] = []
        """A stack of connections, each with the time of its last response. There are as many as were ever in use at once."""

    def build_request(self, method: str, path: str, query: Query | None, accept: str, body: Any) -> bytes:
        target = f"{self._path_prefix}{path}?{urlencode(query)}" if query else f"{self._path_prefix}{path}"
        head = f"{method} {target} HTTP/1.1\r\n{self._headers}Accept: {accept}\r\n"
        if body is None:
            return f"{head}\r\n".encode()
        encoded = orjson.dumps(body, option=orjson.OPT_NON_STR_KEYS)
        media_type = "application/merge-patch+json" if method == "PATCH" else JSON.media_type
        return f"{head}Content-Type: {media_type}\r\nContent-Length: {len(encoded)}\r\n\r\n".encode() + encoded

    async def connect(self) -> Connection:
        """Opens a connection. Raises RequestError."""
        loop = asyncio.get_running_loop()
        try:
            _, connection = await loop.create_connection(Connection, self._host, self._port, ssl=self._tls)
        except ssl.SSLCertVerificationError as error:
            raise RequestError(f"{self.url}: its certificate is not trusted: {error}", is_unreachable=True) from error
        except OSError as error:
            reason = error.strerror or str(error) or CLOSED
            is_overloaded = isinstance(error, ConnectionResetError)  # it has given up on the TLS handshake
            raise RequestError(f"{self.url}: {reason}", is_unreachable=not is_overloaded) from error
        return connection

    def take_idle(self) -> Connection | None:
        while self._idle:
            connection, since_s = self._idle.pop()
            if connection.is_open and time.monotonic() - since_s < MAX_IDLE_S:
                return connection
            connection.close()
        return None

    def release(self, connection: Connection) -> None:
        self._idle.append((connection, time.monotonic()))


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
