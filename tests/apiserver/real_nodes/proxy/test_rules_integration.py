"""The rules that implement Services in the kernel (nftables): which endpoints a port has, and which rules change."""

from __future__ import annotations

import pytest

from apiserver.objects.semantics.routing import ServicePort, read_service
from apiserver.real_nodes.proxy.batches import build_batches
from apiserver.real_nodes.proxy.rules import build_rules
from apiserver.real_nodes.proxy.udp_flows import find_stale_flows
from apiserver.real_nodes.runtimes.node_network import UdpFlow
from apiserver.real_nodes.runtimes.node_network.pod_locations import PodLocations
from tests.helpers import builders

READY = {"ready": True, "serving": True, "terminating": False}
STARTING = {"ready": False, "serving": False, "terminating": False}
ENDING = {"ready": False, "serving": True, "terminating": True}
ENDED = {"ready": False, "serving": False, "terminating": True}


def web_service(**spec) -> dict:
    port = {"name": "http", "port": 80, "protocol": "TCP", "nodePort": 30080}
    return builders.service("web", port, **{"clusterIP": "10.96.0.20", **spec})


def endpoints(*conditions: dict, port: str = "http", first: int = 2, kind: str = "IPv4") -> dict:
    """Returns an EndpointSlice with the addresses 10.244.0.2, 10.244.0.3 and so on, one for each condition."""
    found = [{"addresses": [f"10.244.0.{first + n}"], "conditions": each} for n, each in enumerate(conditions)]
    return {"addressType": kind, "ports": [{"name": port, "port": 8080, "protocol": "TCP"}], "endpoints": found}


@pytest.mark.parametrize(
    ("slices", "expected"),
    [
        ([endpoints(READY, STARTING, READY)], [2, 4]),
        ([endpoints({}, {"ready": False})], [2]),  # an unknown state counts as ready
        ([endpoints(READY, ENDING)], [2]),
        ([endpoints(STARTING, ENDING, ENDED)], [3]),  # without a ready one, those that are terminating are used
        ([endpoints(READY), endpoints(READY, first=7)], [2, 7]),
        ([endpoints(READY), endpoints(READY)], [2]),  # an endpoint that moves to another slice is briefly in both
        ([endpoints(READY, port="metrics")], []),
        ([endpoints(READY, kind="IPv6")], []),
        ([], []),
    ],
)
def test_a_port_leads_to_its_ready_endpoints(slices, expected):
    (port,) = read_service(web_service(), slices)
    assert port.endpoints == tuple((f"10.244.0.{last}", 8080) for last in expected)


@pytest.mark.parametrize(
    ("spec", "expected"),
    [
        ({}, {"addresses": ("10.96.0.20",), "node_port": 30080, "affinity_s": 0}),
        ({"externalIPs": ["192.0.2.9", "2001:db8::1"]}, {"addresses": ("10.96.0.20", "192.0.2.9")}),
        ({"sessionAffinity": "ClientIP"}, {"affinity_s": 10800}),
        (
            {"sessionAffinity": "ClientIP", "sessionAffinityConfig": {"clientIP": {"timeoutSeconds": 5}}},
            {"affinity_s": 5},
        ),
        ({"ports": [{"port": 53, "protocol": "UDP"}]}, {"name": "default/web/53", "protocol": "udp", "node_port": 0}),
    ],
)
def test_the_spec_determines_addresses_node_port_and_affinity(spec, expected):
    (port,) = read_service(web_service(**spec), [])
    assert port._asdict().items() >= expected.items()


@pytest.mark.parametrize("spec", [{"clusterIP": "None"}, {"type": "ExternalName", "clusterIP": ""}, {"clusterIP": ""}])
def test_services_without_an_address_have_no_ports(spec):
    assert read_service(web_service(**spec), [endpoints(READY)]) == []


def test_addresses_of_load_balancers_lead_to_the_endpoints():
    """The exception is a load balancer in Proxy mode, which connects to a NodePort, if pods can reach it."""
    ingress = [{"ip": "192.0.2.1"}, {"ip": "192.0.2.2", "ipMode": "Proxy"}, {"hostname": "lb.example"}]
    ingress.append({"ip": "127.0.1.1", "ipMode": "Proxy"})
    (port,) = read_service({**web_service(), "status": {"loadBalancer": {"ingress": ingress}}}, [])
    assert port.addresses == ("10.96.0.20", "192.0.2.1", "127.0.1.1")


def test_the_local_policy_chooses_endpoints_for_each_node():
    endpoint_slice = endpoints(READY, ENDING, ENDING, STARTING, READY)
    for endpoint, node in zip(endpoint_slice["endpoints"], ["a", "a", "b", "c", None], strict=True):
        endpoint["nodeName"] = node
    (port,) = read_service(web_service(internalTrafficPolicy="Local"), [endpoint_slice])
    assert port.local_endpoints == {"a": (("10.244.0.2", 8080),), "b": (("10.244.0.4", 8080),), "c": ()}
    assert port.endpoints == (("10.244.0.2", 8080), ("10.244.0.6", 8080))


# Rules ----------------------------------------------------------------------------------------------------------------

ONE, TWO = ("10.244.0.2", 8080), ("10.244.0.3", 8080)
WEB = ServicePort("default/web/http", "tcp", ("10.96.0.20",), 80, (ONE, TWO))


def changes(old: list[ServicePort], new: list[ServicePort]) -> list[str]:
    lines = "".join(build_batches(build_rules(old), build_rules(new))).replace(" ip services", "").splitlines()
    return [line for line in lines if " selves " not in line]


def test_the_kernel_chooses_an_endpoint_at_random():
    choice = "meta l4proto tcp dnat ip to numgen random mod 2 map { 0 : 10.244.0.2 . 8080, 1 : 10.244.0.3 . 8080 }"
    assert changes([], [WEB]) == [
        "add chain to_default/web/http/tcp",
        f"add rule to_default/web/http/tcp {choice}",
        "add element addresses { 10.96.0.20 . tcp . 80 : goto to_default/web/http/tcp }",
        "add element cluster_ips { 10.96.0.20 : goto refuse }",
    ]


def test_only_changed_rules_are_written():
    other = WEB._replace(name="default/shop/http", addresses=("10.96.0.21",))
    assert changes([WEB, other], [WEB, other]) == []
    assert changes([WEB, other], [WEB, other._replace(endpoints=(ONE,))]) == [
        "flush chain to_default/shop/http/tcp",
        "add rule to_default/shop/http/tcp "
        "meta l4proto tcp dnat ip to numgen random mod 1 map { 0 : 10.244.0.2 . 8080 }",
    ]


def test_a_port_without_endpoints_refuses_at_every_entrance():
    idle = WEB._replace(endpoints=(), addresses=("10.96.0.20", "192.0.2.1"), node_port=30080)
    assert build_rules([idle]).entries == {
        ("cluster_ips", "10.96.0.20"): "refuse",
        ("addresses", "192.0.2.1 . tcp . 80"): "unserved",
        ("node_ports", "tcp . 30080"): "unserved",
    }
    assert changes([WEB], []) == [
        "delete element addresses { 10.96.0.20 . tcp . 80 }",
        "delete element cluster_ips { 10.96.0.20 }",
        "flush chain to_default/web/http/tcp",
        "delete chain to_default/web/http/tcp",
    ]


def test_an_address_of_two_services_leads_to_the_first():
    other = WEB._replace(name="default/other/http", node_port=30080)
    entries = build_rules([WEB, other]).entries
    assert entries["addresses", "10.96.0.20 . tcp . 80"] == "to_default/web/http/tcp"
    assert entries["node_ports", "tcp . 30080"] == "to_default/other/http/tcp"


def test_with_affinity_existing_endpoints_keep_their_clients():
    sticky = WEB._replace(affinity_s=60)
    lines = changes([sticky._replace(endpoints=(ONE,))], [sticky])
    assert [line for line in lines if " set " in line] == [
        "add set to_default/web/http/tcp/10.244.0.3/8080 { type ipv4_addr; flags dynamic,timeout; }"
    ]
    chain = "to_default/web/http/tcp/10.244.0.3/8080"
    assert any(line.startswith(f"add rule {chain} update @{chain} ") for line in lines)


def test_connections_of_a_pod_to_itself_get_another_source_address():
    """Otherwise the pod would respond directly, not through the address of the Service."""
    selves = [key for where, key in build_rules([WEB]).entries if where == "selves"]
    assert selves == ["10.244.0.2 . 10.244.0.2", "10.244.0.3 . 10.244.0.3"]


def test_the_local_policy_drops_the_packets_of_a_node_without_endpoints_only_at_the_cluster_ip():
    port = WEB._replace(addresses=("10.96.0.20", "192.0.2.9"), local_endpoints={"left": (ONE,)})
    rules = build_rules([port], {"10.244.0.8": "left", "10.244.0.9": "right"})
    assert rules.chains[rules.entries["addresses", "10.96.0.20 . tcp . 80"]] == (
        "ip saddr { 10.244.0.8 } goto to_default/web/http/tcp/local/0",
        "ip saddr { 10.244.0.9 } drop",
        "goto to_default/web/http/tcp",
    )
    assert rules.entries["addresses", "192.0.2.9 . tcp . 80"] == "to_default/web/http/tcp"


async def test_a_pod_without_an_address_is_in_no_rule():
    """`nft` would reject an empty address, and with it the rules of all Services."""
    locations = PodLocations()
    with locations.node("left", "10.244.255.1"):
        await locations.add("running", "10.244.0.8", "10.244.255.1")
        await locations.add("stopped", "", "10.244.255.1")
        assert locations.nodes_by_address() == {"10.244.0.8": "left"}


# UDP flows ------------------------------------------------------------------------------------------------------------

NODE = "10.244.255.1"
LOGS = ServicePort("default/logs/514", "udp", ("10.96.0.20", "192.0.2.9"), 514, (ONE,), 30514, serving=(ONE, TWO))


@pytest.mark.parametrize(
    ("destination", "server", "is_stale"),
    [
        (("10.96.0.20", 514), ONE, False),
        (("10.96.0.20", 514), TWO, False),  # terminating, but still serving
        (("10.96.0.20", 514), ("10.244.0.9", 8080), True),
        (("10.96.0.20", 514), ("10.244.0.2", 9090), True),  # the targetPort has changed
        (("192.0.2.9", 514), ("10.244.0.9", 8080), True),
        ((NODE, 30514), ONE, False),
        ((NODE, 30514), (NODE, 30514), True),  # began before the first endpoint
        (("10.96.0.21", 514), ONE, False),  # a deleted Service
        (("10.96.0.22", 514), ONE, True),  # a Service that has lost its last endpoint
        ((NODE, 30515), ONE, False),  # its node port
        (("10.244.0.9", 30514), ("10.244.0.9", 30514), False),  # to a pod, whose port only equals the node port
        ((NODE, 514), (NODE, 514), False),  # to a hostPort
    ],
)
def test_a_udp_flow_is_stale_if_its_service_has_only_other_serving_endpoints(destination, server, is_stale):
    flow = UdpFlow("10.244.0.7", 40000, *destination, *server)
    without_endpoints = ServicePort("default/idle/514", "udp", ("10.96.0.22",), 514, (), 30515)
    stale = find_stale_flows([flow], [LOGS, without_endpoints], lambda address: address == NODE)
    assert stale == ([flow] if is_stale else [])
