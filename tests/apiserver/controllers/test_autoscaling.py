"""HorizontalPodAutoscalers (HPA) in a fake cluster with a virtual clock."""

from __future__ import annotations

import json
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Thread

import pytest

from apiserver import LocalCluster
from tests.helpers.waiting import WAIT_S

WEB = """
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 2
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec: {containers: [{name: web, image: nginx, resources: {requests: {cpu: 100m}}}]}
"""
CPU = {"type": "Resource", "resource": {"name": "cpu", "target": {"type": "Utilization", "averageUtilization": 50}}}


@pytest.fixture(scope="module")
def cluster() -> Iterator[LocalCluster]:
    with LocalCluster(nodes=1, time="manual") as kube:
        yield kube


@pytest.fixture
def kube(cluster: LocalCluster) -> LocalCluster:
    """A cluster with the Deployment web, which has two pods."""
    cluster.reset()
    cluster.apply(WEB)
    cluster.wait("deployment/web", "Available")
    cluster.advance(minutes=6)  # the CPU that pods use while they start does not count
    return cluster


def _scale(kube: LocalCluster, *metrics: dict, name: str = "web", **spec) -> None:
    target = {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"}
    kube.apply({
        "apiVersion": "autoscaling/v2", "kind": "HorizontalPodAutoscaler", "metadata": {"name": name},
        "spec": {"scaleTargetRef": target, "minReplicas": 1, "maxReplicas": 10, "metrics": list(metrics), **spec},
    })  # fmt: skip


def _replicas(kube: LocalCluster) -> int:
    return kube.get("deployment/web")["spec"]["replicas"]


def _conditions(kube: LocalCluster) -> dict[str, tuple[str, str]]:
    status = kube.get("hpa/web")["status"]
    return {each["type"]: (each["status"], each["reason"]) for each in status["conditions"]}


def _events(kube: LocalCluster) -> dict[str, str]:
    kube.settle()
    found = kube.list("events")
    return {each["reason"]: each["message"] for each in found if each["involvedObject"]["name"] == "web"}


@pytest.mark.integration
def test_replicas_follow_the_cpu_usage_up_and_down(kube):
    with kube.pods("app=web").use(cpu="300m", together=True):
        _scale(kube, CPU)
        kube.advance(seconds=10)
        assert _conditions(kube)["AbleToScale"] == ("True", "SucceededRescale")  # since 1.37, it does not wait
        kube.advance(seconds=35)
        assert _replicas(kube) == 6
        status = kube.get("hpa/web")["status"]
        assert (status["desiredReplicas"], status["observedGeneration"]) == (6, 1)
        assert _conditions(kube) == {
            "AbleToScale": ("True", "ReadyForNewScale"),
            "ScalingActive": ("True", "ValidMetricFound"),
            "ScalingLimited": ("False", "DesiredWithinRange"),
            "ScaledToZero": ("False", "NotScaledToZero"),
        }
    assert _events(kube)["SuccessfulRescale"].startswith("New size: ")
    with kube.pods("app=web").use(cpu="1m"):
        kube.advance(minutes=4)
        assert _replicas(kube) == 6  # scales down only after five minutes of lower usage
        kube.advance(minutes=2)
        assert _replicas(kube) == 1
    assert _events(kube)["SuccessfulRescale"] == "New size: 1; reason: All metrics below target"


class Jobs(BaseHTTPRequestHandler):
    """An adapter for one external metric."""

    waiting = 0

    def do_GET(self) -> None:
        metric = {"metricName": "jobs", "value": str(self.waiting), "timestamp": "2026-01-01T00:00:00Z"}
        self.send_response(200)
        self.end_headers()
        self.wfile.write(json.dumps({"kind": "ExternalMetricValueList", "items": [metric]}).encode())

    def log_message(self, format: str, *args: object) -> None:
        pass


@pytest.fixture
def jobs(kube: LocalCluster) -> Iterator[type[Jobs]]:
    with ThreadingHTTPServer(("127.0.0.1", 0), Jobs) as server:
        Thread(target=server.serve_forever, daemon=True).start()
        kube.route_service("default/metrics", f"http://127.0.0.1:{server.server_port}")
        group = "external.metrics.k8s.io"
        kube.apply({
            "apiVersion": "apiregistration.k8s.io/v1", "kind": "APIService", "metadata": {"name": f"v1beta1.{group}"},
            "spec": {
                "group": group, "version": "v1beta1", "service": {"namespace": "default", "name": "metrics"},
                "insecureSkipTLSVerify": True, "groupPriorityMinimum": 100, "versionPriority": 100,
            },
        })  # fmt: skip
        kube.wait(f"apiservice/v1beta1.{group}", "Available")
        yield Jobs
        server.shutdown()


@pytest.mark.integration
def test_an_external_metric_scales_to_zero_and_back(kube, jobs):
    target = {"type": "AverageValue", "averageValue": "30"}
    metric = {"type": "External", "external": {"metric": {"name": "jobs"}, "target": target}}
    jobs.waiting = 0
    _scale(kube, metric, minReplicas=0)
    kube.advance(seconds=15)
    kube.wait("hpa/web", "ScalingActive")  # virtual time does not wait for the metrics server's responses
    kube.advance(minutes=6)
    kube.wait("hpa/web", "ScaledToZero")
    assert _replicas(kube) == 0
    jobs.waiting = 100
    kube.advance(seconds=30)
    kube.wait("hpa/web", "ScaledToZero=False")
    assert _replicas(kube) == 4
    kube.apply(WEB.replace("replicas: 2", "replicas: 0"))  # a workload that a user scaled to zero stays at zero
    kube.advance(minutes=1)
    kube.wait("hpa/web", "ScalingActive=False")
    assert _conditions(kube)["ScalingActive"] == ("False", "ScalingDisabled")
    assert _replicas(kube) == 0


def test_a_metric_that_cannot_be_read_does_not_scale(kube):
    target = {"type": "AverageValue", "averageValue": "5"}
    _scale(kube, {"type": "Pods", "pods": {"metric": {"name": "visitors"}, "target": target}})
    kube.advance(seconds=15)
    assert _conditions(kube)["ScalingActive"] == ("False", "FailedGetPodsMetric")
    error = "no custom metrics API (custom.metrics.k8s.io) registered"
    assert _events(kube)["FailedGetPodsMetric"].endswith(error)
    assert _replicas(kube) == 2


def test_memory_is_shown_in_binary_units(kube):
    target = {"type": "AverageValue", "averageValue": "100M"}
    with kube.pods("app=web").use(memory="50Mi"):
        _scale(kube, {"type": "Resource", "resource": {"name": "memory", "target": target}})
        kube.advance(seconds=15)
    (metric,) = kube.get("hpa/web")["status"]["currentMetrics"]
    assert metric["resource"]["current"] == {"averageValue": "50Mi"}


def test_a_missing_target_is_reported(kube):
    _scale(kube, CPU, scaleTargetRef={"apiVersion": "apps/v1", "kind": "Deployment", "name": "gone"})
    kube.advance(seconds=15)
    assert _conditions(kube) == {"AbleToScale": ("False", "FailedGetScale")}
    assert _events(kube)["FailedGetScale"] == 'deployments.apps "gone" not found'


def test_two_hpas_of_the_same_pods_do_not_scale(kube):
    with kube.pods("app=web").use(cpu="100m"):
        _scale(kube, CPU, name="other", minReplicas=2, maxReplicas=2)
        kube.advance(seconds=15)
        _scale(kube, CPU)
        kube.advance(seconds=15)
    assert _conditions(kube)["ScalingActive"] == ("False", "AmbiguousSelector")
    message = "pods by selector app=web are controlled by more than one HPA (e.g. [default/other default/web])"
    assert _events(kube)["AmbiguousSelector"] == _events(kube)["FailedComputeMetricsReplicas"] == message
    assert _replicas(kube) == 2


def test_a_missing_api_for_external_metrics_is_reported_in_upstreams_words(kube):
    _scale(
        kube, {"type": "External", "external": {"metric": {"name": "queue"}, "target": {"type": "Value", "value": "1"}}}
    )
    kube.advance(seconds=15)
    error = (
        "unable to get external metric default/queue/nil: unable to fetch metrics from external metrics API: "
        "the server could not find the requested resource (get queue.external.metrics.k8s.io)"
    )
    assert _events(kube)["FailedGetExternalMetric"] == error
    assert _events(kube)["FailedComputeMetricsReplicas"].endswith(
        f"value: failed to get external metric queue: {error}"
    )


def test_a_custom_kind_is_scaled_also_in_a_new_version(kube):
    schema = {"type": "object", "x-kubernetes-preserve-unknown-fields": True}
    scale = {"specReplicasPath": ".spec.replicas", "statusReplicasPath": ".status.replicas"}
    version = {"schema": {"openAPIV3Schema": schema}, "subresources": {"scale": scale}}
    for served in ("v1", "v2"):
        versions = [
            {**version, "name": name, "served": name == served, "storage": name == "v1"} for name in ("v1", "v2")
        ]
        kube.apply({
            "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
            "metadata": {"name": "shops.example.com"},
            "spec": {"group": "example.com", "scope": "Namespaced", "names": {"kind": "Shop", "plural": "shops"},
                     "versions": versions},
        })  # fmt: skip
        target = {"apiVersion": f"example.com/{served}", "kind": "Shop", "metadata": {"name": "one"}}
        kube.apply({**target, "spec": {"replicas": 2}})
        _scale(kube, CPU, scaleTargetRef={"apiVersion": "example.com/v1", "kind": "Shop", "name": "one"})
        kube.advance(seconds=31)
        assert _conditions(kube)["AbleToScale"][0] == "True"


@pytest.mark.integration
@pytest.mark.parametrize("version", ["1.37", "1.34"])
def test_an_automatic_clock_skips_to_the_decisions_and_then_rests(version: str):
    target = {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"}
    spec = {"scaleTargetRef": target, "maxReplicas": 3, "metrics": [CPU]}
    autoscaler = {"apiVersion": "autoscaling/v2", "kind": "HorizontalPodAutoscaler", "metadata": {"name": "web"}}
    with LocalCluster(nodes=1, time="auto", version=version) as kube:
        kube.apply([WEB, {**autoscaler, "spec": spec}])
        kube.wait("deployment/web", lambda web: web["spec"]["replicas"] == 1)
        kube.settle()
        with kube.pods("app=web").use(cpu="1"):
            before_s = kube.now_s()
            kube.wait("deployment/web", lambda web: web["spec"]["replicas"] == 3, timeout_s=WAIT_S)
            kube.settle()
            assert kube.now_s() - before_s < 900 + WAIT_S  # pods are initializing for five minutes
