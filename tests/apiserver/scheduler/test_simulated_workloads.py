"""`apiserver scheduler simulate` expands workloads into pods, and says what it does with other documents."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any, NamedTuple

import pytest
import yaml
from click.testing import CliRunner

from apiserver.cli.app import app
from apiserver.client import Object
from tests.helpers import builders


class Result(NamedTuple):
    exit_code: int
    output: str
    placed: dict[str, str]  # the node of each pod in the namespace default


Simulate = Callable[..., Result]


def small_node(name: str, **spec: Any) -> Object:
    labels = {"kubernetes.io/hostname": name}
    status = {"allocatable": {"cpu": "2", "memory": "8Gi", "pods": "20"}}
    return builders.node(name, metadata={"labels": labels}, status=status, **spec)


def cron_job(**spec: Any) -> Object:
    spec = {"schedule": "@daily", "jobTemplate": {"spec": builders.job(parallelism=2)["spec"]}, **spec}
    return {"apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": "work"}, "spec": spec}


def owned_by(obj: Object, kind: str, name: str, **labels: str) -> Object:
    owner = {"apiVersion": "apps/v1", "kind": kind, "name": name, "uid": name, "controller": True}
    return {**obj, "metadata": {**obj["metadata"], "ownerReferences": [owner], "labels": labels}}


NODES = [small_node("a"), small_node("b")]
TWO_CPUS = {"containers": builders.requesting(cpu="2")}


@pytest.fixture
def simulate(tmp_path: Path) -> Simulate:
    def run(*documents: Object, nodes: list[Object] = NODES) -> Result:
        (tmp_path / "nodes").write_text(yaml.safe_dump_all(nodes))
        (tmp_path / "pods").write_text(yaml.safe_dump_all(documents))
        command = ["scheduler", "simulate", "--nodes", str(tmp_path / "nodes"), "--pods", str(tmp_path / "pods")]
        result = CliRunner().invoke(app, command, env={"COLUMNS": "300"}, catch_exceptions=False)
        rows = [line.split() for line in result.output.splitlines() if line.startswith(" default/")]
        return Result(result.exit_code, result.output, {row[0].removeprefix("default/"): row[1] for row in rows})

    return run


@pytest.mark.parametrize(
    ("workload", "pods", "note"),
    [
        (builders.deployment(replicas=3), "web-0 web-1 web-2", "deployment/web: 3 pods"),
        (builders.deployment(namespace=None), "web-0", "deployment/web: 1 pod"),
        (builders.deployment(namespace="shop"), "", "deployment/web in shop: 1 pod"),
        (builders.deployment(replicas=0), "", "deployment/web: 0 pods"),
        (builders.deployment(paused=True), "", "no new pods, because it is paused"),
        (builders.deployment(replica=3), "web-0", '1 pod; unknown field "spec.replica"'),
        (builders.workload("ReplicaSet", replicas=2), "web-0 web-1", "replicaset/web: 2 pods"),
        (builders.workload("ReplicationController", selector={"app": "web"}) | {"apiVersion": "v1"}, "web-0", "1 pod"),
        (builders.workload("StatefulSet", replicas=2, ordinals={"start": 5}), "web-5 web-6", "statefulset/web: 2 pods"),
        (builders.workload("DaemonSet"), "web-0 web-1", "daemonset/web: 2 pods"),
        (builders.job(), "work-0", "job/work: 1 pod"),
        (builders.job(parallelism=2), "work-0 work-1", "job/work: 2 pods"),
        (builders.job(completions=5), "work-0", "1 pod at a time, for 5 completions"),
        (builders.job(parallelism=5, completions=2, completionMode="Indexed"), "work-0 work-1", "2 pods"),
        (builders.job(parallelism=3, completions=5) | {"status": {"succeeded": 4}}, "work-0", "1 pod"),
        (builders.job(suspend=True), "", "no new pods, because it is suspended"),
        (builders.job() | {"status": {"conditions": [{"type": "Failed", "status": "True"}]}}, "", "it finished"),
        (cron_job(), "work-0 work-1", "cronjob/work: 2 pods for one run"),
        (cron_job(suspend=True), "", "no new pods, because it is suspended"),
    ],
)
def test_a_workload_is_expanded(simulate: Simulate, workload: Object, pods: str, note: str):
    result = simulate(workload)
    assert (result.exit_code, list(result.placed)) == (0, pods.split())
    assert note in result.output


def test_a_replica_that_does_not_fit_fails_the_command(simulate: Simulate):
    result = simulate(builders.deployment(replicas=3, template_spec=TWO_CPUS))
    assert (result.exit_code, sorted(result.placed.values())) == (1, ["a", "b", "none"])


def test_replicas_are_spread_as_in_a_cluster(simulate: Simulate):
    assert "PodTopologySpread +" in simulate(builders.deployment(replicas=2)).output


def test_daemon_pods_come_first_and_only_on_eligible_nodes(simulate: Simulate):
    nodes = [small_node("a", unschedulable=True), small_node("b", taints=[{"key": "k", "effect": "NoSchedule"}])]
    result = simulate(builders.deployment(), builders.workload("DaemonSet", "agent"), nodes=[*nodes, small_node("c")])
    assert list(result.placed.items()) == [("agent-0", "a"), ("agent-1", "c"), ("web-0", "c")]


def test_workloads_of_the_same_name_get_different_pods(simulate: Simulate):
    result = simulate(builders.deployment(), builders.workload("StatefulSet"), builders.job("web"))
    assert sorted(result.placed) == ["web-0", "web-1", "web-2"]


@pytest.mark.parametrize("with_replica_set", [True, False])
def test_a_dump_counts_each_pod_once(simulate: Simulate, with_replica_set: bool):
    replica_set = owned_by(builders.workload("ReplicaSet", "web-abc", replicas=2), "Deployment", "web")
    pod = owned_by(builders.pod("web-abc-x", nodeName="a"), "ReplicaSet", "web-abc", **{"pod-template-hash": "abc"})
    result = simulate(builders.deployment(replicas=2), pod, *[replica_set] * with_replica_set)
    assert result.placed == {"web-0": "b"}
    assert "deployment/web: 1 pod, besides 1 in the files" in result.output


def test_a_manifest_replaces_its_pods_in_a_dump(simulate: Simulate):
    running = builders.pod("web-0", nodeName="a", **TWO_CPUS)
    running["metadata"]["creationTimestamp"] = "2026-01-01T00:00:00Z"
    dump = owned_by(running, "StatefulSet", "web")
    same = simulate(dump, builders.workload("StatefulSet", template_spec=TWO_CPUS), nodes=NODES[:1])
    assert same.placed == {"web-0": "a"}
    assert "statefulset/web: 1 pod, instead of 1 in the files" in same.output
    larger = builders.workload("StatefulSet", template_spec={"containers": builders.requesting(cpu="3")})
    assert simulate(dump, larger).placed == {"web-0": "none"}


def test_a_cron_job_with_a_running_job_gets_no_second_run(simulate: Simulate):
    assert list(simulate(cron_job(), owned_by(builders.job("work-7"), "CronJob", "work")).placed) == ["work-7-0"]


def test_priority_classes_decide_which_pods_are_scheduled(simulate: Simulate):
    high = {"apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass", "metadata": {"name": "high"}, "value": 9}
    low = builders.deployment(name="low", template_spec=TWO_CPUS | {"priorityClassName": "typo"})
    urgent = builders.deployment(replicas=2, template_spec=TWO_CPUS | {"priorityClassName": "high"})
    result = simulate(low, urgent, high)
    assert result.placed["low-0"] == "none"
    assert 'priority 0, because the PriorityClass "typo" is not in the files: pod/low-0' in result.output


def test_new_claims_are_assumed_to_get_a_volume(simulate: Simulate):
    volumes = [{"name": "v", "persistentVolumeClaim": {"claimName": "shared"}}]
    database = builders.workload(
        "StatefulSet", volumeClaimTemplates=[builders.pvc("data")], template_spec={"volumes": volumes}
    )
    result = simulate(database, builders.pvc("shared", namespace=None))
    assert result.exit_code == 0
    assert "any node: persistentvolumeclaim/shared, persistentvolumeclaim/data-web-0" in result.output


def test_claims_that_the_scheduler_binds_need_a_volume(simulate: Simulate):
    local = {"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {"name": "local"}}
    local |= {"provisioner": "kubernetes.io/no-provisioner", "volumeBindingMode": "WaitForFirstConsumer"}
    claim = builders.pvc("data", storageClassName="local")
    volume = builders.pv("disk", storageClassName="local", status={"phase": "Available"})
    result = simulate(builders.workload("StatefulSet", replicas=2, volumeClaimTemplates=[claim]), local, volume)
    assert [node == "none" for node in result.placed.values()] == [False, True]


def test_no_document_is_ignored_without_a_note(simulate: Simulate):
    result = simulate(
        builders.pod("twice"),
        builders.pod("twice", **TWO_CPUS),
        builders.pod("done") | {"status": {"phase": "Succeeded"}},
        builders.pod("far", nodeName="elsewhere"),
        builders.service("read"),
        builders.job("custom") | {"apiVersion": "batch.example.com/v1"},
        *(builders.config_map(name) for name in "vwxza"),
        nodes=[*NODES, builders.pod("running", nodeName="a")],
    )
    assert result.output.splitlines()[-5:] == [
        "ignored, because their file is given to --nodes but not to --pods: pod/running",
        "defined more than once, and the last one is used: pod/twice",
        "ignored, because they finished: pod/done",
        "ignored, because their node is not in the files: pod/far",
        "ignored, because the scheduler does not read them: job/custom, configmap/v, configmap/w, configmap/x and 2 more",
    ]


@pytest.mark.parametrize(
    ("document", "message"),
    [
        (builders.config_map("c"), "pods, only ConfigMap"),
        (builders.deployment(replicas="three"), "deployment/web is not valid: "),
        (builders.deployment(template_spec={"containers": [{"name": 1}]}), "cannot unmarshal number"),
        (builders.deployment(replicas=-1), "deployment/web is not valid: replicas is negative"),
        (builders.deployment(template={}), "its pod template has no containers"),
        (builders.deployment(template_spec={"containers": builders.requesting(cpu="lots")}), "web is not valid: "),
        (cron_job(jobTemplate=None), "its pod template has no containers"),
        (cron_job() | {"apiVersion": "batch/v1beta1"}, "cronjob/work has the apiVersion batch/v1beta1; use batch/v1"),
    ],
)
def test_an_invalid_workload_is_a_usage_error(simulate: Simulate, document: Object, message: str):
    result = simulate(document)
    assert result.exit_code == 2
    assert message in result.output


def test_the_number_of_pods_is_limited(simulate: Simulate, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr("apiserver.cli.simulate.workloads.MAX_PODS", 10)
    result = simulate(builders.deployment(replicas=2**31 - 1))
    assert result.exit_code == 2
    assert "deployment/web: the workloads have more than 10 pods" in result.output
