"""Which clusters are the user's own while blocks of `KubeCluster.env` are in effect. The guards ask this module.

Blocks may be nested, and those of different threads or fixtures may end in any order. A server is forbidden if any block
forbids it, and no block has it under test.
"""

from __future__ import annotations

import ipaddress
import os
import socket
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple
from urllib.parse import urlsplit

from apiserver.cluster.kubeconfig import IN_CLUSTER_VARIABLES, OVERRIDING_VARIABLES
from kvcluster.support.kubeconfig import list_servers

DEFAULT_PORTS = {"http": 80, "https": 443, "socks5": 1080}


class Address(NamedTuple):
    """A host and a port. All spellings of an IP address are equal, and so are the usual names of the local host."""

    host: str
    port: int


IN_CLUSTER_SERVER = Address("kubernetes.default.svc", 443)
"""The server that kopf uses in a pod. It finds the pod's token even without the in-cluster variables."""


class Isolation(NamedTuple):
    """What one block forbids and allows.

    Attributes:
        under_test: The servers that are allowed, also in nested blocks.
        before_connection: It is called before each connection to one of those.
        proxies: The proxies of the forbidden servers. Only a request for such a server is forbidden there.
        kubeconfigs: The files that clients would have used without the block.
        overrides: The other variables that would have selected a cluster without the block, with their values.
        variables: The variables that lead a child process to the cluster under test. None means: unset it.
    """

    forbidden: frozenset[Address]
    under_test: frozenset[Address]
    before_connection: Callable[[], object] | None
    kubeconfigs: frozenset[str]
    overrides: Mapping[str, str]
    variables: Mapping[str, str | None]
    proxies: frozenset[Address] = frozenset()


active: list[Isolation] = []
"""The blocks that are in effect, oldest first. connection_guard.py changes the list, so other threads iterate over a copy."""
_ip_addresses: dict[str, frozenset[str]] = {}
"""The IP addresses of the host names that `resolve` has looked up."""


def build_isolation(
    other_kubeconfigs: Iterable[str],
    other_servers: Iterable[str],
    under_test: Iterable[str],
    variables: Mapping[str, str | None],
    before_connection: Callable[[], object] | None,
) -> Isolation:
    """Finds the user's clusters: those of KUBECONFIG and ~/.kube/config, and that of this process's pod.

    `other_kubeconfigs` has further values of KUBECONFIG, and `other_servers` the URLs of further clusters.
    """
    values = (os.environ.get("KUBECONFIG", ""), "~/.kube/config", *other_kubeconfigs)
    paths = frozenset(os.path.expanduser(path) for value in values for path in value.split(os.pathsep) if path)
    servers = [*other_servers, *(server for path in paths for server in list_servers(Path(path)))]
    host, port = (os.environ.get(name) for name in IN_CLUSTER_VARIABLES)
    if host and port:
        servers.append(f"https://[{host}]:{port}" if ":" in host else f"https://{host}:{port}")
    names = set(OVERRIDING_VARIABLES).difference(IN_CLUSTER_VARIABLES)  # an operator's pod may have the same values
    overrides = {name: value for name in names if (value := os.environ.get(name))}
    forbidden = parse_urls(servers) | {IN_CLUSTER_SERVER}
    proxies = parse_urls(proxy for path in paths for proxy in list_servers(Path(path), "proxy-url"))
    return Isolation(forbidden, parse_urls(under_test), before_connection, paths, overrides, variables, proxies)


def is_forbidden(address: Address, *, counts_proxies: bool = False) -> bool:
    """Returns whether an address is one of the user's clusters, by its own spelling or by a name that `resolve` knows."""
    names = [name for name, ip_addresses in list(_ip_addresses.items()) if address.host in ip_addresses]
    spellings = {address, *(Address(name, address.port) for name in names)}
    blocks = list(active)
    is_allowed = any(spellings & block.under_test for block in blocks)
    if counts_proxies and not is_allowed and any(spellings & block.proxies for block in blocks):
        return True
    return not is_allowed and any(spellings & block.forbidden for block in blocks)


def resolve(port: int) -> None:
    """Looks up the names of the servers on a port, so that `is_forbidden` knows their IP addresses.

    A name can take seconds if its cluster is only reachable through a VPN. So each name is looked up once.
    """
    blocks = list(active)
    # The variables of a pod have the IP address of the in-cluster server.
    guarded = {one for block in blocks for one in block.forbidden | block.proxies}
    hosts = {one.host for one in guarded if one.port == port and one != IN_CLUSTER_SERVER}
    if hosts:
        hosts.update(one.host for block in blocks for one in block.under_test if one.port == port)
    for host in hosts.difference(_ip_addresses):
        found = []
        with suppress(OSError, UnicodeError, RuntimeError):  # pytest-socket raises the last one
            found = socket.getaddrinfo(host, None)
        _ip_addresses[host] = frozenset(build_address(str(address[0]), port).host for *_, address in found)


def parse_urls(urls: Iterable[str]) -> frozenset[Address]:
    addresses = set()
    for url in urls:
        with suppress(ValueError):  # no client can connect to a malformed URL
            parts = urlsplit(url if "://" in url else f"https://{url}")
            if parts.hostname:
                port = DEFAULT_PORTS.get(parts.scheme, 443) if parts.port is None else parts.port
                addresses.add(build_address(parts.hostname, port))
    return frozenset(addresses)


def build_address(host: str, port: int) -> Address:
    host = host.lower().removesuffix(".")
    with suppress(ValueError):  # it is a name
        parsed = ipaddress.ip_address(host)
        host = str(getattr(parsed, "ipv4_mapped", None) or parsed)
    if host in ("127.0.0.1", "::1", "0.0.0.0", "::"):
        host = "localhost"
    return Address(host, port)
