"""`wait` and `why` call an object ready only if its status is about its current generation, as kubectl does."""

from __future__ import annotations

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest

from apiserver import LocalCluster
from tests.helpers.builders import workload
from tests.helpers.repetitions import integration_after, integration_after_rows
from tests.helpers.waiting import WAIT_S

CONTROLLERS = "kube-controller-manager*"
POD_SPEC = {"containers": [{"name": "web", "image": "nginx:1"}]}


@pytest.fixture(scope="module")
def running() -> Iterator[LocalCluster]:
    with LocalCluster(nodes=1, time="manual") as cluster:
        yield cluster


def apply_custom_object(kube: LocalCluster, status: object, kind: str = "Site") -> str:
    """Stores a custom object of generation 2 with this status. Returns its reference."""
    plural = f"{kind.lower()}s"
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    spec = {
        "group": "example.com", "scope": "Namespaced", "names": {"plural": plural, "kind": kind},
        "versions": [{"name": "v1", "served": True, "storage": True, "schema": schema}],
    }  # fmt: skip
    crd = {"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition", "spec": spec}
    obj = {"apiVersion": "example.com/v1", "kind": kind, "metadata": {"name": "a"}, "status": status}
    kube.apply([{**crd, "metadata": {"name": f"{plural}.example.com"}}, obj, {**obj, "spec": {"size": 2}}])
    return f"{plural}.example.com/a"


def ready(**fields: object) -> dict[str, Any]:
    return {"conditions": [{"type": "Ready", "status": "True", **fields}]}


KUBECTL_WAIT = [
    (ready(), True),
    (ready(observedGeneration=2), True),
    (ready(observedGeneration=1), False),
    (ready(observedGeneration=0), False),
    ({**ready(), "observedGeneration": 1}, False),
    ({**ready(observedGeneration=1), "observedGeneration": 2}, False),
    ({**ready(observedGeneration=2), "observedGeneration": 1}, True),
    ({**ready(), "observedGeneration": "1"}, True),
    ({**ready(), "observedGeneration": True}, True),
    ({**ready(observedGeneration="2"), "observedGeneration": 1}, False),
    (ready(status=True), False),
    ({"conditions": [{"status": "True"}, {"type": "Ready"}, {"type": "ready", "status": "true"}]}, True),
    ({"conditions": ["Ready"]}, False),
    ({"conditions": {"Ready": "True"}}, False),
    ({"phase": 1}, False),
    ("Ready", False),
]
"""The status of an object of generation 2, and whether `kubectl wait --for=condition=Ready` 1.34 returns."""


@pytest.mark.parametrize(("status", "is_met"), integration_after_rows(1, KUBECTL_WAIT), ids=str)
def test_wait_judges_a_condition_as_kubectl_does(kube: LocalCluster, status: object, is_met: bool):
    reference = apply_custom_object(kube, status)
    if is_met:
        kube.wait(reference, "Ready", timeout_s=0)
        assert kube.why(reference) == ""
    else:
        with pytest.raises(TimeoutError):
            kube.wait(reference, "Ready", timeout_s=0)


@pytest.mark.parametrize(
    "status", integration_after(1, [ready(observedGeneration=1), {"phase": "Ready", "observedGeneration": 1}]), ids=str
)
async def test_a_stale_status_is_reported_as_such(kube: LocalCluster, status: object):
    reference = apply_custom_object(kube, status)
    assert kube.why(reference) == "its status is stale: it describes generation 1, not 2"
    with pytest.raises(TimeoutError, match="it describes generation 1, not 2"):
        await kube.aio.wait(reference, "Ready", timeout_s=0)


@pytest.mark.parametrize("kind", ["Service", "Job"])
def test_a_custom_kind_with_a_built_in_name_is_judged_by_its_conditions(kube: LocalCluster, kind: str):
    reference = apply_custom_object(kube, ready(status="False", message="no route"), kind)
    assert kube.why(reference) == "not Ready: no route"


def test_a_condition_may_be_written_as_for_kubectl(kube: LocalCluster):
    reference = apply_custom_object(kube, {**ready(status="False"), "phase": "Running"})
    for until in ("condition=Ready=False", "Condition=ready=false", "Ready=False", "Running", "exists"):
        kube.wait(reference, until, timeout_s=0)
    for name in ("Ready", "Ready=True", "Running", "exists"):
        with pytest.raises(TimeoutError, match=f" is not {name} after"):
            kube.wait(reference, f"condition={name}", timeout_s=0)
    assert kube.wait("nodes", "condition=Ready", label_selector="", timeout_s=0)


@pytest.mark.parametrize(
    "until", ["", "condition=", "condition=Ready=", "delete", "create", "jsonpath={.status.phase}=Done"]
)
def test_a_state_that_would_only_time_out_is_rejected(kube: LocalCluster, until: str):
    with pytest.raises(ValueError, match='until "'):
        kube.wait("node/node-0", until, timeout_s=0)


@pytest.mark.parametrize(
    ("fields", "shown"),
    integration_after_rows(
        2,
        [
            ({}, "Ready=True"),
            ({"reason": "", "message": None}, "Ready=True"),
            ({"reason": "Up"}, "Ready=True (Up)"),
            ({"message": "it serves"}, "Ready=True (it serves)"),
            ({"reason": "Up", "message": "it serves"}, "Ready=True (Up: it serves)"),
        ],
    ),
)
def test_a_timeout_shows_only_the_fields_that_a_condition_has(kube: LocalCluster, fields: dict[str, Any], shown: str):
    reference = apply_custom_object(kube, ready(**fields))
    with pytest.raises(TimeoutError) as raised:
        kube.wait(reference, "Ready=False", timeout_s=0)
    assert f" s: {shown}; with time=" in str(raised.value)


def test_the_timeout_for_a_missing_condition_shows_the_status(kube: LocalCluster):
    kube.apply(workload("StatefulSet", namespace=None, image="nginx:1"))
    kube.advance(seconds=5)
    with pytest.raises(TimeoutError, match="it has no conditions and no phase; its status: .*readyReplicas=1"):
        kube.wait("statefulset/web", "Ready", timeout_s=0)


@pytest.mark.parametrize("kind", integration_after(1, ["Deployment", "StatefulSet", "DaemonSet"]))
def test_a_changed_workload_is_not_ready_before_its_rollout_is_finished(kube: LocalCluster, kind: str):
    kube.apply(workload(kind, namespace=None, image="nginx:1"))
    kube.advance(seconds=5)
    assert kube.why() == ""
    with kube.fail(503, resource="pods", user_agent=CONTROLLERS):  # no pod is replaced
        with kube.fail(503, resource=f"{kind.lower()}s/status", user_agent=CONTROLLERS):
            kube.apply(workload(kind, namespace=None, image="nginx:2"))
            assert "its status is stale" in kube.why()
        kube.advance(seconds=60)
        assert kube.why().startswith(f"{kind.lower()}/web: its rollout is not finished")
    kube.advance(minutes=10)
    assert kube.why() == ""


def test_a_changed_pod_is_ready_when_its_kubelet_has_seen_the_change(kube: LocalCluster):
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "web"}, "spec": POD_SPEC}
    kube.apply(pod)
    kube.wait("pod/web", "Ready")
    with kube.hang(user_agent="kubelet*"):
        kube.apply({**pod, "spec": {**POD_SPEC, "activeDeadlineSeconds": 600}})
        assert "its status is stale" in kube.why("pod/web")
        kube.wait("pod/web", "Running", timeout_s=0)
    for condition in ("Ready", "PodScheduled", "Initialized"):
        kube.wait("pod/web", condition)


def test_a_coroutine_function_is_no_predicate(kube: LocalCluster):
    """The result of a coroutine function would always be true."""

    async def never(obj: object) -> bool:
        return False

    with pytest.raises(TypeError, match="until must not be defined with `async def`"):
        kube.wait("node/node-0", never)


def test_an_object_is_deleted_also_if_another_has_taken_its_name(kube: LocalCluster):
    kube.settle()
    before = kube.patch("serviceaccount/default", {"metadata": {"finalizers": ["example.com/keep"]}})
    with ThreadPoolExecutor() as threads:
        with kube.hang(verb="list", resource="serviceaccounts", user_agent="test*") as hanging:
            deletion = threads.submit(kube.delete, "serviceaccount/default", timeout_s=WAIT_S)
            hanging.wait(timeout_s=WAIT_S)
            kube.patch("serviceaccount/default", {"metadata": {"finalizers": None}})
            kube.settle()  # its controller is faster than the wait
        deletion.result()
    assert kube.wait("serviceaccount/default")["metadata"]["uid"] != before["metadata"]["uid"]


@pytest.mark.parametrize("kind", integration_after(1, ["Deployment", "StatefulSet", "DaemonSet"]))
def test_a_rollout_is_not_finished_while_an_old_pod_serves(kube: LocalCluster, kind: str):
    def set_image(image: str) -> None:
        kube.patch(f"{kind}/web", {"spec": {"template": {"spec": {"containers": [{"name": "web", "image": image}]}}}})

    kube.apply(workload(kind))
    kube.wait(f"{kind}/web", "rolled out")
    set_image("nginx:2")
    kube.wait(f"{kind}/web", "rolled out")
    serving = [pod for pod in kube.list("pods") if "deletionTimestamp" not in pod["metadata"]]
    assert [pod["spec"]["containers"][0]["image"] for pod in serving] == ["nginx:2"]

    set_image("nginx:does-not-exist")
    kube.settle()
    with pytest.raises(TimeoutError, match="is not rolled out"):
        kube.wait(f"{kind}/web", "rolled out", timeout_s=0.01)


def test_only_a_workload_has_rollouts(running: LocalCluster):
    with pytest.raises(ValueError, match="a Node has no rollouts"):
        running.wait("node/node-0", "rolled out")
