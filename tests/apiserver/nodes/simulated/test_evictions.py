"""The kubelet evicts a pod and rejects new ones under node pressure. The expected states are those of kubelet 1.34.3."""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import Any
from urllib.request import urlopen

import pytest

from apiserver import LocalCluster
from kvcluster.errors import UnusedFaultError
from tests.helpers.builders import container, deployment, pod
from tests.helpers.repetitions import integration_after
from tests.helpers.waiting import WAIT_S

MESSAGE = "The node was low on resource: memory. "


@pytest.fixture
def kube() -> Iterator[LocalCluster]:
    with LocalCluster(nodes=1, time="manual") as cluster:
        yield cluster


def start(kube: LocalCluster, **spec: Any) -> None:
    kube.create(pod(**spec))
    kube.wait("pod/p", "Ready")


def status_of(kube: LocalCluster) -> dict[str, Any]:
    kube.settle()
    status: dict[str, Any] = kube.get("pod/p")["status"]
    return status


def conditions_of(status: dict[str, Any]) -> dict[str, tuple[str, str | None]]:
    return {condition["type"]: (condition["status"], condition.get("reason")) for condition in status["conditions"]}


def exit_code_of(status: dict[str, Any]) -> int:
    code: int = status["containerStatuses"][0]["state"]["terminated"]["exitCode"]
    return code


def test_a_running_pod_fails_in_one_step_and_stays(kube: LocalCluster):
    start(kube)
    with urlopen(f"{kube.url}/api/v1/namespaces/default/pods?watch=true", timeout=WAIT_S) as watch:
        watch.readline()
        with kube.pods(name="p").evict():
            kube.settle()
        status = json.loads(watch.readline())["object"]["status"]
    assert (status["phase"], status["reason"], status["message"]) == ("Failed", "Evicted", MESSAGE)
    assert conditions_of(status)["DisruptionTarget"] == ("True", "TerminationByKubelet")
    assert conditions_of(status)["Ready"] == ("False", "PodFailed")
    assert exit_code_of(status) == 137
    kube.advance(minutes=10)
    assert status_of(kube) == status  # although its restartPolicy is Always
    events = [(event["type"], event["reason"], event["message"]) for event in kube.events("pod/p")]
    assert ("Warning", "Evicted", MESSAGE) in events


def test_a_pod_that_exits_with_0_has_succeeded(kube: LocalCluster):
    start(kube)
    kube.pods().handle_term()
    kube.pods().evict()
    status = status_of(kube)
    assert (status["phase"], status.get("reason")) == ("Succeeded", None)
    assert conditions_of(status)["DisruptionTarget"] == ("True", "TerminationByKubelet")


@pytest.mark.integration
@pytest.mark.parametrize(("arguments", "exit_code"), [({}, 137), ({"grace_period_s": 20}, 0)])
def test_the_grace_period_is_that_of_the_eviction(kube: LocalCluster, arguments: dict[str, Any], exit_code: int):
    start(kube)
    kube.pods().handle_term(seconds=10)
    kube.pods().evict(**arguments)
    kube.advance(30)
    assert exit_code_of(status_of(kube)) == exit_code


def test_a_future_pod_is_evicted_after_it_has_run(kube: LocalCluster):
    kube.pods().evict("ephemeral-storage", seconds=60)
    start(kube)
    kube.advance(58)
    assert status_of(kube)["phase"] == "Running"
    kube.advance(3)
    assert status_of(kube)["message"] == "The node was low on resource: ephemeral-storage. "


def test_a_followed_log_ends_with_the_eviction(kube: LocalCluster):
    start(kube, containers=[container(command=["sh", "-c", "echo hello; sleep 3600"])])
    with urlopen(f"{kube.url}/api/v1/namespaces/default/pods/p/log?follow=true", timeout=WAIT_S) as log:
        assert log.readline() == b"hello\n"
        kube.pods().evict()
        kube.advance(5)
        assert log.read() == b""


def test_a_container_in_backoff_keeps_only_its_last_exit(kube: LocalCluster):
    kube.create(pod(containers=[container("broken", command=["false"]), container()]))
    kube.advance(15)
    kube.pods().evict()
    broken = status_of(kube)["containerStatuses"][0]
    assert broken["state"]["terminated"]["reason"] == "ContainerStatusUnknown"
    assert broken["lastState"]["terminated"]["exitCode"] == 1
    assert kube.logs("pod/p", container="broken").startswith("unable to retrieve container logs for ")


def list_taints(kube: LocalCluster) -> set[str]:
    kube.settle()
    return {taint["key"].partition("/")[2] for taint in kube.get("node/node-0")["spec"].get("taints") or ()}


def test_pressure_lasts_until_the_node_recovers(kube: LocalCluster):
    without_pressure = kube.snapshot()
    kube.node("node-0").pressure("memory")
    kube.node("node-0").pressure("inodes")
    kube.advance(minutes=20)
    assert list_taints(kube) == {"memory-pressure", "disk-pressure"}
    with_pressure = kube.snapshot()
    kube.node("node-0").recover()
    assert list_taints(kube) == set()

    kube.restore(with_pressure)
    kube.advance(minutes=6)
    assert list_taints(kube) == {"memory-pressure", "disk-pressure"}
    kube.restore(without_pressure)
    kube.advance(minutes=6)
    assert list_taints(kube) == set()


def test_the_replacements_are_spared(kube: LocalCluster):
    kube.apply(deployment(replicas=2))
    kube.wait("deploy/web", "Available")
    rule = kube.pods().evict()
    kube.advance(minutes=1)
    assert sorted(each["status"]["phase"] for each in kube.list("pods")) == ["Failed", "Failed", "Running", "Running"]
    assert rule.is_over


def test_an_eviction_begins_again_after_a_failure_of_the_node(kube: LocalCluster):
    start(kube)
    kube.pods().handle_term(exit_code=3, seconds=10)
    rule = kube.pods().evict(grace_period_s=20)
    kube.advance(2)
    kube.node("node-0").fail()
    kube.node("node-0").recover()
    kube.advance(30)
    assert status_of(kube).get("reason") == "Evicted"
    assert rule.is_over


def test_a_rule_ends_if_its_last_pod_is_deleted_instead(kube: LocalCluster):
    start(kube)
    kube.advance(20)
    kube.create(pod("young"))
    kube.wait("pod/young", "Ready")
    rule = kube.pods().evict(seconds=10)
    kube.advance(2)
    assert not rule.is_over
    kube.delete("pod/young")
    kube.advance(2)
    assert rule.is_over


def test_an_eviction_counts_only_for_the_rule_that_has_caused_it(kube: LocalCluster):
    start(kube)
    with pytest.raises(UnusedFaultError), kube.pods().evict(seconds=1000), kube.pods().evict():
        assert status_of(kube)["reason"] == "Evicted"


@pytest.mark.parametrize("reason", integration_after(1, ["critical", "exits first", "not yet due"]))
def test_a_rule_that_evicts_nothing_is_reported(kube: LocalCluster, reason: str):
    kube.pods().finish(seconds=5 if reason == "exits first" else 1000)
    start(kube, restartPolicy="Never", priorityClassName="system-node-critical" if reason == "critical" else "")
    with pytest.raises(UnusedFaultError, match="It needs a container that has run"), kube.pods().evict(seconds=10):
        kube.advance(5 if reason == "not yet due" else 20)


def test_a_pod_that_initializes_is_evicted_only_if_the_rule_names_its_init_container(kube: LocalCluster):
    kube.create(pod(initContainers=[{"name": "setup", "image": "busybox", "command": ["sleep", "100"]}]))
    with pytest.raises(UnusedFaultError, match="to an init container only if"), kube.pods().evict():
        kube.advance(10)
    with kube.pods(container="setup").evict():
        kube.advance(10)
    assert status_of(kube)["reason"] == "Evicted"


@pytest.mark.parametrize("arguments", [{"resource": "cpu"}, {"seconds": -1}, {"grace_period_s": -1}])
def test_invalid_arguments_are_rejected(kube: LocalCluster, arguments: dict[str, Any]):
    with pytest.raises(ValueError, match=next(iter(arguments))):
        kube.pods().evict(**arguments)


@pytest.mark.parametrize("phase", ["Failed", "Succeeded"])
@pytest.mark.parametrize(
    "spec", integration_after(1, [{}, {"activeDeadlineSeconds": 1000}]), ids=["idle", "with a pending step"]
)
def test_the_containers_stop_if_a_test_sets_a_terminal_phase(kube: LocalCluster, phase: str, spec: dict[str, Any]):
    start(kube, **spec)
    kube.set_status("pod/p", {"phase": phase, "reason": "Staged"})
    status = status_of(kube)
    assert (status["phase"], status["reason"]) == (phase, "Staged")
    assert conditions_of(status)["Ready"][0] == "False"
    assert exit_code_of(status) == 143


def test_the_pressure_that_a_wider_fixture_sets_during_a_test_outlives_that_test():
    with LocalCluster(nodes=2, time="manual") as cluster:
        base = cluster.snapshot()
        cluster.node("node-0").pressure()  # by the test
        before = cluster.snapshot()
        cluster.node("node-1").pressure("pids")  # by the fixture
        merged = base.components.add_changes(before.components, cluster.snapshot().components)
    assert [spec.pressure for spec in merged.node_specs] == [(), ("PIDPressure",)]
