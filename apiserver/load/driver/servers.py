"""The API servers of a load test: their addresses and credentials, and requests whose errors name the likely cause."""

from __future__ import annotations

import asyncio
import copy
import errno
import os
import ssl
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import asynccontextmanager
from functools import partial
from http import HTTPStatus
from typing import Any, NamedTuple
from urllib.parse import urlencode, urlsplit

import orjson

from apiserver.load.driver.connection import CLOSED, Connection, Request, Response
from apiserver.load.driver.encodings import JSON, describe_failure
from apiserver.load.driver.failover import Failover, ServerState
from apiserver.load.driver.http2 import NOT_PROCESSED, Http2Connection, Stream
from kvcluster.bench import LoadError, Plan
from kvcluster.bench.driver import DriverContext
from kvcluster.support.files.user_files import read_file, read_text_file
from kvcluster.support.kubeconfig import Kubeconfig, KubeconfigError, load_cluster
from kvcluster.support.kubeconfig.loading import add_user
from kvcluster.support.kubeconfig.renewal import RenewedCredentials
from kvcluster.support.security.trust import build_client_context, load_ca_bundle
from kvcluster.support.sockets.dialing import dial_protocol
from kvcluster.support.sockets.proxy_variables import choose_proxy
from kvcluster.support.sockets.tunnels import open_tunnel

USER_AGENT = "kvcluster-load"
"""It is also the name of our field manager, which a server derives from it."""
MAX_IDLE_S = 15.0
"""An older idle connection is not used again, because a proxy may be about to close it. It is aiohttp's default."""
MAX_RETRIES = 10
"""How often a request is repeated after a response with Retry-After, as in client-go."""
RETRIED_STATUSES = (HTTPStatus.TOO_MANY_REQUESTS, HTTPStatus.SERVICE_UNAVAILABLE)
"""With these, the server has not executed the request. After any other status, a repeated write might be applied twice."""
OWN_LIMITS = (errno.EMFILE, errno.ENFILE)
"""If the load tester has no file descriptor for a connection, that is no outage of the server."""

Query = Mapping[str, str | int]
Exchange = Connection | Stream
"""What carries one request: a connection of HTTP/1.1, or a stream of HTTP/2."""


class RequestError(LoadError):
    """A request has failed.

    Attributes:
        status: The HTTP status, or 0 if no response has arrived.
        is_unreachable: Whether not even a connection could be made, so the request was not sent.
        is_lost: Whether the connection ended after the request was sent.
        is_timeout: Whether the response has not arrived within the timeout of the plan.
    """

    def __init__(
        self,
        message: str,
        status: int = 0,
        *,
        is_unreachable: bool = False,
        is_lost: bool = False,
        is_timeout: bool = False,
    ) -> None:
        super().__init__(message)
        self.status = status
        self.is_unreachable = is_unreachable
        self.is_lost = is_lost
        self.is_timeout = is_timeout


class _Call(NamedTuple):
    """A request for which no server is chosen yet. Only a watch has `on_body`."""

    method: str
    path: str
    query: Query | None
    accept: str
    body: Any = None
    on_body: Callable[[bytes], None] | None = None


class Servers:
    """The endpoints of a plan, or else the server of its kubeconfig. No other kubeconfig is ever read.

    In all methods, `server` is any number: it selects the endpoints in turn. After `start_failover`, another endpoint
    takes the turn of one that is down.

    As in client-go, all requests to a server share one connection if TLS negotiates HTTP/2.

    Attributes:
        protocols: The versions of HTTP that the connections have used so far, including those of `new_client`.

    Raises:
        LoadError: A file with credentials cannot be used.
    """

    def __init__(self, plan: Plan) -> None:
        try:
            loaded = load_cluster(plan.kubeconfig) if plan.kubeconfig else Kubeconfig("", "", None, "default")
            scheme = "https" if loaded.ssl_context or plan.ca_file else "http"
            endpoints = plan.endpoints or [loaded.server]
            self.urls = [(url if "://" in url else f"{scheme}://{url}").rstrip("/") for url in endpoints]
            if plan.kubeconfig:
                loaded = add_user(loaded, plan.kubeconfig, self.urls)
            if plan.token_file:  # as with kubectl's --token, no plugin replaces it
                token = read_text_file(plan.token_file).strip()
                loaded = loaded._replace(token=token, token_file=str(plan.token_file), source=None)
                loaded = loaded._replace(plugin_expiry=None, renewal_path="")
            self._route = _Route(plan, loaded, needs_tls=any(url.startswith("https:") for url in self.urls))
        except KubeconfigError as error:
            raise LoadError(str(error)) from error
        except (OSError, ValueError) as error:
            raise LoadError(f"token_file or ca_file: {error}") from error
        self._credentials = RenewedCredentials(loaded)
        self._owns_credentials = True
        self._timeout_s = plan.timeout_s
        self.protocols: set[str] = set()
        self._new_endpoint = partial(_Endpoint, route=self._route, protocols=self.protocols)
        self._states = [ServerState(url) for url in self.urls]
        self._endpoints = [self._new_endpoint(state) for state in self._states]
        self._failover: Failover | None = None

    def start_failover(self, context: DriverContext) -> None:
        """Lets the requests of this client, and of later ones, outlast an outage. The caller must call `stop_failover`."""
        if self._failover is None:
            self._failover = Failover(context, self._states, self.probe)

    async def stop_failover(self) -> None:
        if self._failover is not None:
            await self._failover.stop()

    def new_client(self) -> Servers:
        """Returns the same servers with separate connections, as another process would have. The caller must close it."""
        client = copy.copy(self)
        client._owns_credentials = False
        client._endpoints = [self._new_endpoint(state) for state in self._states]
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
                Any other GET is also retried if its connection is lost.
        """
        _, response = await self._exchange(server, _Call(method, path, query, accept, body), retries)
        return b"".join(response.pieces)

    async def read_headers(self, path: str, query: Query) -> dict[bytes, bytes]:
        """Returns the headers of the first server's response to a GET. Raises RequestError."""
        _, response = await self._exchange(0, _Call("GET", path, query, JSON.media_type), MAX_RETRIES)
        return response.headers

    async def open_watch(
        self,
        path: str,
        query: Query,
        on_body: Callable[[bytes], None],
        *,
        accept: str,
        server: int,
        retries: int = MAX_RETRIES,
    ) -> tuple[Exchange, Response]:
        """Returns when the server has accepted the watch. The caller must close its exchange. Raises RequestError."""
        return await self._exchange(server, _Call("GET", path, query, accept, on_body=on_body), retries)

    async def probe(self, index: int, path: str) -> int:
        """Returns the status of a GET from exactly this server, even if it is down. Raises RequestError."""
        _, response = await self._send(self._endpoints[index], _Call("GET", path, None, "*/*"))
        return response.status

    async def _exchange(self, server: int, call: _Call, retries: int) -> tuple[Exchange, Response]:
        """Waits for a whole successful response, or for the headers of a watch."""
        may_resend = call.method == "GET" and retries > 0
        while True:
            connection, response = await self._send_with_failover(server, call, may_resend=may_resend)
            if response.status == HTTPStatus.OK or (
                call.on_body is None and response.status < HTTPStatus.MULTIPLE_CHOICES
            ):
                return connection, response
            retry_after = response.headers.get(b"retry-after", b"").strip()
            may_retry = retries > 0 and response.status in RETRIED_STATUSES and retry_after.isdigit()
            if not may_retry or float(retry_after) > self._timeout_s:
                raise RequestError(describe_failure(response.status, b"".join(response.pieces)), response.status)
            retries -= 1
            await asyncio.sleep(float(retry_after))

    async def _send_with_failover(self, server: int, call: _Call, *, may_resend: bool) -> tuple[Exchange, Response]:
        """Sends a request to a server that is in use. Without `may_resend`, at most one server receives it."""
        index = server % len(self._endpoints)
        failover = self._failover
        if failover is None:
            return await self._send(self._endpoints[index], call)
        outage = None
        while True:
            if reason := self._states[index].failure:
                outage = outage or failover.begin_outage(reason)
                try:
                    index = await failover.find_other(server, outage)
                except LoadError as error:
                    raise RequestError(str(error), is_unreachable=True, is_timeout=True) from None
            try:
                return await self._send(self._endpoints[index], call)
            except RequestError as error:
                if not error.is_unreachable and not error.is_lost:
                    raise
                failover.report_failure(index, str(error))
                if error.is_lost and not may_resend:
                    raise

    async def _send(self, endpoint: _Endpoint, call: _Call) -> tuple[Exchange, Response]:
        """Works like `_send_once`, with current credentials. After status 401, it tries once more if there are new ones."""
        try:
            used = await self._credentials.get()
            self._route.use(used)
            connection, response = await self._send_once(endpoint, call)
            if not await self._credentials.should_retry(used, response.status):
                return connection, response
            self._route.use(await self._credentials.get())
        except KubeconfigError as error:
            raise RequestError(str(error)) from None
        return await self._send_once(endpoint, call)

    async def _send_once(self, endpoint: _Endpoint, call: _Call) -> tuple[Exchange, Response]:
        """Waits for a whole response, or for the headers of a watch that the server accepts."""
        request = endpoint.build_request(call.method, call.path, call.query, call.accept, call.body)
        state = endpoint.state
        connection = None
        deadline = asyncio.timeout(self._timeout_s)
        try:
            async with deadline:
                state.deadlines.add(deadline)
                for _ in range(MAX_RETRIES):
                    connection, response = await endpoint.send(request, call.on_body)
                    if call.on_body is not None:
                        await response.begun
                        if response.status == HTTPStatus.OK:
                            response.server_url = endpoint.url
                            return connection, response
                    reason = await response.ended
                    if not reason:
                        endpoint.release(connection)
                        return connection, response
                    if reason != NOT_PROCESSED:
                        raise RequestError(f"{endpoint.url}: {reason}", is_lost=not connection.is_open)
                raise RequestError(f"{endpoint.url}: {NOT_PROCESSED}")
        except BaseException as error:
            if connection is not None:
                connection.close()
            if not isinstance(error, TimeoutError):
                raise
            if state.failure:  # the failover has left the server
                is_sent = connection is not None
                raise RequestError(
                    state.failure, is_unreachable=not is_sent, is_lost=is_sent, is_timeout=True
                ) from None
            raise RequestError(f"{endpoint.url} did not respond in time", is_timeout=True) from None
        finally:
            state.deadlines.discard(deadline)

    def close(self) -> None:
        """Closes the idle and the shared connections. A later request opens a new one."""
        for endpoint in self._endpoints:
            endpoint.close()
        if self._owns_credentials:
            self._credentials.cancel()


class _Route:
    """The proxy, the TLS context and the headers that all connections of a test share.

    Raises LoadError, or OSError and ValueError for the plan's `ca_file`.
    """

    def __init__(self, plan: Plan, kubeconfig: Kubeconfig, *, needs_tls: bool) -> None:
        self._proxy_url = kubeconfig.proxy_url
        self._uses_proxy_variables = bool(plan.kubeconfig)
        self._ca_bundle = read_file(plan.ca_file) if plan.ca_file else b""
        self._alpn = ["http/1.1"] if plan.http1 else ["h2", "http/1.1"]
        self._kubeconfig: Kubeconfig | None = None
        self.tls: ssl.SSLContext | None = None
        if kubeconfig.ssl_context is None and (needs_tls or self._ca_bundle):
            self._set_tls(build_client_context(self._ca_bundle))
        self.use(kubeconfig)

    def find_proxy(self, url: str) -> str:
        """Returns the URL of the proxy for a server, or "". Raises LoadError."""
        proxy_url = self._proxy_url
        if self._uses_proxy_variables and not proxy_url:
            proxy_url = choose_proxy(url, os.environ, is_in_cluster=False)
        if proxy_url and urlsplit(proxy_url).scheme not in ("http", "socks5"):
            source = "proxy-url" if self._proxy_url else f"{urlsplit(url).scheme.upper()}_PROXY"
            raise LoadError(
                f"a load test needs a {source} with http:// or socks5://, not {urlsplit(proxy_url).scheme}://"
            )
        return proxy_url

    def use(self, kubeconfig: Kubeconfig) -> None:
        """Takes over renewed credentials."""
        if kubeconfig is self._kubeconfig:
            return
        if not kubeconfig.token.isprintable():
            raise LoadError("the token must be a single line")
        self._kubeconfig = kubeconfig
        self.headers = [("User-Agent", USER_AGENT), *kubeconfig.headers]
        if kubeconfig.token:
            self.headers.append(("Authorization", f"Bearer {kubeconfig.token}"))
        if kubeconfig.ssl_context is not None and kubeconfig.ssl_context is not self.tls:
            self._set_tls(kubeconfig.ssl_context)

    def _set_tls(self, tls: ssl.SSLContext) -> None:
        if self._ca_bundle:
            load_ca_bundle(tls, self._ca_bundle)  # in addition to the kubeconfig's CA
        tls.set_alpn_protocols(self._alpn)
        self.tls = tls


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

    def __init__(self, state: ServerState, route: _Route, protocols: set[str]) -> None:
        self.state = state
        self.url = url = state.url
        try:
            address = urlsplit(url)
            if address.scheme not in ("http", "https") or not address.hostname:
                raise ValueError("it must start with http:// or https://, and name a host")
            self._has_tls = address.scheme == "https"
            self._port = address.port or (443 if self._has_tls else 80)
        except ValueError as error:
            raise LoadError(f"{url} is not the URL of a server: {error}") from error
        self._host = address.hostname
        self._path_prefix = address.path
        self._authority = address.netloc
        self._route = route
        self._proxy_url = route.find_proxy(url)
        self._tls = route.tls
        self._protocols = protocols
        self._expects_http2 = self._has_tls
        self._connecting = asyncio.Lock()
        self._shared: list[Http2Connection] = []
        self._retired: list[Connection | Http2Connection] = []
        """The connections with an earlier client certificate. Their watches continue."""
        self._idle: list[tuple[Connection, float]] = []
        """A stack of connections, each with the time of its last response. There are as many as were ever in use at once."""

    def build_request(self, method: str, path: str, query: Query | None, accept: str, body: Any) -> Request:
        target = f"{self._path_prefix}{path}?{urlencode(query)}" if query else f"{self._path_prefix}{path}"
        headers = [*self._route.headers, ("Accept", accept)]
        encoded = b""
        if body is not None:
            encoded = orjson.dumps(body, option=orjson.OPT_NON_STR_KEYS)
            media_type = "application/merge-patch+json" if method == "PATCH" else JSON.media_type
            headers += [("Content-Type", media_type), ("Content-Length", str(len(encoded)))]
        return Request(method, self._authority, target, headers, encoded)

    async def send(self, request: Request, on_body: Callable[[bytes], None] | None) -> tuple[Exchange, Response]:
        """Sends a request on a connection that has room for it, or on a new one. Raises RequestError."""
        connection = await self._find_connection()
        if isinstance(connection, Connection):
            return connection, connection.send(request.encode(), on_body)
        stream = connection.send(request, on_body)
        return stream, stream.response

    async def _find_connection(self) -> Connection | Http2Connection:
        if self._tls is not self._route.tls:  # a connection keeps the certificate with which it was opened
            self._tls = self._route.tls
            self._retired += [*self._shared, *(connection for connection, _ in self._idle)]
            self._shared, self._idle = [], []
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
            tls: dict[str, Any] = {"ssl": self._tls, "server_hostname": self._host} if self._has_tls else {}
            if self._proxy_url:
                sock = await open_tunnel(self._proxy_url, self._host, self._port)
                _, negotiation = await asyncio.get_running_loop().create_connection(_Negotiation, sock=sock, **tls)
            else:
                _, negotiation = await dial_protocol(_Negotiation, self._host, self._port, **tls)
        except ssl.SSLCertVerificationError as error:
            raise RequestError(f"{self.url}: its certificate is not trusted: {error}", is_unreachable=True) from error
        except OSError as error:
            reason = error.strerror or str(error) or CLOSED
            raise RequestError(f"{self.url}: {reason}", is_unreachable=error.errno not in OWN_LIMITS) from error
        connection = negotiation.connection
        self.state.connections.add(connection)
        self._expects_http2 = isinstance(connection, Http2Connection)
        if isinstance(connection, Connection):
            self._protocols.add("HTTP/1.1")
            return connection

        self._protocols.add("HTTP/2")
        try:
            await connection.settled.wait()
            if not connection.has_room:
                raise RequestError(f"{self.url}: a new HTTP/2 connection accepts no request", is_unreachable=True)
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
        while self._retired:
            self._retired.pop().close()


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
