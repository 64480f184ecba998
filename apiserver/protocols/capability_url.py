"""Capability URL: a token in the path authenticates the client.

Without the secret, every user of the host could call a server on a loopback address, and so could websites in their browsers.
Clients in any language can use such a URL without setting a header.
"""

from __future__ import annotations

import secrets

from apiserver.errors import StatusError
from apiserver.protocols.forwarding import is_pod_address
from kvcluster.support.sockets.listening import is_loopback

HOST = "127.0.0.1"
"""The loopback address that servers with a capability URL listen on."""


class CapabilityUrl:
    """A URL of the form http://127.0.0.1:PORT/SECRET, with a new secret for each instance.

    `source` describes where users can find the URL, for the error message.
    """

    def __init__(self, source: str) -> None:
        self._secret = secrets.token_urlsafe(16)
        self._source = source

    def url(self, port: int) -> str:
        return f"http://{HOST}:{port}/{self._secret}"

    def authenticate(self, path: str, host: str | None, client: str | None) -> list[str]:
        """Authenticates a request, and returns the path segments after the secret.

        `host` is from the request's Host header, and `client` is the peer's IP address. Raises Forbidden if the secret
        is invalid, if the client is a pod, or if the host is not loopback (DNS rebinding).
        """
        _, secret, *segments = path.split("/")
        is_valid = secrets.compare_digest(secret.encode(), self._secret.encode())
        if not is_valid or is_pod_address(client or "") or not is_loopback(host or ""):
            raise StatusError(403, "Forbidden", f"use the address {self._source}", {})
        return segments
