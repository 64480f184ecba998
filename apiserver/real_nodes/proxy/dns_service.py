"""Connects the DNS server of real nodes (nodes/cluster_dns) to the host's resolvers, and publishes it as a Service."""

from __future__ import annotations

from apiserver.client import Client
from apiserver.errors import ignoring
from apiserver.nodes.host_resolver import read_resolver
from apiserver.objects.semantics.routing import Endpoint
from apiserver.objects.semantics.services import SERVICE_NAME

SLICES = "discovery.k8s.io/v1/endpointslices"
NAME, NAMESPACE = "kube-dns", "kube-system"
_LABELS = {"k8s-app": NAME, "kubernetes.io/cluster-service": "true", "kubernetes.io/name": "CoreDNS"}
_PORTS = (("dns", "UDP"), ("dns-tcp", "TCP"))

PORT = 53


def find_resolvers() -> list[tuple[str, int]]:
    """Returns the host's resolvers. resolv.conf is read each time, because laptops change networks."""
    return [(address, PORT) for address in read_resolver().servers]


async def publish_dns_server(client: Client, address: str, endpoint: Endpoint) -> None:
    """Creates the Service `kube-dns` with the cluster IP `address`, and an EndpointSlice for the server's `endpoint`.

    A Service for another DNS server is left unchanged. Names and labels are those of kubeadm's clusters. Raises
    StatusError, for example if another Service has the address.
    """
    metadata = {"name": NAME, "namespace": NAMESPACE, "labels": _LABELS}
    ports = [{"name": name, "protocol": protocol, "port": PORT, "targetPort": PORT} for name, protocol in _PORTS]
    service = None
    with ignoring("NotFound"):
        service = await client.get("services", NAME, NAMESPACE)
    if service is None:
        await client.create("services", {"metadata": metadata, "spec": {"clusterIP": address, "ports": ports}})
    elif service["spec"].get("selector"):
        return
    host, number = endpoint
    endpoint_slice = {
        "apiVersion": "discovery.k8s.io/v1",
        "kind": "EndpointSlice",
        "metadata": {**metadata, "labels": {**_LABELS, SERVICE_NAME: NAME}},
        "addressType": "IPv4",
        "endpoints": [{"addresses": [host], "conditions": {"ready": True}}],
        "ports": [{"name": name, "protocol": protocol, "port": number} for name, protocol in _PORTS],
    }
    await client.apply(SLICES, endpoint_slice, field_manager="kube-proxy", force=True)
