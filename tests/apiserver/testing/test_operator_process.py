"""The operator's process: its private HOME, its descendants, its ports and its faster clock."""

from __future__ import annotations

import asyncio
import json
import os
import shlex
import signal
import socket
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from apiserver.testing.processes.environment import build_environment
from apiserver.testing.processes.faster_clock import GO_MARKER, LEFTOVERS, find_faster_clock
from apiserver.testing.processes.process import PodProcess, start_on_host
from apiserver.testing.processes.program import Program
from kvcluster.virtual_time.virtual_clock import VirtualClock
from tests.helpers.repetitions import integration_after

on_linux = pytest.mark.skipif(sys.platform != "linux", reason="only Linux lets a process adopt orphans")
Start = Callable[..., PodProcess]


@pytest.fixture
def start(tmp_path: Path) -> Iterator[Start]:
    started: list[PodProcess] = []

    def start(*command: str, **options: Any) -> PodProcess:
        started.append(
            start_on_host(
                Program(command, inherits_all=True, has_port_placeholder=True),
                {"of": "the run"},
                tmp_path,
                tmp_path / "log",
                **options,
            )
        )
        return started[-1]

    yield start
    for process in started:
        process.kill()


def wait_for_exit(process: PodProcess) -> int | None:
    process._guard.join()
    return process.exit_code


def test_home_has_the_caches_of_the_user_and_no_credentials(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    own, private = tmp_path / "own", tmp_path / "private"
    for directory in (own / ".kube", own / ".minikube", own / ".local" / "lib", private):
        directory.mkdir(parents=True)
    naming_clusters = ["KUBERNETES_SERVICE_HOST", "KUBERNETES_MASTER", "KUBE_CONFIG_PATH", "K8S_AUTH_HOST"]
    variables = {"HOME": str(own), "KUBE_FEATURE_WatchListClient": "true", **dict.fromkeys(naming_clusters, "own")}
    naming_certificates = {"REQUESTS_CA_BUNDLE", "CURL_CA_BUNDLE", "SSL_CERT_FILE", "NODE_EXTRA_CA_CERTS"}
    monkeypatch.setattr(os, "environ", variables | dict.fromkeys(naming_certificates, "company.pem"))
    env = build_environment(private)
    assert naming_certificates.isdisjoint(env)
    assert sorted(os.listdir(env["HOME"])) == [".local"]
    assert Path(env["HOME"], ".local", "lib").samefile(own / ".local" / "lib")
    assert (env["GOPATH"], env["XDG_CACHE_HOME"]) == (str(own / "go"), str(own / ".cache"))
    assert [name for name in env if name.startswith("K")] == ["KUBE_FEATURE_WatchListClient"]


def test_outside_a_pod_the_variable_and_home_lead_to_the_kubeconfig_of_the_run(start: Start, tmp_path: Path):
    assert wait_for_exit(start("sh", "-c", 'cat "$KUBECONFIG"; echo; cat ~/.kube/config')) == 0
    assert [json.loads(line) for line in (tmp_path / "log").read_text().splitlines()] == [{"of": "the run"}] * 2


@on_linux
@pytest.mark.parametrize("ending", ["killed", "exits"])
def test_a_daemon_does_not_outlive_the_operator(start: Start, tmp_path: Path, ending: str):
    """The daemon has another session, no parent and no environment."""
    os.mkfifo(told := tmp_path / "pid")
    os.mkfifo(leave := tmp_path / "leave")
    process = start("sh", "-c", f"(setsid env -i /bin/sh -c 'echo $$ >{told}; exec sleep 600' &); cat {leave}; exit 3")
    daemon = Path("/proc", told.read_text().strip())
    assert daemon.exists()
    if ending == "killed":
        process.kill()
    else:
        leave.write_text("")
    assert wait_for_exit(process) == {"killed": 137, "exits": 3}[ending]
    assert not daemon.exists()


def test_further_signals_do_not_change_the_exit_code(start: Start, tmp_path: Path):
    os.mkfifo(started := tmp_path / "started")
    process = start("sh", "-c", f"echo >{started}; exec sleep 600")
    started.read_text()
    while process.exit_code is None:
        process._guard.send_signal(signal.SIGTERM)
    assert process.exit_code == 137


GRACEFUL = """
import signal, sys
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
open(sys.argv[1], "w").close()
signal.sigwait([signal.SIGTERM])
open(sys.argv[2]).read()
print("cleaned up", flush=True)
sys.exit(3)
"""


@on_linux
@pytest.mark.parametrize(
    "script",
    integration_after(
        2,
        [
            "OPERATOR; echo unreachable",
            "OPERATOR 2>&1 | cat | cat",
            "exec OPERATOR",
            "(OPERATOR; echo unreachable); echo unreachable",
            "(OPERATOR; echo unreachable) | cat",
            "sleep 600 & OPERATOR & wait",
            "true | OPERATOR",
        ],
    ),
)
def test_sigterm_reaches_an_operator_behind_a_shell(start: Start, tmp_path: Path, script: str):
    os.mkfifo(started := tmp_path / "started")
    os.mkfifo(leave := tmp_path / "leave")
    operator = shlex.join([sys.executable, "-S", "-c", GRACEFUL, str(started), str(leave)])
    process = start("sh", "-c", script.replace("OPERATOR", operator))
    started.read_text()
    process.terminate()
    leave.write_text("")
    assert (wait_for_exit(process), (tmp_path / "log").read_text()) == (3, "cleaned up\n")


@pytest.mark.parametrize(("handler", "code"), [("-", 143), ("''", 137)])
def test_the_exit_code_without_a_graceful_stop(start: Start, tmp_path: Path, handler: str, code: int):
    os.mkfifo(started := tmp_path / "started")
    process = start("sh", "-c", f"trap {handler} TERM; echo >{started}; exec sleep 600")
    started.read_text()
    process.terminate()
    if code == 137:
        process.kill()
    assert wait_for_exit(process) == code


def test_sigterm_for_a_guard_that_is_still_starting_is_not_lost(start: Start):
    process = start("sleep", "600")
    process.terminate()
    assert wait_for_exit(process) == 143


def test_a_lost_port_is_recognized_by_its_holder_and_not_by_the_log(start: Start, tmp_path: Path):
    process = start("echo", "{port}", "failed to bind: address already in use")
    wait_for_exit(process)
    assert not process.has_lost_port
    with socket.create_server(("127.0.0.1", int((tmp_path / "log").read_text().split()[0]))):
        assert process.has_lost_port


def test_the_faster_clock_starts_at_the_time_of_the_cluster_and_leaves_no_files(start: Start, tmp_path: Path):
    try:
        clock = find_faster_clock(100, [sys.executable])
    except ValueError as error:
        pytest.skip(str(error))
    script = """if True:
        import os, time
        started_s = time.time()
        open({!r}).read()
        print(os.getpid(), started_s, time.time() - started_s)
        os.kill(os.getpid(), 9)"""
    os.mkfifo(fifo := tmp_path / "fifo")
    tomorrow_s = time.time() + 86_400
    process = start(sys.executable, "-S", "-c", script.format(str(fifo)), clock=clock, now_s=tomorrow_s)
    with fifo.open("w"):
        began_s = time.monotonic()
        sum(range(100_000))
        real_s = time.monotonic() - began_s
    wait_for_exit(process)
    pid, started_s, passed_s = (tmp_path / "log").read_text().split()
    assert float(started_s) > tomorrow_s - 1
    assert float(passed_s) >= 99 * real_s  # a busy host can only add to it
    assert not [path for path in LEFTOVERS if os.path.exists(path.format(pid=pid))]


def test_the_clock_of_the_cluster_changes_its_rate_without_a_jump(monkeypatch: pytest.MonkeyPatch):
    async def check() -> None:
        real_s = clock.loop.time()
        monkeypatch.setattr(clock.loop, "time", lambda: real_s)
        began_s, due = clock.monotonic_s(), asyncio.Event()
        clock.call_later(60, due.set)
        clock.set_rate(10)
        real_s += 6.5
        await due.wait()
        clock.set_rate(1)
        real_s += 1
        assert clock.monotonic_s() - began_s == pytest.approx(66)

    clock = VirtualClock()
    with asyncio.Runner(loop_factory=clock.new_event_loop) as runner:
        runner.run(check())


@pytest.mark.parametrize(
    ("rate", "message"), [(0.5, "from 1 to 100"), ("10", "from 1 to 100"), (10, "install faketime")]
)
def test_a_rate_that_cannot_work_is_rejected(monkeypatch: pytest.MonkeyPatch, rate: Any, message: str):
    monkeypatch.setenv("PATH", "")
    with pytest.raises(ValueError, match=message):
        find_faster_clock(rate, [sys.executable])


def test_a_faster_clock_is_rejected_for_go(tmp_path: Path):
    manager = tmp_path / "manager"
    manager.write_bytes(b"\x7fELF" + GO_MARKER)
    manager.chmod(0o755)
    with pytest.raises(ValueError, match="is written in Go"):
        find_faster_clock(10, [str(manager)])
