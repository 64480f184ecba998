"""Answers whether the NetworkPolicies of a cluster allow a connection between two of its objects. Nothing is sent.

    a pod, a workload, a Service or an address ─► parties ─► a verdict for each pair ─► one ConnectionVerdict

objects/placement/network_policies.py judges each pair.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Hashable, Iterable, Sequence
from dataclasses import dataclass
from functools import cached_property
from ipaddress import IPv4Address, IPv6Address, ip_address
from typing import Literal, cast

from apiserver.client import Client, Object, is_deleting, is_finished, is_ready, key_of
from apiserver.diagnosis.known_objects import WORKLOADS, is_custom
from apiserver.diagnosis.verdicts import name_of
from apiserver.errors import ORDINARY_ERRORS
from apiserver.objects import api
from apiserver.objects.placement.network_policies import (
    API_SERVER,
    API_SERVER_KEY,
    API_SERVER_PORTS,
    DNS_PORT,
    Party,
    Policies,
    Route,
    Verdict,
    find_service_port,
    list_addresses,
    list_served_ports,
    list_slice_endpoints,
    list_slice_ports,
)
from apiserver.objects.placement.services import HEADLESS, is_headless, service_key_of
from kvcluster.support.concurrency.tasks import run_all

Address = IPv4Address | IPv6Address
End = Object | Address
"""An object with its `apiVersion` and `kind`, or an IP address."""

DNS_SERVICE: Object = {
    "apiVersion": "v1",
    "kind": "Service",
    "metadata": {"namespace": "kube-system", "name": "kube-dns"},
    "spec": {
        "clusterIPs": ["10.96.0.10"],
        "ports": [{"port": DNS_PORT, "protocol": "UDP"}, {"port": DNS_PORT, "protocol": "TCP"}],
    },
}
"""The Service of cluster DNS. It stands in for the one that a cluster with simulated nodes lacks."""


@dataclass(frozen=True)
class ConnectionVerdict:
    """The result of `kube.can_connect`. It is true if the connection is allowed, and false if it is denied.

    Attributes:
        outcome: "allowed", "denied" or "partial". It is partial if only some pairs of pods are allowed, or if a Service is
            reachable but DNS is denied. A partial result raises ValueError in `assert` and in `assert not`.
        policies: The NetworkPolicies as "NAMESPACE/NAME". For an allowed connection, they are those with a matching rule.
            Otherwise they are all that isolate a denied end, because no single policy decides a denial.
        reason: One sentence that explains the outcome.
    """

    outcome: Literal["allowed", "denied", "partial"]
    policies: tuple[str, ...]
    reason: str

    def __bool__(self) -> bool:
        if self.outcome == "partial":
            raise ValueError(f"the connection is neither allowed nor denied: {self.reason}")
        return self.outcome == "allowed"


class Topology:
    """The policies of a cluster, and the objects that decide where a connection arrives.

    `owners` are the workloads, which may stand between an object and its pods.
    """

    def __init__(
        self,
        policies: Sequence[api.NetworkPolicy],
        namespaces: Sequence[api.Namespace],
        nodes: Sequence[api.Node],
        pods: Sequence[api.Pod],
        services: Sequence[api.Service],
        slices: Sequence[api.EndpointSlice],
        owners: Sequence[Object],
    ) -> None:
        self._slices: defaultdict[str, list[api.EndpointSlice]] = defaultdict(list)
        for endpoint_slice in slices:
            self._slices[service_key_of(endpoint_slice)].append(endpoint_slice)
        by_name = {namespace["metadata"]["name"]: namespace for namespace in namespaces}
        self.policies = Policies(policies, by_name.get, list_slice_ports(self._slices[API_SERVER_KEY]))
        self.services = {key_of(service): service for service in (cast(api.Service, DNS_SERVICE), *services)}
        self._pods = [pod for pod in pods if list_addresses(pod) and not is_finished(pod)]
        self._owners = owners
        self._node_names = {
            entry["address"]: node["metadata"]["name"]
            for node in nodes
            for entry in (node.get("status") or {}).get("addresses") or ()
        }

    @cached_property
    def _pods_by_address(self) -> dict[Address, api.Pod]:
        return {
            ip_address(address): pod
            for pod in self._pods
            if not pod["spec"].get("hostNetwork")
            for address in list_addresses(pod)
        }

    def judge(self, source: End, destination: End, port: int, protocol: str) -> ConnectionVerdict:
        """Judges every connection that the two ends stand for. See `LocalCluster.can_connect` for the errors."""
        if self._find_service(source) is not None:
            raise ValueError(f"{_name_end(source)} is a Service, which opens no connection; name its workload or a pod")
        service = self._find_service(destination)
        version = _choose_version(source, destination, service)
        sources = self._list_parties(source, version)
        if service is not None:
            routes = self.list_routes(service, port, protocol, version)
        elif isinstance(destination, dict):
            routes = [Route(party, port) for party in self._list_parties(destination, version)]
        else:
            routes = self._route_address(destination, port, protocol)

        sources, routes = self._choose_representatives(sources, routes)
        verdicts = [self.policies.decide(party, route, protocol) for party in sources for route in routes]
        denied = [verdict for verdict in verdicts if verdict.is_denied]
        if len(denied) == len(verdicts):
            return _conclude("denied", denied)
        if denied:
            return _conclude("partial", denied, "some pairs of pods can connect, but ")
        if service is not None and isinstance(destination, dict) and self._needs_lookup(service):
            lookups = [verdict for verdict in map(self.policies.decide_dns, sources) if verdict.is_denied]
            if lookups:
                return _conclude("partial", lookups, "the Service can be reached only by its address, because ")
        return _conclude("allowed", verdicts)

    def list_routes(self, service: api.Service, port: int, protocol: str, version: int | None = None) -> list[Route]:
        """Returns where a connection to a Service can arrive. Raises LookupError if it arrives nowhere."""
        spec, key, name = service["spec"], key_of(service), name_of(service, "Service")
        if spec.get("type") == "ExternalName":
            raise LookupError(
                f"{name} is only a name for {spec['externalName']}; name the address or the Service behind it"
            )
        entry = find_service_port(service, port, protocol)
        if key == API_SERVER_KEY and (entry is not None or (port, protocol) == (API_SERVER_PORTS[0], "TCP")):
            return [Route(API_SERVER, port)]  # without TLS, the Service of a fake cluster has port 80
        if entry is None and not is_headless(spec):
            ports = ", ".join(f"{other['port']}/{other['protocol']}" for other in spec["ports"])
            raise LookupError(f"{name} has no port {port}/{protocol}; it has {ports}")

        if spec.get("selector"):
            routes = self.policies.translate(service, port, protocol, self._list_backends(service), version)
        elif key == key_of(DNS_SERVICE):
            routes = [Route(self.policies.dns, port)]
        elif entry is not None and not is_headless(spec):
            endpoints = list_slice_endpoints(self._slices[key], entry)
            routes = [Route(self._describe_address(ip_address(address)), number) for address, number in endpoints]
        else:
            slices = (each for each in self._slices[key] if each["addressType"] != "FQDN")
            addresses = [endpoint["addresses"][0] for each in slices for endpoint in each.get("endpoints") or ()]
            routes = [Route(self._describe_address(ip_address(address)), port) for address in addresses]
        if not routes:
            raise LookupError(f"port {port}/{protocol} of {name} leads to no pod that has an IP address")
        return routes

    def _list_backends(self, service: api.Service) -> list[api.Pod]:
        """Returns the pods that get the connections of a Service. While none is ready, they are those that will."""
        namespace, selector = service["metadata"]["namespace"], service["spec"]["selector"]
        pods = [
            pod
            for pod in self._pods
            if pod["metadata"]["namespace"] == namespace
            and selector.items() <= (pod["metadata"].get("labels") or {}).items()
        ]
        pods = _prefer_lasting(pods)
        if service["spec"].get("publishNotReadyAddresses"):
            return pods
        return [pod for pod in pods if is_ready(pod)] or pods

    def _route_address(self, address: Address, port: int, protocol: str) -> list[Route]:
        """At the address of a node, a node port leads to its Service, and a hostPort to its pod."""
        party = self._describe_address(address)
        if party.node and not party.namespace:
            for service in self.services.values():
                for entry in service["spec"].get("ports") or ():
                    if (entry.get("nodePort"), entry["protocol"]) == (port, protocol):
                        return self.list_routes(service, entry["port"], protocol, address.version)
            for pod in self._pods:
                for served in list_served_ports(pod["spec"]) if pod["spec"].get("nodeName") == party.node else ():
                    if (served.get("hostPort"), served.get("protocol")) == (port, protocol):
                        return [Route(self.policies.describe_pod(pod, address.version), served["containerPort"])]
        return [Route(party, port)]

    def _needs_lookup(self, service: api.Service) -> bool:
        """Clients know the addresses of the API server and of DNS itself without a lookup."""
        return key_of(service) not in (API_SERVER_KEY, key_of(DNS_SERVICE))

    def _find_service(self, end: End) -> api.Service | None:
        if isinstance(end, dict):
            return cast(api.Service, end) if end["kind"] == "Service" and not is_custom(end) else None
        if str(end) in self._node_names:  # a load balancer may have the address of a node
            return None
        return next(
            (service for service in self.services.values() if str(end) in list_service_addresses(service)), None
        )

    def _describe_address(self, address: Address) -> Party:
        if (pod := self._pods_by_address.get(address)) is not None:
            return self.policies.describe_pod(pod, address.version)
        return Party(str(address), str(address), node=self._node_names.get(str(address), ""))

    def _list_parties(self, end: End, version: int | None) -> list[Party]:
        """Returns an address, a pod, or the pods that an object owns directly or through other workloads."""
        if not isinstance(end, dict):
            return [self._describe_address(end)]
        family = {end["metadata"]["uid"]}
        for _ in WORKLOADS:  # no chain of workloads is longer
            family.update(owner["metadata"]["uid"] for owner in self._owners if _is_owned(owner, family))
        pods = [pod for pod in self._pods if pod["metadata"]["uid"] in family or _is_owned(pod, family)]
        if not pods:
            raise LookupError(
                f"{_name_end(end)} has no pod with an IP address; wait until a pod has started, and ask before it has finished"
            )
        return [self.policies.describe_pod(pod, version) for pod in _prefer_lasting(pods)]

    def _choose_representatives(self, sources: list[Party], routes: list[Route]) -> tuple[list[Party], list[Route]]:
        """Keeps two of the parties that no policy can tell apart, so that the pairs do not grow with the square of the pods.

        Those that are at both ends come first. So there is a pair of a pod with itself, and one with another pod.
        """
        shared = {party.address for party in sources} & {route.destination.address for route in routes}
        has_node = any(not party.namespace for party in sources)  # a node is exempt only for its own pods

        def choose(candidates: Iterable[Route]) -> list[Route]:
            classes: defaultdict[Hashable, list[Route]] = defaultdict(list)
            for route in sorted(candidates, key=lambda route: route.destination.address not in shared):
                party = route.destination
                classes[self.policies.classify(party), route.port, party.node if has_node else ""].append(route)
            return [route for members in classes.values() for route in members[:2]]

        return [route.destination for route in choose(Route(party, 0) for party in sources)], choose(routes)


async def load_topology(client: Client) -> Topology:
    """Reads the objects of all namespaces. Raises StatusError or ServerUnreachableError."""
    resources = (api.NETWORK_POLICIES, api.NAMESPACES, api.NODES, api.PODS, api.SERVICES, api.ENDPOINT_SLICES)
    owner_resources = [resource for kind, resource in WORKLOADS.items() if kind != "Pod"]

    async def read_metadata(resource: str) -> list[Object]:
        return (await client.list_all(resource, metadata_only=True))[0]

    lists = await run_all(
        *(client.list_shared(cast(str, resource)) for resource in resources),
        *(read_metadata(resource) for resource in owner_resources),
        expected=ORDINARY_ERRORS,
    )
    owners = [owner for of_kind in lists[len(resources) :] for owner in of_kind]
    return Topology(*lists[: len(resources)], owners=owners)  # type: ignore[misc, arg-type]


def list_service_addresses(service: api.Service) -> list[str]:
    """Returns the cluster IPs of a Service, its external IPs, and the addresses of its load balancer."""
    spec = service["spec"]
    balancers = ((service.get("status") or {}).get("loadBalancer") or {}).get("ingress") or ()
    addresses = [*(spec.get("clusterIPs") or ()), *(spec.get("externalIPs") or ())]
    addresses += [entry["ip"] for entry in balancers if entry.get("ip")]
    return [address for address in addresses if address != HEADLESS]


def _choose_version(source: End, destination: End, service: api.Service | None) -> int | None:
    """Returns the IP version of a connection, or None if the pods use their primary addresses."""
    for end in (destination, source):
        if not isinstance(end, dict):
            return end.version
    families = [] if service is None else service["spec"].get("ipFamilies") or []
    return {"IPv4": 4, "IPv6": 6}[families[0]] if families else None


def _is_owned(obj: Object | api.Pod, uids: set[str]) -> bool:
    return any(owner["uid"] in uids for owner in obj["metadata"].get("ownerReferences") or ())


def _prefer_lasting(pods: list[api.Pod]) -> list[api.Pod]:
    """Leaves out the terminating pods of a rollout, unless there are no others."""
    return [pod for pod in pods if not is_deleting(pod)] or pods


def _name_end(end: End) -> str:
    return name_of(end) if isinstance(end, dict) else str(end)


def _conclude(
    outcome: Literal["allowed", "denied", "partial"], verdicts: Sequence[Verdict], introduction: str = ""
) -> ConnectionVerdict:
    policies = sorted({key for verdict in verdicts for key in verdict.policies})
    telling = next((verdict for verdict in verdicts if verdict.policies), verdicts[0])
    return ConnectionVerdict(outcome, tuple(policies), f"{introduction}{telling}")
