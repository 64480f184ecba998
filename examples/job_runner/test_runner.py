"""Tests of code that uses the `kubernetes` client: what it does when containers, requests, watches or nodes fail."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor

import pytest
from kubernetes import client, config
from runner import start, wait

# With time="auto", the cluster skips its delays, such as the backoff before a Job starts another pod.
pytestmark = pytest.mark.kube(nodes=2, time="auto")


@pytest.fixture
def batch(kube) -> client.BatchV1Api:
    return client.BatchV1Api(config.new_client_from_config(str(kube.kubeconfig_path)))


def test_a_job_succeeds(kube, batch):
    kube.pods("job-name=report").finish()  # simulated pods run nothing, so the test states their outcome
    start(batch, "report", "busybox")
    assert wait(batch, "report")


def test_a_container_that_fails_is_started_three_times(kube, batch):
    kube.pods("job-name=report").fail(exit_code=2)
    start(batch, "report", "busybox")
    assert not wait(batch, "report")
    assert len(kube.list("pods")) == 3


def test_a_job_is_created_once(kube, batch):
    kube.pods("job-name=report").finish()
    for _ in range(2):
        start(batch, "report", "busybox")  # the second request gets status 409
        assert wait(batch, "report")
    assert len(kube.list("pods")) == 1


@pytest.mark.parametrize("status", [429, 500, 503])
def test_requests_to_a_busy_server_are_retried(kube, batch, status):
    kube.pods("job-name=report").finish(optional=True)  # the test may end before the pod starts
    kube.fail(verb="create", resource="jobs", status=status, times=2)
    start(batch, "report", "busybox")
    assert kube.requests.count(verb="create", resource="jobs") == 3


def test_an_expired_watch_is_followed_by_a_new_list(kube, batch):
    kube.pods("job-name=report").finish()  # it applies when the newer rule below has ended
    with ThreadPoolExecutor() as threads:
        with kube.pods("job-name=report").keep_running():
            start(batch, "report", "busybox")
            result = threads.submit(wait, batch, "report")
            kube.expire_watches(resource="jobs")
            kube.requests.wait(2, verb="list", resource="jobs")
        assert result.result()


def test_a_job_continues_on_another_node(kube, batch):
    kube.pods("job-name=report").finish()
    running = kube.pods("job-name=report").keep_running()
    start(batch, "report", "busybox")
    kube.wait("job/report", lambda job: job["status"].get("ready"))
    [pod] = kube.list("pods")
    lost = kube.node(pod["spec"]["nodeName"])
    lost.fail()
    lost.remove()  # a cloud provider deletes the Node of an instance that no longer exists
    running.end()
    assert wait(batch, "report")
    assert {pod["spec"]["nodeName"] for pod in kube.list("pods")} == {"node-0", "node-1"} - {lost.name}
