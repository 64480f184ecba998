"""Finds the binaries that tests run, such as etcd, etcdctl and kubectl, and builds their commands."""

from __future__ import annotations

import asyncio
import os
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from kvcluster.client.sync import connect
from kvcluster.support.process.inspection import find_identity, is_alive, is_paused
from tests.helpers.ports import free_ports
from tests.helpers.waiting import WAIT_S
from tools.host_node import NoNodeError, find_node

_UNUSED_PLUGINS = "cacheprovider randomly schemathesis anyio hypothesispytest platformdirs fakefs time_machine xdist"
WITHOUT_UNUSED_PLUGINS = [f"-pno:{name}" for name in _UNUSED_PLUGINS.split()]
"""Options of pytest. Most of these plugins take longer to load than the tests take to run."""

_MAIN = "import gc; gc.set_threshold(200_000); import pytest; raise SystemExit(pytest.main())"
PYTEST = (sys.executable, "-c", _MAIN)
"""Like `python -m pytest`, but with as few garbage collections as this process has (tests/conftest.py)."""
RUN_PYTEST = (*PYTEST, "-q", *WITHOUT_UNUSED_PLUGINS)
"""Like PYTEST, but quiet and without the unused plugins."""


def find_bundled(name: str) -> str | None:
    """Returns the path of a binary that `make test` has installed in the test environment (tools/binaries)."""
    return shutil.which(name, path=str(Path(sys.executable).parent))


def find_binary(name: str) -> str | None:
    """Returns the path of a binary from the test environment, or else from PATH."""
    return find_bundled(name) or shutil.which(name)


def require_node() -> str:
    """Returns the path of the host's Node.js. Skips the test if there is none that is new enough."""
    try:
        return find_node()
    except NoNodeError as error:
        pytest.skip(str(error))


def kubectl_command(kubeconfig: Path) -> list[str]:
    """The beginning of a command that runs kubectl with this kubeconfig."""
    binary = find_binary("kubectl")
    assert binary, "kubectl is not installed; `make test` installs it"
    return [binary, "--kubeconfig", str(kubeconfig)]


@contextmanager
def run_process(command: Sequence[str], **options: Any) -> Iterator[subprocess.Popen[Any]]:
    """Starts a command with the options of Popen. Kills it at the end of the block if it still runs."""
    with subprocess.Popen(command, **options) as process:
        try:
            yield process
        finally:
            process.kill()


@contextmanager
def holding_lock(path: Path) -> Iterator[None]:
    """Holds the lock of an existing file or directory, as another process would."""
    import fcntl  # Unix only

    descriptor = os.open(path, os.O_RDONLY)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX)
        yield
    finally:
        os.close(descriptor)


def kill_and_wait(pid: int) -> None:
    """Kills a process that need not be a child of this one. Unlike `os.kill`, it returns only when the process has exited."""
    identity = find_identity(pid)
    os.kill(pid, signal.SIGKILL)
    poll_until(lambda: not is_alive(pid, identity), f"pid {pid} has not exited")


def pause_and_wait(pid: int) -> None:
    """Sends SIGSTOP to a process. Unlike `os.kill`, it returns only when the process has stopped."""
    os.kill(pid, signal.SIGSTOP)
    poll_until(lambda: is_paused(pid) or not is_alive(pid, ""), f"pid {pid} has not stopped")
    assert is_paused(pid), f"pid {pid} has exited"


def delay_sigstop(monkeypatch: pytest.MonkeyPatch) -> None:
    """Delivers SIGSTOP only at the next turn of the event loop. On a busy host, it takes effect late, too."""
    kill = os.kill

    def kill_or_stop_late(pid: int, number: int) -> None:
        if number == signal.SIGSTOP:
            asyncio.get_running_loop().call_soon(kill, pid, number)
        else:
            kill(pid, number)

    monkeypatch.setattr(os, "kill", kill_or_stop_late)


def poll_until(is_done: Callable[[], bool], problem: str) -> None:
    deadline_s = time.monotonic() + WAIT_S
    while not is_done():
        assert time.monotonic() < deadline_s, problem
        os.sched_yield()


def etcd_command(data_dir: Path, *flags: str) -> tuple[list[str], str]:
    """Returns the command that runs a real etcd with one member on free ports, and its client URL.

    The environment variable ETCD can name another etcd than the one that the tests install.
    """
    binary = os.environ.get("ETCD") or find_binary("etcd")
    assert binary, "etcd is not installed; `make test` installs it"
    client, peer = (f"http://127.0.0.1:{port}" for port in free_ports(2))
    return [
        binary, "--data-dir", str(data_dir), "--log-level", "error",
        "--listen-client-urls", client, "--advertise-client-urls", client,
        "--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer, "--initial-cluster", f"default={peer}", *flags,
    ], client  # fmt: skip


@contextmanager
def run_etcd(data_dir: Path, *flags: str) -> Iterator[str]:
    """Runs a real single-member etcd, without fsync. Yields its client URL once it responds."""
    command, url = etcd_command(data_dir, "--unsafe-no-fsync", *flags)
    with run_process(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL):
        with connect(url, timeout_s=WAIT_S) as client:
            client.get(b"ready")
        yield url


def list_modules(code: str) -> set[str]:
    """Runs a Python script that prints the names of its modules, and returns them."""
    process = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=False)
    assert process.returncode == 0, process.stderr
    return set(process.stdout.split())
