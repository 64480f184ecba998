"""The objects that must exist before the first request, as Kubernetes 1.36 creates them.

namespaces and their ServiceAccounts     so that a server without controllers can run pods in them
priority classes, ServiceCIDR            as kube-apiserver creates them
endpoints and slice default/kubernetes   the address of this server; bootstrap.py creates the Service
ConfigMaps in kube-system                which client certificates the server accepts; legacy token tracking
roles and their bindings                 with RBAC
"""

from __future__ import annotations

import ipaddress
from collections.abc import Callable, Iterator, Mapping
from typing import NamedTuple

from apiserver.objects.meta import Object, merge_patch
from apiserver.server.auth import build_bootstrap_policy, reconcile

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
    """The server's address, and the Service CIDRs."""

    host: str
    port: int
    is_secure: bool
    service_networks: tuple[str, ...]

    @property
    def port_name(self) -> str:
        return "https" if self.is_secure else "http"

    @property
    def service_port(self) -> int:
        return 443 if self.is_secure else 80

    @property
    def service_address(self) -> str:
        """The address of default/kubernetes: the first of the network, in every cluster."""
        return str(ipaddress.ip_network(self.service_networks[0])[1])

    @property
    def dns_address(self) -> str:
        """The address of the Service kube-system/kube-dns: the tenth of the network, in every cluster."""
        return str(ipaddress.ip_network(self.service_networks[0])[10])


class InitialObject(NamedTuple):
    """An object to create. update: (this object, the stored one) → its new version, or None to keep it; None: always keep it."""

    group: str
    plural: str
    obj: Object
    update: Callable[[Object, Object], Object | None] | None = None


def initial_objects(place: ServerNetwork, authentication: Mapping[str, str], now: str) -> Iterator[InitialObject]:
    """All initial objects except roles and the Service. authentication: see AccessControl.authentication_data."""
    for name in NAMESPACES:
        yield InitialObject("", "namespaces", {"metadata": {"name": name}})
    for name in NAMESPACES:
        yield InitialObject("", "serviceaccounts", {"metadata": {"name": "default", "namespace": name}})
    for name, value, text in PRIORITIES:
        obj = {"metadata": {"name": name}, "value": value, "description": text}
        yield InitialObject("scheduling.k8s.io", "priorityclasses", obj)
    yield InitialObject("networking.k8s.io", "servicecidrs", _service_cidr(place, now))
    yield InitialObject("", "endpoints", _endpoints(place), merge)
    yield InitialObject("discovery.k8s.io", "endpointslices", _endpoint_slice(place), _merge_slice)
    yield InitialObject("", "configmaps", _config_map("extension-apiserver-authentication", authentication), merge)
    # kube-controller-manager removes tokens in Secrets that have not been used for a year since this day. This server does not
    # track their use, so it names the day of its latest start.
    tracking = _config_map("kube-apiserver-legacy-service-account-token-tracking", {"since": now.partition("T")[0]})
    yield InitialObject("", "configmaps", tracking, merge)


def initial_roles(*, for_machines: bool) -> Iterator[InitialObject]:
    """The default RBAC objects. `for_machines` adds those that let nodes join with kubeadm."""
    for obj in build_bootstrap_policy(for_machines=for_machines):
        yield InitialObject("rbac.authorization.k8s.io", f"{obj['kind'].lower()}s", obj, reconcile)


def merge(wanted: Object, found: Object) -> Object | None:
    """An update for an InitialObject that keeps what others have added."""
    merged: Object = merge_patch(found, {key: value for key, value in wanted.items() if key != "metadata"})
    return None if merged == found else merged


def _merge_slice(wanted: Object, found: Object) -> Object | None:
    """An EndpointSlice of another IP family belongs to another server."""
    return merge(wanted, found) if found.get("addressType") == wanted["addressType"] else None


def _merge_ports(wanted: Object, found: Object) -> Object | None:
    return merge({"spec": {"ports": wanted["spec"]["ports"]}}, found)


def _config_map(name: str, data: Mapping[str, str]) -> Object:
    return {"metadata": {"name": name, "namespace": "kube-system"}, "data": dict(data)}


def _service_cidr(place: ServerNetwork, now: str) -> Object:
    ready = {
        "type": "Ready", "status": "True", "lastTransitionTime": now, "reason": "",
        "message": "Kubernetes default Service CIDR is ready",
    }  # fmt: skip
    spec = {"cidrs": list(place.service_networks)}
    return {"metadata": {"name": "kubernetes"}, "spec": spec, "status": {"conditions": [ready]}}


def kubernetes_service(place: ServerNetwork) -> InitialObject:
    labels = {"component": "apiserver", "provider": "kubernetes"}
    port = {
        "name": place.port_name, "port": place.service_port, "protocol": "TCP", "targetPort": place.port,
    }  # fmt: skip
    spec = {"clusterIP": place.service_address, "ports": [port], "type": "ClusterIP", "sessionAffinity": "None"}
    metadata = {"name": "kubernetes", "namespace": "default", "labels": labels}
    return InitialObject("", "services", {"metadata": metadata, "spec": spec}, _merge_ports)


def _endpoints(place: ServerNetwork) -> Object:
    labels = {"endpointslice.kubernetes.io/skip-mirror": "true"}
    port = {"name": place.port_name, "port": place.port, "protocol": "TCP"}
    subset = {"addresses": [{"ip": place.host}], "ports": [port]}
    metadata = {"name": "kubernetes", "namespace": "default", "labels": labels}
    return {"metadata": metadata, "subsets": [subset]}


def _endpoint_slice(place: ServerNetwork) -> Object:
    labels = {"kubernetes.io/service-name": "kubernetes"}
    return {
        "metadata": {"name": "kubernetes", "namespace": "default", "labels": labels},
        "addressType": "IPv6" if ":" in place.host else "IPv4",
        "endpoints": [{"addresses": [place.host], "conditions": {"ready": True}}],
        "ports": [{"name": place.port_name, "port": place.port, "protocol": "TCP"}],
    }
