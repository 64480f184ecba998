"""Judges the connections that this process relays from the host: at a hostPort, a node port or a load balancer.

The packet filter sees them as connections of the node itself, which are exempt.
"""

from __future__ import annotations

from ipaddress import IPv4Address, ip_address
from random import Random

from apiserver.client import key_of
from apiserver.objects.semantics.routing import (
    Routing,
    Source,
    View,
    find_node_port,
    list_cluster_addresses,
    read_service,
    route_address,
)
from apiserver.protocols.forwarding import Admission
from apiserver.real_nodes.policies.policy_filter import PolicyFilter
from apiserver.real_nodes.runtimes.node_network import NODE_RANGE


class Entrances:
    """`view` needs to know only the Services and their endpoints."""

    def __init__(self, view: View, policies: PolicyFilter) -> None:
        self._view = view
        self._policies = policies

    def admits(self, address: str, port: int, protocol: str, client: str) -> Admission:
        """Decides about a client that connects to the address of a pod or of a Service."""
        return self._decide(route_address(self._view, Source(client), address, port, protocol), protocol, client)

    def admits_at_node(self, node: str, port: int, protocol: str, client: str) -> Admission:
        """Like `admits`, for a port of a node. A hostPort has a relay of its own, which decides."""
        if (found := find_node_port(self._view, port, protocol)) is None:
            return True
        service, service_port = found
        routing = route_address(self._view, Source(client), list_cluster_addresses(service)[0], service_port, protocol)
        for served in read_service(service, self._view.list_slices(key_of(service))):
            if (served.node_port, served.protocol) == (
                port,
                protocol.lower(),
            ) and served.external_endpoints is not None:
                routing = routing._replace(endpoints=served.external_endpoints.get(node, ()))
        return self._decide(routing, protocol, client)

    def _decide(self, routing: Routing, protocol: str, client: str) -> Admission:
        if routing.obstacle is not None:
            return not routing.obstacle.is_silent  # the rules of the Service refuse the connection
        if client and isinstance(source := ip_address(client), IPv4Address) and source in NODE_RANGE:
            return True  # a process of a node, such as a pod with hostNetwork
        allowed = {each for each in routing.endpoints if self._policies.allows(client, *each, protocol)}
        if allowed.issuperset(routing.endpoints):
            return True
        # The rules of the Service could pick a denied endpoint unnoticed. So pick here, regardless of policies as they do.
        endpoint = Random(client if routing.affinity_s else None).choice(routing.endpoints)
        return endpoint if endpoint in allowed else False
