"""Methods of LocalCluster for objects: apply, wait, get, list, delete and dump."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from apiserver import LocalCluster
from apiserver.client import ManifestError

CONFIG = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "a"}, "data": {"mode": "old"}}
CRONTABS = """
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: crontabs.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {plural: crontabs, singular: crontab, kind: CronTab, shortNames: [ct]}
  versions:
  - name: v1
    served: true
    storage: true
    schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}
---
apiVersion: example.com/v1
kind: CronTab
metadata: {name: nightly}
spec: {schedule: "0 3 * * *"}
"""


@pytest.fixture(scope="module")
def running() -> Iterator[LocalCluster]:
    with LocalCluster(nodes=1, time="auto") as cluster:
        yield cluster


def test_applying_again_changes_the_object(kube: LocalCluster):
    kube.apply(CONFIG)
    kube.apply({**CONFIG, "data": {"mode": "new"}})
    config = kube.get("configmap/a")
    assert config is not None and config["data"] == {"mode": "new"}


def test_files_directories_and_lists_of_objects_can_be_applied(kube: LocalCluster, tmp_path: Path):
    (tmp_path / "1.yaml").write_text("apiVersion: v1\nkind: Namespace\nmetadata: {name: team}\n")
    (tmp_path / "2.json").write_text(
        '{"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "a", "namespace": "team"}}'
    )
    assert [obj["kind"] for obj in kube.apply(tmp_path)] == ["Namespace", "ConfigMap"]
    assert len(kube.apply(str(tmp_path / "1.yaml"))) == 1
    assert len(kube.apply([CONFIG, {**CONFIG, "metadata": {"generateName": "b-"}}])) == 2
    assert len(kube.apply([tmp_path / "1.yaml", CONFIG])) == 2
    assert len(kube.list("cm", namespace="default")) == 3, "expected two ConfigMaps and kube-root-ca.crt"


def test_a_custom_resource_can_be_applied_with_its_crd(kube: LocalCluster):
    kube.apply(CRONTABS)
    for name in ("crontab/nightly", "ct/nightly", "crontabs.example.com/nightly"):
        assert kube.get(name) is not None


@pytest.mark.parametrize(
    ("manifest", "message"),
    [
        ({"apiVersion": "v1", "kind": "Nonsense"}, 'no matches for kind "Nonsense" in version "v1"'),
        ({"kind": "Pod"}, "needs apiVersion and kind"),
        ("a: [\n", "not YAML"),
        ("/no/such/file.yaml", "No such file"),
    ],
)
def test_the_error_for_an_invalid_manifest_names_the_reason(kube: LocalCluster, manifest: object, message: str):
    with pytest.raises(ManifestError, match=message):
        kube.apply(manifest)  # type: ignore[arg-type]


@pytest.mark.parametrize("command", ["apply", "create", "install"])
def test_a_namespace_that_would_be_ignored_is_rejected(kube: LocalCluster, command: str):
    settings = {**CONFIG, "metadata": {"name": "a", "namespace": "default"}}
    custom = CRONTABS.replace("{name: nightly}", "{name: nightly, namespace: default}")
    for manifests in (settings, custom):
        with pytest.raises(ValueError, match='object "default" does not match the namespace "kube-public"'):
            getattr(kube, command)(manifests, namespace="kube-public")
    assert kube.get("configmap/a") is None and kube.list("customresourcedefinitions") == []


def test_a_namespace_may_be_repeated_and_does_not_concern_cluster_scoped_objects(kube: LocalCluster):
    settings = {**CONFIG, "metadata": {"name": "a", "namespace": "kube-public"}}
    shop = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "shop", "namespace": "other"}}
    assert len(kube.apply([settings, shop], namespace="kube-public")) == 2


def test_an_installation_may_have_objects_in_other_namespaces(kube: LocalCluster):
    elsewhere = {**CONFIG, "metadata": {"name": "a", "namespace": "kube-system"}}
    installed = kube.install([CONFIG, elsewhere], namespace="shop")
    assert [obj["metadata"]["namespace"] for obj in installed] == ["shop", "kube-system"]


def test_waiting_ends_with_a_condition_a_phase_or_a_function(kube: LocalCluster):
    pod = {"containers": [{"name": "web", "image": "nginx"}]}
    kube.apply({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "web"}, "spec": pod})
    assert kube.wait("pod/web", "Running")["spec"]["nodeName"] == "node-0"
    kube.wait("pod/web", "Ready")
    kube.wait("pod/web", "ready=true")  # as with `kubectl wait`
    kube.wait("pod/web", lambda found: found["status"]["podIP"])
    kube.delete("pod/web")
    assert kube.get("pod/web") is None
    assert kube.wait("pod/web", "deleted") == {}


@pytest.mark.integration
def test_the_error_after_a_timeout_describes_the_object(kube: LocalCluster):
    pod = {"containers": [{"name": "web", "image": "nginx"}], "nodeSelector": {"disk": "ssd"}}
    kube.apply({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "web"}, "spec": pod})
    kube.wait("pod/web", "PodScheduled=False")
    with pytest.raises(TimeoutError, match=r"pod/web is not Ready after 0 s: Pending: .*didn't match"):
        kube.wait("pod/web", "Ready", timeout_s=0)
    for until in ("deleted", "PodScheduled=True"):
        with pytest.raises(TimeoutError, match=rf"pod/web is not {until} after 0 s: phase Pending; PodScheduled=False"):
            kube.wait("pod/web", until, timeout_s=0)
    with pytest.raises(TimeoutError, match="it does not exist"):
        kube.wait("pod/nobody", "Ready", timeout_s=0)


@pytest.mark.parametrize("reference", ["web", "pod/", "pod/a/b", "nonsense/a"])
def test_invalid_references_are_rejected(kube: LocalCluster, reference: str):
    with pytest.raises(ValueError, match="is not an object reference|has no resource"):
        kube.get(reference)


def test_a_dump_can_be_applied_to_another_cluster(kube: LocalCluster):
    kube.apply([CONFIG, {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "team"}}])
    dumped = kube.dump("namespaces", "configmaps")
    kube.reset()
    assert kube.get("configmap/a") is None
    kube.apply(dumped)
    config = kube.get("configmap/a")
    assert config is not None and config["data"] == CONFIG["data"]
    assert "kind: Deployment" not in kube.dump()
