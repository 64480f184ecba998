"""Authenticates members to each other with a shared secret (the handshake is in protocol.py).

The secret itself is never sent: a proof is an HMAC-SHA256 over the connection's HELLO and a nonce from each side.
This keeps out anyone who can connect, but does not protect against reading or changing the traffic; for that use TLS.
"""

from __future__ import annotations

import hmac
import os
from pathlib import Path

from kvcluster.errors import ConfigError
from kvcluster.support.files.user_files import read_file
from kvcluster.support.shell import format_command

MIN_SECRET_BYTES = 32
"""The size of a SHA-256 digest. RFC 2104 discourages shorter HMAC keys, so they are rejected."""
MAX_SECRET_BYTES = 64 * 1024
"""Far above any real secret. A larger file is probably the wrong one, and is rejected."""
NONCE_BYTES = 32
PROOF_BYTES = 32

DIALER, ACCEPTOR = b"dialer  ", b"acceptor"


class PeerSecret:
    """Creates and checks proofs."""

    __slots__ = ("_key",)

    def __init__(self, key: bytes) -> None:
        self._key = key

    def prove(self, side: bytes, hello: bytes, challenge: bytes, nonce: bytes, response: bytes = b"") -> bytes:
        """Returns the proof of one side (DIALER or ACCEPTOR). All arguments except `response` have fixed lengths."""
        return hmac.digest(self._key, b"".join((side, hello, challenge, nonce, response)), "sha256")

    def is_proof(
        self, proof: bytes, side: bytes, hello: bytes, challenge: bytes, nonce: bytes, response: bytes = b""
    ) -> bool:
        return hmac.compare_digest(proof, self.prove(side, hello, challenge, nonce, response))


def read_secret(path: str | Path) -> PeerSecret:
    """Reads the secret from a file that only its owner can read. Raises ConfigError."""
    flag = "--peer-secret-file"
    try:
        mode = os.stat(path).st_mode & 0o777
        key = read_file(path)[: MAX_SECRET_BYTES + 1]
    except OSError as error:
        raise ConfigError(f"{flag}: {path}: {error.strerror}") from error
    if os.name == "posix" and mode & 0o077:
        chmod = format_command("chmod", "600", path)
        raise ConfigError(f"{flag}: other users can read {path} (mode {mode:04o}); restrict it with: {chmod}")
    if not MIN_SECRET_BYTES <= len(key) <= MAX_SECRET_BYTES:
        size = f"{len(key)}" if len(key) <= MAX_SECRET_BYTES else f"more than {MAX_SECRET_BYTES}"
        raise ConfigError(
            f"{flag}: {path} has {size} bytes; at least {MIN_SECRET_BYTES} random bytes are required: "
            f"(umask 077; head -c 32 /dev/urandom > {path})"
        )
    return PeerSecret(key)
