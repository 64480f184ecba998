"""The DNS server: names of the cluster, other names, which it forwards to a resolver, and large responses."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import AsyncIterator

import dns.asyncquery
import dns.flags
import dns.message
import dns.rcode
import dns.rrset
import pytest

from apiserver.client import Client, Informer
from apiserver.nodes.cluster_dns import ClusterNames, DnsServer
from apiserver.nodes.network_view import NetworkView
from apiserver.real_nodes.proxy.dns_service import publish_dns_server
from tests.apiserver.real_nodes.proxy.test_names_integration import ZONE, endpoint, shop_service, slice_of
from tests.helpers.ports import free_ports
from tests.helpers.waiting import WAIT_S

MANY = 60


class Resolver:
    """Resolves all names to 192.0.2.7."""

    changes = 0

    def resolve(self, query: dns.message.Message) -> dns.message.Message:
        response = dns.message.make_response(query)
        response.answer.append(dns.rrset.from_text(query.question[0].name, 60, "IN", "A", "192.0.2.7"))
        return response


@pytest.fixture
async def start() -> AsyncIterator:
    """`await start(names, resolvers)` returns the port of a new server."""
    tasks = []

    async def start(*arguments) -> int:
        (port,) = free_ports(1)
        listener = socket.create_server(("127.0.0.1", port))
        datagrams = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        datagrams.bind(("127.0.0.1", port))
        for each in (listener, datagrams):
            each.setblocking(False)
        tasks.append(asyncio.create_task(DnsServer(*arguments).serve(datagrams, listener)))
        return port

    yield start
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)


@pytest.fixture
def names() -> ClusterNames:
    services, slices = Informer(None, "services"), Informer(None, "discovery.k8s.io/v1/endpointslices")
    outside = shop_service("files", "", type="ExternalName", externalName="files.example.com")
    inside = shop_service("alias", "", type="ExternalName", externalName=f"web.{ZONE}")
    circle = shop_service("circle", "", type="ExternalName", externalName=f"circle.{ZONE}")
    too_long = shop_service("long", "", type="ExternalName", externalName=f"{'a' * 64}.example.com")
    services.replace([shop_service("web", "10.96.0.20"), shop_service("many"), outside, inside, circle, too_long], "1")
    slices.replace([slice_of("many", *(endpoint(f"10.244.1.{last}") for last in range(MANY)))], "1")
    return ClusterNames(NetworkView(services, slices))


async def lookup(port: int, name: str, by: str = "udp", **options) -> dns.message.Message:
    query = dns.message.make_query(name, "A", **options)
    return await getattr(dns.asyncquery, by)(query, "127.0.0.1", port=port, timeout=WAIT_S)


@pytest.mark.parametrize("by", ["udp", "tcp"])
async def test_names_inside_and_outside_the_cluster_are_resolved(start, names, by):
    resolver = await start(Resolver(), list)
    port = await start(names, lambda: [("127.0.0.1", resolver)])
    expected = {
        f"web.{ZONE}": ["10.96.0.20"],
        "example.com": ["192.0.2.7"],
        f"files.{ZONE}": ["files.example.com.", "192.0.2.7"],
        f"alias.{ZONE}": [f"web.{ZONE}.", "10.96.0.20"],
    }
    for name, data in expected.items():
        response = await lookup(port, name, by)
        assert [str(each) for found in response.answer for each in found] == data


async def test_a_response_that_is_too_long_for_a_datagram_is_truncated(start, names):
    port = await start(names, list)
    short = await lookup(port, f"many.{ZONE}")
    assert short.flags & dns.flags.TC
    assert len((await lookup(port, f"many.{ZONE}", payload=4096)).answer[0]) == MANY
    assert len((await lookup(port, f"many.{ZONE}", "tcp")).answer[0]) == MANY


@pytest.mark.parametrize("name", ["example.com", f"long.{ZONE}", "x.0.96.10.in-addr.arpa"])
async def test_invalid_names_and_without_a_resolver_other_names_fail(start, names, name):
    assert (await lookup(await start(names, list), name)).rcode() == dns.rcode.SERVFAIL


async def test_an_external_name_that_refers_to_itself_gets_a_response(start, names):
    assert (await lookup(await start(names, list), f"circle.{ZONE}")).answer


async def test_messages_that_are_not_queries_are_ignored(names):
    server = DnsServer(names, list)
    reply = dns.message.make_response(dns.message.make_query("example.com", "A")).to_wire()
    assert [await server.resolve(message) for message in (b"", b"hello", reply)] == [None, None, None]


async def test_the_service_kube_dns_has_the_address_of_the_server(api):
    """This also holds after a restart on another port."""
    client = Client(api)
    for number in (4000, 4001):
        await publish_dns_server(client, "10.96.0.10", ("10.244.0.1", number))
    found = await client.get("discovery.k8s.io/v1/endpointslices", "kube-dns", "kube-system")
    assert found["endpoints"][0]["addresses"] == ["10.244.0.1"]
    assert [port["port"] for port in found["ports"]] == [4001] * 2


async def test_cached_responses_change_with_their_service():
    services, slices = Informer(None, "services"), Informer(None, "discovery.k8s.io/v1/endpointslices")
    server, query = (
        DnsServer(ClusterNames(NetworkView(services, slices)), list),
        dns.message.make_query(f"web.{ZONE}", "A"),
    )
    found = []
    for version, address in enumerate(["10.96.0.20", "10.96.0.20", "10.96.0.21"]):
        changed = shop_service("web", address)
        changed["metadata"]["resourceVersion"] = str(version // 2)
        services.apply("MODIFIED", changed)
        query.id = version
        response = dns.message.from_wire(await server.resolve(query.to_wire()))
        assert query.is_response(response)
        found.append(response.answer[0][0].address)
    assert found == ["10.96.0.20", "10.96.0.20", "10.96.0.21"]
