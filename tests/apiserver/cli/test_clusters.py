"""How a command finds its cluster without --kubeconfig."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from apiserver.cli.clusters import find_kubeconfig
from kvcluster.cluster import ClusterError
from kvcluster.support.files.reserved_files import reserving_file


@pytest.fixture(autouse=True)
def directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The current directory, in which clusters write their kubeconfig; no cluster runs in the background."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    monkeypatch.setenv("KUBECONFIG", str(tmp_path / "production"))
    (tmp_path / ".kvcluster").mkdir()
    return tmp_path / ".kvcluster"


@pytest.fixture
def running() -> Iterator[ExitStack]:
    with ExitStack() as stack:
        yield stack


def run(kubeconfig: Path, running: ExitStack) -> Path:
    """Writes a kubeconfig and reserves it, as a running cluster does."""
    kubeconfig.touch()
    running.enter_context(reserving_file(kubeconfig))
    return kubeconfig


def test_it_is_the_one_that_runs_in_the_current_directory(directory: Path, running: ExitStack):
    (directory / "kubeconfig").touch()  # left by a killed cluster
    second = run(directory / "kubeconfig-2", running)
    assert find_kubeconfig() == second
    assert find_kubeconfig(Path("other")) == Path("other")


def test_the_user_has_to_choose_between_several(directory: Path, running: ExitStack):
    for name in ("kubeconfig", "kubeconfig-2"):
        run(directory / name, running)
    with pytest.raises(ClusterError, match=r"2 clusters .* \.kvcluster/kubeconfig, \.kvcluster/kubeconfig-2"):
        find_kubeconfig()


def test_without_a_cluster_the_error_says_how_to_start_one():
    with pytest.raises(ClusterError, match="no cluster is running here; start one with `apiserver up`"):
        find_kubeconfig()
