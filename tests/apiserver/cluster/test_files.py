"""Files of local clusters: written kubeconfigs, and manifests."""

from __future__ import annotations

from pathlib import Path

import pytest

from apiserver.client import ManifestError, load_kubeconfig, load_manifests
from apiserver.cluster.kubeconfig import write_kubeconfig


def test_kubeconfigs_of_other_clusters_are_never_overwritten(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setenv("HOME", str(tmp_path))
    with pytest.raises(ValueError, match="your own kubeconfig"):
        write_kubeconfig(Path("~/.kube/config"), "http://127.0.0.1:1")
    other = tmp_path / "other"
    other.write_text("current-context: production\n")
    with pytest.raises(ValueError, match="not a kubeconfig of a local cluster"):
        write_kubeconfig(other, "http://127.0.0.1:1")
    assert other.read_text() == "current-context: production\n"


def test_an_empty_file_can_become_the_kubeconfig(tmp_path: Path):
    """Scripts create the empty file with `mktemp`."""
    path = tmp_path / "kubeconfig"
    path.write_text("\n")
    write_kubeconfig(path, "http://127.0.0.1:1")
    assert load_kubeconfig(path).server == "http://127.0.0.1:1"


def test_the_kubeconfig_of_a_local_cluster_can_be_overwritten(tmp_path: Path):
    path = tmp_path / "deep" / "kubeconfig"
    write_kubeconfig(path, "http://127.0.0.1:1")
    write_kubeconfig(path, "http://127.0.0.1:2")
    assert "http://127.0.0.1:2" in path.read_text()
    assert path.stat().st_mode & 0o777 == 0o600


@pytest.mark.parametrize(
    ("text", "message"),
    [("a: [", "not YAML"), ("- 1", "expected an object"), ("kind: Pod", "needs apiVersion and kind")],
)
def test_invalid_manifests_are_rejected(tmp_path: Path, text: str, message: str):
    path = tmp_path / "m.yaml"
    path.write_text(text)
    with pytest.raises(ManifestError, match=message):
        load_manifests(path)


@pytest.mark.parametrize("source", ["", " \t", "\n", [""]])
def test_a_blank_string_contains_no_objects(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, source):
    (tmp_path / "m.yaml").write_text("{apiVersion: v1, kind: ConfigMap}")
    monkeypatch.chdir(tmp_path)
    assert load_manifests(source) == []
