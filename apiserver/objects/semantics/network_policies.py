"""Decides whether NetworkPolicies allow a connection. It does no I/O.

    source ─► a Service translates the address and the port ─► the source's egress rules ─► the destination's ingress rules

Policies see a connection after the translation: a pod and its port, never a cluster IP. `Policies.decide` judges one connection.
The packet filter of real nodes must cover all connections, so it is built from the same `Policy`, `Rule` and `Peer` values.

Two ends exist in every cluster, but are no pods here:

- Cluster DNS counts as a pod of CoreDNS, with the namespace, the label and the port names that kubeadm gives it.
- The address and the port of the API server differ between clusters. A rule that matches it only in some is not denied, but has
  a `doubt`.

Specification: the API reference of networking.k8s.io/v1, NetworkPolicy.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Collection, Hashable, Iterable, Iterator, Mapping, Sequence
from ipaddress import IPv4Address, IPv4Network, ip_network
from typing import Literal, NamedTuple

from apiserver.objects import api
from apiserver.objects.meta import LabelSelector, label_selector_of
from apiserver.objects.meta.values.addresses import parse_ip, strip_leading_zeros
from apiserver.objects.semantics.services import Network

Direction = Literal["Ingress", "Egress"]
DIRECTIONS: tuple[Direction, ...] = ("Egress", "Ingress")
PROTOCOLS = ("TCP", "UDP", "SCTP")
MAX_PORT = 65535
DNS_NAMESPACE, DNS_PORT = "kube-system", 53
API_SERVER_KEY = "default/kubernetes"
"""The Service of the API server."""
API_SERVER_ADDRESS = "192.0.0.8"
"""The address in the endpoints of that Service if the server listens on 127.0.0.1, which in a pod is the pod itself.

It is the dummy address of RFC 7600, so no host has it. The networks of pods lead it to the server.
"""
API_SERVER_PORTS = (443, 6443)
"""The ports behind that Service in most clusters."""
PRIVATE_NETWORKS = tuple(map(IPv4Network, ("10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16")))
"""Where the address of an API server usually is."""
NOT_ENFORCED = "nodes.kvcluster/network-policies-not-enforced"
"""The annotation of a Node that cannot enforce policies. Its value is the reason."""
NOT_ENFORCED_REASON = "NetworkPolicyNotEnforced"
"""The reason of the Event that a policy and its pods get if its rules cannot be installed."""


class Party(NamedTuple):
    """One end of a connection.

    Attributes:
        name: Its name in a message, such as "pod/web".
        address: Its IP address, or "" if that is unknown. Every ipBlock matches an unknown address.
        namespace: "" unless it is a pod in the pod network. Policies and selectors apply only to those.
        ports: The number of each named port, by (name, protocol).
        node: The node that it is, or that it runs on.
    """

    name: str
    address: str = ""
    namespace: str = ""
    labels: Mapping[str, str] = frozendict()
    namespace_labels: Mapping[str, str] = frozendict()
    ports: Mapping[tuple[str, str], int] = frozendict()
    node: str = ""


API_SERVER = Party("the API server")


class Route(NamedTuple):
    """Where a connection arrives, after the translation of a Service."""

    destination: Party
    port: int


class Peer(NamedTuple):
    """One entry of `from` or `to`: a `block` of addresses, or pods. Without `namespaces`, the pods are in `namespace`."""

    namespace: str
    pods: LabelSelector
    namespaces: LabelSelector | None
    block: Network | None = None
    exceptions: tuple[Network, ...] = ()

    def matches(self, other: Party) -> bool:
        if self.block is not None:
            if not other.address:
                return True
            address = parse_ip(other.address)
            return address in self.block and not any(address in exception for exception in self.exceptions)
        if not other.namespace or not self.pods.matches(other.labels):
            return False
        if self.namespaces is None:
            return other.namespace == self.namespace
        return self.namespaces.matches(other.namespace_labels)


class Ports(NamedTuple):
    """One entry of `ports`: a range of numbers, or a `name`."""

    protocol: str
    first: int = 0
    last: int = MAX_PORT
    name: str = ""

    def resolve(self, destination: Party) -> range:
        """Returns the numbers. A name is looked up in the destination, even in an egress rule."""
        if not self.name:
            return range(self.first, self.last + 1)
        number = destination.ports.get((self.name, self.protocol))
        return range(0) if number is None else range(number, number + 1)


class Rule(NamedTuple):
    """One ingress or egress rule. Without `peers` it covers all peers, and without `ports` all ports."""

    peers: tuple[Peer, ...]
    ports: tuple[Ports, ...]

    def covers_peer(self, other: Party) -> bool:
        return not self.peers or any(peer.matches(other) for peer in self.peers)

    def covers_port(self, destination: Party, port: int, protocol: str) -> bool:
        if not self.ports:
            return True
        return any(entry.protocol == protocol and port in entry.resolve(destination) for entry in self.ports)


class Policy(NamedTuple):
    """A NetworkPolicy. `key` is "namespace/name". `rules` has only the directions of its `policyTypes`."""

    key: str
    namespace: str
    selector: LabelSelector
    rules: Mapping[Direction, tuple[Rule, ...]]

    def selects(self, party: Party) -> bool:
        return party.namespace == self.namespace and self.selector.matches(party.labels)


class Verdict(NamedTuple):
    """The decision about one connection.

    Attributes:
        denials: For each direction that denies it, all policies that isolate that end. No single one decides a denial.
        allowing: The policies with a rule that matches.
        doubt: For a connection to the API server that only some clusters allow: a clause that says on what it depends.
    """

    source: Party
    route: Route
    protocol: str
    denials: Mapping[Direction, tuple[str, ...]]
    allowing: tuple[str, ...] = ()
    doubt: str = ""

    @property
    def is_denied(self) -> bool:
        return bool(self.denials)

    @property
    def policies(self) -> tuple[str, ...]:
        """The keys of the policies that explain the decision, in alphabetical order."""
        denying = {key for keys in self.denials.values() for key in keys}
        return tuple(sorted(denying or set(self.allowing)))

    def __str__(self) -> str:
        """Returns one sentence, without a final period."""
        connection = f"{self.source.name} to connect to {self.route.destination.name}"
        if self.route.destination is not API_SERVER:
            connection += f" on port {self.route.port}/{self.protocol}"
        if self.denials:
            rules = [f"no {side.lower()} rule of {_name_policies(keys)}" for side, keys in self.denials.items()]
            return f"{' and '.join(rules)} allows {connection}"
        if self.doubt:
            return f"a rule of {_name_policies(self.policies)} allows {connection} only in some clusters, because {self.doubt}"
        if self.allowing:
            return f"a rule of {_name_policies(self.policies)} allows {connection}"
        return f"no NetworkPolicy forbids {connection}"


class Policies:
    """The NetworkPolicies of a cluster. An instance is false if there are none.

    Args:
        objects: The policies as the API server stores them, with their defaults.
        find_namespace: Returns the Namespace with a name, or None if it is unknown.
        api_endpoints: Where this cluster's own API server listens, for a policy that was generated from its endpoints.
    """

    def __init__(
        self,
        objects: Iterable[api.NetworkPolicy],
        find_namespace: Callable[[str], api.Namespace | None],
        api_endpoints: Collection[tuple[str, int]] = (),
    ) -> None:
        self.all = sorted(map(read_policy, objects), key=lambda policy: policy.key)
        self._find_namespace = find_namespace
        self._api_endpoints = api_endpoints
        self._api_ports = (*API_SERVER_PORTS, *(port for _, port in api_endpoints))
        self._by_namespace: defaultdict[str, list[Policy]] = defaultdict(list)
        for policy in self.all:
            self._by_namespace[policy.namespace].append(policy)
        self.dns = Party(
            "cluster DNS",
            "10.244.0.1",
            DNS_NAMESPACE,
            {"k8s-app": "kube-dns"},
            self._read_labels(DNS_NAMESPACE),
            {("dns", "UDP"): DNS_PORT, ("dns-tcp", "TCP"): DNS_PORT},
        )

    def __bool__(self) -> bool:
        return bool(self.all)

    # Parties ----------------------------------------------------------------------------------------------------------

    def describe_pod(self, pod: api.Pod, version: int | None = None) -> Party:
        """Returns a pod as a party. Its address is that of the IP `version`, or else its first one."""
        metadata, addresses = pod["metadata"], list_addresses(pod)
        of_version = [address for address in addresses if parse_ip(address).version == version]
        address = next(iter(of_version or addresses), "")
        return self.describe_template(f"pod/{metadata['name']}", metadata["namespace"], pod)._replace(address=address)

    def describe_template(self, name: str, namespace: str, template: api.Pod | api.PodTemplateSpec) -> Party:
        """Returns a pod template as a party without an address. With `hostNetwork`, a pod counts as its node."""
        spec = template["spec"]
        node = spec.get("nodeName") or ""
        if spec.get("hostNetwork"):
            return Party(name, node=node)
        ports: dict[tuple[str, str], int] = {}
        for port in list_served_ports(spec):
            if port.get("name"):
                ports.setdefault((port["name"], port.get("protocol") or "TCP"), port["containerPort"])
        labels = (template.get("metadata") or {}).get("labels") or {}
        return Party(name, "", namespace, labels, self._read_labels(namespace), ports, node)

    def _read_labels(self, name: str) -> Mapping[str, str]:
        namespace = self._find_namespace(name)
        if namespace is None:
            return {"kubernetes.io/metadata.name": name}  # the API server gives every Namespace this label
        return namespace["metadata"].get("labels") or {}

    def classify(self, party: Party) -> Hashable:
        """Returns a value that is equal for two parties if no policy can tell them apart."""
        selected = tuple(policy.selects(party) for policy in self.all)
        covered = tuple(
            rule.covers_peer(party) for policy in self.all for rules in policy.rules.values() for rule in rules
        )
        return selected, covered, frozenset(party.ports.items())

    # Decisions --------------------------------------------------------------------------------------------------------

    def list_isolating(self, party: Party, direction: Direction) -> list[Policy]:
        """Returns the policies that isolate a party in a direction. It may then do only what one of their rules allows."""
        candidates = self._by_namespace.get(party.namespace, ())
        return [policy for policy in candidates if direction in policy.rules and policy.selects(party)]

    def decide(self, source: Party, route: Route, protocol: str = "TCP") -> Verdict:
        """Judges a new connection. The responses to an allowed connection are always allowed."""
        if route.destination is API_SERVER:
            verdicts = [self._decide(source, Route(API_SERVER, port), protocol) for port in self._api_ports]
            verdict = min(verdicts, key=lambda verdict: verdict.is_denied)
            return verdict._replace(doubt=self._find_doubt(source)) if verdict.allowing else verdict
        return self._decide(source, route, protocol)

    def _find_doubt(self, source: Party) -> str:
        """Returns "" if the egress rules of a pod cover the API server of every ordinary cluster, or name that of this one."""
        rules = [rule for policy in self.list_isolating(source, "Egress") for rule in policy.rules["Egress"]]
        for address, port in self._api_endpoints:
            if any(_names_endpoint(rule, address, port) for rule in rules):
                return ""
        by_port = {
            port: [rule for rule in rules if rule.covers_port(API_SERVER, port, "TCP") and rule.covers_peer(API_SERVER)]
            for port in API_SERVER_PORTS
        }
        if missing := [str(port) for port, covering in by_port.items() if not covering]:
            return (
                "the API server listens on port 443 in some clouds, and on 6443 with kubeadm, kind and k3s, "
                f"and no rule has port {' or '.join(missing)}"
            )
        for covering in by_port.values():
            for address in _list_private_bounds(covering):
                if not any(rule.covers_peer(Party(address, address)) for rule in covering):
                    return f"the API server usually has a private address, and no ipBlock covers {address}, for example"
        return ""

    def decide_api_server(self, source: Party) -> Verdict:
        """Judges a request to the API server. Its clients get its address from a variable, so they need no DNS."""
        return self.decide(source, Route(API_SERVER, API_SERVER_PORTS[0]))

    def decide_dns(self, source: Party) -> Verdict:
        """Judges a query to cluster DNS. Resolvers do not try TCP if they get no response over UDP."""
        return self.decide(source, Route(self.dns, DNS_PORT), "UDP")

    def _decide(self, source: Party, route: Route, protocol: str) -> Verdict:
        destination = route.destination
        sides: dict[Direction, tuple[Party, Party]] = {
            "Egress": (source, destination),
            "Ingress": (destination, source),
        }
        if source.address and source.address == destination.address:
            sides.clear()  # a pod always reaches itself
        elif source.node and not source.namespace and source.node == destination.node:
            del sides["Ingress"]  # a node always reaches its own pods

        denials: dict[Direction, tuple[str, ...]] = {}
        allowing: list[str] = []
        for direction, (own, other) in sides.items():
            isolating = self.list_isolating(own, direction)
            matching = [
                policy.key
                for policy in isolating
                for rule in policy.rules[direction]
                if rule.covers_port(destination, route.port, protocol) and rule.covers_peer(other)
            ]
            allowing += matching
            if isolating and not matching:
                denials[direction] = tuple(policy.key for policy in isolating)
        return Verdict(source, route, protocol, denials, tuple(allowing))

    def list_denied_ports(self, source: Party, destinations: Sequence[Party]) -> tuple[range, ...]:
        """Returns the TCP ports on which the source can connect to none of the destinations."""
        # The decision can change only where a range of a rule begins or ends.
        bounds = {0, MAX_PORT + 1}
        for destination in destinations:
            for entry in self._list_ports(source, destination):
                numbers = entry.resolve(destination)
                bounds.update((numbers.start, numbers.stop))
        edges = sorted(bounds)
        return tuple(
            range(first, stop)
            for first, stop in zip(edges, edges[1:], strict=False)
            if all(self.decide(source, Route(destination, first)).is_denied for destination in destinations)
        )

    def _list_ports(self, source: Party, destination: Party) -> Iterator[Ports]:
        for direction, party in zip(DIRECTIONS, (source, destination), strict=True):
            for policy in self.list_isolating(party, direction):
                for rule in policy.rules[direction]:
                    yield from rule.ports


def _names_endpoint(rule: Rule, address: str, port: int) -> bool:
    """Returns whether a rule was evidently generated from an endpoint: it has its single address, or else its unusual port."""
    if not rule.covers_port(API_SERVER, port, "TCP"):
        return False
    if not rule.peers:
        return port not in API_SERVER_PORTS and Ports("TCP", port, port) in rule.ports
    blocks = [peer.block for peer in rule.peers if peer.block is not None and peer.block.num_addresses == 1]
    return any(str(block.network_address) == address for block in blocks)


def _list_private_bounds(rules: Sequence[Rule]) -> list[str]:
    """Returns the private addresses at which the rules may begin or cease to match. The others are like one of these."""
    blocks = [block for rule in rules for peer in rule.peers for block in (peer.block, *peer.exceptions)]
    networks = [*PRIVATE_NETWORKS, *(block for block in blocks if isinstance(block, IPv4Network))]
    numbers = {(int(each.network_address) + offset) % 2**32 for each in networks for offset in (0, each.num_addresses)}
    addresses = map(IPv4Address, sorted(numbers))
    return [str(address) for address in addresses if any(address in network for network in PRIVATE_NETWORKS)]


def read_policy(policy: api.NetworkPolicy) -> Policy:
    """Reads a stored NetworkPolicy. The rules of a direction that is not in its `policyTypes` have no effect."""
    namespace, spec = policy["metadata"]["namespace"], policy["spec"]
    rules: dict[Direction, tuple[Rule, ...]] = {}
    if "Ingress" in spec["policyTypes"]:
        ingress = spec.get("ingress") or ()
        rules["Ingress"] = tuple(_read_rule(namespace, rule.get("from"), rule.get("ports")) for rule in ingress)
    if "Egress" in spec["policyTypes"]:
        egress = spec.get("egress") or ()
        rules["Egress"] = tuple(_read_rule(namespace, rule.get("to"), rule.get("ports")) for rule in egress)
    selector = label_selector_of(spec.get("podSelector") or {})
    return Policy(f"{namespace}/{policy['metadata']['name']}", namespace, selector, rules)


def _read_rule(
    namespace: str, peers: Sequence[api.NetworkPolicyPeer] | None, ports: Sequence[api.NetworkPolicyPort] | None
) -> Rule:
    return Rule(tuple(_read_peer(namespace, peer) for peer in peers or ()), tuple(map(_read_ports, ports or ())))


def _read_peer(namespace: str, peer: api.NetworkPolicyPeer) -> Peer:
    pods, namespaces = label_selector_of(peer.get("podSelector") or {}), peer.get("namespaceSelector")
    if block := peer.get("ipBlock"):
        exceptions = tuple(map(_read_network, block.get("except") or ()))
        return Peer(namespace, pods, None, _read_network(block["cidr"]), exceptions)
    return Peer(namespace, pods, None if namespaces is None else label_selector_of(namespaces))


def _read_network(cidr: str) -> Network:
    """Without the feature gate StrictIPCIDRValidation, a CIDR may have leading zeros or host bits."""
    return ip_network(strip_leading_zeros(cidr), strict=False)


def _read_ports(entry: api.NetworkPolicyPort) -> Ports:
    protocol, port = entry.get("protocol") or "TCP", entry.get("port")
    if port is None:
        return Ports(protocol)
    if isinstance(port, str):
        return Ports(protocol, name=port)
    return Ports(protocol, port, entry.get("endPort") or port)


def list_addresses(pod: api.Pod) -> list[str]:
    """Returns the IP addresses of a pod, the primary one first."""
    status = pod.get("status") or {}
    addresses = [entry["ip"] for entry in status.get("podIPs") or ()]
    if not addresses and status.get("podIP"):
        return [status["podIP"]]
    return addresses


def list_served_ports(spec: api.PodSpec) -> list[api.ContainerPort]:
    """Returns the ports of a pod's main containers, and then those of its sidecars."""
    sidecars = [
        container for container in spec.get("initContainers") or () if container.get("restartPolicy") == "Always"
    ]
    return [port for container in (*spec["containers"], *sidecars) for port in container.get("ports") or ()]


def find_target_port(entry: api.ServicePort, spec: api.PodSpec) -> int | None:
    """Returns the pod's port behind a port of a Service, or None if the pod lacks its name."""
    target = entry.get("targetPort") or entry["port"]
    if isinstance(target, int):
        return target
    for port in list_served_ports(spec):
        if (port.get("name"), port.get("protocol") or "TCP") == (target, entry.get("protocol") or "TCP"):
            return port["containerPort"]
    return None


def list_slice_endpoints(slices: Iterable[api.EndpointSlice]) -> list[tuple[str, int]]:
    """Returns the addresses and ports of EndpointSlices, such as those of the API server."""
    return [
        (endpoint["addresses"][0], port["port"])
        for endpoint_slice in slices
        for port in endpoint_slice.get("ports") or ()
        if port.get("port")
        for endpoint in endpoint_slice.get("endpoints") or ()
    ]


def _name_policies(keys: Sequence[str]) -> str:
    return f"the {'NetworkPolicy' if len(keys) == 1 else 'NetworkPolicies'} {', '.join(keys)}"
