"""Gateways from the pod network to endpoints that only the host can reach, such as the API server."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from contextlib import ExitStack
from enum import Enum, auto
from functools import partial
from ipaddress import IPv4Address
from typing import NamedTuple

from apiserver.objects.semantics.network_policies import API_SERVER_ADDRESS, API_SERVER_KEY
from apiserver.objects.semantics.routing import Endpoint, ServicePort
from apiserver.protocols.forwarding import connect_local_datagrams, forward, open_port
from apiserver.real_nodes.runtimes.node_network import NodeNamespace, connect_outside

_Server = asyncio.Server | asyncio.BaseTransport | ExitStack
_Target = tuple[str, Endpoint]
"""A protocol and an outside endpoint."""


class RelayTarget(Enum):
    DNS = auto()
    API_SERVER = auto()


class Relay(NamedTuple):
    """A `local_port` of this process that stands for a `port` of a `target`, which may be an IP address.

    A packet shows only the local port, so the filter for NetworkPolicies needs to know these.
    """

    protocol: str
    local_port: int
    target: RelayTarget | str
    port: int


class Gateways:
    """Opens a port of the node for each endpoint outside the pod network. There is none for SCTP."""

    def __init__(self, node: NodeNamespace) -> None:
        self._node = node
        self._servers: dict[str, dict[_Target, tuple[Endpoint, _Server]]] = {}

    async def replace_outside_endpoints(self, key: str, ports: Sequence[ServicePort]) -> list[ServicePort]:
        """Returns a Service's ports with gateways in place of outside endpoints. Closes gateways that are no longer needed.

        Raises OSError if a gateway cannot be opened.
        """
        servers = self._servers.setdefault(key, {})
        outside = {
            (port.protocol, endpoint)
            for port in ports
            for endpoint in (*port.endpoints, *port.serving)
            if IPv4Address(endpoint[0]) not in self._node.pod_cidr
        }
        if key == API_SERVER_KEY:
            self._node.api_ports = frozenset(port for _, (_, port) in outside)
        for target in servers.keys() - outside:
            servers.pop(target)[1].close()
        for protocol, endpoint in outside - servers.keys():
            if protocol == "tcp":
                servers[protocol, endpoint] = await self._open_tcp(key, endpoint)
            elif protocol == "udp":
                servers[protocol, endpoint] = await self._open_udp(endpoint)
        if not servers:
            del self._servers[key]
        if not outside:
            return [*ports]
        gateways = {target: address for target, (address, _) in servers.items()}
        replaced = [_replace(port, outside, gateways) for port in ports]
        for (protocol, (address, port)), gateway in gateways.items():
            if (key, address) == (API_SERVER_KEY, API_SERVER_ADDRESS):  # a pod may dial this endpoint itself
                replaced.append(ServicePort(f"{key}/endpoint/{port}", protocol, (address,), port, (gateway,)))
        return replaced

    async def _open_udp(self, endpoint: Endpoint) -> tuple[Endpoint, _Server]:
        """Returns the address and the server of a new gateway, which has a socket of the host for each client."""
        opened = open_port(self._node.address, 0, "UDP", self._node.new_socket)
        connect = partial(connect_outside, self._node)
        return opened.getsockname(), await forward(opened, *endpoint, connect, connect_local_datagrams)

    async def _open_tcp(self, key: str, endpoint: Endpoint) -> tuple[Endpoint, _Server]:
        """Returns the address and the server of a new gateway. A client's `connect` ends as that of the host does.

        Two kinds of gateway accept a connection first: that of the API server, which runs as long as the node does, and
        those of a node without egress, whose kernel cannot report a SYN.
        """
        listener = self._node.new_socket()
        listener.bind((self._node.address, 0))
        address = listener.getsockname()
        if (key, endpoint[0]) == (API_SERVER_KEY, API_SERVER_ADDRESS):
            endpoint = "127.0.0.1", endpoint[1]
        if key == API_SERVER_KEY or self._node.open_gateway is None:
            return address, await forward(listener, *endpoint, partial(connect_outside, self._node))
        return address, await self._node.open_gateway(listener, *endpoint)

    def list_relays(self) -> list[Relay]:
        return [
            Relay(protocol, local_port, RelayTarget.API_SERVER if key == API_SERVER_KEY else address, port)
            for key, servers in self._servers.items()
            for (protocol, (address, port)), ((_, local_port), _) in servers.items()
        ]

    def close(self) -> None:
        for servers in self._servers.values():
            for _, server in servers.values():
                server.close()
        self._servers.clear()


def _replace(port: ServicePort, outside: set[_Target], gateways: dict[_Target, Endpoint]) -> ServicePort:
    def replace(endpoints: tuple[Endpoint, ...]) -> tuple[Endpoint, ...]:
        targets = [(port.protocol, endpoint) for endpoint in endpoints]
        return tuple(
            gateways.get(target, target[1]) for target in targets if target in gateways or target not in outside
        )

    if port.local_endpoints is not None:
        port = port._replace(local_endpoints={node: replace(local) for node, local in port.local_endpoints.items()})
    if port.external_endpoints is not None:
        port = port._replace(
            external_endpoints={node: replace(local) for node, local in port.external_endpoints.items()}
        )
    return port._replace(endpoints=replace(port.endpoints), serving=replace(port.serving))
