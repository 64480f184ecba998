"""The next cluster removes the cgroup of a killed one, and no other cgroup."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from apiserver import LocalCluster
from apiserver.real_nodes.runtimes.requirements import missing_packages
from apiserver.sandbox import cgroups
from apiserver.sandbox.cgroups import claim_cgroup
from tests.helpers.processes import run_process

FOREGROUND_CLUSTER = """
import sys
from apiserver import LocalCluster
with LocalCluster(nodes=1, runtime="cri"):
    print("ready", flush=True)
    sys.stdin.read()
"""


@pytest.mark.skipif(bool(missing_packages("cri")), reason=f"not installed: {' '.join(missing_packages('cri'))}")
@pytest.mark.skipif(os.getuid() != 0, reason="these tests do not run as root")
def test_the_next_cluster_removes_the_cgroup_of_a_killed_foreground_cluster(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path))
    monkeypatch.setenv("KVCLUSTER_PRIVATE_DIRS_FILE", str(record := tmp_path / "private-dirs"))
    record.touch()

    def find_cgroups() -> list[Path]:
        names = [cgroups.name_cgroup(Path(path)) for path in record.read_text().split("\0")[:-1]]
        hierarchies = [cgroups.MOUNT_POINT, *cgroups.MOUNT_POINT.glob("*/")]
        return [path for root in hierarchies for name in names if (path := Path(f"{root}{name}")).exists()]

    command = [sys.executable, "-c", FOREGROUND_CLUSTER]
    with run_process(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as killed:
        assert killed.stdout.readline() == b"ready\n"
        killed.kill()
        killed.wait()
    left = find_cgroups()
    assert left  # The trial pod at the cluster's start has created it.
    with LocalCluster(nodes=1, runtime="cri"):
        assert [path for path in left if path.exists()] == []
    assert find_cgroups() == []


@pytest.fixture
def parent(tmp_path, monkeypatch) -> Path:
    """A directory that stands in for the cgroup /k8s.io."""
    monkeypatch.setattr(cgroups, "MOUNT_POINT", tmp_path / "cgroup")
    (tmp_path / "cgroup/k8s.io").mkdir(parents=True)
    return tmp_path / "cgroup/k8s.io"


def test_the_empty_cgroups_of_running_starting_and_unknown_clusters_stay(tmp_path, parent):
    (parent / "kvcluster-unknown").mkdir()
    with claim_cgroup("/k8s.io/kvcluster-running", tmp_path), claim_cgroup("/k8s.io/kvcluster-starting", tmp_path):
        (parent / "kvcluster-running").mkdir()
        with claim_cgroup("/k8s.io/kvcluster-next", tmp_path):
            (parent / "kvcluster-starting").mkdir()
        assert sorted(os.listdir(parent)) == ["kvcluster-running", "kvcluster-starting", "kvcluster-unknown"]
    assert os.listdir(parent) == ["kvcluster-unknown"]
    assert os.listdir(tmp_path) == ["cgroup"]


def test_a_cgroup_whose_processes_are_still_exiting_is_removed_later(tmp_path, parent):
    process = parent / "kvcluster-first/container/process"  # A file prevents the removal, as a process does.
    with claim_cgroup("/k8s.io/kvcluster-first", tmp_path):
        process.parent.mkdir(parents=True)
        process.touch()
    process.unlink()
    with claim_cgroup("/k8s.io/kvcluster-next", tmp_path):
        assert os.listdir(parent) == []
