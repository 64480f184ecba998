"""Dials an Upstream, directly or through a kubelet tunnel.

The address of a pod on a real node is in a network that only its kubelet can reach. So the kubelet makes the connection, and
passes the bytes on over its Unix socket. TLS begins after that, between the API server and the pod.

Errors have the messages of Go's net and tls packages, which users search for.

Upstream: apiserver/pkg/server/egressselector.
"""

from __future__ import annotations

import asyncio
import base64
import os
import socket
import ssl
from collections.abc import Callable, Iterable
from functools import lru_cache, partial
from io import BytesIO
from typing import TYPE_CHECKING, Any, NamedTuple, TypeVar
from urllib.parse import quote, urlsplit

from apiserver.server.upstreams.services import Upstream
from kvcluster.support.process.local_socket import connect_local
from kvcluster.support.security.trust import build_client_context, load_certificate

if TYPE_CHECKING:
    from http.client import HTTPMessage

    import aiohttp

P = TypeVar("P", bound=asyncio.BaseProtocol)

CONNECT_S = 5.0
"""It allows for two lost SYNs (1 s + 2 s), and leaves half of a webhook's default timeout. Then the request fails."""
MAX_HEAD_BYTES = 64 * 1024
"""The limit on a response's headers, as for lines in asyncio's streams. Beyond it, the connection counts as broken."""
MAX_REJECTION_BYTES = 1024 * 1024
"""The maximum body size that is read from a response that rejects an upgrade.

It is usually a short Status; the rest is dropped.
"""
_EXPIRED, _HOSTNAME_MISMATCH = (9, 10), 62  # X509_V_ERR_… of OpenSSL
_NO_TLS = ("WRONG_VERSION_NUMBER", "HTTP_REQUEST", "RECORD_LAYER_FAILURE")

_REQUEST = "GET /portForward/{pod}?port={port} HTTP/1.1\r\nHost: kubelet\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n\r\n"


@lru_cache(maxsize=64)
def tls_context(ca_bundle: str = "", *, verifies: bool = True, certificate: bytes = b"") -> ssl.SSLContext:
    """Builds the TLS context for an Upstream. Raises ValueError for a bundle without a certificate.

    Args:
        ca_bundle: Base64-encoded PEM, as in the field caBundle; "" for the system CAs.
        verifies: Whether to verify the server's certificate.
        certificate: The client certificate and its key, in PEM.
    """
    try:
        certificates = base64.b64decode(ca_bundle) if verifies else b""
        if verifies and ca_bundle and not certificates:
            raise ValueError("the bundle is not in base64")
        context = build_client_context(certificates, verifies=verifies)
    except ValueError as error:
        raise ValueError("unable to load root certificates: unable to parse bytes as PEM block") from error
    if certificate:
        load_certificate(context, certificate)
    return context


async def connect_pod(path: str, pod: str, port: int) -> socket.socket:
    """Connects to a port of the pod "NAMESPACE/NAME", through the kubelet's socket at `path`. Raises OSError."""
    loop = asyncio.get_running_loop()
    connection = await connect_local(path)
    try:
        await loop.sock_sendall(connection, _REQUEST.format(pod=quote(pod), port=port).encode())
        head = b""
        while b"\r\n\r\n" not in head:  # the pod sends nothing before it receives a request
            received = await loop.sock_recv(connection, MAX_HEAD_BYTES)
            if not received or len(head) > MAX_HEAD_BYTES:
                raise ConnectionResetError("the kubelet closed the connection")
            head += received
        if b" 101 " not in head.partition(b"\r\n")[0]:
            raise ConnectionRefusedError(head.partition(b"\r\n\r\n")[2].decode("utf-8", "replace").strip())
        return connection
    except BaseException:
        connection.close()
        raise


def open_session(
    upstream: Upstream, tls: ssl.SSLContext | None = None, *, keeps_connections: bool = False
) -> aiohttp.ClientSession:
    """Opens an HTTP session for URLs that begin with `upstream.url`. The caller must close it.

    `tls` comes from `tls_context`. `keeps_connections` enables keep-alive for some seconds. Requests raise
    aiohttp.ClientError, and have no timeout.
    """
    from apiserver.server.upstreams.sessions import new_session  # noqa: PLC0415 - aiohttp is slow to load

    return new_session(partial(connect, upstream, tls), keeps_connections=keeps_connections)


async def connect(
    upstream: Upstream, tls: ssl.SSLContext | None, factory: Callable[[], P]
) -> tuple[asyncio.Transport, P]:
    """Connects to an Upstream, with the asyncio protocol that `factory` creates. Raises ConnectionError."""
    loop = asyncio.get_running_loop()
    parsed = urlsplit(upstream.url)
    host, port = parsed.hostname or "", parsed.port or (443 if parsed.scheme == "https" else 80)
    tls_options: dict[str, Any] = {}
    if parsed.scheme == "https":
        tls_options = {"ssl": tls or tls_context(), "server_hostname": upstream.server_name or host}
    prefix = f"dial tcp {host}:{port}"
    try:
        async with asyncio.timeout(CONNECT_S):
            if upstream.dial is not None:
                return await loop.create_connection(factory, sock=await upstream.dial(port), **tls_options)
            if upstream.socket and not upstream.pod:
                return await loop.create_connection(factory, sock=await connect_local(upstream.socket))
            if upstream.socket:
                connection = await connect_pod(upstream.socket, upstream.pod, port)
                return await loop.create_unix_connection(factory, sock=connection, **tls_options)
            return await loop.create_connection(factory, host, port, **tls_options)
    except TimeoutError as error:
        raise ConnectionError(f"{prefix}: i/o timeout") from error
    except ssl.SSLError as error:
        raise ConnectionError(_explain_tls(error, tls_options["server_hostname"])) from error
    except socket.gaierror as error:
        raise ConnectionError(f"dial tcp: lookup {host}: no such host") from error
    except OSError as error:
        detail = os.strerror(error.errno).lower() if error.errno else str(error)
        raise ConnectionError(f"{prefix}: connect: {detail}") from error


def _explain_tls(error: ssl.SSLError, server_name: str) -> str:
    if isinstance(error, ssl.SSLCertVerificationError):
        detail = "certificate signed by unknown authority"
        if error.verify_code in _EXPIRED:
            detail = "certificate has expired or is not yet valid"
        elif error.verify_code == _HOSTNAME_MISMATCH:
            detail = f"certificate is not valid for {server_name}"
        return f"tls: failed to verify certificate: x509: {detail}"
    if error.reason in _NO_TLS:
        return "http: server gave HTTP response to HTTPS client"
    return f"remote error: tls: {(error.reason or str(error)).lower().replace('_', ' ')}"


class Upgrade(NamedTuple):
    """A server's response to an upgrade request. It has `streams` if the status is 101, and otherwise `body`."""

    status: int
    headers: HTTPMessage
    body: bytes = b""
    streams: tuple[asyncio.StreamReader, asyncio.StreamWriter] | None = None


async def upgrade(
    upstream: Upstream, tls: ssl.SSLContext | None, method: str, target: str, headers: Iterable[tuple[str, str]]
) -> Upgrade:
    """Sends an upgrade request on its own connection. Raises ConnectionError and the errors of `request_upgrade`."""
    reader = asyncio.StreamReader(MAX_HEAD_BYTES)
    transport, protocol = await connect(upstream, tls, lambda: asyncio.StreamReaderProtocol(reader))
    writer = asyncio.StreamWriter(transport, protocol, reader, asyncio.get_running_loop())
    status = 0
    try:
        status, response_headers = await request_upgrade(reader, writer, method, target, headers)
        if status == 101:
            return Upgrade(status, response_headers, streams=(reader, writer))
        body = await reader.read(min(int(response_headers.get("Content-Length") or 0), MAX_REJECTION_BYTES))
        return Upgrade(status, response_headers, body)
    finally:
        if status != 101:
            writer.close()


async def request_upgrade(
    reader: asyncio.StreamReader,
    writer: asyncio.StreamWriter,
    method: str,
    target: str,
    headers: Iterable[tuple[str, str]],
) -> tuple[int, HTTPMessage]:
    """Sends a request on a new connection. Returns the status and the headers of the response, whose body follows.

    Raises ValueError if the response is not HTTP, or if a header contains a line break.
    """
    from http.client import parse_headers  # noqa: PLC0415 - clusters start faster without it

    lines = [f"{name}: {value}" for name, value in headers]
    if any("\r" in line or "\n" in line for line in lines):  # a username from a certificate may contain newlines
        raise ValueError("a header contains a line break")
    writer.write("\r\n".join([f"{method} {target} HTTP/1.1", *lines, "", ""]).encode())
    try:
        first, _, rest = (await reader.readuntil(b"\r\n\r\n")).partition(b"\r\n")
    except (asyncio.IncompleteReadError, asyncio.LimitOverrunError):
        raise ValueError("the server closed the connection") from None
    protocol, _, status = first.partition(b" ")
    if not protocol.startswith(b"HTTP/") or not status[:3].isdigit():
        raise ValueError("the response is not HTTP")
    return int(status[:3]), parse_headers(BytesIO(rest))
