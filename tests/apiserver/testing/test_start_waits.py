"""The start of a cluster waits only for work that it can see done."""

from __future__ import annotations

from apiserver import LocalCluster
from tests.helpers.builders import deployment


def test_a_start_does_not_wait_for_work_that_is_due_after_its_limit(monkeypatch):
    monkeypatch.setattr(
        "apiserver.testing.local_backend.cluster_time.SETTLE_S", 3600.0
    )  # longer than the test may take
    with LocalCluster(apply=deployment(minReadySeconds=7200, progressDeadlineSeconds=9000)) as kube:
        status = kube.get("deployment/web")["status"]
        assert status["readyReplicas"] == 1 and "availableReplicas" not in status
