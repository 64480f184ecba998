"""Inside `kube.env()`, neither an open connection nor a child process reaches the user's own cluster."""

import json
import os
import shutil
import socket
import subprocess
from pathlib import Path

import pytest

from apiserver import LocalCluster
from apiserver.cluster.kubeconfig import build_kubeconfig
from tests.apiserver.pytest_plugin.runs import run_pytest
from tests.helpers.waiting import WAIT_S

SESSION = """
import os, socket

def is_own():
    return "KUBECONFIG" not in os.environ

@pytest.fixture(scope="session")
def installed(kube_session):
    assert not is_own()
    yield
    assert not is_own()

@pytest.fixture(scope="module")
def staging():
    with socket.create_connection(("127.0.0.1", PORT)) as connection:
        yield connection
    assert is_own()

def test_before():
    assert is_own()

def test_session(kube_session): pass

@pytest.mark.own_clusters
def test_marked(staging):
    assert is_own()
    staging.sendall(b"still open")

@pytest.mark.own_clusters
def test_marked_with_a_session_fixture(installed):
    assert is_own()

def test_unmarked():
    assert is_own()

def test_stop(kube_session):
    kube_session.stop()

@pytest.mark.own_clusters
def test_marked_after_the_stop():
    assert is_own()

def test_after_the_stop():
    assert not is_own()
"""


@pytest.fixture
def own(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    """The listening socket of the cluster in ~/.kube/config."""
    home = tmp_path / "my home"
    (home / ".kube").mkdir(parents=True)
    monkeypatch.setenv("HOME", str(home))
    monkeypatch.delenv("KUBECONFIG", raising=False)
    with socket.create_server(("127.0.0.1", 0)) as listener:
        kubeconfig = build_kubeconfig(f"http://localhost:{listener.getsockname()[1]}")
        (home / ".kube/config").write_text(json.dumps(kubeconfig))
        yield listener


def read_variable(env, **options) -> str:
    return subprocess.check_output(["/bin/sh", "-c", 'printf %s "$KUBECONFIG"'], env=env, text=True, **options)


def test_only_the_connections_to_the_own_cluster_are_shut_down(own):
    with (
        socket.create_server(("127.0.0.1", 0)) as database,
        socket.create_connection(own.getsockname(), WAIT_S) as to_own,
        socket.create_connection(database.getsockname(), WAIT_S) as to_database,
        LocalCluster() as kube,
        kube.env(),
    ):
        with pytest.raises(BrokenPipeError):
            to_own.sendall(b"DELETE")
        to_database.sendall(b"SELECT")


def test_a_child_whose_variables_lead_to_the_own_cluster_gets_the_cluster_under_test(own, tmp_path, monkeypatch):
    copied, home = dict(os.environ), os.environ["HOME"]
    shutil.copy(f"{home}/.kube/config", tmp_path / "copy")
    with LocalCluster() as kube, kube.env() as path:
        assert read_variable(copied) == read_variable({b"HOME": os.fsencode(home)}) == str(path)
        assert read_variable({"KUBECONFIG": "missing:copy"}, cwd=tmp_path) == str(path)
        check = f'test "$KUBECONFIG" = {path}'
        assert os.waitpid(os.posix_spawn("/bin/sh", ["sh", "-c", check], copied), 0)[1] == 0
        with monkeypatch.context() as patch:
            patch.delenv("KUBECONFIG")
            assert os.system(check) == 0


def test_other_children_keep_their_environment(own, tmp_path):
    with LocalCluster() as kube, LocalCluster() as other, kube.env():
        assert subprocess.check_output([shutil.which("env")], env={"A": "b"}) == b"A=b\n"
        assert read_variable({"HOME": str(tmp_path)}) == ""
        assert read_variable({**os.environ, "KUBECONFIG": str(other.kubeconfig_path)}) == str(other.kubeconfig_path)
        subprocess.run(["true", "--kubeconfig", kube.kubeconfig_path], check=True)


@pytest.mark.parametrize(
    "command",
    [
        ["true", "--kubeconfig", "{home}/.kube/config"],
        ["true", "-kubeconfig=.kube/../.kube/config"],
        ["sh", "-c", 'true --kubeconfig "$HOME/.kube/config"; true'],
        ["sh", "-c", "KUBECONFIG=~/.kube/config true"],
    ],
)
def test_a_command_that_names_the_own_kubeconfig_is_rejected(own, command):
    home = os.environ["HOME"]
    command = [word.format(home=home) for word in command]
    with LocalCluster() as kube:
        with kube.env(), pytest.raises(RuntimeError, match="marker own_clusters"):
            subprocess.run(command, cwd=home)
        subprocess.run(command, cwd=home, check=True)


WORKERS = """
import multiprocessing, os

def read_in_worker():
    with multiprocessing.get_context("forkserver").Pool(1) as pool:
        return pool.apply(os.getenv, ["KUBECONFIG"])

def test_before():
    assert not STARTS_EARLY or read_in_worker() is None

@pytest.mark.parametrize("number", [1, 2])
def test_with_a_cluster(kube, number):
    assert read_in_worker() == str(kube.kubeconfig_path)

def test_after():
    assert read_in_worker() is None
"""


@pytest.mark.integration
@pytest.mark.parametrize("starts_early", [True, False])
def test_the_workers_of_a_fork_server_get_the_cluster_of_their_test(own, tmp_path, starts_early):
    report = run_pytest(tmp_path, f"STARTS_EARLY = {starts_early}{WORKERS}", "-p", "no:randomly")
    assert "4 passed in" in report and "failed" not in report, report


@pytest.mark.integration
def test_the_session_isolates_unmarked_tests_and_their_reports_say_so(own, tmp_path):
    report = run_pytest(tmp_path, f"PORT = {own.getsockname()[1]}{SESSION}", "-p", "no:randomly")
    assert "1 failed, 7 passed in" in report and "::test_unmarked" in report, report
    assert report.count("give it @pytest.mark.own_clusters") == 1
