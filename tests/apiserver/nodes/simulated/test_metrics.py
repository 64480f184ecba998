"""The resource usage of simulated nodes and pods, which `kubectl top` shows (metrics.k8s.io)."""

from __future__ import annotations

import subprocess

import pytest

from apiserver import LocalCluster
from tests.helpers.builders import deployment, node, pod, requesting
from tests.helpers.processes import kubectl_command
from tests.helpers.waiting import WAIT_S

PODS = """
apiVersion: v1
kind: Pod
metadata: {name: web, labels: {app: web}, annotations: {nodes.kvcluster/cpu-usage: 250m}}
spec: {containers: [{name: web, image: i, resources: {requests: {cpu: 10m, memory: 64Mi}}}]}
---
apiVersion: v1
kind: Pod
metadata: {name: db}
spec: {containers: [{name: db, image: i, resources: {requests: {cpu: 50m}}}]}
"""


@pytest.fixture(scope="module")
def kubectl():
    """Runs kubectl and returns the rows of the table that it prints, without the header."""
    with LocalCluster(nodes=1) as kube:
        kube.apply(PODS)
        kube.wait("pod/web", "Ready")
        kube.wait("pod/db", "Ready")

        def run(*arguments: str) -> list[list[str]]:
            command = [*kubectl_command(kube.kubeconfig_path), *arguments]
            ran = subprocess.run(command, capture_output=True, text=True, timeout=WAIT_S)
            assert ran.returncode == 0, ran.stderr
            return [line.split() for line in ran.stdout.splitlines()[1:]]

        yield run


@pytest.mark.integration
def test_the_usage_of_a_pod_comes_from_an_annotation_or_is_a_tenth_of_its_requests(kubectl):
    assert kubectl("top", "pods") == [["db", "5m", "0Mi"], ["web", "250m", "6Mi"]]
    assert kubectl("top", "pods", "-l", "app=web", "--containers") == [["web", "web", "250m", "6Mi"]]
    assert kubectl("top", "pod", "db") == [["db", "5m", "0Mi"]]
    assert kubectl("top", "pods", "-A", "-l", "app=web") == [["default", "web", "250m", "6Mi"]]


def test_the_usage_of_a_node_is_the_sum_of_its_pods(kubectl):
    (row,) = kubectl("top", "nodes")
    assert (row[0], row[1], row[3]) == ("node-0", "255m", "6Mi")


@pytest.mark.integration
def test_both_versions_of_the_api_have_the_same_metrics(kubectl):
    names = "jsonpath={'\\n'}{range .items[*]}{.metadata.name} {.usage.memory}{'\\n'}{end}"
    new, old = (kubectl("get", f"nodes.{version}.metrics.k8s.io", "-o", names) for version in ("v1", "v1beta1"))
    assert new == old == [["node-0", "6553Ki"]]


@pytest.mark.kube(nodes=2, time="manual")
def test_only_working_nodes_and_their_pods_have_metrics(kube: LocalCluster):
    def measured() -> list[str]:
        return [item["metadata"]["name"] for kind in ("nodes", "pods") for item in kube.list(f"{kind}.metrics.k8s.io")]

    assert measured() == ["node-0", "node-1"]
    kube.apply([pod("web", nodeName="node-0"), node("no-kubelet")])
    kube.advance(1)
    assert measured() == ["node-0", "node-1", "web"]
    kube.node("node-0").fail()
    assert measured() == ["node-1"]
    assert kube.get("nodes.metrics.k8s.io/node-1")["usage"] == {"cpu": "0n", "memory": "0Ki"}
    assert kube.get("nodes.metrics.k8s.io/node-0") is None
    kube.node("node-0").recover()
    assert measured() == ["node-0", "node-1", "web"]


@pytest.mark.kube(time="manual")
def test_an_autoscaler_scales_an_idle_application_down(kube: LocalCluster):
    kube.apply(deployment("web", replicas=2, template_spec={"containers": requesting(cpu="500m", memory="100Mi")}))
    target = {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"}
    spec = {"scaleTargetRef": target, "maxReplicas": 4}  # The default target is 80% of the CPU request.
    kube.apply(
        {"apiVersion": "autoscaling/v2", "kind": "HorizontalPodAutoscaler", "metadata": {"name": "web"}, "spec": spec}
    )
    kube.advance(minutes=7)  # The scale-down stabilization window is five minutes.
    assert kube.get("deployment/web")["spec"]["replicas"] == 1
    (metrics,) = kube.list("pods.metrics.k8s.io")
    assert metrics["containers"][0]["usage"] == {"cpu": "50000000n", "memory": "10240Ki"}
