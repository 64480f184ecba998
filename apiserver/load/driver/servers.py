"""The API servers of a load test: their addresses and credentials, and requests whose errors name the likely cause."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import asynccontextmanager
from functools import partial
from typing import Any
from urllib.parse import urlencode, urlsplit

import aiohttp
import orjson

from apiserver.client import HttpTransport, ServerUnreachableError
from apiserver.load.driver.encodings import JSON, describe_failure
from apiserver.load.driver.stream import WatchConnection
from kvcluster.bench import LoadError, Plan
from kvcluster.support.kubeconfig import KubeconfigError, load_kubeconfig
from kvcluster.support.process.user_files import read_file, read_text_file
from kvcluster.support.security.trust import build_client_context, load_ca_bundle

USER_AGENT = "kvcluster-load"
"""It is also the name of our field manager, which a server derives from it."""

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
        self._token = token
        self._tls = tls
        self._timeout_s = plan.timeout_s
        try:
            self._transports = [
                HttpTransport(
                    url, token=token, ssl_context=tls, user_agent=USER_AGENT, request_timeout_s=plan.timeout_s
                )
                for url in self.urls
            ]
        except ValueError as error:
            raise LoadError(str(error)) from error

    async def request(
        self,
        method: str,
        path: str,
        query: Query | None = None,
        body: Any = None,
        *,
        accept: str = JSON.media_type,
        server: int = 0,
    ) -> bytes:
        """Sends a request on an idle or a new connection, and returns the response's body. Raises RequestError."""
        transport = self._transports[server % len(self._transports)]
        headers = [("Accept", accept)]
        encoded = b""
        if body is not None:
            headers.append(("Content-Type", "application/merge-patch+json" if method == "PATCH" else JSON.media_type))
            encoded = orjson.dumps(body)
        pairs = [(name, str(value)) for name, value in (query or {}).items()]
        try:
            response = await transport.request(method, path, query=pairs, headers=headers, body=encoded)
        except ServerUnreachableError as error:
            raise _describe_transport_error(transport.url, error.__cause__ or error) from error
        if response.status >= 300:
            raise RequestError(describe_failure(response.status, response.body), response.status)
        return response.body

    async def open_watch(
        self, path: str, query: Query, on_body: Callable[[bytes], None], *, accept: str, server: int
    ) -> WatchConnection:
        """Opens a watch on a connection of its own, and returns when the server has accepted it. Raises RequestError."""
        url = self.urls[server % len(self.urls)]
        address = urlsplit(url)
        lines = [
            f"GET {address.path}{path}?{urlencode(query)} HTTP/1.1",
            f"Host: {address.netloc}",
            f"User-Agent: {USER_AGENT}",
            f"Accept: {accept}",
            "Connection: close",
        ]
        if self._token:
            lines.append(f"Authorization: Bearer {self._token}")
        connection = WatchConnection("\r\n".join([*lines, "", ""]).encode(), on_body)
        tls = self._tls if address.scheme == "https" else None
        port = address.port or (443 if tls else 80)
        try:
            async with asyncio.timeout(self._timeout_s):
                await asyncio.get_running_loop().create_connection(
                    lambda: connection, address.hostname or "", port, ssl=tls
                )
                status = await connection.status
                if status == 0:
                    raise RequestError(f"{url}: {await connection.closed}")
                if status != 200:
                    await connection.closed
                    raise RequestError(describe_failure(status, connection.error_body), status)
        except BaseException as error:
            connection.close()
            if isinstance(error, OSError):  # includes TimeoutError
                raise _describe_transport_error(url, error) from error
            raise
        return connection

    async def close(self) -> None:
        for transport in self._transports:
            await transport.close()


def _describe_transport_error(url: str, error: BaseException) -> RequestError:
    if isinstance(error, TimeoutError):
        return RequestError(f"{url} did not respond in time")
    if isinstance(error, aiohttp.ClientConnectorCertificateError):
        return RequestError(f"{url}: its certificate is not trusted: {error.certificate_error}", is_unreachable=True)
    if isinstance(error, aiohttp.ClientConnectorError):
        return RequestError(f"{url}: {error.os_error.strerror or error.os_error}", is_unreachable=True)
    message = f"{url}: {str(error) or type(error).__name__}"
    return RequestError(message, is_unreachable=isinstance(error, ConnectionRefusedError))


@asynccontextmanager
async def open_readers(plan: Plan, path: str) -> AsyncIterator[dict[str, Callable[[], Awaitable[str]]]]:
    """Yields, by URL, a function that reads `path` from each server, such as "/metrics". All raise LoadError."""
    servers = Servers(plan)

    async def read(server: int) -> str:
        return (await servers.request("GET", path, accept="*/*", server=server)).decode("utf-8", "replace")

    try:
        yield {url: partial(read, server) for server, url in enumerate(servers.urls)}
    finally:
        await servers.close()
