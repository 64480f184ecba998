"""The baseline of a cluster: the objects of `apply`, and the isolation of tests by `reset`."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from apiserver import AsyncLocalCluster, LocalCluster
from apiserver.client import ManifestError
from apiserver.cluster.snapshots import ClusterSnapshot
from apiserver.controllers import Controller, ControllerContext
from apiserver.errors import StatusError
from apiserver.objects.meta import deep_copy
from kvcluster.timing.virtual_clock import VirtualClock
from tests.builders import config_map, deployment, pod

CRD = {
    "apiVersion": "apiextensions.k8s.io/v1",
    "kind": "CustomResourceDefinition",
    "metadata": {"name": "sites.example.com"},
    "spec": {
        "group": "example.com",
        "scope": "Namespaced",
        "names": {"plural": "sites", "kind": "Site"},
        "versions": [
            {"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": {"type": "object"}}}
        ],
    },
}
SITE = {"apiVersion": "example.com/v1", "kind": "Site", "metadata": {"name": "blog"}}


@pytest.fixture(scope="module")
def running() -> Iterator[LocalCluster]:
    with LocalCluster(apply=[CRD, SITE, config_map("settings"), deployment()], seed=1, time="manual") as cluster:
        yield cluster


def test_applied_objects_are_part_of_the_baseline(kube: LocalCluster):
    site = kube.get("site/blog")
    assert kube.get("deployment/web")["status"]["availableReplicas"]
    assert not kube.history("site/blog")
    kube.delete("crd/sites.example.com")
    kube.reset()
    restored = kube.get("site/blog")
    assert int(restored["metadata"].pop("resourceVersion")) > int(site["metadata"].pop("resourceVersion"))
    assert restored == site


def test_an_applied_object_gets_a_new_uid_when_it_is_created_again(kube: LocalCluster):
    uid = kube.get("configmap/settings")["metadata"]["uid"]
    kube.delete("configmap/settings")
    assert kube.apply(config_map("settings"))[0]["metadata"]["uid"] != uid


async def test_a_cluster_in_the_event_loop_applies_a_directory(tmp_path: Path):
    (tmp_path / "a.yaml").write_text("{apiVersion: v1, kind: ConfigMap, metadata: {name: a}}")
    async with AsyncLocalCluster(apply=[tmp_path, pod("web")]) as cluster:
        await cluster.objects.delete("configmap/a")
        await cluster.reset()
        assert await cluster.objects.get("configmap/a")


async def test_the_deletion_of_a_crd_does_not_continue_after_a_reset():
    site = {**SITE, "metadata": {"name": "blog", "finalizers": ["example.com/keep"]}}
    async with AsyncLocalCluster(apply=[CRD, site], nodes=0, controllers=None, scheduler=None) as cluster:
        await cluster.client().delete("apiextensions.k8s.io/v1/customresourcedefinitions", "sites.example.com")
        await cluster.objects.wait("site/blog", lambda site: site["metadata"].get("deletionTimestamp"))
        await cluster.reset()
        assert not [task for task in asyncio.all_tasks() if task.get_name() == "removing sites.example.com"]
        await cluster.objects.apply({**SITE, "metadata": {"name": "shop"}})  # a terminating CRD would reject it


def test_bad_manifests_fail_the_start():
    with pytest.raises(ManifestError, match=r"missing\.yaml"):
        LocalCluster(apply=["missing.yaml"])
    with pytest.raises(ManifestError, match='no matches for kind "Site"'):
        LocalCluster(apply=SITE, nodes=0).start()


def test_a_reset_undoes_direct_changes_of_the_store():
    async def main(clock: VirtualClock) -> None:
        async with AsyncLocalCluster(time=clock, nodes=0, controllers=None, scheduler=None) as cluster:
            store = cluster.store.client()
            await cluster.set_baseline()
            await cluster.reset()
            await store.put(b"key", b"value")
            await cluster.reset()
            assert (await store.get(b"key")).kv is None

    clock = VirtualClock("manual")
    with asyncio.Runner(loop_factory=clock.new_event_loop) as runner:
        runner.run(main(clock))


def test_random_faults_are_the_same_after_each_reset(kube: LocalCluster):
    def find_failures() -> list[int]:
        kube.reset()
        kube.fail(resource="configmaps", user_agent="test", probability=0.5)
        failed = []
        for number in range(16):
            try:
                kube.get("configmap/settings")
            except StatusError:
                failed.append(number)
        return failed

    assert find_failures() == find_failures() != []


def test_a_controller_watches_an_empty_resource_only_after_its_first_change():
    seen: list[str] = []

    class Observer(Controller):
        def __init__(self, context: ControllerContext) -> None:
            super().__init__(context)
            context.informers.informer("secrets").add_handler(
                on_add=lambda _: seen.append("added"), on_delete=lambda _: seen.append("deleted")
            )

        async def reconcile(self, key: str) -> None: ...

    with LocalCluster(nodes=0, controllers=[Observer], scheduler=None, time="manual") as kube:
        kube.settle()
        assert kube.requests.count(verb="watch", user_agent="kube-controller-manager") == 0
        kube.apply({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "a"}})
        kube.delete("secret/a")
        kube.settle()
        assert seen == ["added", "deleted"]
        assert kube.requests.count(verb="watch", user_agent="kube-controller-manager") == 1


async def test_a_write_in_flight_does_not_outlive_a_reset(monkeypatch: pytest.MonkeyPatch):
    async with AsyncLocalCluster(nodes=0, controllers=None, scheduler=None) as cluster:
        await cluster.set_baseline()
        registry, has_arrived, may_continue = cluster._api_server.registry, asyncio.Event(), asyncio.Event()
        create = registry.create

        async def create_slowly(*arguments: Any) -> Any:  # like a slow admission webhook
            has_arrived.set()
            await may_continue.wait()
            return await create(*arguments)

        monkeypatch.setattr(registry, "create", create_slowly)
        write = asyncio.create_task(cluster.objects.create(config_map("late")))
        await has_arrived.wait()
        await cluster.reset()
        may_continue.set()
        with pytest.raises(StatusError, match="the write was aborted"):
            await write
        assert not await cluster.objects.list("configmaps", namespace="default")


def test_a_restore_serves_the_schema_of_its_snapshot_if_uid_and_resource_version_are_equal():
    def build_snapshot(size_type: str) -> ClusterSnapshot:
        kube.reset()
        crd = deep_copy(CRD)
        crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"] = {"size": {"type": size_type}}
        kube.apply(crd)
        kube.settle()
        return kube.snapshot()

    with LocalCluster(nodes=0, controllers=None, scheduler=None, seed=1, time="manual") as kube:
        with_integer, _ = build_snapshot("integer"), build_snapshot("string")
        kube.restore(with_integer)
        assert kube.apply({**SITE, "size": 1})[0]["size"] == 1
