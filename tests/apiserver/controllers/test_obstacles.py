"""Obstacles that a user meets in Kubernetes 1.34.3, and so in a fake cluster with a manual clock."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from apiserver import ApiServerConfig, LocalCluster
from tests.helpers import builders


@pytest.fixture(scope="module")
def cluster() -> Iterator[LocalCluster]:
    server = ApiServerConfig(service_networks=("10.96.0.0/16", "fd00:96::/112"))
    with LocalCluster(version="1.34", nodes=1, time="manual", server=server) as kube:
        yield kube


@pytest.fixture
def kube(cluster: LocalCluster) -> LocalCluster:
    cluster.reset()
    return cluster


def create(
    kube: LocalCluster, kind: str, name: str, labels: dict | None = None, api_version: str = "v1", **fields
) -> None:
    kube.create({"apiVersion": api_version, "kind": kind, "metadata": {"name": name, "labels": labels or {}}, **fields})


def web_slices(kube: LocalCluster) -> list[dict]:
    kube.settle()
    return kube.list("endpointslices", label_selector="kubernetes.io/service-name=web")


def pod_spec(*names: str) -> dict:
    return {"containers": [{"name": name, "image": "i", "resources": {"requests": {"cpu": "100m"}}} for name in names]}


@pytest.mark.parametrize("strategy", ["RollingUpdate", pytest.param("OnDelete", marks=pytest.mark.integration)])
def test_an_adopted_pod_without_its_volume_blocks_a_stateful_set(kube, strategy: str):
    labels = {"app": "web"}
    create(kube, "Pod", "web-0", labels, spec=pod_spec("c"))
    create(kube, "Pod", "web-7", labels, spec=pod_spec("c"))  # a surplus pod, which blocks nothing
    kube.wait("pods", "Ready", label_selector="app=web", count=2)
    spec = {
        "replicas": 2 if strategy == "RollingUpdate" else 1,
        "updateStrategy": {"type": strategy},
        "selector": {"matchLabels": labels},
        "template": {"metadata": {"labels": labels}, "spec": pod_spec("c")},
        "volumeClaimTemplates": [{"metadata": {"name": "wal"}, "spec": builders.pvc("wal")["spec"]}],
    }
    create(kube, "StatefulSet", "web", api_version="apps/v1", spec=spec)
    began_s = kube.now_s()
    kube.settle()
    assert kube.now_s() - began_s < 5, "the endless retries must not move the clock on"
    assert "FailedUpdate" in [event["reason"] for event in kube.events("statefulset/web")]
    assert [pod["metadata"]["name"] for pod in kube.list("pods")] == ["web-0", "web-7"]
    assert [pvc["metadata"]["name"] for pvc in kube.list("pvc")] == ["wal-web-0"]
    why = kube.why("statefulset/web")
    assert 'pod/web-0 lacks the volume of the claim template "wal"' in why and "delete that pod" in why
    kube.delete("pod/web-0")
    kube.advance(5)
    kube.wait("pods", "Ready", label_selector="app=web", count=spec["replicas"])
    assert "lacks" not in kube.why("statefulset/web")


def test_a_repeated_port_name_keeps_endpoints_from_being_mirrored(kube):
    create(kube, "Service", "web", spec={"ports": [{"port": 80}]})
    subsets = [{"addresses": [{"ip": "10.2.0.1"}], "ports": [{"port": port}]} for port in (8080, 8081)]
    create(kube, "Endpoints", "web", subsets=subsets)
    assert not web_slices(kube)
    assert "endpoints/web has two unnamed ports for the same addresses" in kube.why("service/web")
    subsets[1]["addresses"] = [{"ip": "10.2.0.2"}]
    kube.patch("endpoints/web", {"subsets": subsets}, patch_type="merge")
    assert len(web_slices(kube)) == 2 and "mirrored" not in kube.why("service/web")
    kube.patch("endpoints/web", {"metadata": {"labels": {"endpointslice.kubernetes.io/skip-mirror": "true"}}})
    assert not web_slices(kube)
    assert "has the label endpointslice.kubernetes.io/skip-mirror" in kube.why("service/web")


def test_a_dual_stack_service_has_slices_of_both_families(kube):
    create(kube, "Node", "other")
    create(kube, "Pod", "p", {"app": "web"}, spec={"nodeName": "other", **pod_spec("c")})
    kube.set_status("pod/p", {"podIP": "10.1.0.1", "podIPs": [{"ip": "10.1.0.1"}, {"ip": "fd00::1"}]})
    spec = {"selector": {"app": "web"}, "ports": [{"port": 80}], "ipFamilyPolicy": "RequireDualStack"}
    create(kube, "Service", "web", spec=spec)
    addresses = {found["addressType"]: found["endpoints"][0]["addresses"] for found in web_slices(kube)}
    assert addresses == {"IPv4": ["10.1.0.1"], "IPv6": ["fd00::1"]}
    kube.patch("service/web", {"spec": {"ipFamilyPolicy": "SingleStack"}})
    assert [found["addressType"] for found in web_slices(kube)] == ["IPv4"]


@pytest.mark.parametrize(
    ("container", "reason"), [("proxy", "ValidMetricFound"), ("typo", "FailedGetContainerResourceMetric")]
)
def test_an_autoscaler_uses_the_pods_that_have_the_container(kube, container: str, reason: str):
    labels = {"app": "web"}
    create(kube, "Pod", "old", labels, spec=pod_spec("main"))
    template = {"metadata": {"labels": labels}, "spec": pod_spec("main", "proxy")}
    create(
        kube,
        "Deployment",
        "web",
        api_version="apps/v1",
        spec={"selector": {"matchLabels": labels}, "template": template},
    )
    kube.wait("deployment/web", "Available")
    metric = {"name": "memory", "container": container, "target": {"type": "AverageValue", "averageValue": "1Gi"}}
    spec = {
        "scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"},
        "maxReplicas": 3,
        "metrics": [{"type": "ContainerResource", "containerResource": metric}],
    }
    create(kube, "HorizontalPodAutoscaler", "web", api_version="autoscaling/v2", spec=spec)
    kube.advance(50)
    reasons = {condition["type"]: condition["reason"] for condition in kube.get("hpa/web")["status"]["conditions"]}
    assert reasons["ScalingActive"] == reason


def test_a_generated_resource_claim_blocks_the_deletion_of_its_pod_until_1_35(kube):
    devices = {"requests": [{"name": "gpu", "exactly": {"deviceClassName": "gpu"}}]}
    create(kube, "ResourceClaimTemplate", "gpu", api_version="resource.k8s.io/v1", spec={"spec": {"devices": devices}})
    create(
        kube,
        "Pod",
        "p",
        spec={"resourceClaims": [{"name": "gpu", "resourceClaimTemplateName": "gpu"}], **pod_spec("c")},
    )
    kube.settle()
    (claim,) = kube.list("resourceclaims")
    assert claim["metadata"]["ownerReferences"][0]["blockOwnerDeletion"]
