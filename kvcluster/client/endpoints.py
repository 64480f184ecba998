"""Parses server addresses: "http://host:port", "https://host:port", "host:port" and "unix:///path", also as lists.

Upstream: client/v3/internal/endpoint.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple
from urllib.parse import urlsplit

from kvcluster.errors import ConfigError

DEFAULT_PORT = 2379


class TlsConfig(NamedTuple):
    """A client's TLS settings. Files are in PEM format.

    Example:

        tls = TlsConfig(ca_file="ca.crt", cert_file="client.crt", key_file="client.key")  # for connect(…, tls=tls)
    """

    # The CA bundle that verifies servers. Default: the system's.
    ca_file: str = ""
    # The client certificate and key, for mTLS.
    cert_file: str = ""
    key_file: str = ""
    insecure_skip_verify: bool = False


class Endpoint(NamedTuple):
    """A server address; `str()` returns its URL. For a Unix socket, `path` is set and host and port are empty."""

    host: str
    port: int
    is_tls: bool = False
    path: str = ""

    @property
    def authority(self) -> str:
        """The HTTP/2 :authority header: host:port, with IPv6 in brackets, or "localhost" for a Unix socket as in gRPC."""
        if self.path:
            return "localhost"
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"

    def __str__(self) -> str:
        if self.path:
            return f"unix://{self.path}"
        return f"{'https' if self.is_tls else 'http'}://{self.authority}"


def parse_endpoints(endpoints: str | Sequence[str], *, is_tls: bool = False) -> list[Endpoint]:
    """Parses endpoints, keeping their order and dropping duplicates. Raises ConfigError, which names the invalid one.

    `is_tls` applies to endpoints without a scheme. As in etcd's client, they use TLS if there are TLS settings.
    """
    entries = [endpoints] if isinstance(endpoints, str) else list(endpoints)
    addresses = [item.strip() for entry in entries for item in entry.split(",")]
    parsed = list(dict.fromkeys(_parse_endpoint(item, "https" if is_tls else "http") for item in addresses if item))
    if not parsed:
        raise ConfigError("no endpoint given; expected http://host:port")
    return parsed


def _parse_endpoint(address: str, default_scheme: str) -> Endpoint:
    if address.startswith("unix://") and address != "unix://":
        return Endpoint("", 0, path=address.removeprefix("unix://"))
    if "@" in address:
        raise ConfigError(f"endpoint ***@{address.rpartition('@')[2]}: expected http://host:port, without credentials")
    if "://" in address and not address.startswith(("http://", "https://")):
        raise ConfigError(f"endpoint {address}: expected http://host:port, https://host:port or unix:///path")
    try:
        url = urlsplit(address if "://" in address else f"{default_scheme}://{address}")
        host, port = url.hostname, url.port
    except ValueError as cause:
        raise ConfigError(f"endpoint {address}: {cause}") from cause
    if not host or url.path not in ("", "/") or url.query or url.fragment or port == 0:
        raise ConfigError(f"endpoint {address}: expected http://host:port")
    return Endpoint(host, DEFAULT_PORT if port is None else port, url.scheme == "https")
