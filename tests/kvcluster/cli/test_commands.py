"""The `kvcluster` command, run as a process: output, exit codes, one line for each error, and signals."""

from __future__ import annotations

import json
import os
import re
import resource
import signal
import subprocess
import sys
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest

from kvcluster import cli
from kvcluster.client.sync import connect
from kvcluster.support.process.child import child_command
from kvcluster.support.process.inspection import is_alive
from tests.helpers.open_watch import End, OpenWatch
from tests.helpers.processes import kill_and_wait, run_process
from tests.helpers.waiting import WAIT_S
from tests.kvcluster.cli.conftest import Output, RunInvalid

Command = Callable[..., Output]

ANY_PORTS = ("--listen-client-urls", "http://127.0.0.1:0", "--listen-peer-urls", "http://127.0.0.1:0")


@pytest.fixture
def environment(tmp_path: Path) -> dict[str, str]:
    """Environment variables for processes, with empty directories for their files."""
    return {
        "PATH": os.environ["PATH"],
        "HOME": str(tmp_path),
        "XDG_STATE_HOME": str(tmp_path / "state"),
        "TERM": "dumb",
        "PYTHONPATH": os.environ.get("PYTHONPATH", ""),  # `make test-fast` selects the compiled packages with it
    }


@pytest.fixture
def kvcluster(environment: dict[str, str]) -> Command:
    """Runs a `kvcluster` command until it exits."""

    def run(*arguments: str) -> Output:
        process = subprocess.run(
            [sys.executable, "-m", "kvcluster", *arguments],
            env=environment, capture_output=True, text=True, timeout=WAIT_S, check=False,
        )  # fmt: skip
        return Output(process.returncode, process.stdout, process.stderr)

    return run


@contextmanager
def serving(environment: dict[str, str], *arguments: str) -> Iterator[tuple[subprocess.Popen[str], str]]:
    """Runs `kvcluster serve` on a free port. Returns the process and its URL; kills it at the end."""
    command = [sys.executable, "-m", "kvcluster", "serve", "--in-memory", *ANY_PORTS, *arguments]
    with run_process(command, env=environment, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as process:
        line = process.stdout.readline()
        assert line.startswith("serving on http://127.0.0.1:"), process.communicate()[1]
        yield process, line.split()[-1]


# -- up, status, down -----------------------------------------------------------------------------------------------


def test_up_succeeds_without_standard_streams(kvcluster: Command, environment: dict[str, str]):
    up = [sys.executable, "-m", "kvcluster", "up", "--base-port=0", "--members=1"]
    try:
        subprocess.run(["sh", "-c", '"$@" <&- >&- 2>&-', "sh", *up], env=environment, timeout=WAIT_S, check=True)
        assert kvcluster("status").code == 0
    finally:
        kvcluster("down")


@pytest.mark.integration
def test_up_status_down(kvcluster: Command, tmp_path: Path):
    up = kvcluster("up", "--base-port", "0", "--in-memory")
    assert up.code == 0, up.err
    try:
        urls = re.findall(r"export ETCDCTL_ENDPOINTS=(.*)", up.out)[0].split(",")
        assert len(urls) == 3
        assert "need `up --faults`, after a `down` that deletes the data, unless `up` had --data-dir" in up.out
        members = json.loads(kvcluster("status", "--json").out)
        assert [member["url"] for member in members] == urls
        assert [member["name"] for member in members] == ["m0", "m1", "m2"]
        assert all(member["alive"] and not member["error"] for member in members)
        assert {member["leader"] for member in members} == {m["id"] for m in members if m["is_leader"]}
        assert set(members[0]) == {
            *("name", "pid", "url", "alive", "state", "id", "is_leader", "leader", "term"),
            *("index", "lag", "revision", "db_size_bytes", "alarms", "error"),
        }
        table = kvcluster("status")
        assert table.code == 0
        for member in members:
            assert re.search(rf"{member['name']} +{member['state']} .* {member['url']}", table.out)

        second = kvcluster("up", "--base-port", "0")
        assert second.code == 1
        assert re.fullmatch(r"kvcluster: a cluster is already running \(m0 pid .* stop it with: .*\n", second.err)

        kill_and_wait(members[0]["pid"])
        status = kvcluster("status", "--json")
        assert status.code == 1 and json.loads(status.out)[0]["alive"] is False
        again = kvcluster("up")
        assert again.code == 0, again.err
        assert again.out.startswith("started m0\nm0 had no data: removed from the cluster, added as")
        assert [member["alive"] for member in json.loads(kvcluster("status", "--json").out)] == [True] * 3
        watch = OpenWatch(urls[1])
    finally:
        down = kvcluster("down")
    assert watch.read_end() is End.AT_ONCE
    assert (down.code, down.out) == (0, "stopped 3 members\n")
    assert not any(is_alive(member["pid"], "") for member in members), "a process is left"
    assert sorted(os.listdir(tmp_path / "state/kvcluster")) == ["m0.log", "m1.log", "m2.log"]
    status = kvcluster("status")
    assert status.code == 1 and "no cluster is running" in status.err and "kvcluster up" in status.err
    assert kvcluster("down").code == 1


@pytest.mark.integration
def test_status_says_what_fails_without_a_quorum(kvcluster: Command):
    up = kvcluster("up", "--base-port", "0")
    try:
        assert up.code == 0 and "quorum" not in up.out
        assert kvcluster("kill", "m0").code == 0
        assert "quorum" not in kvcluster("status").out, "two of three members are a quorum"
        assert kvcluster("kill", "m1").code == 0
        status = kvcluster("status")
        assert status.code == 1
        assert "no quorum: 1 of 3 members respond, 2 are needed\nMeanwhile, writes, leases, locks and" in status.out
    finally:
        assert kvcluster("down").code == 0


@pytest.mark.integration
def test_run_and_env_drop_the_tls_settings_of_an_earlier_cluster(kvcluster: Command, environment: dict[str, str]):
    environment["ETCDCTL_INSECURE_SKIP_TLS_VERIFY"] = "true"
    environment["KVCLUSTER_TLS_EXPORTS"] = "ETCDCTL_INSECURE_SKIP_TLS_VERIFY=true"
    script = 'env; ETCDCTL_KEY=k KVCLUSTER_TLS_EXPORTS=ETCDCTL_KEY=k "$0" -m kvcluster env'
    output = kvcluster("run", "--members", "1", "--", "sh", "-c", script, sys.executable)
    assert output.code == 0 and "SKIP_TLS_VERIFY" not in output.out
    assert output.out.endswith("\nunset ETCDCTL_KEY KVCLUSTER_TLS_EXPORTS\n")


@pytest.mark.integration
def test_a_member_that_is_named_twice_is_killed_and_started_once(kvcluster: Command):
    try:
        assert kvcluster("up", "--members", "1", "--base-port", "0", "--in-memory").code == 0
        loss = "kvcluster: all data is lost, because all members exited, and their data was only in memory\n"
        assert kvcluster("kill", "m0", "m0", "leader") == Output(0, "killed m0\n", loss)
        empty = (
            "kvcluster: the store is empty, because m0 is the only member, and its data was in memory when it exited\n"
        )
        assert kvcluster("start", "m0", "m0", "--user", "root:unused") == Output(0, "started m0\n", empty)
    finally:
        kvcluster("down")


@pytest.mark.integration
def test_status_watch_succeeds_when_the_cluster_is_stopped(kvcluster: Command, environment: dict[str, str]):
    command = [sys.executable, "-m", "kvcluster", "status", "--watch"]
    try:
        assert kvcluster("up", "--members", "1", "--base-port", "0").code == 0
        with run_process(command, env=environment, stdout=subprocess.PIPE, text=True) as watch:
            assert watch.stdout.readline()
            assert kvcluster("down").code == 0
            assert watch.wait(WAIT_S) == 0
            assert watch.stdout.read().endswith("the cluster was stopped\n")
    finally:
        kvcluster("down")


@pytest.mark.integration
def test_a_cluster_of_one_member_in_another_state_directory(kvcluster: Command, tmp_path: Path):
    directory = str(tmp_path / "here")
    up = kvcluster("up", "--replicas", "1", "--port", "0", "--state-dir", directory, "--json")
    try:
        (member,) = json.loads(up.out)
        assert member["is_leader"] and member["alive"]
        assert kvcluster("status").code == 1, "the cluster uses the default directory"
    finally:
        assert kvcluster("down", "--state-dir", directory).code == 0
    assert os.listdir(directory) == ["m0.log"]


@pytest.mark.integration
def test_an_interrupted_up_leaves_no_process_and_no_file(environment: dict[str, str], tmp_path: Path):
    command = [sys.executable, "-m", "kvcluster", "up", "--base-port", "0", "--faults"]
    state = tmp_path / "state/kvcluster/cluster.json"
    members: list[dict[str, object]] = []
    with run_process(command, env=environment, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as up:
        while len(members) < 2 and up.poll() is None:
            with suppress(subprocess.TimeoutExpired):
                up.wait(0.02)
            with suppress(OSError, ValueError):
                known = json.loads(state.read_text())
                members = known["members"] and [*known["members"], known["proxy"]]
        up.send_signal(signal.SIGINT)
        assert up.communicate(timeout=WAIT_S) == ("", "kvcluster: interrupted; all members were stopped\n")
        assert up.returncode == -signal.SIGINT
    assert not any(is_alive(int(str(member["pid"])), str(member["started"])) for member in members)
    assert not state.exists()


@pytest.mark.parametrize(
    ("arguments", "error"),
    [
        (["up", "--base-port", "40000"], "base port 40000: with 3 members it must be from 1 to 35534, or 0"),
        (["up", "--color"], "unknown flag --color"),
        (["up", "--name", "a"], "--name differs between members"),
        (["up", "--listen-client-urls", "http://127.0.0.1:2379"], "--listen-client-urls differs between members"),
        (["up", "--force-new-cluster", "--data-dir", "data"], "would make each member remove the others"),
        (["up", "--election-timeout", "soon"], "--election-timeout: expected a number"),
        (["up", "--faults", "--peer-auto-tls=T"], "link fault injection requires peer connections without TLS"),
        (["delay", "m0", "50"], '"50" is not a duration'),
        (["drop", "m0", "101%"], '"101%" is not a percentage'),
        (["sideways"], "No such command 'sideways'"),
    ],
)
def test_invalid_arguments_are_reported(run_invalid: RunInvalid, arguments: list[str], error: str):
    assert error in run_invalid(*arguments)


def test_invalid_arguments_give_exit_code_2_and_no_traceback(kvcluster: Command):
    output = kvcluster("up", "--members", "0")
    assert output.code == 2 and "--members" in output.err and "Traceback" not in output.err


# -- serve ----------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("arguments", "error"),
    [
        (["--listen-client-urls", "https://127.0.0.1:0"], "needs --cert-file and --key-file, or --auto-tls"),
        (["--listen-client-urls", "127.0.0.1:2379"], "--listen-client-urls"),
        (["--listen-client-urls", ""], "--listen-client-urls: at least one URL is needed"),
        (["--initial-cluster", "m1"], "--initial-cluster"),
        (["--initial-cluster", "m1=http://127.0.0.1:2380"], 'does not contain this server\'s --name "default"'),
        (["--initial-cluster-state", "existing"], "--initial-cluster-state"),
        (["--heartbeat-interval", "1000", "--election-timeout", "1000"], "--election-timeout"),
        (["--election-timeout", "soon"], "--election-timeout"),
        (["--max-txn-ops=-1"], "--max-txn-ops"),
        (["--transport", "carrier-pigeon"], "--transport"),
        (["--log-level", "loud"], '--log-level: "loud" is not one of debug, info, warn, error'),
        (["--watch-progress-notify-interval", "often"], "--watch-progress-notify-interval"),
        (["--auto-compaction-mode", "revision", "--auto-compaction-retention", "many"], "--auto-compaction-retention"),
        (["--cert-file", "x"], "--cert-file"),
        (["--in-memory", "--data-dir", "data"], "--in-memory: cannot be used with --data-dir, which is data"),
    ],
)
def test_invalid_flags_of_serve_are_reported(run_invalid: RunInvalid, arguments: list[str], error: str):
    assert error in run_invalid("serve", *arguments)


@pytest.mark.integration
def test_a_used_port_is_reported(kvcluster: Command, environment: dict[str, str]):
    with serving(environment) as (_, url):
        output = kvcluster("serve", "--in-memory", "--listen-client-urls", url)
        assert output.code == 1
        address = url.removeprefix("http://")
        assert output.err == f"kvcluster: --listen-client-urls: cannot listen on {address}: Address already in use\n"


def test_a_configuration_file_overrides_the_flags_of_serve(run_invalid: RunInvalid, tmp_path: Path):
    (tmp_path / "etcd.yaml").write_text("force-new-cluster: true\nin-memory: true")
    error = run_invalid("serve", "--config-file", str(tmp_path / "etcd.yaml"), "--log-level=loud")
    assert "--force-new-cluster: needs --data-dir" in error


@pytest.mark.integration
@pytest.mark.parametrize(("flags", "files", "value"), [([], ["one.kvcluster"], b"42"), (["--in-memory"], [], None)])
def test_serve_keeps_its_data_unless_it_is_in_memory(environment: dict[str, str], tmp_path: Path, flags, files, value):
    directory = tmp_path / "work"
    directory.mkdir()
    command = [sys.executable, "-m", "kvcluster", "serve", "--name=one", *ANY_PORTS, *flags]
    for expected in (None, value):
        with run_process(command, cwd=directory, env=environment, stdout=subprocess.PIPE, text=True) as process:
            url = process.stdout.readline().split()[-1]
            with connect(url, timeout_s=WAIT_S) as client:
                found = client.get(b"orders").kv
                assert (found and found.value) == expected
                client.put(b"orders", b"42")
    assert [path.name for path in directory.iterdir()] == files


@pytest.mark.integration
def test_serve_names_the_way_out_if_it_cannot_create_its_default_directory(environment: dict[str, str]):
    command = [sys.executable, "-m", "kvcluster", "serve", *ANY_PORTS]
    result = subprocess.run(command, cwd="/proc", env=environment, capture_output=True, text=True, timeout=WAIT_S)
    assert result.returncode == 1 and "name another one with --data-dir, or pass --in-memory" in result.stderr


def test_serve_logs_the_line_that_tools_wait_for(environment: dict[str, str]):
    with serving(environment) as (process, _):
        assert process.stderr is not None
        assert any("ready to serve client requests" in line for line in process.stderr)


def test_json_logs_have_no_other_lines(environment: dict[str, str]):
    arguments = ("serve", "--log-format=json", "--log-outputs=stdout", "--listen-client-urls=http://127.0.0.1:0")
    command = [sys.executable, "-m", "kvcluster", *arguments, "--listen-peer-urls=http://127.0.0.1:0", "--in-memory"]
    with run_process(command, env=environment, stdout=subprocess.PIPE, text=True) as process:
        assert "serving on http://127.0.0.1:" in json.loads(process.stdout.readline())["msg"]


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
def test_signals_stop_serve(environment: dict[str, str], number: signal.Signals):
    with serving(environment) as (process, url):
        with urllib.request.urlopen(f"{url}/health", timeout=WAIT_S) as response:
            assert json.load(response)["health"] == "true"
        process.send_signal(number)
        _, err = process.communicate(timeout=WAIT_S)
        assert process.returncode == 0 and "Traceback" not in err


@pytest.mark.integration
def test_serve_may_open_as_many_files_as_the_system_allows(environment: dict[str, str]):
    usual, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (256, most))  # each client needs one, and a shell allows few
    try:
        with serving(environment) as (_, url), urllib.request.urlopen(f"{url}/metrics", timeout=WAIT_S) as response:
            limit = re.search(r"^os_fd_limit (\S+)$", response.read().decode(), re.MULTILINE)
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, (usual, most))
    assert limit is not None and float(limit[1]) == most


@pytest.mark.integration
def test_ctrl_c_does_not_wait_for_an_open_watch(environment: dict[str, str]):
    with serving(environment) as (process, url):
        watch = OpenWatch(url)
        process.send_signal(signal.SIGINT)
        assert watch.read_end() is End.AT_ONCE
        _, err = process.communicate(timeout=WAIT_S)
        assert process.returncode == 0 and "Traceback" not in err


@pytest.mark.integration
def test_sigterm_waits_for_an_open_watch_until_a_second_signal(environment: dict[str, str]):
    with serving(environment, "--election-timeout=50000") as (process, url):
        watch = OpenWatch(url)
        process.terminate()
        assert any("open calls have 105 s to end" in line for line in process.stderr)
        process.terminate()
        assert watch.read_end() is End.AT_ONCE
        _, err = process.communicate(timeout=WAIT_S)
        assert process.returncode == 0 and "Traceback" not in err


@pytest.mark.integration
def test_a_member_whose_parent_is_gone_does_not_wait_for_an_open_watch(environment: dict[str, str]):
    command = child_command("kvcluster", "serve", "--in-memory", *ANY_PORTS)
    with run_process(command, env=environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        watch = OpenWatch(process.stdout.readline().split()[-1])
        process.stdin.close()
        assert watch.read_end() is End.AT_ONCE


def test_flags_without_a_meaning_here_are_ignored_with_a_log_line(environment: dict[str, str]):
    """envtest and kind start etcd with such flags."""
    with serving(environment, "--unsafe-no-fsync=true", "--logger", "zap") as (process, _):
        process.terminate()
        _, err = process.communicate(timeout=WAIT_S)
    assert "--logger is accepted and ignored" in err


@pytest.mark.integration
@pytest.mark.parametrize("transport", ["native", "grpcio"])
async def test_both_transports_work(environment: dict[str, str], transport: str):
    from kvcluster import connect

    with serving(environment, "--transport", transport, "--watch-progress-notify-interval", "100ms") as (_, url):
        async with await connect(url) as client:
            watcher = await client.watch(b"a", progress_notify=True)
            assert (await anext(watcher)).events == [], "the first response is not a progress notification"
            put = await client.put(b"a", b"1")
            while not (batch := await anext(watcher)).events:
                pass
            assert batch.revision == put.revision


@pytest.mark.integration
async def test_old_revisions_are_compacted_automatically(environment: dict[str, str]):
    from kvcluster import connect, errors

    with serving(environment, "--auto-compaction-retention", "500ms") as (_, url):
        async with await connect(url) as client:
            first = await client.put(b"a", b"1")
            with pytest.raises(errors.CompactedError):
                while True:
                    await client.put(b"a", b"2")
                    await client.get(b"a", revision=first.revision)


def test_version(capsys: pytest.CaptureFixture[str]):
    with pytest.raises(SystemExit) as ended:
        cli.run(["--version"])
    assert not ended.value.code
    assert re.fullmatch(r"kvcluster [\d.]+( compiled)? \(etcd 3\.[\d.]+, Python [\d.]+\)\n", capsys.readouterr().out)
