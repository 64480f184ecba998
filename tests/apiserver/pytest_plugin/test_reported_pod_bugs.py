"""Short tests find bugs that were reported for programs which launch pods.

Each test runs with a small client that has the bug, where it must fail, and with the client's corrected twin.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator

import pytest
from kubernetes import client, config

from apiserver import LocalCluster
from tests.helpers.builders import container, pod

pytestmark = pytest.mark.kube(time="manual", nodes=1)


@pytest.fixture
def api(kube: LocalCluster) -> Iterator[client.CoreV1Api]:
    with config.new_client_from_config(str(kube.kubeconfig_path)) as connection:
        yield client.CoreV1Api(connection)


def twins(
    name: str, faulty: Callable[..., object], corrected: Callable[..., object], error: type[Exception] = AssertionError
) -> pytest.MarkDecorator:
    """Passes both clients as the argument `name`. With the faulty one, the test must fail with this error."""
    must_fail = pytest.mark.xfail(raises=error, strict=True, reason="this client has the reported bug")
    return pytest.mark.parametrize(name, [pytest.param(faulty, marks=must_fail), corrected])


# -- Netflix/metaflow#711: a failed pod may have no container statuses --------------------------------------------------


def explain_by_container(api: client.CoreV1Api, name: str) -> str:
    status = api.read_namespaced_pod(name, "default").status
    return status.container_statuses[0].state.terminated.reason


def explain_by_container_or_pod(api: client.CoreV1Api, name: str) -> str:
    status = api.read_namespaced_pod(name, "default").status
    if status.container_statuses is None:
        return f"{status.reason}: {status.message}"
    return explain_by_container(api, name)


@twins("explain_failure", explain_by_container, explain_by_container_or_pod, TypeError)
def test_a_pod_is_evicted_before_it_has_containers(kube, api, explain_failure):
    kube.node("node-0").pressure("ephemeral-storage")
    api.create_namespaced_pod("default", pod("task", nodeName="node-0", restartPolicy="Never"))
    kube.advance(5)
    assert explain_failure(api, "task") == "Evicted: Pod was rejected: The node had condition: [DiskPressure]. "


# -- skypilot-org/skypilot#7925: only an Event says why a pod is pending ------------------------------------------------


def explain_by_status(api: client.CoreV1Api, name: str) -> str:
    waiting = api.read_namespaced_pod(name, "default").status.container_statuses[0].state.waiting
    return "pulling images" if waiting.reason == "ContainerCreating" else waiting.reason


def explain_by_event_or_status(api: client.CoreV1Api, name: str) -> str:
    warnings = api.list_namespaced_event("default", field_selector=f"involvedObject.name={name},type=Warning").items
    return warnings[-1].message if warnings else explain_by_status(api, name)


@twins("explain_wait", explain_by_status, explain_by_event_or_status)
def test_a_pod_waits_for_a_volume(kube, api, explain_wait):
    kube.pods().hold("FailedMount", "hostPath type check failed: /mnt/data is not a directory")
    main = container(volumeMounts=[{"name": "data", "mountPath": "/data"}])
    volume = {"name": "data", "hostPath": {"path": "/mnt/data", "type": "Directory"}}
    api.create_namespaced_pod("default", pod("task", containers=[main], volumes=[volume]))
    kube.advance(5)
    assert "/mnt/data is not a directory" in explain_wait(api, "task")


# -- skypilot-org/skypilot#10801: after the init containers, a pull has the reason PodInitializing ----------------------


def is_progressing_by_reason(api: client.CoreV1Api, name: str) -> bool:
    status = api.read_namespaced_pod(name, "default").status
    if any(each.state.terminated is None for each in status.init_container_statuses or ()):
        return True  # An init container may take any time, and so may a pull.
    return status.container_statuses[0].state.waiting.reason == "ContainerCreating"


def is_progressing_by_either_reason(api: client.CoreV1Api, name: str) -> bool:
    waiting = api.read_namespaced_pod(name, "default").status.container_statuses[0].state.waiting
    return is_progressing_by_reason(api, name) or waiting.reason == "PodInitializing"


@twins("is_progressing", is_progressing_by_reason, is_progressing_by_either_reason)
def test_a_slow_pull_after_an_init_container_is_no_stall(kube, api, is_progressing):
    kube.pods(container="main").slow_start(90)
    init = container("init", command=["true"])
    api.create_namespaced_pod("default", pod("task", initContainers=[init], containers=[container("main")]))
    kube.advance(60)
    assert is_progressing(api, "task")
    kube.advance(40)
    assert api.read_namespaced_pod("task", "default").status.phase == "Running"


# -- dagster-io/dagster#6236: a failed pod is not a failed Job ----------------------------------------------------------


def judge_by_pods(batch: client.BatchV1Api, name: str) -> str:
    status = batch.read_namespaced_job(name, "default").status
    if status.failed:
        return "Failed"
    return "Complete" if status.succeeded else "Running"


def judge_by_conditions(batch: client.BatchV1Api, name: str) -> str:
    conditions = batch.read_namespaced_job(name, "default").status.conditions or ()
    true = {condition.type for condition in conditions if condition.status == "True"}
    return next(iter(true & {"Complete", "Failed"}), "Running")


@twins("judge", judge_by_pods, judge_by_conditions)
def test_a_job_succeeds_with_its_second_pod(kube, api, judge):
    batch = client.BatchV1Api(api.api_client)
    kube.pods("job-name=step").fail(times=1)
    template = {"spec": {"restartPolicy": "Never", "containers": [container(command=["true"])]}}
    job = {"metadata": {"name": "step"}, "spec": {"backoffLimit": 1, "template": template}}
    batch.create_namespaced_job("default", job)
    kube.advance(30)
    assert judge(batch, "step") == "Complete"
