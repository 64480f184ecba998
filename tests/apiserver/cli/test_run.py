"""`apiserver run` and `kvcluster run` give a command a cluster, pass its signals and exit code on, and leave nothing."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from click.testing import CliRunner

from apiserver.cli.app import app
from kvcluster.cli.app import app as store_app
from tests.apiserver.cli.processes import invoke, run
from tests.helpers.processes import find_binary, run_process
from tests.helpers.waiting import WAIT_S

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="only Linux lets the guard find daemons")

STORE = ("kvcluster", "run", "--members", "1")
KUBERNETES = ("apiserver", "run", "--nodes", "1")

REPORT_SIGNALS = """
import signal
wanted = {signal.SIGINT, signal.SIGUSR1, signal.SIGTERM}
signal.pthread_sigmask(signal.SIG_BLOCK, wanted)
print("ready", flush=True)
while True:
    number = signal.sigwait(wanted)
    print(signal.Signals(number).name, flush=True)
    if number == signal.SIGTERM:
        raise SystemExit(7)
"""


@pytest.fixture
def home() -> Iterator[Path]:
    """The home, working and temporary directory of the wrapper. Its path is short enough for Unix sockets."""
    with tempfile.TemporaryDirectory() as path:
        yield Path(path)


@contextmanager
def wrap(home: Path, *arguments: str, **variables: str) -> Iterator[subprocess.Popen[str]]:
    path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
    environment = {"PATH": path, "HOME": str(home), "TMPDIR": str(home), **variables}
    pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
    command = [sys.executable, "-m", *arguments]
    with run_process(command, cwd=home, env=environment, text=True, start_new_session=True, **pipes) as process:
        yield process


def read_line(process: subprocess.Popen[str]) -> str:
    assert process.stdout is not None
    return process.stdout.readline().strip()


@pytest.mark.integration
def test_a_failed_command_has_its_exit_code_and_a_diagnosis(home: Path) -> None:
    assert find_binary("kubectl")
    script = """
        echo "in a pod: ${KUBERNETES_SERVICE_HOST:-no}"
        kubectl run web --image=nginx --overrides='{"spec": {"nodeSelector": {"disk": "ssd"}}}'
        kubectl wait pod/web --for=condition=PodScheduled=false >/dev/null
        kubectl auth can-i list pods --as=nobody
        exit 3
    """
    with wrap(home, *KUBERNETES, "--", "sh", "-c", script, KUBERNETES_SERVICE_HOST="10.0.0.1") as wrapper:
        out, err = wrapper.communicate(timeout=WAIT_S)
    assert (wrapper.returncode, out) == (3, "in a pod: no\npod/web created\nno\n")
    assert "sh exited with code 3" in err
    assert "pod/web: Pending: 0/1 nodes are available" in err
    assert not list(home.iterdir())


@pytest.mark.integration
@pytest.mark.parametrize("program", ["./check", "true"])
def test_a_successful_command_is_followed_only_by_what_was_assumed(home: Path, program: str) -> None:
    assert find_binary("kubectl")
    script = f"""
        kubectl run check --image=busybox --restart=Never --command -- {program}
        kubectl wait pod/check --for=jsonpath={{.status.phase}}=Succeeded --timeout={WAIT_S}s
        kubectl delete pod check
    """
    with wrap(home, *KUBERNETES, "--assume-success", "--", "sh", "-ec", script) as wrapper:
        _, err = wrapper.communicate(timeout=WAIT_S)
    assert wrapper.returncode == 0
    if program == "true":
        assert err == ""
    else:
        assert err.startswith("apiserver: sh exited with code 0. Only assumed")
        assert err.endswith("\n  pod default/check, container check: `./check` succeeds\n")


@pytest.mark.integration
def test_etcdctl_cannot_discover_another_cluster(home: Path) -> None:
    script = 'echo "${ETCDCTL_DISCOVERY_SRV:-unset}"'
    with wrap(home, *STORE, "--", "sh", "-c", script, ETCDCTL_DISCOVERY_SRV="example.com") as wrapper:
        assert wrapper.communicate(timeout=WAIT_S) == ("unset\n", "")


@pytest.mark.integration
def test_env_names_the_variable_for_the_endpoints(home: Path) -> None:
    script = 'echo "${ETCDCTL_ENDPOINTS:-unset} $MY_ETCD"'
    with wrap(home, *STORE, "--env", "MY_ETCD", "--", "sh", "-c", script, ETCDCTL_ENDPOINTS="own:2379") as wrapper:
        assert wrapper.communicate(timeout=WAIT_S)[0].startswith("unset http://127.0.0.1:")


@pytest.mark.integration
def test_the_command_gets_each_signal_once(home: Path) -> None:
    with wrap(home, *STORE, "--", sys.executable, "-c", REPORT_SIGNALS) as wrapper:
        assert read_line(wrapper) == "ready"
        # A terminal signals the process group. A second copy would arrive before the next signal, which follows it.
        for send, number in [(os.killpg, "SIGINT"), (os.kill, "SIGUSR1"), (os.kill, "SIGINT"), (os.kill, "SIGTERM")]:
            send(wrapper.pid, signal.Signals[number])
            assert read_line(wrapper) == number
        assert wrapper.communicate(timeout=WAIT_S) == ("", "")
    assert wrapper.returncode == 7
    assert not list(home.iterdir())


@pytest.mark.integration
@pytest.mark.parametrize("command", [STORE, KUBERNETES])
def test_a_killed_wrapper_leaves_no_process_and_no_file(home: Path, command: tuple[str, ...]) -> None:
    with wrap(home, *command, "--", "sh", "-c", "(setsid sleep 600 &); echo ready; sleep 600") as wrapper:
        assert read_line(wrapper) == "ready"
        wrapper.kill()
        wrapper.communicate(timeout=WAIT_S)  # the pipes close when the guard and both sleeps have exited
    assert not list(home.iterdir())


@pytest.mark.integration
def test_the_command_reads_standard_input_and_injects_faults(home: Path) -> None:
    script = 'read name; echo "$ETCDCTL_ENDPOINTS"; kvcluster kill $name; (setsid sleep 600 &); kill -KILL $$'
    with wrap(
        home, "kvcluster", "run", "--members", "3", "--snapshot-count", "500", "--", "sh", "-c", script
    ) as wrapper:
        out, _ = wrapper.communicate("m1\n", timeout=WAIT_S)
    endpoints, killed = out.splitlines()
    assert (len(endpoints.split(",")), killed, wrapper.returncode) == (3, "killed m1", 128 + signal.SIGKILL)
    assert not list(home.iterdir())


@pytest.mark.integration
def test_a_signal_during_the_start_is_no_success(home: Path) -> None:
    with wrap(home, *KUBERNETES, "--log-level=debug", "--", "sleep", "600") as wrapper:
        assert wrapper.stderr is not None
        wrapper.stderr.readline()  # the first line of the log, long before the nodes are Ready
        wrapper.terminate()
        wrapper.communicate(timeout=WAIT_S)
    assert wrapper.returncode == 128 + signal.SIGTERM


def test_a_command_that_cannot_start_gets_the_exit_code_of_a_shell(tmp_path: Path) -> None:
    (tmp_path / "text").touch()
    for command_line in (app, store_app):
        missing = CliRunner().invoke(command_line, ["run", "--", "pytest tests"])
        assert missing.exit_code == 127
        assert "pytest tests: command not found; for shell syntax" in missing.stderr
        assert CliRunner().invoke(command_line, ["run", "--", str(tmp_path / "text")]).exit_code == 126
        assert CliRunner().invoke(command_line, ["run"]).exit_code == 2


@pytest.mark.integration
def test_our_commands_target_the_cluster_of_the_run_and_not_a_background_cluster(home: Path) -> None:
    script = """
        kubectl run web --image=nginx --overrides='{"spec": {"nodeSelector": {"disk": "ssd"}}}'
        kubectl wait pod/web --for=condition=PodScheduled=false
        apiserver why
        apiserver status
        apiserver down 2>&1
    """
    try:
        assert run(home, "up", "--detach", "--json", "--nodes", "1")[0] == 0
        with wrap(home, *KUBERNETES, "--", "sh", "-c", script) as wrapper:
            printed = wrapper.communicate(timeout=WAIT_S)[0]
        assert "node affinity/selector" in printed
        assert f"(`apiserver run`, pid {wrapper.pid}), with its data in memory only.\n" in printed
        assert "stops when the command of that `run` exits" in printed
        assert invoke(home, "status").exit_code == 0
    finally:
        invoke(home, "down")
