"""Methods of LocalCluster for tests of operators: create, patch, set_status, scale, logs, events, and wait by selector."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from itertools import pairwise

import pytest

from apiserver import LocalCluster, StatusError
from apiserver.client import ManifestError
from tests.helpers import builders

SITES = """
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: sites.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {plural: sites, singular: site, kind: Site}
  versions:
  - name: v1
    served: true
    storage: true
    schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}
    subresources: {status: {}, scale: {specReplicasPath: .spec.size, statusReplicasPath: .status.size}}
---
apiVersion: example.com/v1
kind: Site
metadata: {name: blog}
spec: {size: 1, theme: dark}
"""
WEB = {"labels": {"app": "web"}}


@pytest.fixture(scope="module")
def running() -> Iterator[LocalCluster]:
    with LocalCluster(nodes=1, time="manual") as cluster:
        yield cluster


@pytest.mark.parametrize("empty", ["", "# a comment\n---\n", "{apiVersion: v1, kind: List, items: []}"])
def test_manifests_without_any_object_are_rejected(kube: LocalCluster, empty: str):
    for command in (kube.apply, kube.create, kube.install, lambda text: LocalCluster(apply=text)):
        with pytest.raises(ManifestError, match="no objects passed"):
            command(empty)
    assert len(kube.apply([empty, builders.config_map()])) == 1
    assert kube.apply([]) == []


@pytest.mark.parametrize("fields", ["data: {mode: old, mode: new}", "data: {other: old}\ndata: {mode: new}"])
def test_the_last_value_of_a_duplicate_key_is_applied(kube: LocalCluster, fields: str):
    """kubectl 1.34.3 drops the earlier value before it sends the object, even with --server-side --validate=strict."""
    [stored] = kube.apply(f"apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: twice}}\n{fields}")
    assert stored["data"] == {"mode": "new"}


def test_create_does_not_replace_an_object(kube: LocalCluster):
    kube.create(builders.config_map(mode="old"))
    with pytest.raises(StatusError, match="already exists"):
        kube.create(builders.config_map(mode="new"))
    assert kube.wait("configmap/c")["data"] == {"mode": "old"}


def test_an_unknown_field_is_rejected_as_by_apply(kube: LocalCluster):
    with pytest.raises(StatusError, match='unknown field "date"'):
        kube.create(builders.config_map() | {"date": {}})
    kube.create(builders.deployment(replicas=0))
    with pytest.raises(StatusError, match=r"unknown field.*spec\.replica"):
        kube.patch("deploy/web", {"spec": {"replica": 2}})
    with pytest.raises(StatusError, match=r"unknown field.*status\.status"):
        kube.set_status("deploy/web", {"status": {"replicas": 2}})


def test_an_object_is_not_a_reference(kube: LocalCluster):
    with pytest.raises(TypeError, match="reference .*: expected a string"):
        kube.patch(builders.config_map(), {})


def test_patch_merges_the_lists_of_built_in_kinds_unless_told_otherwise(kube: LocalCluster):
    kube.create(builders.deployment(replicas=0))
    patch = {"spec": {"template": {"spec": {"containers": [builders.container("proxy")]}}}}
    assert len(kube.patch("deploy/web", patch)["spec"]["template"]["spec"]["containers"]) == 2
    assert len(kube.patch("deploy/web", patch, patch_type="merge")["spec"]["template"]["spec"]["containers"]) == 1


def test_a_custom_resource_is_patched_scaled_and_given_a_status(kube: LocalCluster):
    kube.create(SITES)
    assert kube.patch("site/blog", {"spec": {"theme": None}})["spec"] == {"size": 1}
    assert kube.patch("site/blog", [{"op": "add", "path": "/spec/tls", "value": True}])["spec"]["tls"]
    kube.scale("site/blog", 4)
    kube.set_status("site/blog", {"size": 4})
    site = kube.set_status("site/blog", {"phase": "Live"})
    assert (site["spec"]["size"], site["status"]) == (4, {"size": 4, "phase": "Live"})


@pytest.mark.integration
def test_a_label_selector_changes_and_deletes_all_objects_that_match(kube: LocalCluster):
    kube.create([builders.deployment(name) for name in "abc"])
    for name in "ab":
        kube.patch(f"deploy/{name}", {"metadata": {"labels": {"tier": "front"}}})
    patched = kube.patch("deployments", {"spec": {"paused": True}}, label_selector="tier=front")
    assert [item["metadata"]["name"] for item in patched] == ["a", "b"]
    kube.scale("deployments", 0, label_selector="tier=front")
    assert [item["spec"]["replicas"] == 0 for item in kube.list("deployments")] == [True, True, False]
    kube.delete("deployments", label_selector="tier=front")
    assert [item["metadata"]["name"] for item in kube.list("deployments")] == ["c"]
    with pytest.raises(ValueError, match="no deployments match the label selector 'tier=front'"):
        kube.set_status("deployments", {"replicas": 0}, label_selector="tier=front")
    with pytest.raises(ValueError, match="expected a resource without a name"):
        kube.delete("deploy/c", label_selector="")


def test_a_missing_subresource_is_not_reported_as_a_missing_object(kube: LocalCluster):
    kube.create(builders.config_map())
    with pytest.raises(ValueError, match="configmaps have no status subresource"):
        kube.set_status("configmap/c", {"phase": "Live"})
    with pytest.raises(ValueError, match="configmaps have no scale subresource"):
        kube.scale("configmap/c", 1)
    with pytest.raises(StatusError, match='"web" not found'):
        kube.scale("deployment/web", 1)


def test_delete_without_waiting_leaves_an_object_with_a_finalizer(kube: LocalCluster):
    kube.create(builders.config_map(metadata={"finalizers": ["example.com/keep"]}))
    kube.delete("configmap/c", wait=False)
    assert "deletionTimestamp" in kube.wait("configmap/c")["metadata"]


def test_logs_are_those_of_the_default_container_or_of_the_pod_of_a_workload(kube: LocalCluster):
    kube.pods().on_logs(lambda pod, container: ["started", container])
    containers = [builders.container("proxy"), builders.container("main")]
    annotations = {"kubectl.kubernetes.io/default-container": "main"}
    kube.create([builders.pod(metadata={"annotations": annotations}, containers=containers), builders.deployment()])
    kube.wait("pods", "Ready", label_selector="", count=2)
    assert kube.logs("p") == "started\nmain\n"
    assert kube.logs("pod/p", container="proxy") == "started\nproxy\n"
    assert kube.logs("deployment/web") == "started\nweb\n"


def test_logs_without_a_running_pod(kube: LocalCluster):
    kube.create([builders.pod(nodeSelector={"disk": "none"}), builders.deployment(replicas=0), builders.config_map()])
    assert kube.logs("pod/p") == ""
    with pytest.raises(LookupError, match="deployment/web has no pods"):
        kube.logs("deployment/web")
    with pytest.raises(ValueError, match="configmap/c has no logs"):
        kube.logs("configmap/c")


@pytest.mark.integration
def test_events_are_those_of_one_object_in_order(kube: LocalCluster):
    kube.create([builders.pod("web"), builders.deployment("web")])
    kube.advance(1)
    kube.scale("deploy/web", 0)
    kube.settle()
    assert [event["reason"] for event in kube.events("pod/web")] == ["Scheduled"]
    assert [event["message"].split()[1] for event in kube.events("deploy/web")] == ["up", "down"]
    assert {"Pod", "ReplicaSet"} <= {event["involvedObject"]["kind"] for event in kube.events()}


@pytest.mark.integration
async def test_wait_by_selector_waits_for_objects_that_do_not_exist_yet(kube: LocalCluster):
    waiting = asyncio.create_task(kube.aio.wait("pods", "Ready", label_selector="app=web", count=3))
    await kube.aio.create([builders.pod("other", nodeSelector={"disk": "none"}), builders.deployment()])
    await kube.aio.scale("deployment/web", 3)
    assert len(await waiting) == 3
    await kube.aio.delete("deployment/web", wait=False)
    await kube.aio.advance(5)
    assert await kube.aio.wait("pods", "deleted", label_selector="app=web") == []


async def test_wait_by_selector_resumes_at_the_pending_object_and_ends_with_a_whole_pass(kube: LocalCluster):
    names, asked = [f"c{number}" for number in range(10)], asyncio.Queue()
    loop = asyncio.get_running_loop()

    def is_done(config_map) -> bool:
        result = config_map.get("data") == {"done": "yes"}
        loop.call_soon_threadsafe(asked.put_nowait, (config_map["metadata"]["name"], result))
        return result

    async def set_done(name: str, value: str, pending: str) -> int:
        """Returns the number of objects that the wait examines until it finds `pending`."""
        await kube.aio.patch(f"configmap/{name}", {"data": {"done": value}})
        count = 1
        while await asked.get() != (pending, False):
            count += 1
        return count

    await kube.aio.create([{**builders.config_map(), "metadata": {"name": name, **WEB}, "data": {}} for name in names])
    waiting = asyncio.create_task(kube.aio.wait("configmaps", is_done, label_selector="app=web"))
    for _ in range(2):  # the first list, and the list before the watch
        await asked.get()
    assert [await set_done(name, "yes", pending) for name, pending in pairwise(names)] == [2] * 9

    await set_done("c0", "no", pending="c9")
    await set_done("c9", "yes", pending="c0")
    await kube.aio.patch("configmap/c0", {"data": {"done": "yes"}})
    assert len(await waiting) == 10


@pytest.mark.parametrize("until", ["exists", "Ready", lambda pod: True])
def test_no_match_is_not_success(kube: LocalCluster, until):
    kube.create(builders.pod(namespace="kube-system", metadata=WEB))
    with pytest.raises(TimeoutError, match="0 pods match 'app=web' after 0.01 s: expected at least 1"):
        kube.wait("pods", until, label_selector="app=web", timeout_s=0.01)


def test_wait_by_selector_names_the_object_that_is_not_in_the_state(kube: LocalCluster):
    kube.create([builders.pod("a", metadata=WEB), builders.pod("b", metadata=WEB, nodeSelector={"disk": "none"})])
    kube.wait("pod/a", "Ready")
    with pytest.raises(TimeoutError, match="pods/b is not Ready after"):
        kube.wait("pods", "Ready", label_selector="app=web", timeout_s=0.01)
    with pytest.raises(TimeoutError, match="pods/a is not deleted after"):
        kube.wait("pods", "deleted", label_selector="app=web", timeout_s=0.01)


@pytest.mark.parametrize(
    ("reference", "arguments"),
    [
        ("pod/web", {"label_selector": "app=web"}),
        ("pod/web", {"count": 2}),
        ("pods", {"label_selector": "app=web", "count": 0}),
        ("pods", {"label_selector": "app=web", "count": 2, "until": "deleted"}),
    ],
)
def test_wait_rejects_contradictory_arguments(kube: LocalCluster, reference: str, arguments: dict):
    with pytest.raises(ValueError, match="label_selector"):
        kube.wait(reference, **arguments)
