"""The dialer's side of the peer handshake (protocol.py), and a joining member's membership request.

Upstream: GetClusterFromRemotePeers in server/etcdserver/cluster_util.go (the membership request).
"""

from __future__ import annotations

import asyncio
import os
import ssl
from functools import cache
from typing import Any

from kvcluster.config import is_https, parse_url
from kvcluster.peer.protocol import RESPONSE_BYTES, ResponseKind, decode_response, encode_join
from kvcluster.peer.secret import ACCEPTOR, DIALER, NONCE_BYTES, PROOF_BYTES, PeerSecret
from kvcluster.support.sockets.dialing import dial_streams

HANDSHAKE_S = 5.0
"""The timeout for connecting and the handshake, as the read timeout of etcd's peers (DefaultConnReadTimeout)."""
SECRET_IS_MISSING = (
    "this cluster requires a secret: start this member with --peer-secret-file and the same file as the others"
)
SECRETS_DIFFER = "the secrets differ: --peer-secret-file must have the same content on all members"


class PeerAuthenticationError(ValueError):
    """The two sides have different secrets, or only one of them has a secret. The message says which."""


async def dial(url: str, client_context: Any) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    """Connects to a peer URL. As in etcd, only the scheme decides whether TLS is used. Raises OSError.

    `client_context` is the ssl.SSLContext for https URLs. Without one, the system's CAs verify the peer.
    """
    host, port = parse_url("peer URL", url)
    if not host.isprintable():  # stored data may hold such a URL
        raise OSError(f"invalid host name {host!r}")
    context = None
    if is_https(url):
        context = client_context or _load_system_context()
    return await dial_streams(host, port, ssl=context)


@cache
def _load_system_context() -> ssl.SSLContext:
    """It is cached because loading the CAs blocks the event loop, and a link that is down is dialed every second."""
    from kvcluster.support.security.trust import build_client_context  # noqa: PLC0415 - only TLS needs it

    return build_client_context()


async def fetch_membership(url: str, client_context: Any = None, secret: PeerSecret | None = None) -> bytes:
    """Fetches the membership, as JSON, from the member at a peer URL. Raises OSError, ValueError or TimeoutError."""
    async with asyncio.timeout(HANDSHAKE_S):
        reader, writer = await dial(url, client_context)
        try:
            return await send_hello(reader, writer, encode_join(), secret)
        except asyncio.IncompleteReadError as error:
            raise ValueError("the connection was closed before the response") from error
        finally:
            writer.close()


async def send_hello(
    reader: asyncio.StreamReader, writer: asyncio.StreamWriter, hello: bytes, secret: PeerSecret | None
) -> bytes:
    """Performs the dialer's side of the handshake, and returns the payload of the RESPONSE.

    Raises PeerAuthenticationError (a ValueError) if the secrets differ, ValueError for an invalid response, and
    IncompleteReadError if the connection closes early.
    """
    writer.write(hello)
    kind, _, payload = await _read_response(reader)
    if secret is None:
        if kind is not ResponseKind.RESPONSE:
            raise PeerAuthenticationError(SECRET_IS_MISSING)
        return payload
    if kind is not ResponseKind.CHALLENGE:
        raise PeerAuthenticationError(
            "it does not use the secret of --peer-secret-file; start all members with the same file"
        )
    challenge, nonce = payload, os.urandom(NONCE_BYTES)
    writer.write(nonce + secret.prove(DIALER, hello, challenge, nonce))
    kind, header, payload = await _read_response(reader)
    if kind is not ResponseKind.RESPONSE:
        raise PeerAuthenticationError(SECRETS_DIFFER)
    proof = await reader.readexactly(PROOF_BYTES)
    if not secret.is_proof(proof, ACCEPTOR, hello, challenge, nonce, header + payload):
        raise PeerAuthenticationError(SECRETS_DIFFER)
    return payload


async def _read_response(reader: asyncio.StreamReader) -> tuple[ResponseKind, bytes, bytes]:
    """Returns (the kind of the response, its fixed header as received, its payload)."""
    header = await reader.readexactly(RESPONSE_BYTES)
    kind, payload_bytes = decode_response(header)
    return kind, header, await reader.readexactly(payload_bytes)
