"""Chooses the HTTP proxy for the URL of a webhook or an OIDC issuer.

Upstream: golang.org/x/net/http/httpproxy.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from ipaddress import IPv4Address, IPv6Address, ip_address, ip_network
from urllib.parse import urlsplit

from apiserver.objects.meta import Object

_ALWAYS_DIRECT = ("localhost", "127.0.0.0/8", "::1", ".svc", ".cluster.local")


def choose_proxy(url: str, environment: Mapping[str, str]) -> str:
    """Returns the URL of the proxy that the variables name for `url`, or "". Raises ValueError for an invalid URL."""
    parsed = urlsplit(url)
    proxy = environment.get(f"{parsed.scheme.upper()}_PROXY") or environment.get(f"{parsed.scheme}_proxy")
    if not proxy:
        return ""
    port = parsed.port or (443 if parsed.scheme == "https" else 80)
    no_proxy = environment.get("NO_PROXY") or environment.get("no_proxy", "")
    host = parsed.hostname or ""
    if any(_matches(entry, host.removesuffix("."), port) for entry in _ALWAYS_DIRECT):
        return ""
    if any(_matches(entry.strip(), host, port) for entry in no_proxy.lower().split(",")):
        return ""
    return proxy if "://" in proxy else f"http://{proxy}"


def _matches(entry: str, host: str, port: int) -> bool:
    if entry == "*":
        return True
    if entry.count(":") == 1 or entry.startswith("["):
        entry = entry.removesuffix(f":{port}").strip("[]")
    if (address := _parse_address(host)) is not None:
        return _contains(entry, address)
    if entry.startswith((".", "*.")):
        return host.endswith(entry.removeprefix("*"))
    return bool(entry) and (host == entry or host.endswith(f".{entry}"))


def _parse_address(host: str) -> IPv4Address | IPv6Address | None:
    """Returns None for a name. As in Go, an IPv4-mapped address equals its IPv4 address."""
    try:
        address = ip_address(host)
    except ValueError:
        return None
    return (address.ipv4_mapped or address) if isinstance(address, IPv6Address) else address


def _contains(network: str, address: IPv4Address | IPv6Address) -> bool:
    with suppress(ValueError):
        return address in ip_network(_parse_address(network) or network, strict=False)
    return False


class Egress:
    """Applies the proxy variables of this process, except to the Services, pods and nodes of a cluster.

    It never asks the store, because authentication and authorization must work at startup and during an outage.

    Args:
        peek_all: Returns the objects of a resource that are in memory.
        service_networks: The configured Service CIDRs.
    """

    def __init__(
        self, peek_all: Callable[[str], Sequence[Object]] = lambda _: (), service_networks: Sequence[str] = ()
    ) -> None:
        self._peek_all = peek_all
        self._service_networks = service_networks

    def find_proxy(self, url: str) -> str:
        """Returns the URL of the proxy for `url`, or "". Raises ValueError for an invalid URL."""
        proxy = choose_proxy(url, os.environ)
        return "" if proxy and self._is_in_cluster(urlsplit(url).hostname or "") else proxy

    def _is_in_cluster(self, host: str) -> bool:
        address = _parse_address(host)
        host = host.removesuffix(".") if address is None else str(address)
        for node in self._peek_all("nodes"):
            if any(entry.get("address", "").lower() == host for entry in node.get("status", {}).get("addresses") or ()):
                return True
        if address is None:
            return False
        if any(_contains(network, address) for network in self._list_service_networks()):
            return True
        return any({"ip": host} in (pod.get("status", {}).get("podIPs") or ()) for pod in self._peek_all("pods"))

    def _list_service_networks(self) -> Iterator[str]:
        yield from self._service_networks
        for service_cidr in self._peek_all("servicecidrs.networking.k8s.io"):
            yield from service_cidr["spec"]["cidrs"]
