"""Decides which UDP flows have to be deleted from the kernel's connection tracking. Pure functions.

The kernel chooses an endpoint for the first datagram of a flow, and keeps that choice while the client keeps sending.
A TCP connection ends with its server, but a UDP flow does not. So a client that keeps its socket, as a StatsD client
does, would never reach the replacement of a pod. After the flow is deleted, the next datagram gets a new endpoint.

Upstream: pkg/proxy/conntrack.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable

from apiserver.objects.semantics.routing import Endpoint, ServicePort
from apiserver.real_nodes.runtimes.node_network import UdpFlow

_ANY_NODE = ""
"""Stands for the addresses of all nodes, in the destination of a node port."""


def find_stale_flows(
    flows: Iterable[UdpFlow], ports: Iterable[ServicePort], is_node_address: Callable[[str], bool]
) -> list[UdpFlow]:
    """Returns the flows to a Service that do not lead to one of its serving endpoints.

    A flow that began before the Service had rules leads to no endpoint at all, so it is stale too.
    As in kube-proxy 1.37, two kinds of flows stay until their destination has an endpoint again: those of a deleted Service,
    and those at the node port of a Service without a serving endpoint.

    Args:
        ports: The UDP ports whose rules are in force. For the same address, the first port with endpoints wins.
        is_node_address: Whether an address has node ports.
    """
    serving: dict[Endpoint, set[Endpoint]] = {}
    for port in ports:
        for destination in _list_destinations(port):
            serving[destination] = serving.get(destination) or {*port.endpoints, *port.serving}

    stale = []
    for flow in flows:
        destination = (flow.address, flow.port)
        if destination not in serving and is_node_address(flow.address):
            destination = (_ANY_NODE, flow.port)
        if destination in serving and (flow.server_address, flow.server_port) not in serving[destination]:
            stale.append(flow)
    return stale


def _list_destinations(port: ServicePort) -> list[Endpoint]:
    """Returns the addresses and ports to which the clients of a Service port send."""
    destinations = [(address, port.port) for address in port.addresses]
    if port.node_port and (port.endpoints or port.serving):
        destinations.append((_ANY_NODE, port.node_port))
    return destinations
