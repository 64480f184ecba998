"""The limit of `apiserver try` on pods, and the dependents in the output of `kubectl get`."""

from __future__ import annotations

import asyncio
import json

import pytest

from apiserver.client import ManifestError
from apiserver.manifest_check import pod_limit
from apiserver.manifest_check.check import check_manifests
from apiserver.manifest_check.files import read_manifests
from apiserver.testing.local_backend import LocalBackend
from kvcluster.virtual_time.virtual_clock import VirtualClock
from tests.helpers import builders

QUOTA = {"apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": "few"}, "spec": {"hard": {"pods": "2"}}}


@pytest.fixture
def check(tmp_path, monkeypatch):
    monkeypatch.setattr(pod_limit, "MAX_PODS", 20)
    monkeypatch.setattr(pod_limit, "MAX_PODS_PER_NODE", 0)

    async def run(clock):
        async with LocalBackend(nodes=1, time=clock) as cluster:
            await cluster.wait_ready()
            return await check_manifests(cluster, read_manifests([tmp_path]).manifests)

    def check(*objects):
        (tmp_path / "objects.json").write_text("\n".join(map(json.dumps, objects)))
        clock = VirtualClock("manual")
        with asyncio.Runner(loop_factory=clock.new_event_loop) as runner:
            return runner.run(run(clock))

    return check


def huge(workload: dict, *fields: str) -> dict:
    return {**workload, "spec": workload["spec"] | dict.fromkeys(fields, 100_000)}


@pytest.mark.parametrize(
    "workload",
    [huge(builders.deployment("web"), "replicas"), huge(builders.job("web"), "parallelism", "completions")],
    ids=["deployment", "job"],
)
def test_too_many_pods_stop_the_check(check, workload):
    with pytest.raises(ManifestError, match=r"more than 20 pods.*100,000 of them belong to \w+/web"):
        check(workload)


def test_a_quota_keeps_a_large_deployment_below_the_limit(check):
    findings = check(QUOTA, huge(builders.deployment("web"), "replicas"))
    assert ["exceeded quota" in finding.message for finding in findings] == [True]


def owned(obj: dict, api_version: str, kind: str) -> dict:
    owner = {"apiVersion": api_version, "kind": kind, "name": "web", "uid": "of-another-cluster", "controller": True}
    return {**obj, "metadata": {**obj["metadata"], "ownerReferences": [owner]}}


def test_an_object_that_is_deleted_for_lack_of_its_owner_is_not_ready(check):
    [finding] = check(owned(builders.deployment("db"), "v1", "ConfigMap"))
    assert finding.is_mistake
    assert "no configmap/web with the UID of its owner; remove metadata.ownerReferences" in finding.message


def test_a_dependent_is_no_problem_if_its_workload_replaces_it_or_the_kind_of_its_owner_is_unknown(check):
    replica_set = owned(builders.deployment("web-1") | {"kind": "ReplicaSet"}, "apps/v1", "Deployment")
    of_operator = owned(builders.deployment("db"), "example.com/v1", "Database")
    assert check(builders.deployment("web"), replica_set, of_operator) == []
