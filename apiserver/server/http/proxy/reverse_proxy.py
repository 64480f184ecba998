"""A reverse proxy to aggregated API servers, pods, Services and nodes.

request ─► without hop-by-hop and credential headers ─► the backend ─┬─ 101: bytes in both directions
                                                                     ├─ a short response: buffered
                                                                     └─ a long or endless one: streamed

Upstream: apimachinery/pkg/util/proxy.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import AsyncIterator, Callable, Iterable, Sequence
from ssl import SSLContext

import aiohttp
from multidict import CIMultiDict
from yarl import URL

from apiserver.server.http.filters.sandbox import sandbox_headers
from apiserver.server.http.proxy.tunnels import upgraded_response
from apiserver.server.http.requests import REQUEST_TIMEOUT_S, Request
from apiserver.server.http.responses import Response, StreamSink, text_response
from apiserver.server.storage import EncodedLines
from apiserver.server.upstreams import Upstream, open_session, upgrade
from kvcluster.support.concurrency.tasks import Tasks
from kvcluster.support.http_errors import describe_http_error

Headers = Sequence[tuple[str, str]]

QUIET_S = 0.05
"""The idle time after which the client is considered to have caught up with the backend.

Until then, the response has the request's deadline, and faults do not delay it.
"""
MAX_BUFFERED_BYTES = 1024 * 1024
"""The maximum size of a response that is buffered before it is sent.

A larger one is streamed, so a proxied request holds little memory.
"""
_HOP_BY_HOP_HEADERS = frozenset(
    (
        "connection",
        "keep-alive",
        "proxy-authenticate",
        "proxy-authorization",
        "proxy-connection",
        "te",
        "trailer",
        "transfer-encoding",
        "upgrade",
        "content-length",
        "expect",
        "host",
    )
)
"""Headers that are not forwarded: hop-by-hop headers (RFC 9110 7.6.1), and those that are regenerated."""
_CREDENTIAL_PREFIXES = ("authorization", "cookie", "impersonate-", "x-remote-")
"""Prefixes of credential headers, which are not forwarded either. Cookies are shared by all servers on localhost."""


class ProxiedBody:
    """The body of another server's response, as a BodyStream.

    `initial` sends the available data. Later chunks are pushed to the sink, so that a client that disconnects terminates
    the stream without waiting for the next chunk. The backend is always read at the client's pace.
    A caller may skip `initial`; the sink then gets all of the body.

    If the connection to the backend breaks, the stream is aborted, so that the client does not take a part of the body for all
    of it. With `ends_if_broken` the stream ends normally instead, as the log of a pod does in Kubernetes.

    Attributes:
        headers: The headers of the backend's response.
        received_bytes: How much of the body has been read from the backend, and passed on.
        blocked_since_s: The time of the event loop since which the stream waits for its client; inf if it does not.
        on_close: Called by each `close`.
    """

    def __init__(
        self, session: aiohttp.ClientSession, response: aiohttp.ClientResponse, *, ends_if_broken: bool = False
    ) -> None:
        self._session, self._response = session, response
        self.headers = response.headers
        self.received_bytes = 0
        self.blocked_since_s = math.inf
        self.on_close: Callable[[], None] = lambda: None
        self._ends_if_broken = ends_if_broken
        self._is_broken = False
        self._closing: asyncio.Future[None] | None = None
        self._pump: asyncio.Task[None] | None = None
        self._sink: StreamSink | None = None

    @property
    def is_closed(self) -> bool:
        return self._closing is not None

    async def _read(self, timeout_s: float | None = None) -> bytes | None:
        """Reads the next chunk. Returns b"" at EOF or if the connection is broken, and None on timeout."""
        if self._is_broken:
            return b""
        try:
            async with asyncio.timeout(timeout_s) as timeout:
                chunk = await self._response.content.readany()
        except aiohttp.ClientError, OSError:
            if timeout.expired():
                return None
            self._is_broken = True
            return b""
        self.received_bytes += len(chunk)
        return chunk

    async def initial(self) -> AsyncIterator[EncodedLines]:
        while chunk := await self._read(QUIET_S):
            yield EncodedLines(0, chunk, 1, is_fragment=True)

    def attach(self, sink: StreamSink) -> None:
        self._sink = sink
        if self._pump is None:
            self._pump = Tasks(on_failure=self._abort, expected=(OSError,)).start(self._push(), "proxying a response")

    def _abort(self, error: Exception) -> None:
        if self._sink is not None:
            self._sink.abort()

    async def _push(self) -> None:
        assert self._sink is not None
        while chunk := await self._read():
            if not self._sink.deliver(EncodedLines(0, chunk, 1, is_fragment=True)):
                self._sink.abort()  # a chunk may end in the middle of an event
                return
            self.blocked_since_s = asyncio.get_running_loop().time()
            await self._sink.drain()
            self.blocked_since_s = math.inf
        if self._is_broken and not self._ends_if_broken:
            self._sink.abort()
        else:
            self._sink.finish()

    async def read_all(self) -> AsyncIterator[bytes]:
        """Yields the whole body in chunks."""
        while chunk := await self._read():
            yield chunk

    def close(self) -> None:
        self.on_close()
        self._response.close()
        if self._closing is None:
            self._closing = Tasks(on_failure=self._abort).start(self._session.close(), "closing a proxied response")
        if self._pump is not None and self._pump is not asyncio.current_task(self._pump.get_loop()):
            self._pump.cancel()


async def forward(
    request: Request, upstream: Upstream, target: str, headers: Headers, tls: SSLContext | None = None
) -> Response:
    """Sends a request to another server, and returns its response.

    `target` is the percent-encoded path and query for the backend. `headers` are added to the client's.

    If the server does not respond, the result is a 503 with Go's error message, as from kube-apiserver.
    """
    target = target.replace("#", "%23")  # or the rest would be lost as a fragment
    dropped = _HOP_BY_HOP_HEADERS | {name.lower() for name, _ in headers}
    kept = [
        header
        for header in request.headers.items()
        if header[0] not in dropped and not header[0].startswith(_CREDENTIAL_PREFIXES)
    ]
    sent = [*kept, *headers]
    try:
        async with asyncio.timeout(REQUEST_TIMEOUT_S):
            if request.headers.get("upgrade"):
                return await _upgrade(request, upstream, target, sent, tls)
            return await _send(request, upstream, target, sent, tls)
    except TimeoutError:
        reason = "context deadline exceeded"
    except (aiohttp.ClientError, OSError, ValueError) as error:
        reason = describe_http_error(error) or "EOF"
    return text_response(f"error trying to reach service: {reason}", 503)


async def _send(
    request: Request, upstream: Upstream, target: str, headers: Headers, tls: SSLContext | None
) -> Response:
    session = open_session(upstream, tls)
    body: ProxiedBody | None = None
    try:
        response = await session.request(
            request.method,
            URL(upstream.url + target, encoded=True),
            headers=headers,
            data=request.body or None,
            allow_redirects=False,
            skip_auto_headers=("accept", "content-type", "user-agent"),
        )
        response_headers = _forwarded_headers(response.headers.items())
        has_no_body = request.method == "HEAD" or response.status in (204, 304)
        length = 0 if has_no_body else response.content_length
        if length is not None and length <= MAX_BUFFERED_BYTES:
            return Response(response.status, response_headers, await response.read())
        body = ProxiedBody(session, response)
        return Response(response.status, response_headers, stream=body)
    finally:
        if body is None:
            await session.close()


def _forwarded_headers(headers: Iterable[tuple[str, str]]) -> CIMultiDict[str]:
    """Returns the response headers to forward."""
    return CIMultiDict(
        sandbox_headers((name, value) for name, value in headers if name.lower() not in _HOP_BY_HOP_HEADERS)
    )


# Upgraded connections -------------------------------------------------------------------------------------------------


async def _upgrade(
    request: Request, upstream: Upstream, target: str, headers: Headers, tls: SSLContext | None
) -> Response:
    own = [("host", URL(upstream.url).authority), ("connection", "Upgrade"), ("upgrade", request.headers["upgrade"])]
    response = await upgrade(upstream, tls, request.method, target, [*own, *headers])
    kept = _forwarded_headers(response.headers.items())
    if response.streams is None:
        return Response(response.status, kept, response.body)
    kept.extend((("Connection", "Upgrade"), ("Upgrade", response.headers.get("Upgrade", request.headers["upgrade"]))))
    return upgraded_response(kept, *response.streams)
