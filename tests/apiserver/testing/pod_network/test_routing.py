"""`can_connect` and the client of a simulated pod agree on where a connection goes."""

import pytest

from apiserver import LocalCluster
from tests.helpers.builders import container, network_policy, pod, service

HTTP = {"port": 80, "targetPort": 8080}
ONLY_TO_API = network_policy("out", "web", egress=[{"to": [{"podSelector": {"matchLabels": {"app": "api"}}}]}])
NOT_TO_API = network_policy("in", "api", ingress=[])


@pytest.fixture
def kube():
    with LocalCluster(nodes=2, time="manual") as cluster:
        yield cluster


def start(kube, **spec) -> dict:
    """Starts the pod api on node-0 and the pod web on node-1, and returns the Service of api."""
    ports = [{"containerPort": 8080, "hostPort": 8088}]
    kube.apply(pod("api", containers=[container(ports=ports)], metadata={"labels": {"app": "api"}}, nodeName="node-0"))
    kube.apply(pod("web", metadata={"labels": {"app": "web"}}, nodeName="node-1"))
    kube.apply(service("api", HTTP, selector={"app": "api"}, **spec))
    kube.advance(5)
    return kube.get("service/api")


def nc_succeeds(kube, name: str, host: str, port: int, node: str = "node-1") -> bool:
    client = container(command=["nc", "-z", "-w", "2", host, str(port)])
    kube.apply(
        pod(name, containers=[client], metadata={"labels": {"app": "web"}}, restartPolicy="Never", nodeName=node)
    )
    kube.advance(10)
    return kube.get(f"pod/{name}")["status"]["phase"] == "Succeeded"


@pytest.mark.parametrize(("policy", "is_allowed"), [(ONLY_TO_API, True), (NOT_TO_API, False)])
def test_policies_see_the_pod_behind_every_entrance(kube, policy, is_allowed):
    api = start(kube, type="LoadBalancer")
    kube.apply(policy)
    node = kube.get("pod/api")["status"]["hostIP"]
    entrances = {
        "cluster-ip": (api["spec"]["clusterIP"], 80),
        "load-balancer": (api["status"]["loadBalancer"]["ingress"][0]["ip"], 80),
        "node-port": (node, api["spec"]["ports"][0]["nodePort"]),
        "host-port": (node, 8088),
    }
    for name, (address, port) in entrances.items():
        assert bool(kube.can_connect("pod/web", address, port)) == is_allowed, name
        assert nc_succeeds(kube, name, address, port) == is_allowed, name


def test_a_local_service_drops_the_clients_of_other_nodes(kube):
    start(kube, internalTrafficPolicy="Local")
    verdict = kube.can_connect("pod/web", "service/api", 80)
    assert not verdict and "internalTrafficPolicy" in verdict.reason
    assert kube.can_connect("pod/api", "service/api", 80)
    assert not nc_succeeds(kube, "far", "api", 80)
    assert nc_succeeds(kube, "near", "api", 80, node="node-0")


def test_a_load_balancer_admits_only_its_source_ranges(kube):
    start(kube, type="LoadBalancer", loadBalancerSourceRanges=["203.0.113.0/24"])
    assert kube.can_connect("203.0.113.7", "service/api", 80)
    assert "loadBalancerSourceRanges" in kube.can_connect("198.51.100.7", "service/api", 80).reason
    assert kube.can_connect("pod/web", "service/api", 80)  # at the cluster IP


def test_the_service_of_another_proxy_leads_nowhere(kube):
    start(kube)
    kube.patch("service/api", {"metadata": {"labels": {"service.kubernetes.io/service-proxy-name": "other"}}})
    assert not nc_succeeds(kube, "client", "api", 80)
    with pytest.raises(LookupError, match="another proxy"):
        kube.can_connect("pod/web", "service/api", 80)


def test_without_any_policy_a_client_notices_an_unused_address_and_a_failed_node(kube):
    start(kube)
    assert nc_succeeds(kube, "before", "api", 80)
    assert nc_succeeds(kube, "outside", "10.200.0.5", 80)
    assert not nc_succeeds(kube, "unused", "10.128.0.250", 80)
    kube.node("node-0").fail()
    assert not nc_succeeds(kube, "after", "api", 80)


def test_an_external_ip_without_endpoints_refuses_only_the_ports_of_its_service(kube):
    kube.apply(service("idle", HTTP, externalIPs=["198.51.100.7"]))
    assert not nc_succeeds(kube, "own", "198.51.100.7", 80)
    assert nc_succeeds(kube, "other", "198.51.100.7", 5432)
