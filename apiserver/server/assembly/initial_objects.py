"""The objects that must exist before the first request, as Kubernetes 1.36 creates them.

namespaces                               optionally with default ServiceAccounts, so that pods need not wait for them
priority classes, ServiceCIDR            as kube-apiserver creates them
default/kubernetes and its endpoints     the address of this server
ConfigMaps in kube-system                which client certificates the server accepts; legacy token tracking
roles and their bindings                 with RBAC; default_roles.py stores the ClusterRoles of every new cluster

Upstream: the bootstrap controllers in pkg/controlplane.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import NamedTuple

from apiserver.config import ApiServerConfig
from apiserver.objects.meta import Object, merge_patch
from apiserver.objects.semantics.network_policies import API_SERVER_ADDRESS
from apiserver.objects.semantics.services import SERVICE_CIDR_FINALIZER
from apiserver.server import auth  # loads the modules for RBAC on first use

NAMESPACES = ("default", "kube-system", "kube-public", "kube-node-lease")
PRIORITIES = (
    (
        "system-node-critical",
        2_000_001_000,
        "Used for system critical pods that must not be moved from their current node.",
    ),
    (
        "system-cluster-critical",
        2_000_000_000,
        "Used for system critical pods that must run in the cluster, but can be moved to another node if necessary.",
    ),
)


class ServerNetwork(NamedTuple):
    """The server's address, and the Service CIDRs. `is_secure` is whether pods reach the server over TLS."""

    host: str
    port: int
    is_secure: bool
    service_networks: tuple[str, ...]

    @property
    def endpoint_address(self) -> str:
        """The address at which pods reach the server."""
        return API_SERVER_ADDRESS if self.host == "127.0.0.1" else self.host

    @property
    def port_name(self) -> str:
        return "https" if self.is_secure else "http"

    @property
    def service_port(self) -> int:
        return 443 if self.is_secure else 80

    @property
    def service_address(self) -> str:
        """The cluster IP of default/kubernetes, which is always the first address of the Service CIDR."""
        return str(ipaddress.ip_network(self.service_networks[0])[1])

    @property
    def dns_address(self) -> str:
        """The cluster IP of kube-system/kube-dns, which is always the tenth address of the Service CIDR."""
        return str(ipaddress.ip_network(self.service_networks[0])[10])


class InitialObject(NamedTuple):
    """An object to create at startup.

    `update` takes the desired object and the stored object. It returns the updated object, or None if no update is
    needed. Without `update`, an existing object is never changed.
    """

    group: str
    plural: str
    obj: Object
    update: Callable[[Object, Object], Object | None] | None = None


def initial_objects(
    network: ServerNetwork, authentication: Mapping[str, str], now: str, config: ApiServerConfig = ApiServerConfig()
) -> Iterator[InitialObject]:
    """Yields all initial objects except roles.

    `authentication` is the result of `AccessControl.authentication_data`.
    """
    for name in NAMESPACES:
        yield InitialObject("", "namespaces", {"metadata": {"name": name}})
        if config.creates_default_accounts:
            yield InitialObject("", "serviceaccounts", {"metadata": {"name": "default", "namespace": name}})
    for name, value, description in PRIORITIES:
        obj = {"metadata": {"name": name}, "value": value, "description": description}
        yield InitialObject("scheduling.k8s.io", "priorityclasses", obj)
    yield InitialObject("networking.k8s.io", "servicecidrs", _service_cidr(network, now))
    yield _kubernetes_service(network)
    if config.endpoint_reconciler != "none":
        yield InitialObject("", "endpoints", _endpoints(network), merge)
        yield InitialObject("discovery.k8s.io", "endpointslices", _endpoint_slice(network), _merge_slice)
    yield InitialObject("", "configmaps", _config_map("extension-apiserver-authentication", authentication), merge)
    # kube-controller-manager invalidates tokens in Secrets that have not been used for a year since this date.
    tracking = _config_map("kube-apiserver-legacy-service-account-token-tracking", {"since": now.partition("T")[0]})
    yield InitialObject("", "configmaps", tracking)


def initial_roles(*, for_node_join: bool) -> Iterator[InitialObject]:
    """Yields the default RBAC objects. `for_node_join` adds those that let nodes join with kubeadm."""
    for obj in auth.build_bootstrap_policy(for_node_join=for_node_join):
        yield InitialObject("rbac.authorization.k8s.io", f"{obj['kind'].lower()}s", obj, auth.reconcile)


def subtract(objects: Sequence[InitialObject], others: Sequence[InitialObject]) -> Sequence[InitialObject]:
    """Returns the objects that `others` lacks, and those whose `update` would differ, such as an address."""
    if not others:
        return objects
    known = {_identify(other): other for other in others}
    remaining = []
    for initial in objects:
        other = known.get(_identify(initial))
        if other is None or (initial.update is not None and initial.obj != other.obj):
            remaining.append(initial)
    return remaining


def _identify(initial: InitialObject) -> tuple[str, str, str]:
    metadata = initial.obj["metadata"]
    return initial.plural, metadata.get("namespace", ""), metadata["name"]


def merge(wanted: Object, stored: Object) -> Object | None:
    """Merges `wanted` into the stored object, keeping additional fields. Returns None if nothing changes."""
    merged: Object = merge_patch(stored, {key: value for key, value in wanted.items() if key != "metadata"})
    return None if merged == stored else merged


def _merge_slice(wanted: Object, stored: Object) -> Object | None:
    """Merges an EndpointSlice, unless the stored slice has a different IP family and thus belongs to another server."""
    return merge(wanted, stored) if stored.get("addressType") == wanted["addressType"] else None


def _merge_ports(wanted: Object, stored: Object) -> Object | None:
    return merge({"spec": {"ports": wanted["spec"]["ports"]}}, stored)


def _config_map(name: str, data: Mapping[str, str]) -> Object:
    return {"metadata": {"name": name, "namespace": "kube-system"}, "data": dict(data)}


def _service_cidr(network: ServerNetwork, now: str) -> Object:
    ready = {
        "type": "Ready",
        "status": "True",
        "lastTransitionTime": now,
        "reason": "",
        "message": "Kubernetes default Service CIDR is ready",
    }
    # The controller would add the finalizer. This saves a write at every start.
    metadata = {"name": "kubernetes", "finalizers": [SERVICE_CIDR_FINALIZER]}
    spec = {"cidrs": list(network.service_networks)}
    return {"metadata": metadata, "spec": spec, "status": {"conditions": [ready]}}


def _kubernetes_service(network: ServerNetwork) -> InitialObject:
    labels = {"component": "apiserver", "provider": "kubernetes"}
    port = {
        "name": network.port_name,
        "port": network.service_port,
        "protocol": "TCP",
        "targetPort": network.port,
    }
    spec = {"clusterIP": network.service_address, "ports": [port], "type": "ClusterIP", "sessionAffinity": "None"}
    metadata = {"name": "kubernetes", "namespace": "default", "labels": labels}
    return InitialObject("", "services", {"metadata": metadata, "spec": spec}, _merge_ports)


def _endpoints(network: ServerNetwork) -> Object:
    labels = {"endpointslice.kubernetes.io/skip-mirror": "true"}
    port = {"name": network.port_name, "port": network.port, "protocol": "TCP"}
    subset = {"addresses": [{"ip": network.endpoint_address}], "ports": [port]}
    metadata = {"name": "kubernetes", "namespace": "default", "labels": labels}
    return {"metadata": metadata, "subsets": [subset]}


def _endpoint_slice(network: ServerNetwork) -> Object:
    labels = {"kubernetes.io/service-name": "kubernetes"}
    return {
        "metadata": {"name": "kubernetes", "namespace": "default", "labels": labels},
        "addressType": "IPv6" if ":" in network.host else "IPv4",
        "endpoints": [{"addresses": [network.endpoint_address], "conditions": {"ready": True}}],
        "ports": [{"name": network.port_name, "port": network.port, "protocol": "TCP"}],
    }
