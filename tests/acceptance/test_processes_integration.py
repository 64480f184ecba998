"""What happens to the processes that we start: when their parent dies, after a crash, and in a strange directory.

All processes of a test have the same HOME, by which the test finds them even after they have lost their parent.
"""

from __future__ import annotations

import json
import os
import shlex
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import psutil
import pytest

from kvcluster import Cluster
from kvcluster.client.sync import connect
from kvcluster.cluster.processes.state import StateDir
from tests.helpers.ports import free_ports
from tests.helpers.processes import kill_and_wait, run_process
from tests.helpers.waiting import WAIT_S

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="reads environments")

each_signal = pytest.mark.parametrize("number", [signal.SIGKILL, signal.SIGINT], ids=["SIGKILL", "Ctrl-C"])
POLL_S = 0.05


class User:
    """A user with an empty home directory, whose working directory has a file for each module of the standard library."""

    def __init__(self, directory: Path) -> None:
        self.home, self.project = directory / "home", directory / "project"
        self.home.mkdir()
        self.project.mkdir()
        for name in sys.stdlib_module_names:
            (self.project / f"{name}.py").write_text(f"open({str(self.home / 'imported')!r}, 'a').write(__name__)")
        path = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
        self.environment = {"HOME": str(self.home), "PATH": path}

    def run(self, script: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            ["sh", "-c", script], cwd=self.project, env=self.environment, capture_output=True, text=True, timeout=WAIT_S
        )

    def succeed(self, script: str) -> str:
        result = self.run(script)
        assert result.returncode == 0, result.stderr
        return result.stdout

    @contextmanager
    def start(self, script: str) -> Iterator[subprocess.Popen[bytes]]:
        """Runs a script as a terminal runs its foreground job."""
        options = {"cwd": self.project, "env": self.environment, "stdout": subprocess.PIPE, "start_new_session": True}
        with run_process(["sh", "-c", script], **options) as process:
            yield process

    def list_processes(self) -> list[psutil.Process]:
        """Returns the processes that the user has started. The operator has its own HOME, but is found by its name."""
        found = []
        for process in psutil.process_iter():
            with suppress(psutil.Error):
                if process.environ().get("HOME") == str(self.home) or str(self.home) in process.cmdline():
                    found.append(process)
        return found

    def wait_until_nothing_runs(self) -> None:
        wait_until(lambda: not self.list_processes(), lambda: [each.cmdline() for each in self.list_processes()])


def wait_until(condition: Callable[[], object], describe: Callable[[], object] = str) -> None:
    """Polls, because only a parent is notified of what a process does."""
    deadline_s = time.monotonic() + WAIT_S
    while not condition():
        assert time.monotonic() < deadline_s, describe()
        time.sleep(POLL_S)


@pytest.fixture
def user(tmp_path: Path) -> Iterator[User]:
    user = User(tmp_path)
    yield user
    for process in user.list_processes():
        with suppress(psutil.Error):
            process.kill()
    assert not (user.home / "imported").exists(), "a file of the working directory was imported"


def stop_parent(parent: subprocess.Popen[bytes], number: int) -> None:
    """Ctrl-C reaches the whole foreground job. SIGKILL reaches only the parent."""
    (os.killpg if number == signal.SIGINT else os.kill)(parent.pid, number)
    parent.wait(WAIT_S)


def python(code: str) -> str:
    return f"exec python -P -c {shlex.quote(code)}"


# -- children exit with their parent ------------------------------------------------------------------------------------

MEMBERS = """
import asyncio, kvcluster
async def main():
    async with kvcluster.ProcessCluster(members=2, base_port=0, faults=True) as cluster:
        await cluster.member("m1").pause()
        print(flush=True)
        await asyncio.Event().wait()
asyncio.run(main())
"""
OPERATOR = """
import apiserver, os, signal
watch = 'setsid sh -c "sleep 1000; :" "$0" & kubectl get configmaps --watch'
with apiserver.LocalCluster() as kube, kube.run_operator(["sh", "-c", watch, os.environ["HOME"]]):
    print(flush=True)
    signal.pause()
"""
ENVTEST = """
import os, signal, socket, subprocess, sys
assets = subprocess.check_output(["apiserver", "envtest"], text=True).strip()
directory = os.environ["HOME"] + "/k8s_test_framework_1"
flags = ["--listen-client-urls=http://127.0.0.1:PORT", "--data-dir=" + directory, "--listen-peer-urls=http://127.0.0.1:0"]
etcd = subprocess.Popen([assets + "/etcd", *flags], process_group=0)  # envtest gives each binary its own group
while etcd.poll() is None and not os.path.exists(directory):
    os.sched_yield()
print(flush=True)
signal.pause()
"""
PARENTS = {
    "members of the store": python(MEMBERS),
    "components": "exec apiserver up --processes --nodes 1 --json",
    "envtest": python(ENVTEST),
    "operator": python(OPERATOR),
    "kvcluster run": "exec kvcluster run --members 1 -- sh -c 'setsid sleep 1000 & echo; exec sleep 1000'",
    "apiserver run": "exec apiserver run -- sh -c 'setsid sleep 1000 & echo; exec sleep 1000'",
}
"""Each prints a line when its children are running."""


@each_signal
@pytest.mark.parametrize("name", PARENTS)
def test_children_exit_with_their_parent(user: User, name: str, number: int):
    with user.start(PARENTS[name].replace("PORT", str(free_ports(1)[0]))) as parent:
        assert parent.stdout.readline()
        assert len(user.list_processes()) > 1
        stop_parent(parent, number)
        user.wait_until_nothing_runs()


@each_signal
def test_workers_exit_with_the_load_tester(user: User, number: int):
    with Cluster() as store, connect(store.url) as client:
        script = f"exec kvcluster bench put --endpoints {store.url} --duration 600 --rate 20 --workers 2"
        with user.start(script) as parent:
            wait_until(lambda: client.get(b"any").revision > 1 or parent.poll() is not None)
            assert len(user.list_processes()) == 4  # with the fork server
            stop_parent(parent, number)
            user.wait_until_nothing_runs()


# -- daemons stay once they are ready -----------------------------------------------------------------------------------

DAEMONS = {
    "kvcluster up": ("kvcluster up --members 1 --port 0 --faults", "kvcluster status", "kvcluster down"),
    "apiserver up --detach": ("apiserver up --detach --port 0 --nodes 1", "apiserver status", "apiserver down"),
    "kind": ("$(apiserver kind)/kind create cluster", "kubectl get nodes", "$(apiserver kind)/kind delete cluster"),
}
"""The commands that start, use and stop each daemon."""
HOLD_THE_START = """
import os, signal, sys
def hold(event, arguments):
    if event == "socket.bind" and os.getsid(0) == os.getpid() != int(os.environ["PARENT"]):
        signal.signal(signal.SIGTERM, signal.SIG_DFL)
        open(os.environ["HOME"] + "/held", "w").close()
        while True:
            signal.pause()
sys.addaudithook(hold)
"""
"""A sitecustomize.py with which a daemon never becomes ready: it stops before it opens its first port."""
SHORTEN_THE_GRACE_PERIOD = """
from apiserver.cli import background
background.STOP_S = 0.1
"""
"""A sitecustomize.py for a command that stops a held daemon. That daemon ignores SIGINT, so it lives until the SIGKILL."""


@pytest.mark.parametrize("name", DAEMONS)
def test_a_daemon_that_is_ready_outlives_the_shell_that_has_started_it(user: User, name: str):
    """A daemon that survives SIGKILL for the shell's process group is not in that group, so Ctrl-C cannot reach it."""
    start, use, stop = DAEMONS[name]
    with user.start(f"{start} >&2 && echo && exec sleep 1000") as shell:
        assert shell.stdout.readline()
        os.killpg(shell.pid, signal.SIGKILL)
        shell.wait(WAIT_S)
    user.succeed(use)
    user.succeed(stop)
    user.wait_until_nothing_runs()


@each_signal
@pytest.mark.parametrize("name", DAEMONS)
def test_a_daemon_that_is_not_ready_exits_with_its_command(user: User, name: str, number: int):
    (user.home / "sitecustomize.py").write_text(HOLD_THE_START)
    with user.start(f"export PYTHONPATH=$HOME PARENT=$$; exec {DAEMONS[name][0]}") as parent:
        wait_until((user.home / "held").exists)
        stop_parent(parent, number)
        user.wait_until_nothing_runs()


@pytest.mark.parametrize(("name", "damage"), [("apiserver up --detach", "rm"), ("kind", "truncate -s 20")])
def test_a_daemon_without_its_record_is_neither_replaced_nor_forgotten(user: User, name: str, damage: str):
    start, _, stop = DAEMONS[name]
    user.succeed(f"{start} && {damage} $(find ~/.local/state -name cluster.json)")
    running = user.list_processes()
    assert "already" in user.run(start).stderr
    assert user.list_processes() == running
    user.succeed(stop)
    assert not user.list_processes()
    assert not list(user.home.rglob("cluster.json"))


@pytest.mark.parametrize("name", ["apiserver up --detach", "kind"])
def test_a_start_that_hangs_can_be_stopped_by_another_command(user: User, name: str):
    start, _, stop = DAEMONS[name]
    (user.home / "sitecustomize.py").write_text(HOLD_THE_START)
    with user.start(f"export PYTHONPATH=$HOME PARENT=$$; exec {start}") as parent:
        wait_until((user.home / "held").exists)
        (user.home / "stopping").mkdir()
        (user.home / "stopping/sitecustomize.py").write_text(SHORTEN_THE_GRACE_PERIOD)
        user.succeed(f"export PYTHONPATH=$HOME/stopping; {stop}")
        assert parent.wait(WAIT_S) != 0
    assert not user.list_processes()
    assert not list(user.home.rglob("cluster.json"))


def test_a_cluster_runs_until_the_components_of_its_killed_supervisor_have_exited(user: User):
    supervisor = json.loads(user.succeed("apiserver up --detach --processes --nodes 0 --json"))["pid"]
    # While this test has a copy of its lifeline, a component outlives its supervisor, like one that is slow to stop.
    (member,) = [each for each in psutil.Process(supervisor).children() if "kvcluster" in each.cmdline()]
    with open(f"/proc/{member.pid}/fd/0", "wb"):
        kill_and_wait(supervisor)
        wait_until(lambda: user.list_processes() == [member])
        assert StateDir(user.home / ".local/state/kvcluster/apiserver").list_running()
    user.succeed("apiserver down")
    assert not user.list_processes()


# -- after a crash of all processes, as at a reboot ---------------------------------------------------------------------


DIE_AT_THE_SECOND_MEMBER = """
import os, signal, sys
started = []
def die(event, arguments):
    # A forked member starts when the command sends it its descriptors.
    if event in ("socket.sendmsg", "subprocess.Popen") and "up" in sys.argv:
        started.append(event)
    if len(started) == 2:
        started.clear()  # os.kill has an audit event, too
        os.kill(os.getpid(), signal.SIGKILL)
sys.addaudithook(die)
"""


def crash(user: User) -> None:
    for process in user.list_processes():
        with suppress(psutil.Error):
            process.kill()
    user.wait_until_nothing_runs()


def test_up_starts_the_recorded_store_with_its_data_and_its_flags(user: User):
    def connect_to_store():
        return connect(StateDir(user.home / ".local/state/kvcluster").members()[0].client_url, timeout_s=WAIT_S)

    user.succeed(f"kvcluster up --port 0 --timeout {WAIT_S} --data-dir ~/data --faults")
    with connect_to_store() as client:
        client.put(b"a", b"1")
    crash(user)
    for flags in ("--data-dir ~/other", "--members 1", "--data-dir ~/data --members 1"):
        rejected = user.run(f"kvcluster up {flags}")
        assert rejected.returncode == 1
        assert str(user.home / "data") in rejected.stderr
    user.succeed(f"rm -r ~/data/m0; kvcluster up --timeout {WAIT_S} && kvcluster delay m1 1ms")
    with connect_to_store() as client:
        assert client.get(b"a").kv.value == b"1"
    assert "cut the link between m0 and m2\n" in user.succeed("kvcluster partition m0,m1 m1,m2")
    assert "partition: m0, m1 | m1, m2" in user.run("kvcluster status").stdout

    crash(user)
    assert "in memory only" in user.succeed(
        f"kvcluster down && kvcluster up --members 1 --port 0 --in-memory --timeout {WAIT_S}"
    )
    crash(user)
    assert "this cluster is new" in user.run(f"kvcluster up --members 1 --port 0 --in-memory --timeout {WAIT_S}").stderr


def test_up_starts_all_members_after_an_up_that_was_killed_halfway(user: User):
    """The record of that command has only the first member."""
    up = f"kvcluster up --members 2 --port 0 --timeout {WAIT_S} --data-dir ~/data"
    (user.home / "sitecustomize.py").write_text(DIE_AT_THE_SECOND_MEMBER)
    assert user.run(f"PYTHONPATH=$HOME exec {up}").returncode == -signal.SIGKILL
    assert "was killed; run `kvcluster up` again" in user.run("kvcluster start m0").stderr
    assert f"kvcluster up --data-dir {user.home / 'data'}" in user.run("kvcluster up").stderr
    user.succeed(up)
    stopped, location = user.succeed("kvcluster down").splitlines()
    assert stopped == "stopped 2 members" and location.endswith(f"its data stays in {user.home / 'data'}")
    assert not user.list_processes()


def test_up_detach_names_the_data_directory_of_a_cluster_that_has_crashed(user: User):
    up = "apiserver up --detach --port 0 --nodes 0"
    kubectl = "kubectl --kubeconfig .kvcluster/kubeconfig"
    user.succeed(f"{up} --data-dir ~/data && {kubectl} create configmap mine")
    crash(user)
    assert user.run(f"{up} --data-dir ~/data --members 2").returncode == 2  # a failed start keeps the record
    rejected = user.run(up)
    assert rejected.returncode == 1
    assert f"apiserver up --detach --data-dir {user.home / 'data'}" in rejected.stderr
    user.succeed(f"{up} --data-dir ~/data && {kubectl} get configmap mine && apiserver down")
