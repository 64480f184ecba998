"""Service helpers: headless Services, endpoint readiness and the addresses of ServiceCIDRs.

Upstream: pkg/apis/core/v1/helper (IsServiceIPSet) and pkg/api/servicecidr.
"""

from __future__ import annotations

from collections.abc import Iterable
from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network, ip_network

from apiserver.objects import api
from apiserver.objects.meta import Object

Network = IPv4Network | IPv6Network

SERVICE_CIDR_FINALIZER = "networking.k8s.io/service-cidr-finalizer"
IP_MANAGED_BY, IP_ALLOCATOR = "ipaddress.kubernetes.io/managed-by", "ipallocator.k8s.io"
"""The label of the IPAddress objects that the API server creates for Services, and its value."""
SERVICE_NAME = "kubernetes.io/service-name"
"""The label of an EndpointSlice with the name of its Service."""
HEADLESS = "None"
"""The clusterIP of a headless Service."""


def is_headless(spec: api.ServiceSpec | Object) -> bool:
    """Whether the Service has no cluster IP, so that DNS returns the IPs of its pods."""
    return (spec.get("clusterIPs") or [spec.get("clusterIP")])[0] == HEADLESS


def is_endpoint_ready(endpoint: api.Endpoint | Object) -> bool:
    """Whether an endpoint of an EndpointSlice receives traffic. An unknown state counts as ready."""
    return (endpoint.get("conditions") or {}).get("ready") is not False


def service_key_of(endpoint_slice: api.EndpointSlice | Object) -> str:
    """Returns "namespace/name" of the Service that owns an EndpointSlice; "namespace/" if there is none."""
    metadata = endpoint_slice["metadata"]
    return f"{metadata['namespace']}/{(metadata.get('labels') or {}).get(SERVICE_NAME, '')}"


def networks_of(service_cidr: api.ServiceCIDR | Object) -> list[Network]:
    return [ip_network(cidr, strict=False) for cidr in (service_cidr.get("spec") or {}).get("cidrs") or ()]


def assignable_offsets(network: Network) -> range:
    """Returns the offsets of a network's assignable IPs: all but the network address and IPv4 broadcast address."""
    return range(1, network.num_addresses - (1 if network.version == 4 else 0))


def is_assignable(address: IPv4Address | IPv6Address, networks: Iterable[Network]) -> bool:
    """Returns whether one of the networks can allocate this address to a Service."""
    return any(
        address in network and int(address) - int(network.network_address) in assignable_offsets(network)
        for network in networks
    )
