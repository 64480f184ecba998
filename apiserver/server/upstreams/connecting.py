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
from collections.abc import Awaitable, Callable, Iterable
from functools import lru_cache, partial
from typing import TYPE_CHECKING, Any, NamedTuple
from urllib.parse import quote, urlencode, urlsplit
from weakref import WeakKeyDictionary

from apiserver.protocols.requesting import MAX_HEAD_BYTES, InvalidResponseError, send_request
from apiserver.server.upstreams.services import Upstream
from kvcluster.support.security.trust import build_client_context, load_certificate, split_certificates
from kvcluster.support.sockets.dialing import dial_protocol
from kvcluster.support.sockets.local_socket import connect_local

if TYPE_CHECKING:
    from http.client import HTTPMessage

    import aiohttp

    from kvcluster.support.kubeconfig import Kubeconfig


CONNECT_S = 5.0
"""It allows for two lost SYNs (1 s + 2 s), and leaves half of a webhook's default timeout. Then the request fails."""
MAX_REJECTION_BYTES = 1024 * 1024
"""The maximum body size that is read from a response that rejects an upgrade.

It is usually a short Status; the rest is dropped.
"""
_WRONG_SIGNATURE, _EXPIRED, _SELF_SIGNED, _HOSTNAME_MISMATCH = 7, (9, 10), 18, 62  # X509_V_ERR_… of OpenSSL
_NO_TLS = ("WRONG_VERSION_NUMBER", "HTTP_REQUEST", "RECORD_LAYER_FAILURE")


class _TlsSources(NamedTuple):
    """The CA bundle and the client certificate of a TLS context, in PEM, and the name that it verifies instead of the host."""

    ca_bundle: bytes
    certificate: bytes
    server_name: str = ""


_sources: WeakKeyDictionary[ssl.SSLContext, _TlsSources] = WeakKeyDictionary()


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
    if certificates:
        _sources[context] = _TlsSources(certificates, certificate)
    return context


def tls_context_of(kubeconfig: Kubeconfig) -> ssl.SSLContext | None:
    """Returns the TLS context of a kubeconfig, with which `connect` then accepts what it accepts with `tls_context`."""
    context = kubeconfig.ssl_context
    if context is not None and kubeconfig.authority and context not in _sources:
        pair = kubeconfig.certificate + b"\n" + kubeconfig.key if kubeconfig.certificate else b""
        _sources[context] = _TlsSources(kubeconfig.authority, pair, kubeconfig.server_name)
    return context


async def connect_pod(path: str, pod: str, port: int, purpose: str = "") -> socket.socket:
    """Connects to a port of the pod "NAMESPACE/NAME", through the kubelet's socket at `path`. Raises OSError."""
    connection = await connect_local(path)
    try:
        headers = [("Host", "kubelet"), ("Connection", "Upgrade"), ("Upgrade", "tcp")]
        query = urlencode({"port": port, "purpose": purpose})
        try:
            response = await send_request(connection, "GET", f"/portForward/{quote(pod)}?{query}", headers)
        except InvalidResponseError:
            raise ConnectionResetError("the kubelet closed the connection") from None
        # After an upgrade there is no rest, because the pod sends nothing before it receives a request.
        if response.status != 101:
            raise ConnectionRefusedError(response.rest.decode("utf-8", "replace").strip())
        return connection
    except BaseException:
        connection.close()
        raise


def open_session(
    upstream: Upstream,
    tls: ssl.SSLContext | None = None,
    *,
    keeps_connections: bool = False,
    proxy: str = "",
    on_connect: Callable[[asyncio.Transport], None] | None = None,
) -> aiohttp.ClientSession:
    """Opens an HTTP session for URLs that begin with `upstream.url`. The caller must close it.

    `tls` comes from `tls_context`. `keeps_connections` enables keep-alive for some seconds. Requests raise
    aiohttp.ClientError, and have no timeout. `proxy` is the URL of an HTTP proxy to connect through. `on_connect` gets
    each new connection after its TLS handshake, unless the connection is through a proxy.
    """
    from apiserver.server.upstreams.sessions import new_proxy_session, new_session  # noqa: PLC0415 - aiohttp is slow to load

    if proxy:
        return new_proxy_session(proxy, tls or tls_context())

    async def connect_and_report[P: asyncio.BaseProtocol](factory: Callable[[], P]) -> tuple[asyncio.Transport, P]:
        transport, protocol = await connect(upstream, tls, factory)
        if on_connect is not None:
            on_connect(transport)
        return transport, protocol

    return new_session(connect_and_report, keeps_connections=keeps_connections)


async def connect[P: asyncio.BaseProtocol](
    upstream: Upstream, tls: ssl.SSLContext | None, factory: Callable[[], P]
) -> tuple[asyncio.Transport, P]:
    """Connects to an Upstream, with the asyncio protocol that `factory` creates. Raises ConnectionError."""
    parsed = urlsplit(upstream.url)
    host, port = parsed.hostname or "", parsed.port or (443 if parsed.scheme == "https" else 80)
    dial = partial(_dial, upstream, host, port)
    prefix = f"dial tcp {host}:{port}"
    try:
        async with asyncio.timeout(CONNECT_S):
            context = (tls or tls_context()) if parsed.scheme == "https" else None
            try:
                return await dial(context, factory)
            except ssl.SSLCertVerificationError as error:
                if context is None or context not in _sources:
                    raise
                if error.verify_code == _WRONG_SIGNATURE:
                    return await _connect_with_each_authority(dial, _sources[context], factory, error)
                if error.verify_code != _SELF_SIGNED:
                    raise
                return await _connect_self_issued(dial, _sources[context], factory, error)
    except TimeoutError as error:
        raise ConnectionError(f"{prefix}: i/o timeout") from error
    except ssl.SSLError as error:
        raise ConnectionError(_explain_tls(error, upstream.server_name or host)) from error
    except socket.gaierror as error:
        raise ConnectionError(f"dial tcp: lookup {host}: no such host") from error
    except OSError as error:
        detail = os.strerror(error.errno).lower() if error.errno else str(error)
        raise ConnectionError(f"{prefix}: connect: {detail}") from error


async def _dial[P: asyncio.BaseProtocol](
    upstream: Upstream, host: str, port: int, tls: ssl.SSLContext | None, factory: Callable[[], P]
) -> tuple[asyncio.Transport, P]:
    loop = asyncio.get_running_loop()
    tls_options: dict[str, Any] = {} if tls is None else {"ssl": tls, "server_hostname": upstream.server_name or host}
    if upstream.dial is not None:
        return await loop.create_connection(factory, sock=await upstream.dial(port), **tls_options)
    if upstream.socket and not upstream.pod:
        return await loop.create_connection(factory, sock=await connect_local(upstream.socket))
    if upstream.socket:
        connection = await connect_pod(upstream.socket, upstream.pod, port, upstream.purpose)
        return await loop.create_unix_connection(factory, sock=connection, **tls_options)
    return await dial_protocol(factory, host, port, **tls_options)


async def _connect_with_each_authority[P: asyncio.BaseProtocol](
    dial: Callable[..., Awaitable[tuple[asyncio.Transport, Any]]],
    sources: _TlsSources,
    factory: Callable[[], P],
    rejection: ssl.SSLCertVerificationError,
) -> tuple[asyncio.Transport, P]:
    """Connects with each CA of the bundle alone, until one has signed the server's certificate. Otherwise raises `rejection`.

    During a rotation, a bundle has two CAs of the same name. Go tries both, but OpenSSL only the first, unless the
    certificate has an authority key identifier.
    """
    authorities = split_certificates(sources.ca_bundle)
    for authority in authorities if len(authorities) > 1 else ():
        try:
            context = build_client_context(authority, server_name=sources.server_name)
        except ValueError:
            continue  # as in the bundle, an unreadable certificate is skipped
        if sources.certificate:
            load_certificate(context, sources.certificate)
        try:
            return await dial(context, factory)
        except ssl.SSLCertVerificationError as error:
            if error.verify_code in (*_EXPIRED, _HOSTNAME_MISMATCH):  # this CA has signed it, so its error says more
                rejection = error
    raise rejection


async def _connect_self_issued[P: asyncio.BaseProtocol](
    dial: Callable[..., Awaitable[tuple[asyncio.Transport, Any]]],
    sources: _TlsSources,
    factory: Callable[[], P],
    rejection: ssl.SSLCertVerificationError,
) -> tuple[asyncio.Transport, P]:
    """Connects to a server whose certificate OpenSSL takes for self-signed, if a CA of the bundle has signed it.

    Otherwise it raises `rejection`. kvcluster/support/security/self_issued.py explains the case.
    """
    from kvcluster.support.security.self_issued import is_issued_by_bundle  # noqa: PLC0415 - cryptography is slow to load

    # This connection only fetches the certificate. It has no client certificate, and carries no data.
    probe, _ = await dial(build_client_context(verifies=False, server_name=sources.server_name), asyncio.Protocol)
    leaf = _peer_certificate(probe)
    probe.abort()
    if not is_issued_by_bundle(leaf, sources.ca_bundle):
        raise rejection

    # With the certificate as its only trust anchor, OpenSSL still checks its names, dates and purpose, and the server's key.
    pinned = build_client_context(ssl.DER_cert_to_PEM_cert(leaf).encode(), server_name=sources.server_name)
    if sources.certificate:
        load_certificate(pinned, sources.certificate)
    transport, protocol = await dial(pinned, factory)
    if _peer_certificate(transport) != leaf:  # the anchor must not vouch for another certificate
        transport.abort()
        raise rejection
    return transport, protocol


def _peer_certificate(transport: asyncio.Transport) -> bytes:
    """Returns the server's certificate in DER, or b"" if the connection is already closed."""
    connection = transport.get_extra_info("ssl_object")
    return b"" if connection is None else connection.getpeercert(binary_form=True) or b""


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
    """Sends an upgrade request on its own connection. Raises ConnectionError and the errors of `send_request`."""
    reader = asyncio.StreamReader(MAX_HEAD_BYTES)
    transport, protocol = await connect(upstream, tls, lambda: asyncio.StreamReaderProtocol(reader))
    writer = asyncio.StreamWriter(transport, protocol, reader, asyncio.get_running_loop())
    status = 0
    try:
        status, response_headers, _ = await send_request((reader, writer), method, target, headers)
        if status == 101:
            return Upgrade(status, response_headers, streams=(reader, writer))
        body = await reader.read(min(int(response_headers.get("Content-Length") or 0), MAX_REJECTION_BYTES))
        return Upgrade(status, response_headers, body)
    finally:
        if status != 101:
            writer.close()
