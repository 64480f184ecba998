"""Origin and Host checks against CSRF and DNS rebinding, because any site in a local browser can reach 127.0.0.1.

Origin    Cross-origin requests are rejected unless --cors allows them: they could write even without reading the
          response. A foreign domain that resolves to this server counts as another origin, on every address.
Host      On a loopback address only localhost names, advertised names and those in --host-whitelist are accepted.
          Otherwise a site could point its own domain at 127.0.0.1 (DNS rebinding). TLS prevents that by itself.
          Without an Origin and without --host-whitelist, so is any name that cannot be a public domain: proxies send those.

A request is one of plain_http.py.

Upstream: the access controller of server/embed/serve.go.
"""

from __future__ import annotations

from collections.abc import Iterable
from functools import lru_cache
from ipaddress import IPv4Address, IPv6Address, ip_address
from typing import Any, NamedTuple
from urllib.parse import urlsplit

from kvcluster.support.security.local_hosts import MAX_HOST_CHARS, is_local_host


def host_names(urls: Iterable[str]) -> tuple[str, ...]:
    """Returns the host names of URLs, for OriginPolicy.advertised_hosts."""
    return tuple(name for name in (urlsplit(url).hostname for url in urls) if name)


class OriginPolicy(NamedTuple):
    """The policy for browser requests.

    Attributes:
        cors: The allowed origins. "*" allows all.
        host_whitelist: The allowed Host headers of plaintext requests. "*" allows any. Empty allows any, except on a
            loopback address.
        advertised_hosts: Names that are also allowed on a loopback address.
    """

    cors: tuple[str, ...] = ()
    host_whitelist: tuple[str, ...] = ()
    advertised_hosts: tuple[str, ...] = ()

    def reject(self, request: Any) -> tuple[int, str] | None:
        """Returns the (status, message) to reject the request with, or None."""
        return self._check_host(request) or self._check_origin(request)

    def _check_host(self, request: Any) -> tuple[int, str] | None:
        """Returns the (status, message) to reject the request with, or None if the Host header is acceptable."""
        known = self.host_whitelist
        host = _parse_host(request.headers.get("host", ""))
        if "*" in known or host in known or not host or request.secure:
            return None
        is_local = _is_loopback(_local_address(request))
        if is_local and (host == "localhost" or _is_loopback(host) or host in self.advertised_hosts):
            return None
        if known:  # the status that etcd uses
            return 421, f'the Host "{host}" is not in --host-whitelist'
        header = request.headers["host"]
        if "origin" not in request.headers and len(header) <= MAX_HOST_CHARS and is_local_host(header):
            return None
        if is_local:
            return 403, f'the Host "{host}" is not a localhost name; to accept it, add it to --host-whitelist'
        return None

    def _check_origin(self, request: Any) -> tuple[int, str] | None:
        """Returns (status, message) for a rejection, or None if it is not a cross-origin request or --cors allows it."""
        origin = request.headers.get("origin")
        allowed = self.cors
        if origin is None or "*" in allowed or origin in allowed:
            return None
        if origin == _own_origin(request) and self._is_own_name(request):
            return None
        return 403, f'cross-origin requests from "{origin}" are rejected; --cors sets the allowed origins'

    def _is_own_name(self, request: Any) -> bool:
        """Returns whether the Host is this server's address or one of its names, not a foreign name that points here."""
        host, known = _parse_host(request.headers.get("host", "")), self.host_whitelist
        names = (*known, *self.advertised_hosts, "localhost")
        return request.secure or "*" in known or host in names or _parse_ip_address(host) is not None

    def cors_headers(self, request: Any) -> dict[str, str]:
        """Returns the CORS headers that let a cross-origin script read the response."""
        origins = self.cors
        if not origins:
            return {}
        origin = "*" if "*" in origins else request.headers.get("origin", "")
        if origin != "*" and origin not in origins:
            return {}
        return {
            "Access-Control-Allow-Methods": "POST, GET, OPTIONS, PUT, DELETE",
            "Access-Control-Allow-Origin": origin,
            "Access-Control-Allow-Headers": "accept, content-type, authorization",
        }


def _own_origin(request: Any) -> str:
    return f"{request.scheme}://{request.headers.get('host', '')}"


def _parse_host(header: str) -> str:
    """Returns the host of a Host header: "localhost:2379" → "localhost", "[::1]:2379" → "::1"."""
    if header.startswith("["):
        return header[1:].partition("]")[0].lower()
    return header.partition(":")[0].lower()


def _local_address(request: Any) -> str:
    """Returns the local address of a request's connection, or "" for a Unix socket."""
    name = None if request.transport is None else request.transport.get_extra_info("sockname")
    return str(name[0]) if isinstance(name, tuple) else ""


def _parse_ip_address(host: str) -> IPv4Address | IPv6Address | None:
    """Parses `host` as an IP address. Returns None for a name."""
    try:
        return ip_address(host.removeprefix("::ffff:"))  # an IPv6 socket shows IPv4 clients with this prefix
    except ValueError:
        return None


@lru_cache(maxsize=64)  # every request asks twice, and parsing an address takes a twentieth of a small request
def _is_loopback(host: str) -> bool:
    address = _parse_ip_address(host)
    return address is not None and address.is_loopback
