"""Failed mounts and sandboxes, and memory limits. scenarios/ compares their statuses and Events with a kubelet's."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import pytest

from apiserver import LocalCluster
from apiserver.nodes.simulated.containers.usage import SharedLoad
from kvcluster.errors import UnusedFaultError
from tests.helpers.builders import container, pod

LIMIT = {"limits": {"memory": "100Mi"}}


@pytest.fixture
def kube() -> Iterator[LocalCluster]:
    with LocalCluster(nodes=1, time="manual") as cluster:
        yield cluster


def list_reasons(kube: LocalCluster) -> list[str]:
    """Returns the reason of the exit of each pod's first container, or "running"."""
    kube.advance(2)
    states = [each["status"]["containerStatuses"][0]["state"] for each in kube.list("pods")]
    return ["running" if "running" in state else state["terminated"]["reason"] for state in states]


def start(kube: LocalCluster, name: str = "p", resources: Any = LIMIT, **spec: Any) -> None:
    kube.create(pod(name, restartPolicy="Never", containers=[container(image="nginx", resources=resources)], **spec))
    kube.wait(f"pod/{name}", "Running")


@pytest.mark.parametrize("reason", ["FailedMount", "FailedCreatePodSandBox"])
def test_a_pod_starts_as_soon_as_its_setup_can_succeed(kube: LocalCluster, reason: str):
    with kube.pods().hold(reason, times=1):
        kube.create(pod("first"))
        kube.advance(minutes=5)
        start(kube, "second")
        assert kube.get("pod/first")["status"]["phase"] == "Pending"
        assert reason in [event["reason"] for event in kube.events("pod/first")]
    kube.settle()
    assert kube.get("pod/first")["status"]["phase"] == "Running"


@pytest.mark.parametrize("reason", ["FailedMount", "FailedCreatePodSandBox"])
def test_a_pod_whose_setup_fails_can_be_deleted(kube: LocalCluster, reason: str):
    kube.pods().hold(reason)
    kube.create(pod())
    kube.advance(20)
    kube.delete("pod/p", wait=False)
    kube.advance(1)
    assert kube.get("pod/p") is None


def test_a_pod_without_volumes_has_no_mount_that_could_fail(kube: LocalCluster):
    with pytest.raises(UnusedFaultError, match="must have a volume"), kube.pods().hold("FailedMount"):
        start(kube, automountServiceAccountToken=False)


@pytest.mark.parametrize(
    ("selected", "reason", "message", "error"),
    [
        ("", "Slow", "", "it must be FailedMount or"),
        ("", "", "x", "needs a reason"),
        ("c", "FailedMount", "", "whole pod"),
    ],
)
def test_invalid_arguments_are_rejected(kube: LocalCluster, selected: str, reason: str, message: str, error: str):
    with pytest.raises(ValueError, match=error):
        kube.pods(container=selected).hold(reason, message)


@pytest.mark.parametrize(("usage", "reason"), [("100Mi", "running"), ("101Mi", "OOMKilled")])
def test_only_usage_above_the_limit_kills_a_container(kube: LocalCluster, usage: str, reason: str):
    start(kube, "limited")
    start(kube, "unlimited", resources={"requests": {"memory": "1Mi"}})
    with kube.pods().use(memory=usage, optional=reason == "running"):
        assert list_reasons(kube) == [reason, "running"]


def test_the_limit_of_the_pod_applies_to_a_container_without_one(kube: LocalCluster):
    manifest = pod(restartPolicy="Never", containers=[container(image="nginx")], resources=LIMIT)
    kube.create(manifest)
    kube.pods().use(memory="1Gi")
    assert list_reasons(kube) == ["OOMKilled"]


def test_a_rule_hides_the_usage_in_an_annotation(kube: LocalCluster):
    kube.pods().use(memory="50Mi", optional=True)
    start(kube, metadata={"annotations": {"nodes.kvcluster/memory-usage": "1Gi"}})
    assert list_reasons(kube) == ["running"]


def test_an_init_container_uses_only_what_a_rule_for_it_says(kube: LocalCluster):
    kube.pods().use(memory="1Gi", optional=True)
    init_containers = [container("setup", command=["sleep", "1"], resources=LIMIT)]
    kube.create(pod("spared", initContainers=init_containers))
    assert list_reasons(kube) == ["running"]
    with kube.pods(container="setup").use(memory="1Gi"):
        kube.create(pod(restartPolicy="Never", initContainers=init_containers))
        kube.advance(2)
    assert kube.get("pod/p")["status"]["initContainerStatuses"][0]["state"]["terminated"]["reason"] == "OOMKilled"


def test_a_shared_load_kills_the_pods_that_are_left(kube: LocalCluster):
    for name in "abc":
        start(kube, name)
    with kube.pods().use(memory="250Mi", together=True):
        assert list_reasons(kube) == ["running"] * 3
        kube.delete("pod/c")
        assert list_reasons(kube) == ["OOMKilled"] * 2


def test_only_a_share_that_crosses_a_limit_revisits_the_pods():
    load = SharedLoad(total_bytes=300, shares=1)
    assert load.exceeds(100)
    assert [load.split_anew(shares) for shares in (2, 3, 4, 3, 2)] == [False, True, False, False, True]


def test_a_container_recovers_when_its_usage_falls(kube: LocalCluster):
    kube.create(pod(containers=[container(resources=LIMIT)]))
    with kube.pods().use(memory="1Gi"):
        kube.advance(minutes=3)
        assert kube.get("pod/p")["status"]["containerStatuses"][0]["restartCount"] > 2
    assert list_reasons(kube) == ["running"]
