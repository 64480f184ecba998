"""Answers whether the NetworkPolicies of a cluster allow a connection between two of its objects. Nothing is sent.

    a pod, a workload, a Service or an address ─► parties ─► a verdict for each pair ─► one ConnectionVerdict

objects/semantics/routing.py finds the parties behind an address, and network_policies.py judges each pair.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Hashable, Iterable, Sequence
from dataclasses import dataclass
from ipaddress import IPv4Address, IPv6Address, ip_address
from typing import Literal, cast

from apiserver.client import Client, Object, is_finished, key_of
from apiserver.diagnosis.forecast import Forecast, prefer_lasting
from apiserver.diagnosis.known_objects import WORKLOADS, is_custom
from apiserver.diagnosis.verdicts import name_of
from apiserver.errors import ORDINARY_ERRORS
from apiserver.objects import api
from apiserver.objects.semantics.dns_records import list_named_endpoints
from apiserver.objects.semantics.network_policies import (
    API_SERVER_KEY,
    Party,
    Policies,
    Route,
    Verdict,
    list_addresses,
    list_slice_endpoints,
)
from apiserver.objects.semantics.routing import (
    DNS_KEY,
    Obstacle,
    Routing,
    Source,
    describe_address,
    list_balancer_addresses,
    list_cluster_addresses,
    list_routes,
    list_services_at,
    route_address,
    route_service,
)
from apiserver.objects.semantics.services import is_headless
from kvcluster.support.concurrency.tasks import run_all

Address = IPv4Address | IPv6Address
End = Object | Address
"""An object with its `apiVersion` and `kind`, or an IP address."""


@dataclass(frozen=True)
class ConnectionVerdict:
    """The result of `kube.can_connect`. It is true if the connection is allowed, and false if it is denied.

    Attributes:
        outcome: "allowed", "denied" or "partial". It is partial if only some pairs of pods are allowed, if a Service is
            reachable but DNS is denied, or if a rule matches the API server only in some clusters.
            A partial result raises ValueError in `assert` and in `assert not`.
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
        self.view = Forecast(nodes, pods, services, slices)
        by_name = {namespace["metadata"]["name"]: namespace for namespace in namespaces}
        self.policies = Policies(policies, by_name.get, list_slice_endpoints(self.view.list_slices(API_SERVER_KEY)))
        self._pods = [pod for pod in pods if list_addresses(pod) and not is_finished(pod)]
        self._owners = owners

    def judge(self, source: End, destination: End, port: int, protocol: str) -> ConnectionVerdict:
        """Judges every connection that the two ends stand for. See `LocalCluster.can_connect` for the errors."""
        if self._find_service(source) is not None:
            raise ValueError(f"{_name_end(source)} is a Service, which opens no connection; name its workload or a pod")
        service = self._find_service(destination)
        version = _choose_version(source, destination, service)
        sources = self._list_parties(source, version)

        # Clients that a Service treats alike share their routes.
        verdicts: list[Verdict] = []
        blocked: list[str] = []
        for routing, group in self._group_sources(sources, destination, port, protocol, version):
            if routing.obstacle is not None and routing.service is not None:
                reason = f"{name_of(routing.service, 'Service')} {routing.obstacle.value}"
                blocked.append(f"{group[0].name} cannot connect, because {reason}")
                continue
            if service is None and isinstance(destination, dict):
                routes = [Route(party, port) for party in self._list_parties(destination, version)]
            else:
                routes = list_routes(self.view, self.policies, routing)
            parties, routes = self._choose_representatives(group, routes)
            verdicts += [self.policies.decide(party, each, protocol) for party in parties for each in routes]

        denied = [verdict for verdict in verdicts if verdict.is_denied]
        if not verdicts:
            return ConnectionVerdict("denied", (), blocked[0])
        if len(denied) == len(verdicts):
            return _conclude("denied", denied)
        if denied:
            return _conclude("partial", denied, "some pairs of pods can connect, but ")
        if blocked:
            return ConnectionVerdict("partial", (), f"some pairs of pods can connect, but {blocked[0]}")
        if doubtful := [verdict for verdict in verdicts if verdict.doubt]:
            return _conclude("partial", doubtful)
        if service is not None and isinstance(destination, dict) and self._needs_lookup(service):
            lookups = [verdict for verdict in map(self.policies.decide_dns, sources) if verdict.is_denied]
            if lookups:
                return _conclude("partial", lookups, "the Service can be reached only by its address, because ")
        return _conclude("allowed", verdicts)

    def _group_sources(
        self, sources: list[Party], destination: End, port: int, protocol: str, version: int | None
    ) -> list[tuple[Routing, list[Party]]]:
        """Returns each distinct routing with its sources. The routing to a pod or a workload is empty."""
        service = self._find_service(destination)
        is_balanced = service is not None and bool(list_balancer_addresses(service))
        routings: dict[Source, Routing] = {}
        groups: dict[Hashable, tuple[Routing, list[Party]]] = {}
        for party in sources:
            source = Source(party.address if is_balanced else "", party.node)  # only a load balancer reads the address
            if source not in routings:
                if not isinstance(destination, dict):
                    routing = route_address(self.view, source, str(destination), port, protocol)
                    routings[source] = _check_arrival(routing, port, protocol)
                elif service is not None:
                    routings[source] = self.route_by_name(source, service, port, protocol, version)
                else:
                    routings[source] = Routing()
            routing = routings[source]
            groups.setdefault((routing.endpoints, routing.obstacle), (routing, []))[1].append(party)
        return list(groups.values())

    def route_by_name(
        self, source: Source, service: api.Service, port: int, protocol: str, version: int | None = None
    ) -> Routing:
        """Returns where the client of a Service arrives. Raises LookupError if no client arrives anywhere."""
        spec = service["spec"]
        if spec.get("type") == "ExternalName":
            raise LookupError(
                f"{name_of(service, 'Service')} is only a name for {spec['externalName']}; "
                "name the address or the Service behind it"
            )
        if is_headless(spec):
            addresses = _prefer_version([each.address for each in list_named_endpoints(self.view, service)], version)
            obstacle = None if addresses else Obstacle.NO_ENDPOINT
            routing = Routing(tuple((address, port) for address in addresses), obstacle=obstacle, service=service)
        else:
            # A client outside the cluster knows only the load balancer, if there is one.
            addresses = [] if source.node else list_balancer_addresses(service)
            address = _prefer_version(addresses or list_cluster_addresses(service), version)[0]
            routing = route_service(self.view, source, service, address, port, protocol)
        return _check_arrival(routing, port, protocol)

    def _needs_lookup(self, service: api.Service) -> bool:
        """Clients know the addresses of the API server and of DNS itself without a lookup."""
        return key_of(service) not in (API_SERVER_KEY, DNS_KEY)

    def _find_service(self, end: End) -> api.Service | None:
        if isinstance(end, dict):
            return cast(api.Service, end) if end["kind"] == "Service" and not is_custom(end) else None
        if self.view.find_node_at(str(end)):  # a load balancer may have the address of a node
            return None
        return next(iter(list_services_at(self.view, str(end))), None)

    def _list_parties(self, end: End, version: int | None) -> list[Party]:
        """Returns an address, a pod, or the pods that an object owns directly or through other workloads."""
        if not isinstance(end, dict):
            return [describe_address(self.view, self.policies, str(end))]
        family = {end["metadata"]["uid"]}
        for _ in WORKLOADS:  # no chain of workloads is longer
            family.update(owner["metadata"]["uid"] for owner in self._owners if _is_owned(owner, family))
        pods = [pod for pod in self._pods if pod["metadata"]["uid"] in family or _is_owned(pod, family)]
        if not pods:
            raise LookupError(
                f"{_name_end(end)} has no pod with an IP address; wait until a pod has started, and ask before it has finished"
            )
        return [self.policies.describe_pod(pod, version) for pod in prefer_lasting(pods)]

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


def _check_arrival(routing: Routing, port: int, protocol: str) -> Routing:
    """Raises LookupError if a port of a Service leads nowhere for any client, so that there is nothing to judge."""
    if routing.service is None or routing.obstacle is None:
        return routing
    if routing.obstacle.is_silent and routing.obstacle is not Obstacle.OTHER_PROXY:
        return routing
    name = name_of(routing.service, "Service")
    if routing.obstacle is Obstacle.NO_PORT:
        ports = ", ".join(f"{other['port']}/{other['protocol']}" for other in routing.service["spec"]["ports"])
        raise LookupError(f"{name} has no port {port}/{protocol}; it has {ports}")
    if routing.obstacle is Obstacle.NO_ENDPOINT:
        raise LookupError(f"port {port}/{protocol} of {name} leads to no pod that has an IP address")
    raise LookupError(f"{name} {routing.obstacle.value}")


def _prefer_version(addresses: list[str], version: int | None) -> list[str]:
    return [address for address in addresses if ip_address(address).version == version] or addresses


def _choose_version(source: End, destination: End, service: api.Service | None) -> int | None:
    """Returns the IP version of a connection, or None if the pods use their primary addresses."""
    for end in (destination, source):
        if not isinstance(end, dict):
            return end.version
    families = [] if service is None else service["spec"].get("ipFamilies") or []
    return {"IPv4": 4, "IPv6": 6}[families[0]] if families else None


def _is_owned(obj: Object | api.Pod, uids: set[str]) -> bool:
    return any(owner["uid"] in uids for owner in obj["metadata"].get("ownerReferences") or ())


def _name_end(end: End) -> str:
    return name_of(end) if isinstance(end, dict) else str(end)


def _conclude(
    outcome: Literal["allowed", "denied", "partial"], verdicts: Sequence[Verdict], introduction: str = ""
) -> ConnectionVerdict:
    policies = sorted({key for verdict in verdicts for key in verdict.policies})
    telling = next((verdict for verdict in verdicts if verdict.policies), verdicts[0])
    return ConnectionVerdict(outcome, tuple(policies), f"{introduction}{telling}")
