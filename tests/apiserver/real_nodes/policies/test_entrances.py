"""A client at the mapped port of one node gets only an endpoint that the Service would give it."""

from types import SimpleNamespace

import pytest

from apiserver.real_nodes.policies import Entrances
from tests.helpers.builders import service

PODS = {"one": "10.244.0.2", "two": "10.244.0.3"}


def admissions(node: str, **spec) -> set:
    """Returns the results for many connections. The policies allow only the pod on the node "one"."""
    port = {"name": "", "port": 80, "nodePort": 30080, "protocol": "TCP"}
    web = service("web", port, type="NodePort", clusterIP="10.96.0.5", clusterIPs=["10.96.0.5"], **spec)
    endpoints = [{"addresses": [ip], "nodeName": name, "conditions": {"ready": True}} for name, ip in PODS.items()]
    ports = [{"name": "", "port": 8080, "protocol": "TCP"}]
    slices = [{"metadata": {"name": "web"}, "addressType": "IPv4", "ports": ports, "endpoints": endpoints}]
    view = SimpleNamespace(list_services_at=lambda _: [web], list_slices=lambda _: slices, find_node_at=lambda _: "")
    entrances = Entrances(view, SimpleNamespace(allows=lambda client, address, *_: address == PODS["one"]))
    return {entrances.admits_at_node(node, 30080, "TCP", "127.0.0.1") for _ in range(100)}


def test_a_connection_goes_to_the_allowed_pod_or_is_dropped():
    assert admissions("two") == {(PODS["one"], 8080), False}


@pytest.mark.parametrize(("node", "is_admitted"), [("one", True), ("two", False)])
def test_a_local_traffic_policy_counts_only_the_pods_of_the_node(node: str, is_admitted: bool):
    assert admissions(node, externalTrafficPolicy="Local") == {is_admitted}


def test_session_affinity_gives_a_client_one_result():
    assert len(admissions("one", sessionAffinity="ClientIP")) == 1
