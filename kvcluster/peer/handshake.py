"""The dialer's side of the peer handshake (protocol.py), and a joining member's membership request.

Upstream: GetClusterFromRemotePeers in server/etcdserver/cluster_util.go (the membership request).
"""

from __future__ import annotations

import asyncio
import os
from typing import Any

from kvcluster.peer.protocol import RESPONSE_BYTES, HelloResponse, decode_response, encode_join
from kvcluster.peer.secret import ACCEPTOR, DIALER, NONCE_BYTES, PROOF_BYTES, PeerSecret

HANDSHAKE_S = 5.0
"""The timeout for connecting and the handshake, as the read timeout of etcd's peers (DefaultConnReadTimeout)."""
SECRET_IS_MISSING = (
    "this cluster requires a secret: start this member with --peer-secret-file and the same file as the others"
)


class PeerAuthenticationError(ValueError):
    """The peer did not prove that it knows the secret. The message is its response, or describes what is missing."""


async def fetch_membership(
    address: tuple[str, int], client_context: Any = None, secret: PeerSecret | None = None
) -> bytes:
    """Fetches the membership, as JSON, from the member at an address. Raises OSError, ValueError or TimeoutError."""
    async with asyncio.timeout(HANDSHAKE_S):
        reader, writer = await asyncio.open_connection(*address, ssl=client_context)
        try:
            response, payload = await send_hello(reader, writer, encode_join(), secret)
        except asyncio.IncompleteReadError as error:
            raise ValueError("the connection was closed before the response") from error
        finally:
            writer.close()
    if not response.is_welcome:
        raise ValueError(SECRET_IS_MISSING if response.is_challenge else payload.decode("utf-8", "replace"))
    return payload


async def send_hello(
    reader: asyncio.StreamReader, writer: asyncio.StreamWriter, hello: bytes, secret: PeerSecret | None
) -> tuple[HelloResponse, bytes]:
    """Performs the dialer's side of the handshake. Returns the response and its payload.

    Raises PeerAuthenticationError (a ValueError) if the peer sends no valid proof, ValueError for an invalid response,
    and IncompleteReadError if the connection closes early.
    """
    writer.write(hello)
    response, _, payload = await _read_response(reader)
    if secret is None:
        return response, payload
    if not response.is_challenge:
        raise PeerAuthenticationError(
            "it does not use the secret of --peer-secret-file; start all members with the same file"
        )
    challenge, nonce = payload, os.urandom(NONCE_BYTES)
    writer.write(nonce + secret.prove(DIALER, hello, challenge, nonce))
    response, header, payload = await _read_response(reader)
    proof = await reader.readexactly(PROOF_BYTES)
    if not secret.is_proof(proof, ACCEPTOR, hello, challenge, nonce, header + payload):
        raise PeerAuthenticationError(payload.decode("utf-8", "replace"))
    return response, payload


async def _read_response(reader: asyncio.StreamReader) -> tuple[HelloResponse, bytes, bytes]:
    """Returns (the response, its fixed header as received, its payload)."""
    header = await reader.readexactly(RESPONSE_BYTES)
    response = decode_response(header)
    return response, header, await reader.readexactly(response.payload_bytes)
