"""The author of a field whose feature is missing gets one warning, and nobody else does."""

from __future__ import annotations

import json
from urllib.request import Request, urlopen

import pytest

from apiserver import LocalCluster
from apiserver.objects.meta import Object
from tests.helpers.builders import container, deployment, pod

PODS = "/api/v1/namespaces/default/pods"
DEPLOYMENTS = "/apis/apps/v1/namespaces/default/deployments"
DRIVERS = "/apis/storage.k8s.io/v1/csidrivers"
RELABELING = {"securityContext": {"seLinuxChangePolicy": "Recursive"}}


@pytest.fixture(scope="module")
def running():
    with LocalCluster(nodes=1) as kube:
        yield kube


def write(kube: LocalCluster, path: str, obj: Object, method: str = "POST") -> list[str]:
    """Returns the warnings about missing features."""
    media_type = "application/merge-patch+json" if method == "PATCH" else "application/json"
    request = Request(kube.url + path, json.dumps(obj).encode(), {"Content-Type": media_type}, method=method)
    with urlopen(request) as response:
        headers = response.headers.get_all("Warning", [])
    return [header.removeprefix("299 - ").strip('"') for header in headers if "this cluster" in header]


def mounting(mode: str) -> Object:
    mount = {"name": "data", "mountPath": "/data", "readOnly": True, "recursiveReadOnly": mode}
    return pod(containers=[container(volumeMounts=[mount])], volumes=[{"name": "data", "emptyDir": {}}])


def trusting(signer: str) -> Object:
    source = {"clusterTrustBundle": {"signerName": signer, "labelSelector": {}, "path": "ca.pem"}}
    return pod(volumes=[{"name": "trust", "projected": {"sources": [source]}}])


def driver(**spec: object) -> Object:
    return {"metadata": {"name": "example.com"}, "spec": spec}


SERVING_SIGNER = "kubernetes.io/kube-apiserver-serving"
TOKENS = {"tokenRequests": [{"audience": "vault"}]}
CASES = [
    (PODS, pod(), ""),
    (PODS, pod(securityContext={"supplementalGroupsPolicy": "Merge"}), ""),
    (PODS, pod(securityContext={"supplementalGroupsPolicy": "Strict"}), "spec.securityContext.supplementalGroupsPolicy"),
    (PODS, mounting("Disabled"), ""),
    (PODS, mounting("Enabled"), "spec.containers[0].volumeMounts[0].recursiveReadOnly"),
    (PODS, mounting("IfPossible"), "spec.containers[0].volumeMounts[0].recursiveReadOnly"),
    (PODS, trusting("example.com/pods"), ""),
    (PODS, trusting(SERVING_SIGNER), "spec.volumes[0].projected.sources[0].clusterTrustBundle.signerName"),
    (DRIVERS, driver(), ""),  # The server sets seLinuxMount to false.
    (DRIVERS, driver(seLinuxMount=True), "spec.seLinuxMount"),
    (DRIVERS, driver(nodeAllocatableUpdatePeriodSeconds=60), "spec.nodeAllocatableUpdatePeriodSeconds"),
    (DRIVERS, driver(**TOKENS, serviceAccountTokenInSecrets=False), ""),
    (DRIVERS, driver(**TOKENS, serviceAccountTokenInSecrets=True), "spec.serviceAccountTokenInSecrets"),
]  # fmt: skip


def test_only_values_without_their_effect_get_a_warning(kube: LocalCluster):
    for path, obj, field in CASES:
        warnings = write(kube, f"{path}?dryRun=All", obj)
        assert [warning.partition(":")[0] for warning in warnings] == ([field] if field else []), obj


def test_only_the_write_that_sets_the_field_gets_the_warning(kube: LocalCluster):
    assert write(kube, DEPLOYMENTS, deployment("web")) == []
    assert write(kube, f"{DEPLOYMENTS}/web", {"spec": {"template": {"spec": RELABELING}}}, "PATCH") == [
        "spec.template.spec.securityContext.seLinuxChangePolicy: this cluster lacks a part of the feature "
        "SELinuxChangePolicy: SELinux labels of volumes"
    ]
    assert write(kube, f"{DEPLOYMENTS}/web", {"spec": {"replicas": 2}}, "PATCH") == []
    assert write(kube, f"{PODS}?fieldManager=kube-controller-manager", pod(**RELABELING)) == []
