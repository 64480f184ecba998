"""`kube.can_connect` applies the NetworkPolicies to the objects that a test names."""

from __future__ import annotations

from collections.abc import Iterator
from unittest import mock

import pytest

from apiserver import ConnectionVerdict, LocalCluster
from apiserver.client import Client
from tests.helpers.builders import container, deployment, network_policy, peer, pod, service

DNS_RULE = {"ports": [{"port": 53, "protocol": "UDP"}]}
TOOLS = {"namespaceSelector": {"matchLabels": {"team": "platform"}}}


@pytest.fixture(scope="module")
def shop() -> Iterator[LocalCluster]:
    def labeled(name, app, **fields):
        return pod(name, metadata={"labels": {"app": app}}, **fields)

    def serving(number):
        return [container(ports=[{"name": "sql", "containerPort": number}])]

    tools = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "tools", "labels": {"team": "platform"}}}
    outside = {
        "apiVersion": "discovery.k8s.io/v1",
        "kind": "EndpointSlice",
        "metadata": {"name": "billing", "labels": {"kubernetes.io/service-name": "billing"}},
        "addressType": "IPv4",
        "ports": [{"name": "", "port": 8443}],
        "endpoints": [{"addresses": ["203.0.113.9"]}],
    }
    with LocalCluster(nodes=2, time="manual") as kube:
        kube.apply([
            tools,
            deployment("web", replicas=3),
            labeled("db", "db", containers=serving(5432), nodeName="node-0"),
            labeled("db-next", "db", containers=serving(6432), nodeName="node-1"),
            labeled("agent", "web", hostNetwork=True, nodeName="node-0"),
            labeled("scraper", "scraper", namespace="tools"),
            labeled("guest", "guest", namespace="tools"),
            service("db", {"port": 80, "targetPort": "sql", "nodePort": 30080}, selector={"app": "db"}, type="NodePort"),
            service("billing", {"port": 443}),
            outside,
        ])  # fmt: skip
        kube.settle()
        yield kube


@pytest.fixture
def kube(shop: LocalCluster) -> Iterator[LocalCluster]:
    yield shop
    for policy in shop.list("networkpolicies"):
        shop.delete(f"networkpolicy/{policy['metadata']['name']}", namespace=policy["metadata"]["namespace"])


def test_without_a_policy_everything_is_allowed(kube):
    assert kube.can_connect("pod/db", "203.0.113.9", 53, protocol="UDP") == ConnectionVerdict(
        "allowed", (), "no NetworkPolicy forbids pod/db to connect to 203.0.113.9 on port 53/UDP"
    )


def test_a_question_decodes_no_list_of_pods(kube):
    with mock.patch.object(Client, "list", autospec=True, side_effect=Client.list) as decoded_list:
        assert kube.can_connect("pod/db", "deployment/web", 80)
    resources = {call.args[1] for call in decoded_list.call_args_list}
    assert resources and "pods" not in resources


def test_a_denial_names_the_policies_of_each_end_that_denies(kube):
    kube.apply(network_policy("out", "db", egress=[{"ports": [{"port": 8000, "endPort": 8010}]}]))
    kube.apply(network_policy("in", "web", ingress=[{"from": [peer("db")], "ports": [{"port": 8010}, {"port": 22}]}]))
    verdicts = {port: kube.can_connect("pod/db", "deployment/web", port) for port in (8010, 8000, 22, 8011)}
    assert {port: (bool(verdict), verdict.policies) for port, verdict in verdicts.items()} == {
        8010: (True, ("default/in", "default/out")),
        8000: (False, ("default/in",)),
        22: (False, ("default/out",)),
        8011: (False, ("default/in", "default/out")),
    }
    assert not kube.can_connect("pod/db", "deployment/web", 8010, protocol="UDP")


def test_policies_see_the_port_of_each_pod_behind_a_service(kube):
    node = kube.get("node/node-1")["status"]["addresses"][0]["address"]
    ends = [("service/db", 80), (kube.get("service/db")["spec"]["clusterIP"], 80), (node, 30080)]
    for port, outcome in ((80, "denied"), (5432, "partial"), ("sql", "allowed")):
        kube.apply(network_policy("db", "db", ingress=[{"ports": [{"port": port}]}]))
        assert [
            kube.can_connect("pod/guest", *end, namespace="tools", destination_namespace="default").outcome
            for end in ends
        ] == [outcome] * 3


def test_a_service_whose_name_does_not_resolve_is_partial_and_has_no_truth_value(kube):
    kube.apply(network_policy("web", "web", egress=[{"to": [peer("db")]}]))
    verdict = kube.can_connect("deployment/web", "service/db", 80)
    assert (verdict.outcome, verdict.policies) == ("partial", ("default/web",))
    with pytest.raises(ValueError, match="neither allowed nor denied: the Service can be reached only by its address"):
        bool(verdict)
    dns = {"protocol": "UDP", "destination_namespace": "kube-system"}
    assert not kube.can_connect("deployment/web", "service/kube-dns", 53, **dns)
    kube.apply(network_policy("dns", egress=[DNS_RULE]))
    assert kube.can_connect("deployment/web", "service/db", 80)
    assert kube.can_connect("deployment/web", "service/kube-dns", 53, **dns)


def test_selectors_in_one_peer_must_both_match(kube):
    def admitted():
        ask = {"namespace": "tools", "destination_namespace": "default"}
        return [name for name in ("scraper", "guest") if kube.can_connect(f"pod/{name}", "pod/db", 5432, **ask)]

    kube.apply(network_policy("db", "db", ingress=[{"from": [TOOLS | peer("scraper")]}]))
    assert admitted() == ["scraper"]
    kube.apply(network_policy("db", "db", ingress=[{"from": [TOOLS, peer("scraper")]}]))
    assert admitted() == ["scraper", "guest"]


def test_a_block_covers_one_address_family_without_its_exceptions(kube):
    blocks = [{"cidr": "2001:db8::/32", "except": ["2001:db8:1::/48"]}, {"cidr": "203.0.113.0/24"}]
    rule = {"to": [{"ipBlock": block} for block in blocks], "ports": [{"port": 8443}]}
    kube.apply(network_policy("db", "db", egress=[rule, DNS_RULE]))
    addresses = ("2001:db8::1", "2001:db8:1::1", "2001:db9::1", "203.0.113.1", "198.51.100.1")
    assert [address for address in addresses if kube.can_connect("pod/db", address, 8443)] == [
        "2001:db8::1",
        "203.0.113.1",
    ]
    assert kube.can_connect("pod/db", "service/billing", 443)  # its endpoint is 203.0.113.9:8443


def test_a_pod_reaches_itself_and_a_node_reaches_its_own_pods(kube):
    kube.apply(network_policy("closed", ingress=[{"from": [peer("nothing")]}]))
    assert kube.can_connect("pod/db", "pod/db", 1)
    assert kube.can_connect("deployment/web", "deployment/web", 1).outcome == "partial"
    assert kube.can_connect("pod/agent", "pod/db", 1)
    assert not kube.can_connect("pod/agent", "pod/db-next", 1)
    assert kube.can_connect("pod/db-next", "pod/agent", 1)


def test_the_api_server_is_no_pod_and_may_have_any_of_its_usual_ports(kube):
    [own_port] = kube.get("endpointslice/kubernetes")["ports"]
    rules = [{"ports": [{"port": port}]} for port in (443, 6443, own_port["port"], 22)] + [
        {"to": [{"namespaceSelector": {}}]}
    ]
    outcomes = []
    for rule in rules:
        kube.apply(network_policy("db", "db", egress=[rule]))
        outcomes.append(kube.can_connect("pod/db", "service/kubernetes", 443).outcome)
    assert outcomes == ["partial", "partial", "allowed", "denied", "denied"]


@pytest.mark.parametrize(
    ("arguments", "error", "message"),
    [
        (("pod/bd", "pod/db", 80), LookupError, "pod/bd does not exist in the namespace default"),
        (("pod/db", "10.0.0.300", 80), LookupError, "does not exist"),
        (("pod/db", "service/db", 5432), LookupError, "service/db has no port 5432/TCP; it has 80/TCP"),
        (("serviceaccount/default", "pod/db", 80), LookupError, "has no pod with an IP address"),
        (("service/db", "pod/db", 80), ValueError, "is a Service, which opens no connection"),
        (("pod/db", "pod/db", 0), ValueError, "between 1 and 65535"),
    ],
)
def test_a_mistake_is_no_denial(kube, arguments, error, message):
    with pytest.raises(error, match=message):
        kube.can_connect(*arguments)
