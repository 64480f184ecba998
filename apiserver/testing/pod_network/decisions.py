"""Decides what happens to a new connection of a process, and words the cause of a failure. No I/O.

where it goes (objects/semantics/routing.py) ─► one endpoint ─► NetworkPolicies ─► its node ─► its process
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from enum import Enum, auto
from ipaddress import IPv4Address, IPv4Network
from random import Random
from typing import NamedTuple
from urllib.parse import urlsplit

from apiserver.client import key_of
from apiserver.objects import api
from apiserver.objects.meta import is_condition_true
from apiserver.objects.semantics.network_policies import DNS_PORT, Party, Policies, Route, list_served_ports
from apiserver.objects.semantics.routing import (
    Builtin,
    Endpoint,
    Obstacle,
    Routing,
    Source,
    View,
    describe_address,
    list_routes,
    route_address,
)
from apiserver.sandbox.pod_link_init import GATEWAY
from apiserver.testing.pod_network.links import Link, name_object

API_PORT, RELAY_PORT = 443, 1
"""The TCP ports of the gateway, besides that of DNS."""
MAX_AFFINITIES = 10_000
"""The pairs of a client and a Service port with session affinity. With one more, the longest idle pair loses its endpoint."""

_RELAYED = (Obstacle.NO_PORT, Obstacle.NO_ENDPOINT, Obstacle.OTHER_PROXY)
"""The obstacles that do not concern a Service of `route_service`."""


class Reaction(Enum):
    """How a failed connection looks to its client."""

    HANG = auto()
    REFUSE = auto()
    NO_ROUTE = auto()


class Failure(NamedTuple):
    """A connection that arrives nowhere. `destination` names what the client has dialed, such as "service/web:80"."""

    destination: str
    cause: str
    reaction: Reaction


class Delivery(NamedTuple):
    """A connection that arrives at a `port` of a `link`.

    Attributes:
        destination: As in `Failure`.
        refusal: The cause if that port refuses the connection.
        relay: The host and the port to which the gateway relays the connection, or None.
        warning: Why the connection would not arrive in every cluster, or "".
    """

    destination: str
    link: Link
    port: int
    refusal: str
    relay: Endpoint | None = None
    warning: str = ""


class Facts(NamedTuple):
    """The present state of the cluster.

    Attributes:
        links: The links by their addresses, including that of the gateway.
        overrides: The URLs of `route_service`, by the key of their Service.
        find_latest: Returns the newest version of a pod, whose labels may have changed.
        inside: The CIDRs of the cluster's pods and Services. Their unused addresses are silent.
    """

    view: View
    links: Mapping[str, Link]
    overrides: Mapping[str, str]
    read_policies: Callable[[], Policies]
    find_latest: Callable[[api.Pod], api.Pod]
    has_node_failed: Callable[[str], bool]
    inside: Sequence[IPv4Network]


class Decider:
    """Remembers only the session affinities. As in kube-proxy, each other connection gets a random endpoint."""

    def __init__(self, facts: Facts, random: Random) -> None:
        self._facts = facts
        self._random = random
        self._affinities: dict[tuple[str, str], tuple[Endpoint, float]] = {}  # with the time of the last use

    def decide(self, client: Link, address: str, port: int, protocol: str, now_s: float) -> Delivery | Failure:
        facts, policies = self._facts, self._facts.read_policies()
        routing = self._route(client, address, port, protocol)
        service = "" if routing.service is None else name_object("service", routing.service)
        destination = self._name_destination(routing, address, port, protocol)
        url = "" if routing.service is None else facts.overrides.get(key_of(routing.service), "")
        relay = _read_relay(url) if url and protocol == "TCP" else None

        # Find the end at which the connection arrives.
        if routing.service is not None and (node := facts.view.find_node_at(address)) and facts.has_node_failed(node):
            return Failure(destination, explain_failed_node(f"node/{node}", node), Reaction.HANG)
        if routing.obstacle is not None and (relay is None or routing.obstacle not in _RELAYED):
            reaction = Reaction.HANG if routing.obstacle.is_silent else Reaction.REFUSE
            return Failure(destination, f"{service} {routing.obstacle.value}", reaction)
        if routing.builtin is not None:
            [route] = list_routes(facts.view, policies, routing)
        elif routing.endpoints:
            address, port = self._choose_endpoint(routing, (client.address, destination), now_s)
            route = Route(self._describe(policies, address), port)
        else:
            route = Route(Party(url), port)

        verdict = policies.decide(self._describe_link(policies, client), route, protocol)
        if verdict.is_denied:
            return Failure(destination, str(verdict), Reaction.HANG)

        # Find what listens there.
        if relay is not None:
            return Delivery(destination, facts.links[GATEWAY], RELAY_PORT, f"nothing listens at {url}", relay)
        if routing.builtin is not None:
            port = DNS_PORT if routing.builtin is Builtin.DNS else API_PORT
            refusal, warning = f"{route.destination.name} is down", str(verdict) if verdict.doubt else ""
            return Delivery(destination, facts.links[GATEWAY], port, refusal, warning=warning)
        node, link = route.destination.node, facts.links.get(address)
        if link is not None and link.pod is not None:
            # If the node has failed, the router drops the packets. The flow keeps a repeated SYN from getting another endpoint.
            return Delivery(
                destination, link, port, _explain_refusal(link, facts.find_latest(link.pod), port, protocol)
            )
        if node and facts.has_node_failed(node):
            return Failure(destination, explain_failed_node(self._name_host(address), node), Reaction.HANG)
        for pod in facts.view.list_pods_at(address) if route.destination.namespace else ():
            if awaited := _find_awaited_init_container(pod):
                cause = f"{self._name_host(address)} is still waiting for the init container {awaited}"
                return Failure(destination, cause, Reaction.REFUSE)
        if route.destination.namespace:
            cause = (
                f"{self._name_host(address)} is only simulated, so it has no ports; give it a process with the rule run"
            )
            return Failure(destination, cause, Reaction.REFUSE)
        if node:
            return Failure(destination, f"the node {node} has no node port and no hostPort {port}", Reaction.REFUSE)
        if any(IPv4Address(address) in network for network in facts.inside):
            return Failure(destination, f"no pod and no Service has the address {address}", Reaction.HANG)
        cause = f"no pod has the address {address}, and a process reaches no host outside the cluster"
        return Failure(destination, cause, Reaction.NO_ROUTE)

    def keeps_flow(self, client: Link, address: str, port: int, endpoint: Endpoint) -> bool:
        """Returns whether a UDP flow keeps its endpoint after a change of the Services. kube-proxy deletes the stale ones."""
        routing = self._route(client, address, port, "UDP")
        if routing.service is None or routing.builtin is not None:
            return True
        if routing.obstacle is Obstacle.NO_ENDPOINT and self._facts.view.find_node_at(address):
            return True  # it leaves a node port alone until that has an endpoint again
        return endpoint in (*routing.endpoints, *routing.serving)

    def _route(self, client: Link, address: str, port: int, protocol: str) -> Routing:
        return route_address(self._facts.view, Source(client.address, client.node), address, port, protocol)

    def _choose_endpoint(self, routing: Routing, key: tuple[str, str], now_s: float) -> Endpoint:
        endpoint = self._random.choice(routing.endpoints)
        if routing.affinity_s:
            last, used_s = self._affinities.pop(key, (endpoint, now_s))
            if last in routing.endpoints and now_s - used_s < routing.affinity_s:
                endpoint = last
            self._affinities[key] = endpoint, now_s
            if len(self._affinities) > MAX_AFFINITIES:
                del self._affinities[next(iter(self._affinities))]
        return endpoint

    def _describe(self, policies: Policies, address: str) -> Party:
        """A process can start before the status of its pod has the address."""
        link = self._facts.links.get(address)
        if link is None or link.pod is None:
            return describe_address(self._facts.view, policies, address)
        return self._describe_link(policies, link)

    def _describe_link(self, policies: Policies, link: Link) -> Party:
        assert link.pod is not None
        return policies.describe_pod(self._facts.find_latest(link.pod))._replace(address=link.address)

    def _name_destination(self, routing: Routing, address: str, port: int, protocol: str) -> str:
        if routing.builtin is not None:
            return "cluster DNS" if routing.builtin is Builtin.DNS else "the API server"
        host = self._name_host(address) if routing.service is None else name_object("service", routing.service)
        name, _, namespace = host.partition(" ")
        return f"{name}:{port}{'' if protocol == 'TCP' else '/UDP'} {namespace}".rstrip()

    def _name_host(self, address: str) -> str:
        if node := self._facts.view.find_node_at(address):
            return f"node/{node}"
        if (link := self._facts.links.get(address)) is not None and link.pod is not None:
            return link.name
        return next((name_object("pod", pod) for pod in self._facts.view.list_pods_at(address)), address)


def explain_failed_node(host: str, node: str) -> str:
    return f"the node {node} has failed" if host == f"node/{node}" else f"{host} is on the failed node {node}"


def _explain_refusal(link: Link, pod: api.Pod, port: int, protocol: str) -> str:
    cause = f"nothing listens on port {port}/{protocol} of {link.name}"
    spec = pod["spec"]
    declared = [each for each in list_served_ports(spec) if each["containerPort"] == port]
    awaited = _find_awaited_init_container(pod)
    for container in (*spec["containers"], *(spec.get("initContainers") or ())):
        if container["name"] not in link.containers and any(each in declared for each in container.get("ports") or ()):
            if awaited not in ("", container["name"]):
                return f"{cause}, whose container {container['name']} is still waiting for the init container {awaited}"
            return f"{cause}, whose container {container['name']} is only simulated"
    if awaited:
        return f"{cause}, which is still waiting for the init container {awaited}"
    return f"{cause} at the pod's address"


def _find_awaited_init_container(pod: api.Pod) -> str:
    """Returns the name of the init container or the sidecar that keeps the later containers from starting, or ""."""
    if is_condition_true(pod, "Initialized"):
        return ""
    statuses = {status["name"]: status for status in (pod.get("status") or {}).get("initContainerStatuses") or ()}
    for container in pod["spec"].get("initContainers") or ():
        status = statuses.get(container["name"], {})
        if not status.get("started" if container.get("restartPolicy") == "Always" else "ready"):
            return container["name"]
    return ""


def _read_relay(url: str) -> Endpoint:
    parsed = urlsplit(url)
    return parsed.hostname or "", parsed.port or (443 if parsed.scheme == "https" else 80)
