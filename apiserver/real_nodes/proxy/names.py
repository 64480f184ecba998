"""The DNS records of Services and pods. No I/O.

    web.default.svc.cluster.local               A: the Service's address; without one (headless), those of its ready pods
                                                CNAME: the other name, for a Service of type ExternalName
    _http._tcp.web.default.svc.cluster.local    SRV: port and name of the Service; headless: of each ready pod
    db-0.db.default.svc.cluster.local           A: one ready pod, by its host name
    10-244-0-2.default.pod.cluster.local        A: the address in the name
    20.0.96.10.in-addr.arpa                     PTR: the name of the Service or pod with this address

Source: Kubernetes DNS-Based Service Discovery 1.0.1. There are no IPv6 addresses: a query for AAAA gets no records.

Upstream: the kubernetes plugin of CoreDNS.
"""

from __future__ import annotations

import socket
from collections.abc import Iterator

import dns.flags
import dns.message
import dns.name
import dns.rcode
import dns.rdatatype
import dns.reversename
import dns.rrset

from apiserver.client import Informer, Object, key_of
from apiserver.objects.placement.services import is_endpoint_ready, is_headless
from apiserver.real_nodes.proxy.service_ports import service_key_of

TTL_S = 5
"""The TTL of all records, as in CoreDNS. It is short, because endpoints change often."""
SPECIFICATION = "1.0.1"
BY_SERVICE, BY_ADDRESS = "service", "address"
"""Indexes of the informers' stores."""

Records = list[tuple[str, str]]
"""DNS records, each as its type and its data in zone file syntax."""


class ClusterNames:
    """Resolves DNS queries in the cluster `domain` from the informer caches of Services and EndpointSlices.

    `changes` counts the updates of both caches. Responses can be cached until the counter changes.
    """

    def __init__(self, services: Informer, slices: Informer, domain: str = "cluster.local") -> None:
        self._services = services
        self._slices = slices
        self._domain = domain
        self._zone = dns.name.from_text(domain)
        services.store.add_index(BY_ADDRESS, lambda service: [service["spec"].get("clusterIP") or ""])
        slices.store.add_index(BY_SERVICE, lambda endpoint_slice: [service_key_of(endpoint_slice)])
        slices.store.add_index(
            BY_ADDRESS, lambda endpoint_slice: {e["addresses"][0] for e in endpoint_slice.get("endpoints") or ()}
        )
        self.changes = 0
        for informer in (services, slices):
            informer.add_handler(on_change=self._count_change, on_delete=self._count_change)

    def _count_change(self, _: Object) -> None:
        self.changes += 1

    def resolve(self, query: dns.message.Message) -> dns.message.Message | None:
        """Resolves a query with one question. Returns None if the name is not in the cluster domain."""
        name = query.question[0].name
        if name.is_subdomain(self._zone):
            labels = [label.decode("ascii", "replace").lower() for label in name.relativize(self._zone).labels]
            return self._respond(query, self._find(labels))
        if name.is_subdomain(dns.reversename.ipv4_reverse_domain) and len(name) == 7:
            records = self._find_by_address(dns.reversename.to_address(name))
            return self._respond(query, records) if records else None
        return None

    def _respond(self, query: dns.message.Message, records: Records | None) -> dns.message.Message:
        """Builds the response to a query from `records` of all types. None means that the name does not exist."""
        response = dns.message.make_response(query, recursion_available=True)
        response.flags |= dns.flags.AA
        (question,) = query.question
        data: dict[str, list[str]] = {}
        for type, value in records or ():
            if type == "CNAME" or question.rdtype in (dns.rdatatype.from_text(type), dns.rdatatype.ANY):
                data.setdefault(type, []).append(value)
        for type, values in data.items():
            first = query.id % len(values)  # rotated, because many clients take the first address
            response.answer.append(
                dns.rrset.from_text(question.name, TTL_S, "IN", type, *values[first:], *values[:first])
            )
        if records is None:
            response.set_rcode(dns.rcode.NXDOMAIN)
        if not data:
            authority = f"ns.dns.{self._domain}. hostmaster.{self._domain}. 1 7200 1800 86400 {TTL_S}"
            response.authority.append(dns.rrset.from_text(self._zone, TTL_S, "IN", "SOA", authority))
        return response

    # Names ------------------------------------------------------------------------------------------------------------

    def _find(self, labels: list[str]) -> Records | None:
        """Returns the records of a name, given as its labels without the cluster domain."""
        match labels:
            case [] | ["svc"] | ["pod"]:
                return []
            case ["dns-version"]:
                return [("TXT", SPECIFICATION)]
            case [namespace, "svc" | "pod"]:
                return [] if self._services.list(namespace) else None
            case [address, _, "pod"]:
                return _pod_address(address.replace("-", "."))
            case [*inner, name, namespace, "svc"]:
                service = self._services.get(name, namespace)
                return None if service is None else self._find_in_service(service, inner)
        return None

    def _find_in_service(self, service: Object, inner: list[str]) -> Records | None:
        """Resolves the labels that precede a Service's name. A headless Service without ready pods gives NXDOMAIN."""
        spec, name = service["spec"], self._name_of(service)
        if spec.get("type") == "ExternalName":
            return [] if inner else [("CNAME", spec["externalName"].rstrip(".") + ".")]
        endpoints = [*self._endpoints(service)]
        match inner:
            case []:
                addresses = [address for _, address, _ in endpoints] if is_headless(spec) else [spec["clusterIP"]]
                return [("A", address) for address in dict.fromkeys(addresses)] or None
            case [port, protocol] if port[:1] == protocol[:1] == "_":
                wanted = port[1:], protocol[1:]
                if is_headless(spec):
                    targets = [(ports[wanted], f"{host}.{name}") for host, _, ports in endpoints if wanted in ports]
                else:
                    named = [(_port_key(port), port["port"]) for port in spec.get("ports") or () if port.get("name")]
                    targets = [(number, name) for key, number in named if key == wanted]
                return [("SRV", f"0 100 {number} {target}") for number, target in targets] or None
            case [host]:
                return [("A", address) for hostname, address, _ in endpoints if hostname == host] or None
        return None

    def _endpoints(self, service: Object) -> Iterator[tuple[str, str, dict[tuple[str, str], int]]]:
        """Yields the host name, address and named ports of each ready endpoint. The default host name is the address."""
        for endpoint_slice in self._slices.store.by_index(BY_SERVICE, key_of(service)):
            ports = {_port_key(port): port["port"] for port in endpoint_slice.get("ports") or () if port.get("name")}
            for endpoint in endpoint_slice.get("endpoints") or ():
                if is_endpoint_ready(endpoint) and endpoint_slice["addressType"] == "IPv4":
                    address = endpoint["addresses"][0]
                    yield endpoint.get("hostname") or address.replace(".", "-"), address, ports

    def _name_of(self, service: Object) -> str:
        metadata = service["metadata"]
        return f"{metadata['name']}.{metadata['namespace']}.svc.{self._domain}."

    def _find_by_address(self, address: str) -> Records:
        names = [self._name_of(service) for service in self._services.store.by_index(BY_ADDRESS, address)]
        for endpoint_slice in self._slices.store.by_index(BY_ADDRESS, address):
            service = self._services.store.find(service_key_of(endpoint_slice))
            if service is not None and is_headless(service["spec"]):
                hosts = [host for host, known, _ in self._endpoints(service) if known == address]
                names += [f"{host}.{self._name_of(service)}" for host in hosts]
        return [("PTR", name) for name in dict.fromkeys(names)]


def _port_key(port: Object) -> tuple[str, str]:
    return port["name"], (port.get("protocol") or "TCP").lower()


def _pod_address(address: str) -> Records | None:
    try:
        socket.inet_pton(socket.AF_INET, address)
    except OSError:
        return None
    return [("A", address)]
