"""`install` renders Helm charts, and rejects OLM bundles. A script stands in for `helm`, except in one test."""

from __future__ import annotations

import os
import shutil
import sys
import tarfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from apiserver import LocalCluster
from apiserver.client import ManifestError, load_manifests

CRD = Path(__file__).parents[4] / "examples/faulty_operators/site-crd.yaml"
HOOKS = """
---
{apiVersion: v1, kind: Secret, metadata: {name: setup, annotations: {helm.sh/hook: 'pre-upgrade, pre-install'}}}
---
{apiVersion: v1, kind: Secret, metadata: {name: probe, annotations: {helm.sh/hook: test}}}
---
{apiVersion: v1, kind: Secret, metadata: {name: purge, annotations: {helm.sh/hook: pre-delete}}}
"""
REPORT = """
apiVersion: v1
kind: ConfigMap
metadata: {name: call}
data: {arguments: '$*', cluster: '$KUBECONFIG$HELM_KUBEAPISERVER'}
"""


@pytest.fixture(scope="module")
def running() -> Iterator[LocalCluster]:
    with LocalCluster() as cluster:
        yield cluster


@pytest.fixture
def chart(tmp_path: Path) -> Path:
    chart = tmp_path / "sites"
    (chart / "templates").mkdir(parents=True)
    (chart / "templates/hooks.yaml").write_text(HOOKS)
    (chart / "Chart.yaml").write_text("{apiVersion: v2, name: sites, version: 1.0.0, kubeVersion: '>=1.34.0'}")
    (chart / "crds").mkdir()
    shutil.copy(CRD, chart / "crds")
    return chart


@pytest.fixture
def helm(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """An empty executable, which is the only one on the PATH."""
    monkeypatch.setenv("PATH", str(tmp_path))
    (tmp_path / "helm").touch(0o755)
    return tmp_path / "helm"


def test_a_chart_is_rendered_without_the_users_cluster(chart: Path, helm: Path, monkeypatch: pytest.MonkeyPatch):
    helm.write_text(f'#!/bin/sh\necho "{REPORT}{HOOKS}"')
    monkeypatch.setenv("HELM_KUBEAPISERVER", "https://production")
    with LocalCluster(install=[CRD, chart], version="1.35") as kube:
        data = kube.get("configmap/call")["data"]
        command = f"template operator {chart} --include-crds --namespace default --kube-version v1.35.4 "
        assert data["arguments"].startswith(command) and data["cluster"] == os.devnull
        assert " --api-versions=policy/v1 --api-versions=policy/v1/PodDisruptionBudget " in data["arguments"]
        assert [secret["metadata"]["name"] for secret in kube.list("secrets")] == ["setup"]
        archive = chart.with_suffix(".tgz")
        archive.touch()
        call, _ = kube.install(archive, namespace="ops")
        assert "--namespace ops --kube-version v1.35." in call["data"]["arguments"]


def test_the_argument_renders_an_unchanged_chart_once_and_the_method_each_time(chart: Path, helm: Path):
    helm.write_text(f'#!/bin/sh\necho "{REPORT.replace("$*", "$$")}"')  # each call renders its own PID

    def start() -> str:
        with LocalCluster(nodes=0, install=chart) as kube:
            return kube.get("configmap/call")["data"]["arguments"]

    first = start()
    assert start() == first
    (chart / "values.yaml").write_text("replicas: 2")
    assert start() != first
    with LocalCluster(nodes=0) as kube:
        assert kube.install(chart)[0]["data"] != kube.install(chart)[0]["data"]


def test_an_error_of_helm_says_how_to_pass_values(chart: Path, helm: Path):
    helm.write_text("#!/bin/sh\necho 'Error: image is required' >&2; exit 1")
    with pytest.raises(ManifestError, match="cannot render the chart: image is required\nTo set values.*--values FILE"):
        LocalCluster(install=chart)


def test_a_chart_needs_helm(chart: Path, helm: Path, monkeypatch: pytest.MonkeyPatch):
    helm.unlink()
    monkeypatch.setattr(sys, "executable", str(helm.with_name("python")))
    with pytest.raises(ManifestError, match="is a Helm chart, but helm is not on the PATH"):
        LocalCluster(install=chart)


@pytest.mark.integration  # `make test` does not install Helm
@pytest.mark.skipif(not shutil.which("helm"), reason="needs helm")
def test_the_real_helm_renders_a_directory_and_an_archive(kube: LocalCluster, chart: Path):
    with tarfile.open(chart.with_suffix(".tgz"), "w:gz") as archive:
        archive.add(chart, chart.name)
    for source in (chart, chart.with_suffix(".tgz")):
        assert [obj["metadata"]["name"] for obj in kube.install(source)] == ["sites.example.com", "setup"]


@pytest.mark.integration
@pytest.mark.skipif(not shutil.which("helm"), reason="needs helm")
@pytest.mark.parametrize("is_at_start", [True, False])
def test_a_chart_sees_the_apis_of_the_cluster_and_of_its_own_crds(chart: Path, is_at_start: bool):
    expected = {
        "policy/v1/PodDisruptionBudget": True,
        "policy/v1beta1/PodDisruptionBudget": False,
        "metrics.k8s.io/v1beta1": True,
        "cert-manager.io/v1": False,
    }
    (own,) = load_manifests(CRD)
    other = load_manifests(CRD.read_text().replace("example.com", "example.org"))
    for crd in (own, *other):
        spec = crd["spec"]
        api_version = f"{spec['group']}/{spec['versions'][0]['name']}"
        expected |= {api_version: True, f"{api_version}/{spec['names']['kind']}": True}
    seen = " ".join(f'{{{{ .Capabilities.APIVersions.Has "{name}" }}}}' for name in expected)
    (chart / "templates/seen.yaml").write_text(
        f"apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: seen}}\ndata:\n  all: {seen}\n"
    )
    with LocalCluster(apply=other, install=[chart] if is_at_start else []) as kube:
        if not is_at_start:
            kube.install(chart)
        assert kube.get("configmap/seen")["data"]["all"] == " ".join(map(str, expected.values())).lower()


@pytest.mark.parametrize("part", [".", "manifests"])
def test_an_olm_bundle_is_rejected_with_the_way_out(kube: LocalCluster, tmp_path: Path, part: str):
    (tmp_path / "metadata").mkdir()
    (tmp_path / "metadata/annotations.yaml").write_text("annotations: {}")
    (tmp_path / "manifests").mkdir()
    (tmp_path / "manifests/csv.yaml").write_text(
        "{apiVersion: operators.coreos.com/v1alpha1, kind: ClusterServiceVersion, metadata: {name: sites.v1}}"
    )
    with pytest.raises(ManifestError, match="OLM bundle.*such as config/default"):
        kube.install(tmp_path / part)


@pytest.mark.integration
@pytest.mark.skipif(not shutil.which("helm"), reason="needs helm")
def test_a_chart_at_the_start_sees_the_crds_of_an_existing_store(chart: Path, etcd):
    other = load_manifests(CRD.read_text().replace("example.com", "example.org"))
    api_version = f"{other[0]['spec']['group']}/{other[0]['spec']['versions'][0]['name']}"
    seen = f'{{{{ .Capabilities.APIVersions.Has "{api_version}" | quote }}}}'
    (chart / "templates/seen.yaml").write_text(
        f"apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: seen}}\ndata:\n  has: {seen}\n"
    )
    with LocalCluster(etcd_servers=etcd.urls) as kube:
        kube.apply(other)
    with LocalCluster(etcd_servers=etcd.urls, install=[chart]) as kube:
        assert kube.get("configmap/seen")["data"] == {"has": "true"}
