"""DNS records of the cluster: Services, pods, named ports and addresses."""

from __future__ import annotations

import dns.message
import dns.rcode
import dns.rdatatype
import pytest

from apiserver.client import Informer
from apiserver.nodes.cluster_dns import ClusterNames
from apiserver.nodes.network_view import NetworkView
from tests.helpers import builders

READY, STARTING = {"ready": True}, {"ready": False}


def shop_service(name: str, address: str = "None", **spec) -> dict:
    return builders.service(
        name, {"name": "http", "port": 80}, {"port": 81}, namespace="shop", clusterIP=address, **spec
    )


def endpoint(address: str, conditions: dict = READY, **fields: str) -> dict:
    return {"addresses": [address], "conditions": conditions, **fields}


def slice_of(name: str, *endpoints: dict) -> dict:
    labels = {"kubernetes.io/service-name": name}
    return {
        "metadata": {"name": f"{name}-1", "namespace": "shop", "labels": labels},
        "addressType": "IPv4",
        "ports": [{"name": "http", "port": 8080, "protocol": "TCP"}],
        "endpoints": [*endpoints],
    }


@pytest.fixture(scope="module")
def names() -> ClusterNames:
    services, slices = Informer(None, "services"), Informer(None, "discovery.k8s.io/v1/endpointslices")
    names = ClusterNames(NetworkView(services, slices))
    external = shop_service("files", "", type="ExternalName", externalName="files.example.com")
    services.replace([shop_service("web", "10.96.0.20"), shop_service("db"), shop_service("idle"), external], "1")
    pods = endpoint("10.244.0.2", hostname="db-0"), endpoint("10.244.0.3"), endpoint("10.244.0.4", STARTING)
    slices.replace([slice_of("db", *pods), slice_of("web", endpoint("10.244.0.9"))], "1")
    return names


def lookup(names: ClusterNames, name: str, type: str) -> list[str] | str | None:
    """Returns the records of the response, or the name of its error; None for names outside the cluster."""
    query = dns.message.make_query(name, type)
    query.id = 2
    response = names.resolve(query)
    if response is None or response.rcode():
        return response and dns.rcode.to_text(response.rcode())
    dns.message.from_wire(response.to_wire())
    return [f"{dns.rdatatype.to_text(found.rdtype)} {data}" for found in response.answer for data in found]


ZONE = "shop.svc.cluster.local"


@pytest.mark.parametrize(
    ("name", "type", "expected"),
    [
        (f"web.{ZONE}", "A", ["A 10.96.0.20"]),
        ("WEB.Shop.svc.cluster.local", "A", ["A 10.96.0.20"]),
        (f"web.{ZONE}", "AAAA", []),
        (f"other.{ZONE}", "A", "NXDOMAIN"),
        ("example.com.svc.cluster.local", "A", "NXDOMAIN"),  # resolvers try it before example.com
        (f"_http._tcp.web.{ZONE}", "SRV", [f"SRV 0 100 80 web.{ZONE}."]),
        (f"_http._udp.web.{ZONE}", "SRV", "NXDOMAIN"),
        (f"db.{ZONE}", "A", ["A 10.244.0.2", "A 10.244.0.3"]),
        (f"db-0.db.{ZONE}", "A", ["A 10.244.0.2"]),
        (f"10-244-0-3.db.{ZONE}", "A", ["A 10.244.0.3"]),
        (f"10-244-0-4.db.{ZONE}", "A", "NXDOMAIN"),
        (f"_http._tcp.db.{ZONE}", "SRV", [f"SRV 0 50 8080 {host}.db.{ZONE}." for host in ("db-0", "10-244-0-3")]),
        (f"db.{ZONE}", "SRV", [f"SRV 0 50 8080 {host}.db.{ZONE}." for host in ("db-0", "10-244-0-3")]),
        (f"db-0.db.{ZONE}", "SRV", [f"SRV 0 100 8080 db-0.db.{ZONE}."]),
        (f"web.{ZONE}", "SRV", [f"SRV 0 50 {port} web.{ZONE}." for port in (80, 81)]),
        (f"idle.{ZONE}", "A", "NXDOMAIN"),
        (f"files.{ZONE}", "A", ["CNAME files.example.com."]),
        (ZONE, "A", []),
        ("nowhere.svc.cluster.local", "A", "NXDOMAIN"),
        ("10-244-0-7.shop.pod.cluster.local", "A", ["A 10.244.0.7"]),
        ("10-244-0.shop.pod.cluster.local", "A", "NXDOMAIN"),
        ("dns-version.cluster.local", "TXT", ['TXT "1.0.1"']),
        ("20.0.96.10.in-addr.arpa", "PTR", [f"PTR web.{ZONE}."]),
        ("2.0.244.10.in-addr.arpa", "PTR", [f"PTR db-0.db.{ZONE}."]),
        ("9.0.244.10.in-addr.arpa", "PTR", None),
        ("0.244.10.in-addr.arpa", "PTR", None),
        ("example.com", "A", None),
    ],
)
def test_each_name_has_its_records(names, name, type, expected):
    assert lookup(names, name, type) == expected


def test_a_response_with_srv_records_has_the_addresses_of_their_targets(names):
    response = names.resolve(dns.message.make_query(f"db.{ZONE}", "SRV"))
    found = {str(rrset.name): str(rrset[0]) for rrset in response.additional}
    assert found == {f"db-0.db.{ZONE}.": "10.244.0.2", f"10-244-0-3.db.{ZONE}.": "10.244.0.3"}


def test_the_order_of_addresses_differs_between_queries(names):
    first = set()
    for number in range(2):
        query = dns.message.make_query(f"db.{ZONE}", "A")
        query.id = number
        first.add(str(names.resolve(query).answer[0][0]))
    assert first == {"10.244.0.2", "10.244.0.3"}
