"""All `kvcluster` commands mean the same cluster, and say when they lose data. Most commands run as processes."""

from __future__ import annotations

import json
import os
import re
import shutil
import socket
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import click
import pytest

from kvcluster import connect
from kvcluster.cli.app import app
from kvcluster.support.process.inspection import is_alive
from tests.helpers.processes import run_process
from tests.helpers.waiting import WAIT_S
from tests.kvcluster.cli.conftest import Output, RunInvalid

UP = f"kvcluster up --base-port 0 --timeout {WAIT_S}"
linux_only = pytest.mark.skipif(sys.platform != "linux", reason="needs Linux")


class Shell:
    """Runs command lines in a directory that is also their HOME."""

    def __init__(self, home: Path) -> None:
        self.home = home
        self.default_dir = home / ".local/state/kvcluster"
        self.environment = {
            "PATH": os.pathsep.join([str(Path(sys.executable).parent), os.environ["PATH"]]),
            "HOME": str(home),
            "PYTHONPATH": os.environ.get("PYTHONPATH", ""),
        }
        self._state_dirs: set[str] = set()

    def run(self, line: str) -> Output:
        done = subprocess.run(
            ["sh", "-c", line], cwd=self.home, env=self.environment, capture_output=True, text=True, timeout=WAIT_S
        )
        return Output(done.returncode, done.stdout, done.stderr)

    def succeed(self, line: str) -> Output:
        output = self.run(line)
        assert output.code == 0, output
        return output

    def up(self, flags: str, state_dir: str = "") -> list[dict]:
        """Starts a cluster, and returns the status of its members."""
        self._state_dirs.add(state_dir or str(self.default_dir))
        return json.loads(self.succeed(f"{UP} --json {flags} {state_dir and f'--state-dir {state_dir}'}").out)

    def stop_all(self) -> None:
        for state_dir in self._state_dirs:
            self.run(f"kvcluster down --state-dir {state_dir}")


@pytest.fixture
def shell(tmp_path: Path) -> Iterator[Shell]:
    shell = Shell(tmp_path)
    yield shell
    shell.stop_all()


async def put(url: str) -> None:
    async with await connect(url, timeout_s=WAIT_S) as client:
        await client.put(b"key", b"value")


def list_commands(group: click.Group, prefix: str = "") -> Iterator[tuple[str, set[str]]]:
    """Yields each command with the names of its flags."""
    for name, command in group.commands.items():
        if isinstance(command, click.Group):
            yield from list_commands(command, f"{prefix}{name} ")
        else:
            yield prefix + name, {flag for parameter in command.params for flag in parameter.opts}


STORE_CLIENTS = [name for name, flags in list_commands(app) if "--cacert" in flags]
"""The commands that work with any etcd."""


# -- which cluster ------------------------------------------------------------------------------------------------------


def test_every_command_that_acts_on_a_running_store_takes_its_state_directory():
    assert {name for name, flags in list_commands(app) if "--state-dir" not in flags} == {
        *("serve", "run", "snapshot restore", "snapshot status"),
        *("bench compare", "bench kube-watch", "bench sweep kube-watch"),
    }


async def test_the_only_copy_of_the_data_is_kept_saved_and_reported(shell: Shell):
    (member,) = shell.up("--members 1 --in-memory")
    await put(member["url"])
    restart = shell.run("kvcluster restart m0")
    assert restart.code == 1 and "snapshot save backup.db && kvcluster down" in restart.err
    saved = shell.succeed("kvcluster snapshot save backup.db").out
    assert f"{shell.default_dir}; its data is in memory\nrevision 2, 1 keys" in saved
    assert "all data is lost" in shell.succeed("kvcluster kill m0").err
    assert shell.succeed("kvcluster start m0").err.startswith("kvcluster: the store is empty")
    assert f"{shell.default_dir}; its data was in memory, and is lost\n" in shell.succeed("kvcluster down").err


@pytest.fixture(scope="module")
def with_tls_cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[Shell, str]]:
    """A shell whose default cluster has TLS, and the URL of its member."""
    shell = Shell(tmp_path_factory.mktemp("tls"))
    try:
        yield shell, shell.up("--members 1 --auto-tls")[0]["url"]
    finally:
        shell.stop_all()


@pytest.mark.integration
def test_no_command_chooses_between_the_variable_and_the_cluster(
    with_tls_cluster: tuple[Shell, str], run_invalid: RunInvalid, monkeypatch: pytest.MonkeyPatch
):
    shell, url = with_tls_cluster
    monkeypatch.chdir(shell.home)
    monkeypatch.setenv("XDG_STATE_HOME", str(shell.default_dir.parent))
    monkeypatch.setenv("ETCDCTL_ENDPOINTS", "127.0.0.1:1")
    monkeypatch.delenv("KVCLUSTER_STATE_DIR", raising=False)
    assert len(STORE_CLIENTS) == 15
    for command in STORE_CLIENTS:
        file = "a.db" if command == "snapshot save" else ""
        error = run_invalid(*f"{command} {file}".split())
        assert url in error and "`--endpoints 127.0.0.1:1`" in error, command
        assert f"`--state-dir {shell.default_dir}`" in error, command


@pytest.mark.integration
@pytest.mark.parametrize(
    "command",
    [
        "snapshot save a.db",
        "bench put --total 1 --warm-up 0",
        "bench sweep put --duration 0.1 --warm-up 0 --max-steps 1",
    ],
)
def test_a_cluster_with_tls_is_reached_without_tls_flags(with_tls_cluster: tuple[Shell, str], command: str):
    shell, url = with_tls_cluster
    port = url.rpartition(":")[2]
    for line in (
        f"kvcluster {command}",
        f"ETCDCTL_ENDPOINTS=localhost:{port} kvcluster {command}",
        f"ETCDCTL_ENDPOINTS=127.0.0.1:1 kvcluster {command} --state-dir {shell.default_dir}",
    ):
        output = shell.run(line)
        codes = (1, 3) if "sweep" in command else (0, 3)  # one step is inconclusive, or fails on a busy host
        assert output.code in codes and f":{port}" in output.out, output


@pytest.mark.integration
async def test_two_clusters_side_by_side(shell: Shell):
    (first,) = shell.up("--members 1 --in-memory")
    (shell.home / "backup.db").write_text("an earlier backup")
    rejection = shell.run(UP).err
    assert f"{shell.default_dir}; its data is in memory" in rejection and "another --state-dir" in rejection
    assert "`kvcluster snapshot save backup-2.db`, and then stop it with: kvcluster down\n" in rejection

    (second,) = shell.up("--members 1 --data-dir data", "second")
    await put(second["url"])
    other = shell.succeed(f"kvcluster snapshot save a.db --endpoints {second['url']}").out
    assert other.startswith(f"saved a.db from {second['url']}\nrevision 2, 1 keys")
    assert "KVCLUSTER_STATE_DIR" not in shell.succeed("kvcluster env").out
    script = "cd / && kvcluster status && kvcluster snapshot save ~/b.db && kvcluster down"
    output = shell.succeed(f'eval "$(kvcluster env --state-dir second)" && {script}')
    assert output.out.count(f"{shell.home}/second; its data is in {shell.home}/data") == 2
    assert output.out.endswith(f"{shell.home}/second; its data stays in {shell.home}/data\n") and not output.err
    assert is_alive(first["pid"], "") and not is_alive(second["pid"], "")
    assert (
        f"export KVCLUSTER_STATE_DIR={shell.home}/second\n" in shell.succeed(f"{UP} --members 1 --state-dir second").out
    )

    # A cluster that has exited is still the one that is meant, unless the variable names another.
    shell.succeed("kvcluster kill m0 --state-dir second")
    exited = shell.run("KVCLUSTER_STATE_DIR=second kvcluster snapshot save c.db")
    assert exited.code == 1 and "all members exited" in exited.err
    shell.succeed(f"KVCLUSTER_STATE_DIR=second ETCDCTL_ENDPOINTS={first['url']} kvcluster snapshot save c.db")
    missing = shell.run("KVCLUSTER_STATE_DIR=third kvcluster snapshot save c.db")
    assert missing.code == 1 and f"no cluster is running (state directory {shell.home}/third)" in missing.err


@pytest.mark.integration
def test_exports_that_name_a_removed_member_still_mean_the_cluster(shell: Shell):
    kept, removed = (member["url"] for member in shell.up("--members 2"))
    shell.succeed("kvcluster remove m1")
    for endpoints in (f"{removed},{kept}", removed):
        assert f"from {kept}," in shell.succeed(f"ETCDCTL_ENDPOINTS={endpoints} kvcluster snapshot save a.db").out

    with socket.create_server(("127.0.0.1", int(removed.rpartition(":")[2]))):  # another store has taken the port
        assert f"from {kept}," in shell.succeed(f"ETCDCTL_ENDPOINTS={removed},{kept} kvcluster snapshot save a.db").out
        assert shell.run(f"ETCDCTL_ENDPOINTS={removed} kvcluster snapshot save a.db").code == 2


@pytest.mark.integration
def test_a_reader_that_exits_after_the_first_line_does_not_fail_the_backup(shell: Shell):
    shell.up("--members 1")
    shell.succeed("PYTHONUNBUFFERED=1 bash -o pipefail -c 'kvcluster snapshot save a.db | grep -q saved'")


@pytest.mark.integration
async def test_a_snapshot_does_not_come_from_a_partitioned_member(shell: Shell):
    members = shell.up("--faults")
    shell.succeed("kvcluster move-leader m1 && kvcluster partition m0")
    await put(members[1]["url"])
    assert "1 keys" in shell.succeed("kvcluster snapshot save a.db").out
    assert "1 keys" in shell.succeed('eval "$(kvcluster env)" && kvcluster snapshot save a.db').out
    assert "0 keys" in shell.succeed('eval "$(kvcluster env m0)" && kvcluster snapshot save a.db').out


# -- lost data ----------------------------------------------------------------------------------------------------------


@pytest.mark.integration
async def test_the_advice_after_a_lost_quorum_keeps_the_data(shell: Shell):
    members = shell.up("--members 3 --in-memory")
    await put(members[2]["url"])
    assert shell.succeed("kvcluster pause m2 && kvcluster kill m0").err == "", "a paused member can return"
    (line,) = shell.succeed("kvcluster stop m1").err.splitlines()
    assert line.startswith("kvcluster: the quorum is lost for good")
    advice = line.partition("with the same data: ")[2]
    assert advice.startswith("kvcluster resume m2 && kvcluster snapshot save backup.db && kvcluster down && ")
    for command in ("start m0", "restart m0", "restart m2 m1", "up"):
        output = shell.run(f"kvcluster {command}")
        assert output.code == 1 and output.err.endswith(f"{advice}\n"), command
    assert re.search("--state-dir.*snapshot save.*kvcluster down", shell.run("kvcluster up --members 1").err)

    shell.succeed(f"{advice} --members 1 --base-port 0 --timeout {WAIT_S}")
    assert shell.succeed("kvcluster restart m0 && kvcluster kill m0 && kvcluster start m0").err == ""
    assert "1 keys" in shell.succeed("kvcluster snapshot save again.db").out
    assert "its data was in that directory, and is lost" in shell.succeed("kvcluster down --json").err


@pytest.mark.integration
async def test_a_learner_has_a_copy_of_the_data_but_no_vote(shell: Shell):
    (member,) = shell.up("--members 1 --in-memory")
    await put(member["url"])
    shell.succeed("kvcluster add --learner")
    assert shell.succeed("kvcluster kill m1 && kvcluster start m1").err == ""
    assert shell.run("kvcluster restart m0").code == 1
    shell.succeed("kvcluster bench put --total 20 --warm-up 0 --conns 2 --clients 2 --fail-if 'errors > 0' --delete")
    assert "the quorum is lost for good" in shell.succeed("kvcluster kill m0").err
    assert "1 keys" in shell.succeed("kvcluster snapshot save a.db").out
    output = shell.succeed("kvcluster stop m1 --json")
    assert json.loads(output.out) == {"stopped": ["m1"]} and "all data is lost" in output.err


@pytest.mark.integration
def test_a_deleted_data_directory_leaves_the_only_copy_in_memory(shell: Shell):
    (member,) = shell.up("--members 1 --data-dir data")
    shutil.rmtree(shell.home / "data")
    restart = shell.run("kvcluster restart m0")
    assert restart.code == 1 and "only in memory" in restart.err and is_alive(member["pid"], "")
    down = shell.succeed("kvcluster down --json")
    assert json.loads(down.out) == {"stopped": 1, "state_dir": str(shell.default_dir), "data_dir": None}
    assert "its data is lost" in down.err


# -- a deleted state directory ------------------------------------------------------------------------------------------


@linux_only
@pytest.mark.integration
async def test_members_are_found_after_their_state_directory_was_deleted(shell: Shell):
    members = shell.up("--members 2 --faults", "project/state")
    proxy = json.loads((shell.home / "project/state/cluster.json").read_text())["proxy"]
    (neighbor,) = shell.up("--members 1", "project/state2")
    await put(members[0]["url"])
    any_ports = ["--listen-client-urls=http://127.0.0.1:0", "--listen-peer-urls=http://127.0.0.1:0"]
    serve = [sys.executable, "-m", "kvcluster", "serve", "--in-memory", "--name=m0", *any_ports]
    with run_process(
        [*serve, f"--peer-secret-file={shell.home}/project/state/peer-secret"], stdout=subprocess.PIPE
    ) as by_hand:
        assert by_hand.stdout.readline()
        shutil.rmtree(shell.home / "project")

        assert "1 keys" in shell.succeed("kvcluster snapshot save a.db --state-dir project/state").out
        assert "snapshot save" in shell.run("kvcluster status --state-dir project/state").err
        assert "already running" in shell.run(f"{UP} --state-dir project/state2").err
        down = shell.succeed("kvcluster down --state-dir project/state")
        assert down.out == "stopped 2 members\n" and "is lost" in down.err
        assert not any(is_alive(process["pid"], "") for process in [*members, proxy])
        assert not (shell.home / "project/state").exists()
        assert by_hand.poll() is None and is_alive(neighbor["pid"], "")
    assert shell.succeed("kvcluster down --state-dir project/state2").out == "stopped 1 member\n"


@linux_only
@pytest.mark.integration
def test_a_state_directory_that_was_moved_keeps_its_members(shell: Shell):
    (member,) = shell.up("--members 1 --in-memory", "old")
    (shell.home / "old").rename(shell.home / "new")
    try:
        assert shell.run("kvcluster down --state-dir old").code == 1
        (shell.home / "new/cluster.json").unlink()
        assert "its data is in memory" in shell.succeed("kvcluster snapshot save a.db --state-dir new").out
    finally:
        assert shell.succeed("kvcluster down --state-dir new").out == "stopped 1 member\n"
    assert not is_alive(member["pid"], "")
