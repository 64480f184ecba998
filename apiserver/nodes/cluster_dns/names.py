"""Answers DNS queries for the names of Services and pods, and for their addresses (PTR). No I/O.

The pods have no IPv6 addresses, so a query for AAAA gets no records.

Upstream: the kubernetes plugin of CoreDNS.
"""

from __future__ import annotations

import dns.flags
import dns.message
import dns.name
import dns.rcode
import dns.rdatatype
import dns.reversename
import dns.rrset

from apiserver.nodes.network_view import NetworkView
from apiserver.objects.semantics.dns_records import Records, list_named_endpoints, list_records, name_service
from apiserver.objects.semantics.routing import list_cluster_addresses, list_services_at
from apiserver.objects.semantics.services import is_headless, service_key_of

TTL_S = 5
"""The TTL of all records, as in CoreDNS. It is short, because endpoints change often."""
MAX_ADDITIONAL = 64
"""The SRV records whose targets get their addresses in the same response, which HAProxy reads. A client looks up the others."""
_BY_ADDRESS = "address"


class ClusterNames:
    """Resolves DNS queries in the cluster `domain`."""

    def __init__(self, view: NetworkView, domain: str = "cluster.local") -> None:
        self._view = view
        self._domain = domain
        self._zone = dns.name.from_text(domain)
        view.slices.store.add_index(
            _BY_ADDRESS, lambda endpoint_slice: {e["addresses"][0] for e in endpoint_slice.get("endpoints") or ()}
        )

    @property
    def changes(self) -> int:
        """Responses can be cached until this counter changes."""
        return self._view.changes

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
        for target in dict.fromkeys(value.split()[-1] for value in data.get("SRV", ())[:MAX_ADDITIONAL]):
            found = self._find(target.removesuffix(f".{self._domain}.").split(".")) or ()
            if addresses := [value for type, value in found if type == "A"]:
                response.additional.append(dns.rrset.from_text(target, TTL_S, "IN", "A", *addresses))
        if records is None:
            response.set_rcode(dns.rcode.NXDOMAIN)
        if not data:
            authority = f"ns.dns.{self._domain}. hostmaster.{self._domain}. 1 7200 1800 86400 {TTL_S}"
            response.authority.append(dns.rrset.from_text(self._zone, TTL_S, "IN", "SOA", authority))
        return response

    def _find(self, labels: list[str]) -> Records | None:
        """Returns the records of a name, given as its labels without the cluster domain."""
        if labels[1:] in (["svc"], ["pod"]):  # the zone of a namespace
            return [] if self._view.services.list(labels[0]) else None
        records = list_records(self._view, labels, self._domain)
        return records and [record for record in records if record[0] != "AAAA"]

    def _find_by_address(self, address: str) -> Records:
        view = self._view
        services = [each for each in list_services_at(view, address) if address in list_cluster_addresses(each)]
        names = [name_service(service, self._domain) for service in services]
        for endpoint_slice in view.slices.store.by_index(_BY_ADDRESS, address):
            service = view.find_service(service_key_of(endpoint_slice))
            if service is not None and is_headless(service["spec"]):
                hosts = [each.hostname for each in list_named_endpoints(view, service) if each.address == address]
                names += [f"{host}.{name_service(service, self._domain)}" for host in hosts]
        return [("PTR", name) for name in dict.fromkeys(names)]
