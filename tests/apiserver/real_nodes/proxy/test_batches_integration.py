"""Rules of any size reach the kernel, although nft can send only about 200 kB at once in a user namespace."""

from __future__ import annotations

import re
from fractions import Fraction

import pytest

from apiserver.objects.semantics.routing import ServicePort
from apiserver.real_nodes.proxy.batches import build_batches
from apiserver.real_nodes.proxy.rules import NO_RULES, RuleSet, build_base_table, build_rules
from tests.apiserver.real_nodes.markers import needs_nftables


def addresses(count: int, first: int) -> list[str]:
    return [f"10.244.{number // 250}.{number % 250 + 1}" for number in range(first, first + count)]


def service(first: int = 0, ports: int = 1, endpoints: int = 1, nodes: int = 0, affinity_s: int = 0) -> RuleSet:
    """Returns the rules of one Service. Short names make the netlink messages longest in relation to the commands."""
    targets = tuple((address, 80) for address in addresses(endpoints, first))
    pod_nodes = {address: address for address in addresses(nodes, first)}
    port = ServicePort("", "tcp", ("10.96.0.20",), 0, targets, affinity_s=affinity_s)
    if nodes:
        port = port._replace(local_endpoints={})
    return build_rules([port._replace(name=f"a/b/{n}", port=n) for n in range(1, ports + 1)], pod_nodes)


@needs_nftables
@pytest.mark.parametrize(
    "size", [{"ports": 300}, {"endpoints": 6000}, {"endpoints": 700, "affinity_s": 60}, {"nodes": 1000}], ids=str
)
async def test_a_large_service_is_created_changed_and_deleted(node, size):
    base_table = build_base_table(node.address, str(node.pod_cidr), "10.96.0.0/12")
    await node.run("nft", "-f", "-", stdin=base_table.encode())
    empty = await node.run("nft", "list", "ruleset")
    written = NO_RULES
    for rules in (service(**size), service(first=1, **size), NO_RULES):
        for batch in build_batches(written, rules):
            await node.run("nft", "-f", "-", stdin=batch.encode())
        written = rules
    assert await node.run("nft", "list", "ruleset") == empty


def test_a_chain_in_use_is_emptied_and_refilled_in_the_same_batch():
    batches = build_batches(service(ports=500), service(first=1, ports=500))
    assert len(batches) > 1
    for batch in batches:
        assert re.findall(r"flush chain ip services (\S+)", batch) == re.findall(r"add rule ip services (\S+)", batch)


def test_each_of_many_endpoints_is_equally_likely():
    (chain,) = service(endpoints=150).chains.values()
    probabilities, undecided = [], Fraction(1)
    for rule in chain:
        each = undecided / int(re.search(r"mod (\d+)", rule)[1])
        probabilities += [each] * rule.count(" : ")
        undecided -= each * rule.count(" : ")
    assert probabilities == [Fraction(1, 150)] * 150


@pytest.mark.parametrize("affinity", ["None", "ClientIP"])
async def test_connections_reach_a_service_with_many_endpoints(world, affinity):
    await world.add_pods("web")
    address = await world.add_service("wide", "web", sessionAffinity=affinity)
    # The endpoints are 201 ports of the same pod.
    slices = "discovery.k8s.io/v1/endpointslices"
    first = await world.client.get(slices, "wide", "default")
    for port in range(1000, 1200):
        metadata = {"name": f"wide-{port}", "namespace": "default", "labels": first["metadata"]["labels"]}
        await world.client.create(slices, {**first, "metadata": metadata, "ports": [{"name": "", "port": port}]})
        await world.listen("web", port)
    await world.settle()
    assert {await world.ask(address) for _ in range(20)} == {"web"}
