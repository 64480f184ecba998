"""A signal goes only to the process that was recorded, whatever has its PID now, and whatever the system tells."""

from __future__ import annotations

import json
import os
import re
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace

import psutil
import pytest

from kvcluster.cluster import ClusterError, MemberProcess, ProcessCluster
from kvcluster.cluster.processes.state import StateDir, terminate_cluster
from kvcluster.support.process import inspection
from kvcluster.support.process.inspection import find_identity, is_alive
from tests.helpers.processes import holding_lock, kill_and_wait, list_modules, run_process

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="replaces /proc")


@pytest.fixture
def stranger() -> Iterator[subprocess.Popen[bytes]]:
    with run_process(["sleep", "infinity"]) as process:
        yield process


@pytest.fixture
def without_proc(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(psutil, "PROCFS_PATH", str(tmp_path / "nothing"))


def record(path: Path, pid: int, identity: str) -> StateDir:
    directory = StateDir(path)
    path.mkdir(exist_ok=True)
    (path / "m0.kvcluster-lock").write_text(json.dumps([pid, identity]))
    directory.write([MemberProcess("m0", pid, identity, "", "", str(path / "m0.log"))])
    return directory


@pytest.mark.parametrize("is_linux", [True, False], ids=["Linux", "as on macOS"])
def test_setting_the_clock_changes_no_identity(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_linux: bool):
    """The time of the boot, `btime` in /proc/stat, moves with the clock. So does psutil's `create_time`, also on macOS."""
    monkeypatch.setattr(inspection, "psutil", SimpleNamespace(**{**vars(psutil), "LINUX": is_linux}))
    pid = os.getpid()
    identity, created_s = find_identity(pid), psutil.Process(pid).create_time()
    (tmp_path / str(pid)).symlink_to(f"/proc/{pid}")
    (tmp_path / "stat").write_text(re.sub(r"btime \d+", "btime 86400", Path("/proc/stat").read_text()))
    monkeypatch.setattr(psutil, "PROCFS_PATH", str(tmp_path))
    assert psutil.Process(pid).create_time() != created_s
    assert find_identity(pid) == identity != ""


def test_a_process_is_alive_until_its_last_thread_has_exited():
    """After SIGKILL, the main thread may exit first. The others still keep the ports open then."""
    script = "import ctypes, signal, threading; threading.Thread(target=signal.pause).start(); ctypes.CDLL(None).pthread_exit(0)"
    with run_process([sys.executable, "-c", script]) as process:
        while psutil.Process(process.pid).status() != psutil.STATUS_ZOMBIE:
            os.sched_yield()
        assert is_alive(process.pid, "")
        kill_and_wait(process.pid)
        assert process.poll() == -signal.SIGKILL


@pytest.mark.parametrize("identity", ["0.01 s after boot 1", ""], ids=["another identity", "unknown identity"])
async def test_a_process_that_has_got_the_pid_of_a_member_is_left_alone(tmp_path: Path, stranger, identity: str):
    assert await terminate_cluster(record(tmp_path, stranger.pid, identity)) == 0
    assert stranger.poll() is None


async def test_a_process_without_the_lock_is_no_member_even_if_its_identity_matches(tmp_path: Path, stranger):
    assert await terminate_cluster(record(tmp_path, stranger.pid, find_identity(stranger.pid))) == 0
    assert stranger.poll() is None


async def test_a_member_of_unknown_identity_gets_no_signal_and_stays_recorded(tmp_path: Path, stranger):
    directory = record(tmp_path, stranger.pid, "")
    with (
        holding_lock(tmp_path / "m0.kvcluster-lock"),
        pytest.raises(ClusterError, match=rf"no signal.*m0 \(pid {stranger.pid}\)"),
    ):
        await terminate_cluster(directory)
    assert stranger.poll() is None
    assert directory.members()


async def test_an_identity_that_cannot_be_checked_any_more_permits_no_signal(tmp_path: Path, stranger, request):
    directory = record(tmp_path, stranger.pid, find_identity(stranger.pid))
    request.getfixturevalue("without_proc")
    await terminate_cluster(directory)
    assert stranger.poll() is None


@pytest.mark.integration
@pytest.mark.usefixtures("without_proc")
async def test_without_identities_a_cluster_starts_and_its_parent_controls_it(tmp_path: Path, stranger):
    record(tmp_path / "state", stranger.pid, "")  # from before a reboot
    async with ProcessCluster(members=1, base_port=0, state_dir=tmp_path / "state") as cluster:
        assert cluster.members[0].started == ""
        await cluster.member("m0").kill()
        await cluster.member("m0").start()
        (member,) = cluster.members
    assert not is_alive(member.pid, "")
    assert stranger.poll() is None


@pytest.mark.integration
def test_the_clusters_of_the_fixtures_do_not_load_psutil():
    modules = list_modules(
        "import sys, kvcluster.testing.fixture, apiserver.testing.fixtures.clusters, apiserver, kvcluster\n"
        "with kvcluster.Cluster(), apiserver.LocalCluster():\n"
        "    print(*sys.modules)"
    )
    assert "psutil" not in modules
