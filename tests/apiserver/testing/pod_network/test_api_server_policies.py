"""A policy that admits the API server only in some clusters is not called allowed."""

import pytest

from apiserver import LocalCluster
from tests.apiserver.diagnosis.test_verdicts import CRD
from tests.helpers.builders import network_policy, peer, pod, service

BOTH = [{"port": 443}, {"port": 6443}]
PRIVATE = ["10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16"]


def block(cidr: str, *exceptions: str) -> dict:
    return {"ipBlock": {"cidr": cidr, "except": list(exceptions)}}


@pytest.fixture
def kube():
    with LocalCluster(time="manual") as cluster:
        cluster.apply(pod("manager", metadata={"labels": {"app": "manager"}}))
        cluster.wait("pod/manager", "Ready")
        yield cluster


def test_a_rule_must_cover_every_ordinary_cluster_or_name_this_one(kube):
    published = kube.get("endpointslice/kubernetes")
    own = {
        "to": [block(f"{published['endpoints'][0]['addresses'][0]}/32")],
        "ports": [{"port": published["ports"][0]["port"]}],
    }
    for outcome, rules in [
        ("allowed", [{"ports": BOTH}]),
        ("allowed", [{"ports": BOTH[:1]}, {"ports": BOTH[1:]}]),
        ("allowed", [{"to": [block(cidr) for cidr in PRIVATE]}]),
        ("allowed", [{"to": [block("0.0.0.0/0", "198.51.100.0/24")], "ports": BOTH}]),
        ("allowed", [own]),
        ("allowed", [{"ports": own["ports"]}]),
        ("partial", [{"ports": BOTH[:1]}]),
        ("partial", [{"ports": [{"port": 1024, "endPort": 65535}]}]),
        ("partial", [{"to": [block("203.0.113.7/32")]}]),
        ("partial", [{"to": [block(PRIVATE[0])], "ports": BOTH}]),
        ("partial", [{"to": [block("0.0.0.0/0", "10.5.0.0/16")]}]),
        ("denied", [{"ports": [{"port": 5432}]}]),
        ("denied", [{"to": [peer("manager")]}]),
    ]:
        kube.apply(network_policy("out", egress=rules))
        assert kube.can_connect("pod/manager", "service/kubernetes", 443).outcome == outcome, rules


def test_why_warns_of_a_blocked_webhook(kube):
    kube.apply(service("manager", {"port": 443, "targetPort": 9443}, selector={"app": "manager"}))
    webhook = {
        "name": "check.example.com",
        "admissionReviewVersions": ["v1"],
        "sideEffects": "None",
        "clientConfig": {"service": {"name": "manager", "namespace": "default"}},
    }
    configuration = {"apiVersion": "admissionregistration.k8s.io/v1", "kind": "ValidatingWebhookConfiguration"}
    kube.apply({**configuration, "metadata": {"name": "check"}, "webhooks": [webhook]})
    kube.apply(network_policy("in", ingress=[{"ports": [{"port": 8443}]}]))
    assert "port 9443 of pod/manager, which serves the webhook check.example.com" in kube.why()
    kube.apply(network_policy("in", ingress=[{"ports": [{"port": 9443}]}]))
    assert "webhook" not in kube.why()


def test_why_warns_of_a_blocked_conversion_webhook(kube):
    kube.apply(service("manager", {"port": 443, "targetPort": 9443}, selector={"app": "manager"}))
    called = {"service": {"name": "manager", "namespace": "default"}}
    conversion = {"strategy": "Webhook", "webhook": {"clientConfig": called, "conversionReviewVersions": ["v1"]}}
    kube.apply({**CRD, "spec": {**CRD["spec"], "conversion": conversion}})
    kube.apply(network_policy("in", ingress=[]))
    assert f"which serves the webhook that converts {CRD['metadata']['name']}" in kube.why()
