"""Mistakes in a test that must not look like a success: predicates that are always true, and pod rules without a pod."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from concurrent.futures import Future
from typing import Any

import pytest

from apiserver import LocalCluster
from kvcluster.errors import UnusedFaultError
from tests.evidence.cases_pods import POD_RULES
from tests.helpers.builders import pod
from tests.helpers.repetitions import integration_after

HANDLERS = ("on_exec", "on_logs")


@pytest.fixture
def kube() -> Iterator[LocalCluster]:
    with LocalCluster() as cluster:
        yield cluster


async def is_never_ready(obj: object) -> bool:
    return False


def run_command(name: str, *command: str) -> dict[str, Any]:
    spec = {"restartPolicy": "Never", "containers": [{"name": "main", "image": "busybox", "command": list(command)}]}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec}


@pytest.mark.parametrize(
    "predicate",
    integration_after(
        2,
        [
            lambda obj: is_never_ready(obj),
            lambda obj: (False for _ in obj),
            lambda obj: filter(None, ()),
            lambda obj: Future(),
            lambda obj: obj["metadata"]["name"].isdigit,
        ],
    ),
)
def test_a_predicate_whose_result_is_always_true_is_rejected(kube: LocalCluster, predicate: Callable[[Any], object]):
    with pytest.raises(TypeError, match="which is always true"):
        kube.wait("namespace/default", predicate)
    with pytest.raises(TypeError, match="which is always true"):
        kube.wait("namespaces", predicate, label_selector="")


@pytest.mark.parametrize(
    "match",
    [
        {"resource": "pods/logs"},
        {"resource": "pods", "subresource": "evictions"},
        {"resource": "widgets.example.com"},
        {"resource": "nodes", "namespace": "default"},
    ],
)
def test_a_query_that_no_request_can_match_is_rejected(kube: LocalCluster, match: dict[str, Any]):
    with pytest.raises(ValueError):
        kube.requests.count(**match)


@pytest.mark.parametrize(
    "match",
    [
        {"resource": "pods/*"},
        {"resource": "po/ev*"},
        {"resource": "widgets*/status"},
        {"resource": "namespaces", "namespace": "default"},
        {"resource": "nodes", "namespace": "*"},
    ],
)
def test_ordinary_queries_are_accepted(kube: LocalCluster, match: dict[str, Any]):
    assert kube.requests.count(**match) == 0


@pytest.mark.integration
def test_every_pod_rule_needs_a_pod_unless_it_is_optional(kube: LocalCluster):
    assert {*POD_RULES, "write_log"} == {name for name in dir(kube.pods()) if not name.startswith("_")}
    kube.create(pod("web"))
    kube.wait("pod/web", "Ready")
    for method, record in POD_RULES.items():
        if method in HANDLERS or record.is_setup:
            continue
        misspelled = getattr(kube.pods(name="misspelled"), method)(**record.arguments)
        getattr(kube.pods(name="other"), method)(**record.arguments, optional=True).end()
        with pytest.raises(UnusedFaultError, match=f"the rule {method} for pods with name misspelled affected no pod"):
            misspelled.end()
        misspelled.end()  # it is reported once


@pytest.mark.parametrize("method", HANDLERS)
def test_a_handler_must_be_called_unless_it_is_optional(kube: LocalCluster, method: str):
    add_handler = getattr(kube.pods(name="web"), method)
    kube.create(pod("web"))
    kube.wait("pod/web", "Ready")
    add_handler(**POD_RULES[method].arguments, optional=True).end()
    with pytest.raises(UnusedFaultError, match=f"the handler of {method} for pods with name web was never called"):
        add_handler(**POD_RULES[method].arguments).end()


@pytest.mark.integration
@pytest.mark.parametrize("method", HANDLERS)
def test_an_async_handler_is_rejected(kube: LocalCluster, method: str):
    with pytest.raises(TypeError, match="function must not be defined with `async def`"):
        getattr(kube.pods(), method)(is_never_ready)


def test_a_rule_for_the_start_of_a_running_pod_has_no_effect(kube: LocalCluster):
    kube.create(pod("web"))
    kube.wait("pod/web", "Ready")
    kube.settle()
    kube.pods(name="web").not_ready().end()
    with pytest.raises(UnusedFaultError, match="default/web: it matches, but it is Running"):
        kube.pods(name="web").image_pull_error().end()


def test_a_pod_rule_needs_simulated_nodes():
    with LocalCluster(nodes=0) as kube, pytest.raises(RuntimeError, match="it needs nodes=1 or more"):
        kube.pods().hold()


def test_a_pod_rule_is_checked_with_the_other_faults():
    with pytest.raises(UnusedFaultError, match="app=db affected no pod"), LocalCluster() as kube:
        kube.pods("app=wbe").crash_loop()
        kube.end_faults()  # it ends no pod rule, so the pod may still come
        with pytest.raises(UnusedFaultError, match="app=wbe affected no pod"):
            kube.reset()
        kube.pods("app=db").crash_loop()


def test_settle_does_not_wait_for_a_service_and_has_a_timeout(kube: LocalCluster):
    kube.create(run_command("service", "sleep", "3600"))
    kube.wait("pod/service", "Ready")
    kube.patch("pod/service", {"metadata": {"labels": {"app": "web"}}})
    kube.settle()
    kube.create(run_command("task", "sleep", "600"))
    kube.wait("pod/task", "Ready")
    with pytest.raises(TimeoutError, match=r"did not settle after 0.2 s: its next work.* is due in \d+ s"):
        kube.settle(timeout_s=0.2)
