"""If no pod can start with the runtime cri, the start of the cluster fails with the cause and the remedy."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from apiserver import LocalCluster
from apiserver.real_nodes.runtimes.requirements import missing_packages
from kvcluster.support.process.interpreter import python_command
from tests.apiserver.cli.stand_in import Kind
from tests.apiserver.real_nodes.ordinary_user import OrdinaryKind

pytestmark = pytest.mark.skipif(
    bool(missing_packages("cri")), reason=f"not installed: {' '.join(missing_packages('cri'))}"
)


def break_binary(directory: Path, name: str) -> str:
    """Returns a PATH in which a binary always fails."""
    (directory / name).write_text(f"#!/bin/sh\necho '{name} is broken' >&2\nexit 1\n")
    (directory / name).chmod(0o755)
    return f"{directory}:{os.environ['PATH']}"


@pytest.mark.skipif(os.getuid() != 0, reason="these tests do not run as root")
def test_a_user_without_subordinate_ids_is_told_how_to_get_them(public_dir: Path) -> None:
    kind = OrdinaryKind(public_dir, has_subordinate_ids=False)
    result = kind("create cluster --quiet", KVCLUSTER_KIND_OPTIONS="--runtime cri")
    assert result.returncode == 1
    (line,) = result.stderr.splitlines()
    assert "needs subordinate IDs" in line and "sudo usermod --add-subuids" in line


@pytest.mark.parametrize("binary", ["runc", "containerd"])
def test_a_cluster_does_not_start_unless_a_sandbox_does(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, binary: str
) -> None:
    monkeypatch.setenv("PATH", break_binary(tmp_path, binary))
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path))
    with (
        pytest.raises(ValueError, match=rf"cannot start a pod on this host \(.*{binary}.*\): check"),
        LocalCluster(runtime="cri"),
    ):
        pass


def test_the_process_of_the_nodes_is_not_started_again(tmp_path: Path) -> None:
    command = python_command("apiserver", "run", "--processes", "--runtime=cri", "--controllers=", "--", "true")
    result = Kind(tmp_path).run(command, PATH=break_binary(tmp_path, "unshare"))
    assert result.returncode == 1
    (line,) = result.stderr.splitlines()
    assert "cannot create its namespaces (unshare is broken)" in line and "sudo sysctl" in line
