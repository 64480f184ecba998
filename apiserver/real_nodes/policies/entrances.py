"""Judges the connections that this process relays into the pod network: at a hostPort, a node port or a load balancer.

The packet filter sees them as connections of the node itself, which are exempt.
"""

from __future__ import annotations

from ipaddress import IPv4Address, ip_address

from apiserver.objects.placement.routing import Source, View, find_node_port, list_cluster_addresses, route_address
from apiserver.real_nodes.policies.policy_filter import PolicyFilter
from apiserver.real_nodes.runtimes.node_network import NODE_RANGE


class Entrances:
    """`view` needs to know only the Services and their endpoints."""

    def __init__(self, view: View, policies: PolicyFilter) -> None:
        self._view = view
        self._policies = policies

    def admits(self, address: str, port: int, protocol: str, client: str) -> bool:
        """Returns whether a client may connect to the address of a pod or of a Service. One allowed endpoint is enough."""
        routing = route_address(self._view, Source(client), address, port, protocol)
        if routing.obstacle is not None:
            return not routing.obstacle.is_silent  # the rules of the Service refuse the connection
        if client and isinstance(source := ip_address(client), IPv4Address) and source in NODE_RANGE:
            return True  # a process of a node, such as a pod with hostNetwork
        return routing.builtin is not None or any(
            self._policies.allows(client, *each, protocol) for each in routing.endpoints
        )

    def admits_at_node(self, port: int, protocol: str, client: str) -> bool:
        """Like `admits`, for a port of a node. A hostPort has a relay of its own, which decides."""
        if (found := find_node_port(self._view, port, protocol)) is None:
            return True
        service, service_port = found
        return self.admits(list_cluster_addresses(service)[0], service_port, protocol, client)
