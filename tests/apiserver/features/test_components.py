"""What feature gates change outside of validation: in controllers, nodes and admission."""

from __future__ import annotations

from urllib.request import urlopen

import pytest

from apiserver import LocalCluster
from apiserver.features import KubernetesVersion
from tests.apiserver.features.test_settings import api_with
from tests.helpers import builders
from tests.helpers.repetitions import integration_after_rows


@pytest.mark.integration
def test_clusters_of_one_process_report_the_status_fields_of_their_own_gates():
    gates = {"DeploymentReplicaSetTerminatingReplicas": True}
    found = []
    with (
        LocalCluster(version="1.34") as old,
        LocalCluster(version="1.34", feature_gates=gates) as gated,
        LocalCluster() as new,
    ):
        for cluster in (old, gated, new):
            cluster.apply([builders.deployment()])
            status = cluster.wait("deployment/web", "Available")["status"]
            found.append(("terminatingReplicas" in status, "declaredFeatures" in cluster.get("node/node-0")["status"]))
    assert found == [(False, False), (True, False), (True, True)]


@pytest.mark.parametrize(("version", "keeps_start_time"), integration_after_rows(1, [("1.35", True), ("1.36", False)]))
def test_a_running_job_can_be_suspended_and_resumed(version: KubernetesVersion, keeps_start_time: bool):
    with LocalCluster(version=version, nodes=0, time="manual") as cluster:
        cluster.apply([builders.job(suspend=False)])
        started = cluster.wait("job/work", lambda job: "startTime" in job["status"])["status"]["startTime"]
        cluster.apply([builders.job(suspend=True)])
        assert ("startTime" in cluster.wait("job/work", "Suspended")["status"]) is keeps_start_time
        cluster.advance(5)
        cluster.apply([builders.job(suspend=False)])
        cluster.wait("job/work", lambda job: job["status"].get("startTime", "") > started)


@pytest.mark.parametrize(("version", "code"), [("1.36", 500), ("1.37", 201)])
async def test_webhooks_are_called_for_reviews_until_a_gate_excludes_them(version: KubernetesVersion, code: int):
    unreachable = {
        "name": "reviews.example.com",
        "sideEffects": "None",
        "admissionReviewVersions": ["v1"],
        "clientConfig": {"url": "https://127.0.0.1:1"},
        "rules": [
            {"apiGroups": ["authentication.k8s.io"], "apiVersions": ["*"], "resources": ["*"], "operations": ["*"]}
        ],
    }
    async with api_with(version=version) as api:
        reviews = "/apis/authentication.k8s.io/v1/selfsubjectreviews"
        await api.must("POST", reviews, {})
        configuration = {"metadata": {"name": "reviews"}, "webhooks": [unreachable]}
        await api.must("POST", "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations", configuration)
        assert (await api.call("POST", reviews, {})).code == code


def test_a_metric_shows_the_gates_of_a_running_server():
    gates = {"DeploymentReplicaSetTerminatingReplicas": True, "MaxUnavailableStatefulSet": False}
    cluster = LocalCluster(version="1.34", feature_gates=gates, nodes=0, controllers=None, scheduler=None)
    with cluster, urlopen(f"{cluster.url}/metrics") as response:
        metrics = response.read().decode()
    for name, is_enabled in gates.items():
        assert f'kubernetes_feature_enabled{{name="{name}",stage="ALPHA"}} {is_enabled:d}' in metrics
