"""The DNS records of Services and pods. No I/O.

    web.default.svc.cluster.local               A, AAAA: the Service's address; without one (headless), those of its ready pods
                                                SRV: each port, with the name of the Service; headless: of each ready pod
                                                CNAME: the other name, for a Service of type ExternalName
    _http._tcp.web.default.svc.cluster.local    SRV: the same, for one named port
    db-0.db.default.svc.cluster.local           A, AAAA, SRV: one ready pod, by its host name
    10-244-0-2.default.pod.cluster.local        A: the address in the name

Source: Kubernetes DNS-Based Service Discovery 1.0.1. Upstream: the kubernetes plugin of CoreDNS.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from ipaddress import IPv4Address
from typing import NamedTuple

from apiserver.objects import api
from apiserver.objects.semantics.routing import View, find_service, list_cluster_addresses
from apiserver.objects.semantics.services import is_endpoint_ready, is_headless

SPECIFICATION = "1.0.1"

Records = list[tuple[str, str]]
"""DNS records, each as its type and its data in zone file syntax."""


class NamedEndpoint(NamedTuple):
    """A ready endpoint. For a Service with a cluster IP, the Service itself has the same form, with the host name ""."""

    hostname: str
    address: str
    ports: Sequence[api.ServicePort | api.DiscoveryV1EndpointPort]


def list_records(view: View, labels: Sequence[str], domain: str = "cluster.local") -> Records | None:
    """Returns the records of a name, given as its lower-case labels without the `domain`. None means that it does not exist."""
    match labels:
        case [] | ["svc" | "pod"]:
            return []
        case ["dns-version"]:
            return [("TXT", SPECIFICATION)]
        case [dashed, _, "pod"]:
            try:
                return [("A", str(IPv4Address(dashed.replace("-", "."))))]
            except ValueError:
                return None
        case [*inner, name, namespace, "svc"]:
            service = find_service(view, f"{namespace}/{name}")
            return None if service is None else _find_in_service(view, service, inner, domain)
    return None


def _find_in_service(view: View, service: api.Service, inner: list[str], domain: str) -> Records | None:
    """Resolves the labels that precede a Service's name. A headless Service without ready pods has no name."""
    spec, name = service["spec"], name_service(service, domain)
    if spec.get("type") == "ExternalName":
        return [] if inner else [("CNAME", spec["externalName"].rstrip(".") + ".")]
    if len(inner) == 1 or is_headless(spec):
        hosts = list(list_named_endpoints(view, service))
    else:
        hosts = [NamedEndpoint("", address, spec.get("ports") or ()) for address in list_cluster_addresses(service)]
    match inner:
        case [port, protocol] if port[:1] == protocol[:1] == "_":
            return _build_service_records(hosts, name, (port[1:], protocol[1:])) or None
        case [hostname]:
            hosts = [host for host in hosts if host.hostname == hostname]
        case [_, *_]:
            return None
    addresses = dict.fromkeys(host.address for host in hosts)
    records = [("AAAA" if ":" in address else "A", address) for address in addresses]
    return [*records, *_build_service_records(hosts, name)] or None


def list_named_endpoints(view: View, service: api.Service) -> Iterator[NamedEndpoint]:
    """Yields the ready endpoints of a Service. The default host name is the address, with dashes."""
    metadata = service["metadata"]
    for endpoint_slice in view.list_slices(f"{metadata['namespace']}/{metadata['name']}"):
        if endpoint_slice["addressType"] == "FQDN":
            continue
        ports = endpoint_slice.get("ports") or ()
        for endpoint in endpoint_slice.get("endpoints") or ():
            if is_endpoint_ready(endpoint):
                address = endpoint["addresses"][0]
                yield NamedEndpoint(endpoint.get("hostname") or re.sub(r"[.:]", "-", address), address, ports)


def name_service(service: api.Service, domain: str) -> str:
    """Returns the absolute DNS name of a Service."""
    metadata = service["metadata"]
    return f"{metadata['name']}.{metadata['namespace']}.svc.{domain}."


def _build_service_records(hosts: Sequence[NamedEndpoint], name: str, wanted: tuple[str, str] | None = None) -> Records:
    """Returns an SRV record for each host and port, or only for the `wanted` name and lower-case protocol of a port."""
    targets = [
        f"{port['port']} {f'{host.hostname}.' if host.hostname else ''}{name}"
        for host in hosts
        for port in host.ports
        if port.get("port") and wanted in (None, (port.get("name") or None, (port.get("protocol") or "TCP").lower()))
    ]
    return [("SRV", f"0 {max(1, 100 // len(targets))} {target}") for target in dict.fromkeys(targets)]
