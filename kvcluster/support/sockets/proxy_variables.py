"""Chooses the HTTP proxy for a URL from HTTP_PROXY, HTTPS_PROXY and NO_PROXY, as programs in Go do.

Upstream: golang.org/x/net/http/httpproxy.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from ipaddress import IPv4Address, IPv6Address, ip_address, ip_network
from urllib.parse import urlsplit

_ALWAYS_DIRECT = ("localhost", "127.0.0.0/8", "::1")
_CLUSTER_NAMES = (".svc", ".cluster.local")
_SCHEMES = {"https": "https", "socks5": "socks5", "socks5h": "socks5"}
"""Go speaks HTTP to a proxy with any other scheme, even socks4. With both SOCKS5 schemes, the proxy resolves the name."""


def choose_proxy(url: str, environment: Mapping[str, str], *, is_in_cluster: bool = True) -> str:
    """Returns the URL of the proxy that the variables name for `url`, or "". Raises ValueError for an invalid URL.

    A loopback address never has a proxy. Neither has the name of a Service, if the client is a part of the cluster.
    """
    parsed = urlsplit(url)
    proxy = environment.get(f"{parsed.scheme.upper()}_PROXY") or environment.get(f"{parsed.scheme}_proxy")
    if not proxy:
        return ""
    port = parsed.port or (443 if parsed.scheme == "https" else 80)
    no_proxy = environment.get("NO_PROXY") or environment.get("no_proxy", "")
    host = parsed.hostname or ""
    direct = _ALWAYS_DIRECT + _CLUSTER_NAMES if is_in_cluster else _ALWAYS_DIRECT
    if any(_matches(entry, host.removesuffix("."), port) for entry in direct):
        return ""
    if any(_matches(entry.strip(), host, port) for entry in no_proxy.lower().split(",")):
        return ""
    scheme, separator, rest = proxy.partition("://")
    if not separator:
        return f"http://{proxy}"
    return f"{_SCHEMES.get(scheme.lower(), 'http')}://{rest}"


def _matches(entry: str, host: str, port: int) -> bool:
    if entry == "*":
        return True
    if entry.count(":") == 1 or entry.startswith("["):
        entry = entry.removesuffix(f":{port}").strip("[]")
    if (address := parse_address(host)) is not None:
        return network_contains(entry, address)
    if entry.startswith((".", "*.")):
        return host.endswith(entry.removeprefix("*"))
    return bool(entry) and (host == entry or host.endswith(f".{entry}"))


def parse_address(host: str) -> IPv4Address | IPv6Address | None:
    """Returns None for a name. As in Go, an IPv4-mapped address equals its IPv4 address."""
    try:
        address = ip_address(host)
    except ValueError:
        return None
    return (address.ipv4_mapped or address) if isinstance(address, IPv6Address) else address


def network_contains(network: str, address: IPv4Address | IPv6Address) -> bool:
    with suppress(ValueError):
        return address in ip_network(parse_address(network) or network, strict=False)
    return False
