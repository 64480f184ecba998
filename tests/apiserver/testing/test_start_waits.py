"""The start of a cluster skips the waits of its objects, and neither it nor `install` waits for work that is due later."""

from __future__ import annotations

import json
import re
import time
from datetime import datetime

import pytest

from apiserver import LocalCluster
from apiserver.client import Object
from kvcluster.virtual_time.virtual_clock import VirtualClock
from tests.helpers.builders import container, deployment, job, pod

ROUNDING_S = 0.001
WEBHOOK = {
    "apiVersion": "admissionregistration.k8s.io/v1",
    "kind": "ValidatingWebhookConfiguration",
    "metadata": {"name": "operator"},
}


@pytest.fixture
def long_settling(monkeypatch: pytest.MonkeyPatch) -> None:
    """Makes the waits of a start longer than a test may take, so that a test ends only if the start skips them."""
    monkeypatch.setattr("apiserver.testing.local_backend.cluster_time.SETTLE_S", 500.0)


def build_slow_job(name: str) -> Object:
    spec = {"restartPolicy": "Never", "containers": [{**container(), "command": ["sleep", "400"]}]}
    return job(name, template={"spec": spec})


def check_is_in_the_present(kube: LocalCluster) -> None:
    """Checks that the cluster's clock shows the real time, and that no object has a later timestamp."""
    before_s, now_s, after_s = time.time(), kube.now_s(), time.time()
    assert before_s - ROUNDING_S <= now_s <= after_s + ROUNDING_S

    objects = [kube.list(kind) for kind in ("jobs", "pods", "events", "leases")]
    timestamps = re.findall(r'"(\d{4}-\d\d-\d\dT[\d:.]+Z)"', json.dumps([objects, kube.list("nodes")]))
    assert max(datetime.fromisoformat(each).timestamp() for each in timestamps) <= time.time() + ROUNDING_S


def test_a_start_does_not_wait_for_work_that_is_due_after_its_limit(long_settling):
    with LocalCluster(apply=deployment(minReadySeconds=7200, progressDeadlineSeconds=9000)) as kube:
        status = kube.get("deployment/web")["status"]
        assert status["readyReplicas"] == 1 and "availableReplicas" not in status


def test_a_start_skips_its_waits_and_ends_in_the_present(long_settling):
    with LocalCluster(apply=build_slow_job("migrate")) as kube:
        for _ in ("after the start", "after a reset"):
            assert kube.get("job/migrate")["status"]["succeeded"] == 1
            check_is_in_the_present(kube)
            kube.reset()


def test_the_wait_before_the_webhooks_of_install_is_skipped_too(long_settling):
    with LocalCluster(install=[build_slow_job("hook"), WEBHOOK], apply=build_slow_job("migrate")) as kube:
        assert [each["status"]["succeeded"] for each in kube.list("jobs")] == [1, 1]
        check_is_in_the_present(kube)


def test_install_does_not_wait_for_the_retries_of_a_mount(long_settling):
    mounting = {**container(), "volumeMounts": [{"name": "tls", "mountPath": "/tls"}]}
    operator = pod(containers=[mounting], volumes=[{"name": "tls", "secret": {"secretName": "issued-later"}}])
    with LocalCluster() as kube:
        kube.install([operator, WEBHOOK])
        assert "FailedMount" in [event["reason"] for event in kube.list("events")]


def test_after_the_start_the_clock_skips_nothing(long_settling):
    with LocalCluster(apply=deployment()) as kube:
        kube.apply(build_slow_job("later"))
        with pytest.raises(TimeoutError):
            kube.settle(timeout_s=0.05)
        check_is_in_the_present(kube)


def test_a_start_passes_no_state_that_waits_for_the_observer():
    with LocalCluster(apply=pod(), delays="observed", observer_timeout_s=3600) as kube:
        assert kube.get("pod/p")["status"]["phase"] == "Pending"


def test_a_clock_that_the_user_has_passed_is_not_set_back():
    start_s = datetime.fromisoformat("2030-01-01T00:00:00Z").timestamp()
    with LocalCluster(apply=pod(), time=VirtualClock("real", start_s=start_s)) as kube:
        assert kube.get("namespace/default")["metadata"]["creationTimestamp"] >= "2030"
