"""Finds the endpoints of each port of a Service. Pure functions.

Traffic policies and topology hints have no effect, because all pods are on one host.
Upstream: pkg/proxy (serviceport.go, endpointslicecache.go, topology.go).
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import NamedTuple

from apiserver.client import Object, key_of
from apiserver.objects.placement.services import SERVICE_NAME, is_endpoint_ready

SLICES = "discovery.k8s.io/v1/endpointslices"
DEFAULT_AFFINITY_S = 10800
"""The API's default for the timeoutSeconds of ClientIP affinity."""

Endpoint = tuple[str, int]
"""An IPv4 address and a port."""


class ServicePort(NamedTuple):
    """A port of a Service, with its endpoints.

    Attributes:
        name: "namespace/service/port".
        protocol: "tcp", "udp" or "sctp".
        node_port: The NodePort, or 0.
        affinity_s: The idle timeout of session affinity. With 0, each connection gets a random endpoint.
    """

    name: str
    protocol: str
    addresses: tuple[str, ...]
    port: int
    endpoints: tuple[Endpoint, ...]
    node_port: int = 0
    affinity_s: int = 0


def read_service(service: Object, slices: Sequence[Object]) -> list[ServicePort]:
    """Returns a Service's ports with the endpoints in its EndpointSlices. Headless and ExternalName Services have none."""
    spec = service["spec"]
    cluster_address = spec.get("clusterIP") or "None"
    if cluster_address == "None" or ":" in cluster_address or spec.get("type") == "ExternalName":
        return []
    ingress = ((service.get("status") or {}).get("loadBalancer") or {}).get("ingress") or ()
    balancers = [entry["ip"] for entry in ingress if entry.get("ip") and entry.get("ipMode") != "Proxy"]
    addresses = (cluster_address, *(spec.get("externalIPs") or ()), *balancers)
    affinity = (spec.get("sessionAffinityConfig") or {}).get("clientIP") or {}
    affinity_s = (
        (affinity.get("timeoutSeconds") or DEFAULT_AFFINITY_S) if spec.get("sessionAffinity") == "ClientIP" else 0
    )
    return [
        ServicePort(
            f"{key_of(service)}/{port.get('name') or port['port']}",
            (port.get("protocol") or "TCP").lower(),
            tuple(address for address in dict.fromkeys(addresses) if ":" not in address),
            port["port"],
            choose_endpoints(slices, port.get("name") or "", port.get("protocol") or "TCP"),
            port.get("nodePort") or 0,
            affinity_s,
        )
        for port in spec.get("ports") or ()
    ]


def choose_endpoints(slices: Iterable[Object], port_name: str, protocol: str) -> tuple[Endpoint, ...]:
    """Returns the ready endpoints or, if there are none, the terminating ones that are still serving."""
    ready, terminating = set(), set()
    for endpoint_slice in slices:
        if endpoint_slice.get("addressType") != "IPv4":
            continue
        numbers = [
            port["port"]
            for port in endpoint_slice.get("ports") or ()
            if ((port.get("name") or ""), port.get("protocol") or "TCP") == (port_name, protocol) and port.get("port")
        ]
        for endpoint in endpoint_slice.get("endpoints") or ():
            conditions = endpoint.get("conditions") or {}
            targets = {(endpoint["addresses"][0], number) for number in numbers}
            if is_endpoint_ready(endpoint):
                ready |= targets
            elif conditions.get("serving") and conditions.get("terminating"):
                terminating |= targets
    return tuple(sorted(ready or terminating))


def service_key_of(endpoint_slice: Object) -> str:
    """Returns the key of the Service that owns the EndpointSlice, or "" if there is none."""
    metadata = endpoint_slice["metadata"]
    name = (metadata.get("labels") or {}).get(SERVICE_NAME)
    return f"{metadata['namespace']}/{name}" if name else ""
