"""Decides where a connection goes. It does no I/O.

    a cluster IP, an external IP, a load balancer, a node port   ─► the endpoints of the Service, or an obstacle
    a hostPort                                                   ─► its pod
    an endpoint of the Service `kubernetes`                      ─► the API server
    any other address                                            ─► that address

`route_address` answers for one connection, for the rule `run`, for `can_connect` and for simulated clients. Real nodes must cover
all connections, so they compile their rules from the same `ServicePort` values. The caller chooses one of the endpoints, and
asks network_policies.py whether the connection to it is allowed. dns_records.py finds the address for a name.

Topology hints have no effect, because all pods are on one host.
Upstream: pkg/proxy (serviceport.go, endpointslicecache.go, topology.go).
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from enum import Enum, auto
from ipaddress import ip_address, ip_network
from typing import NamedTuple, Protocol

from apiserver.objects import api
from apiserver.objects.meta.values.addresses import strip_leading_zeros
from apiserver.objects.semantics.network_policies import (
    API_SERVER,
    API_SERVER_KEY,
    API_SERVER_PORTS,
    DNS_NAMESPACE,
    DNS_PORT,
    Party,
    Policies,
    Route,
    list_addresses,
    list_served_ports,
    list_slice_endpoints,
)
from apiserver.objects.semantics.services import HEADLESS, Network, is_endpoint_ready

DEFAULT_AFFINITY_S = 10800
"""The API's default for the timeoutSeconds of ClientIP affinity."""
PROXY_NAME = "service.kubernetes.io/service-proxy-name"
"""The label of a Service that another proxy implements. kube-proxy leaves such a Service alone."""
SOURCE_RANGES = "service.beta.kubernetes.io/load-balancer-source-ranges"
"""The annotation that preceded `loadBalancerSourceRanges`."""
DNS_KEY, DNS_ADDRESS = f"{DNS_NAMESPACE}/kube-dns", "10.96.0.10"
DNS_SERVICE: api.Service = {
    "apiVersion": "v1",
    "kind": "Service",
    "metadata": {"namespace": DNS_NAMESPACE, "name": "kube-dns"},
    "spec": {
        "clusterIP": DNS_ADDRESS,
        "clusterIPs": [DNS_ADDRESS],
        "ports": [
            {"name": "dns", "port": DNS_PORT, "protocol": "UDP"},
            {"name": "dns-tcp", "port": DNS_PORT, "protocol": "TCP"},
        ],
    },
}
"""The Service of cluster DNS. It stands in for the one that a cluster with simulated nodes lacks."""

Endpoint = tuple[str, int]
"""An IP address and a port."""


class View(Protocol):
    """The objects that decide where a connection goes. A key is "namespace/name"."""

    def find_service(self, key: str) -> api.Service | None: ...

    def list_slices(self, service_key: str) -> Sequence[api.EndpointSlice]: ...

    def list_services_at(self, entrance: str) -> Sequence[api.Service]:
        """Returns the Services for which `list_entrances` has this value."""

    def list_pods_at(self, entrance: str) -> Sequence[api.Pod]:
        """Returns the pods for which `list_pod_entrances` has this value."""

    def find_node_at(self, address: str) -> str:
        """Returns the name of the node that has this address, or ""."""


class Source(NamedTuple):
    """Where a connection comes from. `node` is "" for a client outside the cluster, and `address` is "" if it is unknown."""

    address: str = ""
    node: str = ""


class Obstacle(Enum):
    """Why a connection to a Service gets no endpoint. Each value completes the sentence "the Service …"."""

    NO_PORT = "does not have that port"
    NO_ENDPOINT = "has no ready endpoint"
    OTHER_PROXY = f"has the label {PROXY_NAME}, so kube-proxy leaves it to another proxy"
    NO_LOCAL_ENDPOINT = "has internalTrafficPolicy: Local, and no ready endpoint on the client's node"
    NO_ENDPOINT_ON_NODE = "has externalTrafficPolicy: Local, and no ready endpoint on that node"
    SOURCE_RANGE = "has loadBalancerSourceRanges that do not include the client"

    @property
    def is_silent(self) -> bool:
        """Whether the packets are dropped, so that the connection hangs. Otherwise it is refused."""
        return self not in (Obstacle.NO_PORT, Obstacle.NO_ENDPOINT)


class Builtin(Enum):
    """The servers that every cluster has, but that are no pods here."""

    API_SERVER = auto()
    DNS = auto()


class Routing(NamedTuple):
    """Where a connection goes: to one of the `endpoints`, to a `builtin` server, or nowhere because of an `obstacle`.

    Attributes:
        service: The Service that has translated the address, or None.
        affinity_s: As in `ServicePort`.
        serving: As in `ServicePort`.
    """

    endpoints: tuple[Endpoint, ...] = ()
    builtin: Builtin | None = None
    obstacle: Obstacle | None = None
    service: api.Service | None = None
    affinity_s: int = 0
    serving: tuple[Endpoint, ...] = ()


class ServicePort(NamedTuple):
    """A port of a Service, with its endpoints.

    Attributes:
        name: "namespace/service/port".
        protocol: "tcp", "udp" or "sctp".
        addresses: The cluster IP, followed by the external IPs and the addresses of load balancers. A load balancer with
            `ipMode: Proxy` counts only on loopback, where no pod could reach the load balancer itself.
        endpoints: The endpoints that get new connections.
        node_port: The NodePort, or 0.
        affinity_s: The idle timeout of session affinity. With 0, each connection gets a random endpoint.
        serving: The endpoints that keep their UDP flows, which includes terminating ones that still serve.
        local_endpoints: With `internalTrafficPolicy: Local`, the endpoints that get the new connections of a node's pods
            to the cluster IP, by node name. None with the policy `Cluster`.
        external_endpoints: With `externalTrafficPolicy: Local`, the endpoints that get the connections from outside the
            cluster to a node's node port, by node name. None with the policy `Cluster`.
        source_ranges: The CIDRs of the only clients that an address admits, for the load balancers that have such a list.
    """

    name: str
    protocol: str
    addresses: tuple[str, ...]
    port: int
    endpoints: tuple[Endpoint, ...]
    node_port: int = 0
    affinity_s: int = 0
    serving: tuple[Endpoint, ...] = ()
    local_endpoints: Mapping[str, tuple[Endpoint, ...]] | None = None
    external_endpoints: Mapping[str, tuple[Endpoint, ...]] | None = None
    source_ranges: Mapping[str, tuple[str, ...]] = frozendict()


class Candidate(NamedTuple):
    """An endpoint of an EndpointSlice, for one port. `node` and `pod` are "" if the EndpointSlice names none."""

    endpoint: Endpoint
    node: str
    pod: str
    is_ready: bool
    is_serving: bool
    is_terminating: bool


# ---- one connection ----


def route_address(view: View, source: Source, address: str, port: int, protocol: str = "TCP") -> Routing:
    """Returns where a new connection to an IP address goes."""
    services = list_services_at(view, address)
    for service in services:  # several Services may share an external IP or a load balancer
        if _find_entry(service, port, protocol) is not None:
            return route_service(view, source, service, address, port, protocol)

    node = view.find_node_at(address)
    if not node:
        if services:
            return route_service(view, source, services[0], address, port, protocol)
        if protocol == "TCP" and (address, port) in list_slice_endpoints(view.list_slices(API_SERVER_KEY)):
            return Routing(builtin=Builtin.API_SERVER)
        return Routing(((address, port),))
    if (found := find_node_port(view, port, protocol)) is not None:
        return route_service(view, source, found[0], address, found[1], protocol)
    for pod in view.list_pods_at(_name_port(port, protocol, node)):
        for served in list_served_ports(pod["spec"]):
            is_on_address = served.get("hostIP") in (None, "", "0.0.0.0", "::", address)
            if is_on_address and (served.get("hostPort"), served["protocol"]) == (port, protocol):
                own = [each for each in list_addresses(pod) if _version_of(each) == _version_of(address)]
                return Routing((((own or list_addresses(pod))[0], served["containerPort"]),))
    return Routing(((address, port),))


def route_service(view: View, source: Source, service: api.Service, address: str, port: int, protocol: str) -> Routing:
    """Returns where a connection to a port of a Service goes, if it enters at this address of the Service or of a node."""
    key, entry = _key_of(service), _find_entry(service, port, protocol)
    # Without TLS, the Service of a fake cluster has port 80, but programs are written for a real one.
    if key == API_SERVER_KEY and (entry is not None or (port, protocol) == (API_SERVER_PORTS[0], "TCP")):
        return Routing(builtin=Builtin.API_SERVER, service=service)
    if entry is None:
        return Routing(obstacle=Obstacle.NO_PORT, service=service)
    if key == DNS_KEY and not service["spec"].get("selector"):
        return Routing(builtin=Builtin.DNS, service=service)
    if not is_proxied(service):
        return Routing(obstacle=Obstacle.OTHER_PROXY, service=service)
    if address in list_balancer_addresses(service) and not admits_source(service, source.address):
        return Routing(obstacle=Obstacle.SOURCE_RANGE, service=service)

    served = _read_port(service, entry, view.list_slices(key), _version_of(address))
    endpoints, obstacle = served.endpoints, Obstacle.NO_ENDPOINT
    if endpoints and source.node:
        if served.local_endpoints is not None and address in list_cluster_addresses(service):
            endpoints, obstacle = served.local_endpoints.get(source.node, ()), Obstacle.NO_LOCAL_ENDPOINT
    elif endpoints and served.external_endpoints is not None and (node := view.find_node_at(address)):
        endpoints, obstacle = served.external_endpoints.get(node, ()), Obstacle.NO_ENDPOINT_ON_NODE
    if not endpoints:
        return Routing(obstacle=obstacle, service=service)
    return Routing(endpoints, service=service, affinity_s=served.affinity_s, serving=served.serving)


def route_probe(spec: api.PodSpec, address: str, host: str, port: int) -> Endpoint:
    """Returns where a probe or a hook of the pod with this `address` arrives. Raises ConnectionRefusedError.

    A kubelet connects from its node, so a `host` such as 127.0.0.1 is not the pod's localhost.
    """
    is_node = host.lower() in ("localhost", "0.0.0.0", "::", "::1") or host.startswith("127.")
    if not is_node or spec.get("hostNetwork"):
        return host or address, port
    for served in list_served_ports(spec):
        if (served.get("hostPort"), served["protocol"]) == (port, "TCP"):
            return address, served["containerPort"]
    raise ConnectionRefusedError("connection refused")


def find_node_port(view: View, port: int, protocol: str) -> tuple[api.Service, int] | None:
    """Returns the Service that has a node port, and the port of the Service that it stands for."""
    for service in view.list_services_at(_name_port(port, protocol)):
        for entry in service["spec"]["ports"]:
            if (entry.get("nodePort"), entry["protocol"]) == (port, protocol):
                return service, entry["port"]
    return None


def list_routes(view: View, policies: Policies, routing: Routing) -> list[Route]:
    """Returns the ends at which a connection can arrive, as NetworkPolicies see them."""
    if routing.builtin is Builtin.API_SERVER:
        return [Route(API_SERVER, API_SERVER_PORTS[0])]
    if routing.builtin is Builtin.DNS:
        return [Route(policies.dns, DNS_PORT)]
    return [Route(describe_address(view, policies, address), port) for address, port in routing.endpoints]


def describe_address(view: View, policies: Policies, address: str) -> Party:
    """Returns the pod or the node that has an address, or else a host outside the cluster."""
    for pod in view.list_pods_at(address):
        return policies.describe_pod(pod)._replace(address=address)
    return Party(address, address, node=view.find_node_at(address))


def find_service(view: View, key: str) -> api.Service | None:
    """Like `View.find_service`, but every cluster has the Service of DNS."""
    return view.find_service(key) or (DNS_SERVICE if key == DNS_KEY else None)


def list_services_at(view: View, address: str) -> Sequence[api.Service]:
    """Like `View.list_services_at`, but every cluster has the Service of DNS."""
    return view.list_services_at(address) or ([DNS_SERVICE] if address == DNS_ADDRESS else [])


# ---- the values under which a view finds objects ----


def list_entrances(service: api.Service) -> list[str]:
    """Returns the addresses of a Service, and its node ports in a form such as "30080/TCP"."""
    spec = service["spec"]
    ports = [_name_port(each["nodePort"], each["protocol"]) for each in spec.get("ports") or () if each.get("nodePort")]
    addresses = [*list_cluster_addresses(service), *(spec.get("externalIPs") or ()), *list_balancer_addresses(service)]
    return list(dict.fromkeys([*addresses, *ports]))


def list_pod_entrances(pod: api.Pod) -> list[str]:
    """Returns the addresses of a pod, and its hostPorts in a form such as "node-0:8080/TCP".

    A pod with `hostNetwork` has the address of its node, and the address of a finished pod may be reused.
    """
    spec, addresses = pod["spec"], list_addresses(pod)
    if not addresses or spec.get("hostNetwork") or pod["status"].get("phase") in ("Succeeded", "Failed"):
        return []
    ports = [each for each in list_served_ports(spec) if each.get("hostPort")]
    return [
        *addresses,
        *(_name_port(each["hostPort"], each["protocol"], spec.get("nodeName") or "-") for each in ports),
    ]


def list_node_addresses(node: api.Node) -> list[str]:
    return [entry["address"] for entry in (node.get("status") or {}).get("addresses") or ()]


def _name_port(port: int, protocol: str, node: str = "") -> str:
    return f"{node}:{port}/{protocol}" if node else f"{port}/{protocol}"


# ---- Services ----


def read_service(service: api.Service, slices: Sequence[api.EndpointSlice]) -> list[ServicePort]:
    """Returns the ports that kube-proxy serves for a Service over IPv4, with the endpoints in its EndpointSlices."""
    if not is_proxied(service) or 4 not in map(_version_of, list_cluster_addresses(service)):
        return []
    return [_read_port(service, entry, slices, 4) for entry in service["spec"].get("ports") or ()]


def is_proxied(service: api.Service) -> bool:
    """Returns whether kube-proxy is responsible for a Service."""
    return PROXY_NAME not in (service["metadata"].get("labels") or {})


def list_cluster_addresses(service: api.Service) -> list[str]:
    """Returns the cluster IPs, the primary one first. Headless and ExternalName Services have none."""
    spec = service["spec"]
    addresses = spec.get("clusterIPs") or [spec.get("clusterIP") or HEADLESS]
    return [] if spec.get("type") == "ExternalName" else [address for address in addresses if address != HEADLESS]


def list_balancer_addresses(service: api.Service) -> list[str]:
    return [entry["ip"] for entry in _list_ingress(service)]


def _list_ingress(service: api.Service) -> list[api.LoadBalancerIngress]:
    ingress = ((service.get("status") or {}).get("loadBalancer") or {}).get("ingress") or ()
    return [entry for entry in ingress if entry.get("ip")]


def admits_source(service: api.Service, address: str) -> bool:
    """Returns whether the load balancer of a Service accepts a client. It accepts one whose address is unknown."""
    ranges = list_source_ranges(service)
    return not ranges or not address or any(ip_address(address) in network for network in ranges)


def list_source_ranges(service: api.Service) -> list[Network]:
    annotation = (service["metadata"].get("annotations") or {}).get(SOURCE_RANGES) or ""
    ranges = service["spec"].get("loadBalancerSourceRanges") or annotation.split(",")
    return [ip_network(strip_leading_zeros(cidr.strip()), strict=False) for cidr in ranges if cidr.strip()]


def _find_entry(service: api.Service, port: int, protocol: str) -> api.ServicePort | None:
    entries = service["spec"].get("ports") or ()
    return next((entry for entry in entries if (entry["port"], entry.get("protocol")) == (port, protocol)), None)


def _read_port(
    service: api.Service, entry: api.ServicePort, slices: Sequence[api.EndpointSlice], version: int
) -> ServicePort:
    spec, protocol = service["spec"], entry.get("protocol") or "TCP"
    balancers = [
        each["ip"] for each in _list_ingress(service) if each.get("ipMode") != "Proxy" or each["ip"].startswith("127.")
    ]
    source_ranges = {}
    if balancers and (ranges := list_source_ranges(service)):
        source_ranges = dict.fromkeys(balancers, tuple(str(each) for each in ranges if each.version == version))
    addresses = dict.fromkeys([*list_cluster_addresses(service), *(spec.get("externalIPs") or ()), *balancers])
    affinity_s = 0
    if spec.get("sessionAffinity") == "ClientIP":
        affinity = (spec.get("sessionAffinityConfig") or {}).get("clientIP") or {}
        affinity_s = affinity.get("timeoutSeconds") or DEFAULT_AFFINITY_S

    of_family = [each for each in slices if each.get("addressType") == f"IPv{version}"]
    candidates = list(list_candidates(of_family, entry))
    return ServicePort(
        f"{_key_of(service)}/{entry.get('name') or entry['port']}",
        protocol.lower(),
        tuple(address for address in addresses if _version_of(address) == version),
        entry["port"],
        _choose_endpoints(candidates),
        entry.get("nodePort") or 0,
        affinity_s,
        tuple(sorted({each.endpoint for each in candidates if each.is_ready or each.is_serving})),
        _choose_local_endpoints(candidates) if spec.get("internalTrafficPolicy") == "Local" else None,
        _choose_local_endpoints(candidates) if spec.get("externalTrafficPolicy") == "Local" else None,
        source_ranges,
    )


def list_candidates(slices: Iterable[api.EndpointSlice], entry: api.ServicePort) -> Iterator[Candidate]:
    """Yields the endpoints for a port of a Service, whatever their conditions."""
    wanted = entry.get("name") or "", entry.get("protocol") or "TCP"
    for endpoint_slice in slices:
        numbers = [
            port["port"]
            for port in endpoint_slice.get("ports") or ()
            if ((port.get("name") or ""), port.get("protocol") or "TCP") == wanted and port.get("port")
        ]
        for endpoint in endpoint_slice.get("endpoints") or ():
            conditions, target = endpoint.get("conditions") or {}, endpoint.get("targetRef") or {}
            for number in numbers:
                yield Candidate(
                    (endpoint["addresses"][0], number),
                    endpoint.get("nodeName") or "",
                    target.get("name") or "" if target.get("kind") == "Pod" else "",
                    is_ready=is_endpoint_ready(endpoint),
                    is_serving=conditions.get("serving") is not False,  # an unknown state counts as serving
                    is_terminating=bool(conditions.get("terminating")),
                )


def find_leaving_endpoints(old: api.EndpointSlice, new: api.EndpointSlice | None) -> list[api.Endpoint]:
    """Returns the endpoints that were ready in an EndpointSlice, and are terminating or gone in its new version."""
    staying = {
        endpoint["addresses"][0]
        for endpoint in (new.get("endpoints") if new else None) or ()
        if is_endpoint_ready(endpoint) or not (endpoint.get("conditions") or {}).get("terminating")
    }
    were_ready = filter(is_endpoint_ready, old.get("endpoints") or ())
    return [endpoint for endpoint in were_ready if endpoint["addresses"][0] not in staying]


def _choose_endpoints(candidates: Sequence[Candidate]) -> tuple[Endpoint, ...]:
    """Returns the ready endpoints or, if there are none, the terminating ones that are still serving."""
    ready = {each.endpoint for each in candidates if each.is_ready}
    terminating = {each.endpoint for each in candidates if each.is_serving and each.is_terminating}
    return tuple(sorted(ready or terminating))


def _choose_local_endpoints(candidates: Iterable[Candidate]) -> dict[str, tuple[Endpoint, ...]]:
    """Chooses for each node separately. So a node uses its terminating endpoint even if another node has a ready one."""
    by_node: dict[str, list[Candidate]] = {}
    for candidate in candidates:
        if candidate.node:
            by_node.setdefault(candidate.node, []).append(candidate)
    return {node: _choose_endpoints(on_node) for node, on_node in by_node.items()}


def _key_of(service: api.Service) -> str:
    return f"{service['metadata']['namespace']}/{service['metadata']['name']}"


def _version_of(address: str) -> int:
    return 6 if ":" in address else 4
