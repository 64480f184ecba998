"""Parses server addresses: "http://host:port", "https://host:port", "host:port" and "unix:///path", also as lists."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple
from urllib.parse import urlsplit

from kvcluster.errors import ConfigError

DEFAULT_PORT = 2379


class TlsConfig(NamedTuple):
    """A client's TLS settings. Files are in PEM format."""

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
        """host:port for the HTTP/2 :authority header, IPv6 in brackets. "localhost" for a unix socket, as in gRPC."""
        if self.path:
            return "localhost"
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"

    def __str__(self) -> str:
        if self.path:
            return f"unix://{self.path}"
        return f"{'https' if self.is_tls else 'http'}://{self.authority}"


def parse_endpoints(endpoints: str | Sequence[str]) -> list[Endpoint]:
    """The endpoints in the given order, without duplicates. Raises ConfigError, which names the invalid one."""
    texts = [endpoints] if isinstance(endpoints, str) else list(endpoints)
    parts = [part.strip() for text in texts for part in text.split(",")]
    found = list(dict.fromkeys(_parse_endpoint(part) for part in parts if part))
    if not found:
        raise ConfigError("no endpoint given; expected http://host:port")
    return found


def _parse_endpoint(text: str) -> Endpoint:
    if text.startswith("unix://") and text != "unix://":
        return Endpoint("", 0, path=text.removeprefix("unix://"))
    if "://" in text and not text.startswith(("http://", "https://")):
        raise ConfigError(f"endpoint {text}: expected http://host:port, https://host:port or unix:///path")
    try:
        url = urlsplit(text if "://" in text else f"http://{text}")
        host, port = url.hostname, url.port
    except ValueError as cause:
        raise ConfigError(f"endpoint {text}: {cause}") from cause
    if not host or url.path not in ("", "/") or url.query or url.fragment or url.username is not None or port == 0:
        raise ConfigError(f"endpoint {text}: expected http://host:port")
    return Endpoint(host, DEFAULT_PORT if port is None else port, url.scheme == "https")
