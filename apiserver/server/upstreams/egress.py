"""Chooses the HTTP proxy for the URL of a webhook or an OIDC issuer."""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator, Sequence
from urllib.parse import urlsplit

from apiserver.objects.meta import Object
from kvcluster.support.sockets.proxy_variables import choose_proxy, network_contains, parse_address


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
        address = parse_address(host)
        host = host.removesuffix(".") if address is None else str(address)
        for node in self._peek_all("nodes"):
            if any(entry.get("address", "").lower() == host for entry in node.get("status", {}).get("addresses") or ()):
                return True
        if address is None:
            return False
        if any(network_contains(network, address) for network in self._list_service_networks()):
            return True
        return any({"ip": host} in (pod.get("status", {}).get("podIPs") or ()) for pod in self._peek_all("pods"))

    def _list_service_networks(self) -> Iterator[str]:
        yield from self._service_networks
        for service_cidr in self._peek_all("servicecidrs.networking.k8s.io"):
            yield from service_cidr["spec"]["cidrs"]
