"""StorageVersionMigrations. The rewrite was compared with the alpha controller of 1.34.3; the rest follows the source."""

from __future__ import annotations

import json
from collections.abc import Iterator
from urllib.request import Request, urlopen

import pytest

from apiserver import LocalCluster
from apiserver.client import Object, find_condition
from apiserver.features.delays import DELAY_TABLES, DelayTable

CRD = "crd/widgets.example.com"
PATCHES = {"verb": "patch", "resource": "widgets", "user_agent": "*"}


def definition(storage: str) -> Object:
    schema = {"openAPIV3Schema": {"type": "object"}}
    versions = [{"name": name, "served": True, "storage": name == storage, "schema": schema} for name in ("v1", "v2")]
    names = {"plural": "widgets", "kind": "Widget"}
    return {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": "widgets.example.com"},
        "spec": {"group": "example.com", "scope": "Namespaced", "names": names, "versions": versions},
    }


def add_widgets(kube: LocalCluster) -> None:
    """Stores the widget "old" as v1, and "new" as v2."""
    for name, storage in ("old", "v1"), ("new", "v2"):
        kube.apply(definition(storage))
        kube.advance(1)
        kube.create({"apiVersion": "example.com/v1", "kind": "Widget", "metadata": {"name": name}})


def migrate(kube: LocalCluster, name: str = "m", resource: str = "widgets.example.com", version: str = "v1") -> None:
    plural, _, group = resource.partition(".")
    migration = {"apiVersion": f"storagemigration.k8s.io/{version}", "kind": "StorageVersionMigration"}
    kube.create({**migration, "metadata": {"name": name}, "spec": {"resource": {"group": group, "resource": plural}}})
    kube.advance(1)


def true_conditions(kube: LocalCluster, name: str = "m") -> dict[str, str]:
    conditions = kube.get(f"storageversionmigration/{name}").get("status", {}).get("conditions", ())
    return {each["type"]: each["message"] for each in conditions if each["status"] == "True"}


def crd_state(kube: LocalCluster) -> tuple[list[str], str | None]:
    crd = kube.get(CRD)
    return crd["status"]["storedVersions"], (find_condition(crd, "StorageMigrating") or {}).get("reason")


@pytest.fixture
def kube() -> Iterator[LocalCluster]:
    with LocalCluster(nodes=0, time="manual") as cluster:
        add_widgets(cluster)
        yield cluster


def test_a_migration_rewrites_the_objects_of_older_versions(kube: LocalCluster):
    old, new = kube.get("widget/old"), kube.get("widget/new")
    migrate(kube)
    assert true_conditions(kube) == {"Succeeded": "Migration completed"}
    assert crd_state(kube) == (["v2"], "MigrationSucceeded")
    assert kube.get("widget/new") == new
    rewritten = kube.get("widget/old")
    assert rewritten["metadata"].pop("resourceVersion") != old["metadata"].pop("resourceVersion")
    assert rewritten == old


def test_a_transient_error_is_reported_and_retried(kube: LocalCluster):
    fault = kube.fail(503, **PATCHES)
    migrate(kube)
    migrate(kube, "second")
    assert "2/2 objects not yet migrated; transient error" in true_conditions(kube)["Running"]
    assert not true_conditions(kube, "second")
    assert crd_state(kube) == (["v1", "v2"], "MigrationRunning")
    fault.end()
    kube.advance(60)
    assert list(true_conditions(kube)) == list(true_conditions(kube, "second")) == ["Succeeded"]


def test_stored_versions_stay_if_the_crd_changes_meanwhile(kube: LocalCluster):
    fault = kube.fail(503, **PATCHES)
    migrate(kube)
    kube.apply(definition("v1"))
    fault.end()
    kube.advance(60)
    assert list(true_conditions(kube)) == ["Succeeded"]
    assert crd_state(kube) == (["v1", "v2"], "MigrationSucceeded")


def test_a_migration_waits_until_the_server_uses_the_new_storage_version(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setitem(DELAY_TABLES, "realistic", DelayTable(crd_change_s=3))
    with LocalCluster(nodes=0, time="manual", delays="realistic") as kube:
        # `kube.create` would wait until the CRD is established.
        url = f"{kube.url}/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
        urlopen(Request(url, json.dumps(definition("v1")).encode(), {"Content-Type": "application/json"})).close()
        kube.advance(3)
        kube.create({"apiVersion": "example.com/v1", "kind": "Widget", "metadata": {"name": "old"}})
        old_version = kube.get("widget/old")["metadata"]["resourceVersion"]
        kube.patch(CRD, {"spec": definition("v2")["spec"]})
        migrate(kube)
        assert crd_state(kube) == (["v1", "v2"], "MigrationRunning")
        kube.advance(10)
        assert crd_state(kube) == (["v2"], "MigrationSucceeded")
        assert kube.get("widget/old")["metadata"]["resourceVersion"] != old_version


def test_a_rejected_write_fails_the_migration(kube: LocalCluster):
    kube.fail(403, times=1, **PATCHES)
    migrate(kube)
    assert true_conditions(kube)["Failed"].startswith("2/2 not yet migrated. migration encountered unhandled error")
    assert crd_state(kube) == (["v1", "v2"], "MigrationFailed")


def test_a_resource_that_cannot_be_migrated_fails_the_migration(kube: LocalCluster):
    migrate(kube, "unknown", "gadgets.example.com")
    migrate(kube, "virtual", "tokenreviews.authentication.k8s.io")
    assert list(true_conditions(kube, "unknown")) == ["Running"]
    assert list(true_conditions(kube, "virtual")) == ["Failed"]
    kube.advance(65)
    assert true_conditions(kube, "unknown") == {"Failed": "resource does not exist in discovery"}


@pytest.mark.parametrize(
    ("version", "expected"), [("1.35", (["v1", "v2"], None)), ("1.36", (["v2"], "MigrationSucceeded"))]
)
def test_stored_versions_are_trimmed_since_1_36(version, expected):
    beta = {
        "feature_gates": {"StorageVersionMigrator": True},
        "runtime_config": {"storagemigration.k8s.io/v1beta1": True},
    }
    with LocalCluster(version=version, nodes=0, time="manual", **beta) as kube:
        add_widgets(kube)
        migrate(kube, version="v1beta1")
        assert list(true_conditions(kube)) == ["Succeeded"]
        assert crd_state(kube) == expected
