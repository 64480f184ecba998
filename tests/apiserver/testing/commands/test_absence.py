"""An object counts as absent only if the server says so. A wait that times out says where else to look."""

from __future__ import annotations

import asyncio
import warnings
from collections.abc import Callable, Iterator

import pytest

from apiserver import LocalCluster
from apiserver.client import Object
from tests.helpers import builders
from tests.helpers.repetitions import integration_after, integration_after_rows

CRDS = "apiextensions.k8s.io/v1/customresourcedefinitions"


def crd(version: str = "v1", scope: str = "Namespaced") -> Object:
    served = {"name": version, "served": True, "storage": True, "schema": {"openAPIV3Schema": {"type": "object"}}}
    spec = {"group": "example.com", "scope": scope, "names": {"plural": "sites", "kind": "Site"}, "versions": [served]}
    metadata = {"name": "sites.example.com"}
    return {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": metadata,
        "spec": spec,
    }


def site(version: str = "v1") -> Object:
    return {"apiVersion": f"example.com/{version}", "kind": "Site", "metadata": {"name": "blog"}}


@pytest.fixture(scope="module")
def running() -> Iterator[LocalCluster]:
    with LocalCluster(nodes=0, time="manual") as cluster:
        yield cluster


@pytest.mark.parametrize(
    "command",
    integration_after(
        1,
        [
            lambda kube: kube.get("site/blog"),
            lambda kube: kube.list("sites"),
            lambda kube: kube.delete("site/blog"),
            lambda kube: kube.dump("sites"),
            lambda kube: kube.wait("site/blog", "deleted"),
            lambda kube: kube.wait("sites", "deleted", label_selector=""),
        ],
    ),
)
@pytest.mark.parametrize("was_served", [False, True])
def test_a_resource_that_is_not_served_is_an_error(
    kube: LocalCluster, command: Callable[[LocalCluster], object], was_served: bool
):
    if was_served:
        kube.apply([crd(), site()])
        kube.delete("crd/sites.example.com")
    with pytest.raises(ValueError, match='the server has no resource "site'):
        command(kube)


@pytest.mark.parametrize(("version", "scope"), integration_after_rows(1, [("v2", "Namespaced"), ("v1", "Cluster")]))
async def test_commands_follow_a_crd_that_is_replaced(kube: LocalCluster, version: str, scope: str):
    kube.apply([crd(), site()])
    kube.delete("crd/sites.example.com")
    kube.apply(crd(version, scope))
    async with kube.client() as client:
        await client.create(f"example.com/{version}/sites", site(version), "default" if scope == "Namespaced" else None)
    with pytest.raises(TimeoutError, match="site/blog is not deleted"):
        kube.wait("site/blog", "deleted", timeout_s=0.01)
    assert kube.get("site/blog")["apiVersion"] == f"example.com/{version}"


async def test_a_wait_continues_until_the_operator_has_installed_its_crd(kube: LocalCluster):
    with pytest.raises(TimeoutError, match='site/blog is not Ready after 0.01 s: the server has no resource "site"'):
        kube.wait("site/blog", "Ready", timeout_s=0.01)
    waits = asyncio.gather(kube.aio.wait("site/blog"), kube.aio.wait("sites", label_selector=""))
    await kube.aio.settle()
    (_, created) = await kube.aio.apply([crd(), site()])
    assert await waits == [created, [created]]


def test_a_wait_names_the_namespace_that_has_the_object(kube: LocalCluster):
    kube.apply("{apiVersion: v1, kind: Namespace, metadata: {name: shop}}")
    kube.apply(builders.config_map("settings", namespace="shop", metadata={"labels": {"app": "web"}}))
    with pytest.raises(TimeoutError, match="it is not in the namespace default, but in shop"):
        kube.wait("configmap/settings", timeout_s=0.01)
    with pytest.raises(TimeoutError, match="some are not in the namespace default, but in shop"):
        kube.wait("configmaps", label_selector="app=web", timeout_s=0.01)


@pytest.fixture
def new_kube() -> Iterator[LocalCluster]:
    """A cluster whose history has no objects of other tests."""
    with LocalCluster() as kube:
        yield kube


@pytest.mark.parametrize("is_restored", [False, True])
def test_a_wait_for_a_deletion_fails_where_the_object_has_never_been(new_kube: LocalCluster, is_restored: bool):
    kube = new_kube
    kube.apply("{apiVersion: v1, kind: Namespace, metadata: {name: shop}}")
    kube.apply("{apiVersion: v1, kind: Secret, metadata: {name: login, namespace: shop, labels: {app: web}}}")
    if is_restored:
        kube.restore(kube.snapshot())
    with pytest.raises(ValueError, match="none in the namespace shpo, but only in shop"):
        kube.wait("secret/login", "deleted", namespace="shpo")
    with pytest.raises(ValueError, match="none in the namespace default, but only in shop"):
        kube.wait("secrets", "deleted", label_selector="app=web")
    for reference in ("secret/logn", "namespace/shpo", "service/web"):
        with pytest.raises(ValueError, match="never had that object"):
            kube.wait(reference, "deleted")
    assert kube.wait("secrets", "deleted", label_selector="app=other") == []


@pytest.mark.parametrize("is_restored", [False, True])
def test_a_wait_for_a_deletion_passes_if_a_copy_has_been_deleted(new_kube: LocalCluster, is_restored: bool):
    kube = new_kube
    for namespace in ("default", "kube-public"):
        kube.apply(builders.config_map("settings", namespace=namespace, metadata={"labels": {"app": "web"}}))
    kube.delete("configmap/settings")
    kube.delete("clusterrole/system:heapster")
    if is_restored:
        kube.restore(kube.snapshot())
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        assert kube.wait("configmap/settings", "deleted") == kube.wait("clusterrole/system:heapster", "deleted") == {}
        assert kube.wait("configmaps", "deleted", label_selector="app=web") == []
    # Without the old versions of the objects, the wait is not sure.
    assert (
        any("they exist in kube-public. Is namespace= missing?" in str(each.message) for each in caught) == is_restored
    )


def test_a_timeout_under_manual_time_points_to_advance(kube: LocalCluster):
    with pytest.raises(TimeoutError, match="until you call `advance`"):
        kube.wait("configmap/settings", timeout_s=0.01)
    before_s = kube.now_s()
    kube.advance(days=1 / 48)
    assert kube.now_s() - before_s == pytest.approx(1800)


def test_a_wildcard_does_not_make_objects_seem_absent(kube: LocalCluster):
    for command in (
        lambda: kube.wait("configmap/kube-*", "deleted"),
        lambda: kube.wait("configmaps", "deleted", label_selector="", namespace="*"),
        lambda: kube.get("configmap/kube-*"),
        lambda: kube.get("configmap/kube-root-ca.crt", namespace="*"),
        lambda: kube.delete("configmap/*"),
        lambda: kube.list("configmaps", namespace="kube-*"),
    ):
        with pytest.raises(ValueError, match="wildcards are not supported"):
            command()
    assert kube.get("clusterrole/read:*") is None  # a valid name


def test_a_deletion_warns_if_its_selector_matches_only_in_other_namespaces(kube: LocalCluster):
    metadata = {"name": "prices", "namespace": "kube-public", "labels": {"app": "prices"}}
    kube.apply({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata})
    with pytest.warns(UserWarning, match="match app=prices in the namespace default; but they exist in kube-public"):
        kube.delete("configmaps", label_selector="app=prices")
    with warnings.catch_warnings(action="error"):
        for _ in range(2):  # cleanup code runs again when nothing is left
            kube.delete("configmaps", label_selector="app=prices", namespace="kube-public")
