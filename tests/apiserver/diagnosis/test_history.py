"""The history of objects, which the report of a failed test shows: what changed, when, and by whom."""

from __future__ import annotations

import re
import time
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import Any

import pytest

from apiserver.client import Client, resource_name
from apiserver.cluster.processes import SupervisedCluster
from apiserver.diagnosis.differences import differences
from apiserver.diagnosis.history import build_history, build_last_changes, fetch_history, read_events
from apiserver.objects.kinds.builtin import catalog
from apiserver.server.registry import Writers
from apiserver.testing.local_backend import LocalBackend
from kvcluster.support.timing.clock import SystemClock
from tests.helpers.builders import config_map


@pytest.fixture
async def cluster() -> AsyncIterator[LocalBackend]:
    async with LocalBackend(nodes=1) as started:
        _ = started.fault_injector  # starts the request log
        await started.wait_ready()
        await started.snapshots.set_baseline()
        yield started


@pytest.fixture
def operator(cluster: LocalBackend) -> Client:
    return cluster.client(user_agent="my-operator/1.0")


async def test_each_change_has_its_time_author_and_differences(cluster: LocalBackend, operator: Client):
    await operator.create("configmaps", config_map("settings", mode="old"))
    await operator.patch("configmaps", "settings", {"data": {"mode": "new"}}, "default", field_manager="roll-out")
    await operator.delete("configmaps", "settings", "default")
    text = str(await cluster.reports.history("cm/settings"))
    assert re.sub(r"\d\d:\d\d:\d\d\.\d{3}", "hh:mm:ss.mmm", text) == (
        """\
configmaps/settings
  hh:mm:ss.mmm  created by my-operator
  hh:mm:ss.mmm  changed by roll-out
                  data.mode: old → new
  hh:mm:ss.mmm  deleted by my-operator"""
    )


@pytest.mark.integration
async def test_the_history_of_a_pod_names_scheduler_and_kubelet(cluster: LocalBackend, operator: Client):
    pod = {
        "metadata": {"name": "web-0", "namespace": "default"},
        "spec": {"containers": [{"name": "c", "image": "web"}]},
    }
    await operator.create("pods", pod)
    await cluster.objects.wait("pod/web-0", "Running")
    await cluster.objects.delete("pod/web-0")
    history = await cluster.reports.history("pod/web-0")
    assert [(change.action, change.by) for change in history] == [
        ("created", "my-operator"), ("changed", "kube-scheduler"), ("changed", "kubelet node-0"), ("changed", "test"),
        ("changed", "kubelet node-0"), ("deleted", "kubelet node-0"),
    ]  # fmt: skip
    assert "spec.nodeName: (none) → node-0" in history[1].differences


@pytest.mark.integration
async def test_the_whole_history_begins_with_the_last_reset(cluster: LocalBackend, operator: Client):
    await operator.create("configmaps", config_map("settings"))
    await operator.create("namespaces", {"metadata": {"name": "team"}})
    await operator.create("configmaps", {"metadata": {"name": "settings", "namespace": "team"}})
    names = {"configmaps/settings", "namespaces/team", "configmaps/settings -n team"}
    assert names <= {change.object for change in await cluster.reports.history()}
    await cluster.snapshots.reset()
    assert names.isdisjoint(change.object for change in await cluster.reports.history())


@pytest.mark.integration
async def test_the_history_names_who_has_deleted_a_collection(cluster: LocalBackend, operator: Client):
    await operator.create("configmaps", config_map("settings"))
    await cluster.client(user_agent="cleaner/1.0").delete_collection("configmaps", "default")
    assert [change.by for change in await cluster.reports.history("cm/settings")] == ["my-operator", "cleaner"]


async def test_the_command_shows_that_changes_were_compacted(cluster: LocalBackend, operator: Client):
    await operator.create("configmaps", config_map("settings", mode="old"))
    await operator.create("configmaps", config_map("later"))  # a compaction keeps the newest revision
    await cluster.store.faults.compact()
    await operator.patch("configmaps", "settings", {"data": {"mode": "new"}}, "default")
    history = await fetch_history(operator, resource_name("configmaps"), "settings", "default")
    assert [change.action for change in history] == ["changed"]
    assert str(history).startswith("… a compaction of the store dropped 1 of the earlier changes\n")


async def test_values_of_secrets_are_hidden(cluster: LocalBackend, operator: Client):
    await operator.create("secrets", {"metadata": {"name": "s", "namespace": "default"}, "stringData": {"key": "one"}})
    await operator.patch("secrets", "s", {"stringData": {"key": "two"}}, "default")
    assert (await cluster.reports.history("secret/s"))[-1].differences == ["data.key: changed"]


READY = {"type": "Ready", "status": "True", "lastTransitionTime": "2026-01-01T00:00:00Z"}


def endpoint(address: str, *, ready: bool = True) -> dict[str, Any]:
    return {
        "addresses": [address],
        "conditions": {"ready": ready},
        "targetRef": {"kind": "Pod", "name": f"web-{address}"},
    }


@pytest.mark.parametrize(
    ("old", "new", "lines"),
    [
        ({"spec": {"replicas": 1}}, {"spec": {"replicas": 3}}, ["spec.replicas: 1 → 3"]),
        ({}, {"metadata": {"labels": {"k8s.io/app": "web"}}}, ["metadata.labels[k8s.io/app]: (none) → web"]),
        ({"args": ["a", "b"]}, {"args": ["a", "c", "d"]}, ["args: - b", "args: + c, d"]),
        ({"args": ["a", "b"]}, {"args": ["b", "a"]}, ['args: ["a", "b"] → ["b", "a"]']),
        ({"state": {"running": {"startedAt": "2026-01-01T00:00:00Z"}}},
         {"state": {"terminated": {"exitCode": 1, "reason": "Error", "finishedAt": "2026-01-02T00:00:00Z"}}},
         ["state: running → terminated (exit code 1: Error)"]),
        ({"endpoints": [endpoint("10.0.0.1")]}, {"endpoints": [endpoint("10.0.0.2")]},
         ["endpoints: - 10.0.0.1", "endpoints: + 10.0.0.2"]),
        ({"endpoints": [endpoint("10.0.0.1")]}, {"endpoints": [endpoint("10.0.0.1", ready=False)]},
         ["endpoints[10.0.0.1].conditions.ready: true → false"]),
        ({"ports": [{"name": "http", "port": 80}]}, {"ports": []}, ['ports[http]: {"name": "http", "port": 80} → (none)']),
        (
            {"conditions": [READY]},
            {"conditions": [{**READY, "status": "False", "reason": "Crashed", "message": "exit code 1"}]},
            ["conditions[Ready]: True → False (Crashed: exit code 1)"],
        ),
        ({"conditions": [READY]}, {"conditions": [{**READY, "lastTransitionTime": "2026-01-02T00:00:00Z"}]}, []),
        ({"metadata": {"resourceVersion": "1", "generation": 1}}, {"metadata": {"resourceVersion": "2"}}, []),
    ],
)  # fmt: skip
def test_each_difference_is_one_line(old: dict[str, Any], new: dict[str, Any], lines: list[str]):
    assert list(map(str, differences(old, new))) == lines


async def test_of_changes_that_the_server_has_forgotten_the_object_names_the_authors():
    async with LocalBackend(nodes=1) as cluster:
        await cluster.wait_ready()
        operator = cluster.client(user_agent="my-operator/1.0")
        pod = {
            "metadata": {"name": "web", "namespace": "default"},
            "spec": {"containers": [{"name": "c", "image": "web:1"}]},
        }
        await operator.create("pods", pod)
        await cluster.objects.wait("pod/web", "Running")
        await operator.patch(
            "pods", "web", {"metadata": {"labels": {"app": "web"}}}, "default", field_manager="labeler"
        )
        key = b"/registry/pods/default/web"
        events, _ = await read_events(cluster.store.client(), 0, key)
        history = build_history(events, Writers(SystemClock()), catalog, key)
    assert [(change.action, change.by, change.subresource) for change in history] == [
        ("created", "my-operator", ""), ("changed", "kube-scheduler", "binding"), ("changed", "kubelet node-0", "status"),
        ("changed", "labeler", ""),
    ]  # fmt: skip
    assert all(re.fullmatch(r"\d\d:\d\d:\d\d", change.time) for change in history)


@pytest.mark.integration
async def test_a_server_in_its_own_process_knows_the_authors_too(tmp_path: Path):
    async with SupervisedCluster(nodes=0, members=1, port=0, socket_dir=tmp_path, controllers=()) as cluster:
        client = cluster.client()
        await client.create("configmaps", config_map("settings"), field_manager="kubectl-create")
        await client.delete("configmaps", "settings", "default")
        response = await client.raw("/kvcluster/history", query={"object": "cm/settings"})
        assert [(change["action"], change["by"]) for change in response["changes"]] == [
            ("created", "kubectl"), ("deleted", "kvcluster-apiserver"),
        ]  # fmt: skip


@pytest.fixture
def far_east(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    monkeypatch.setenv("TZ", "Asia/Tokyo")
    time.tzset()
    yield
    monkeypatch.undo()
    time.tzset()


@pytest.mark.usefixtures("far_east")
def test_an_object_of_any_cluster_tells_who_wrote_its_fields_last():
    fields = {"f:spec": {"f:containers": {'k:{"name":"web"}': {".": {}, "f:name": {}, "f:image": {}}}}}
    pod = {
        "metadata": {
            "name": "web", "namespace": "shop",
            "managedFields": [
                {"manager": "kubelet", "subresource": "status", "time": "2026-01-02T00:00:00Z", "operation": "Update",
                 "fieldsV1": {"f:status": {"f:phase": {}}}},
                {"manager": "kubectl", "time": "2026-01-01T00:00:00Z", "operation": "Apply", "fieldsV1": fields},
            ],
        },
        "spec": {"containers": [{"name": "proxy", "image": "proxy:1"}, {"name": "web", "image": "web:1", "tty": True}]},
        "status": {"phase": "Running", "podIP": "10.0.0.1"},
    }  # fmt: skip
    assert str(build_last_changes(pod, "pods")) == (
        """\
pods/web -n shop
  2026-01-01 09:00:00  applied by kubectl
                         spec.containers[web]: {"name": "web", "image": "web:1"}
  2026-01-02 09:00:00  written by kubelet (status)
                         status.phase: Running"""
    )
