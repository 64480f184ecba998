"""Starts the servers under test, kvcluster and etcd, and reads their memory.

By default both keep their data in memory: kvcluster has no data directory, and etcd writes to tmpfs with --unsafe-no-fsync.
With on_disk=True both wait for an fsync before they acknowledge a write. Reading memory needs Linux.

The etcd binary is the one that the environment variable ETCD names, or else the first on the PATH. Prefer a recent one: a
single member of 3.5.1 acknowledges writes before its fsync has completed (etcd issue 14370).
"""

from __future__ import annotations

import http.client
import os
import re
import resource
import shutil
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import AbstractContextManager, contextmanager
from functools import cache
from pathlib import Path
from typing import NamedTuple

from benchmarks.case import ROOT
from benchmarks.meters import CPU_TIME, Meter

START_TIMEOUT_S = 60.0
"""The time that a server has to become healthy. It is enough for three members under valgrind, on two cores."""
POLL_S = 0.005
"""The time between two health checks. It is the resolution with which the start of a store is measured."""


class Server(NamedTuple):
    """A running server of one or several processes.

    Attributes:
        endpoints: The host:port addresses for clients.
    """

    name: str
    endpoints: tuple[str, ...]
    pids: tuple[int, ...]

    @property
    def endpoint(self) -> str:
        """The endpoint of the first member."""
        return self.endpoints[0]


Opener = Callable[[], AbstractContextManager[Server]]
"""Starts a new server, and stops it at the end of the `with` block."""


def exited_children_cpu_s() -> float:
    """Returns the CPU time of all children of this process that have exited and have been waited for."""
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def rss_mb(pids: Iterable[int]) -> float:
    """Returns the resident memory of running processes, in megabytes. Raises OSError."""
    return sum(_read_megabytes(pid, "VmRSS") for pid in pids)


def peak_rss_mb(pids: Iterable[int]) -> float:
    """Returns the sum of the highest resident memory that each process has had, in megabytes. Raises OSError."""
    return sum(_read_megabytes(pid, "VmHWM") for pid in pids)


def _read_megabytes(pid: int, field: str) -> float:
    status = Path(f"/proc/{pid}/status").read_text()
    kibibytes = int(status.partition(f"{field}:")[2].split()[0])
    return kibibytes * 1024 / 1e6


def python_with(packages: Path, meter: Meter = CPU_TIME) -> list[str]:
    """Returns the command of a Python that imports kvcluster from a directory, whatever the current directory is."""
    # The checkout comes second, for a process that measures itself with `benchmarks.meters`.
    return ["env", f"PYTHONPATH={packages}{os.pathsep}{ROOT}", *meter.launcher, sys.executable, "-P"]


def free_port() -> int:
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        return int(probe.getsockname()[1])


def wait_healthy(
    name: str, port: int, process: subprocess.Popen[bytes], path: str = "/health", timeout_s: float = START_TIMEOUT_S
) -> None:
    deadline = time.monotonic() + timeout_s
    while time.monotonic() < deadline:
        if process.poll() is not None:
            raise RuntimeError(f"{name} exited with code {process.returncode}")
        try:
            connection = http.client.HTTPConnection("127.0.0.1", port, timeout=1)
            connection.request("GET", path)
            if connection.getresponse().status == 200:
                return
        except OSError:
            pass
        time.sleep(POLL_S)
    raise RuntimeError(f"{name} was not healthy within {timeout_s:.0f} s")


def stop(processes: list[subprocess.Popen[bytes]]) -> None:
    for process in processes:
        process.terminate()
    for process in processes:
        try:
            process.wait(5)
        except subprocess.TimeoutExpired:
            process.kill()
            process.wait()


@contextmanager
def running(name: str, commands: list[list[str]], ports: list[int], path: str = "/health") -> Iterator[Server]:
    """Starts a process for each command, and yields when all of them are healthy."""
    processes = [
        subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) for command in commands
    ]
    try:
        for port, process in zip(ports, processes, strict=True):
            wait_healthy(name, port, process, path)
        yield Server(name, tuple(f"127.0.0.1:{port}" for port in ports), tuple(process.pid for process in processes))
    finally:
        stop(processes)


def member_flags(members: int) -> tuple[list[int], list[list[str]]]:
    """Returns the client ports, and the flags of each member, which are the same for kvcluster and etcd."""
    clients, peers = [free_port() for _ in range(members)], [free_port() for _ in range(members)]
    cluster = ",".join(f"m{number}=http://127.0.0.1:{port}" for number, port in enumerate(peers))
    return clients, [
        [
            "--name", f"m{number}",
            "--listen-client-urls", f"http://127.0.0.1:{client}", "--advertise-client-urls", f"http://127.0.0.1:{client}",
            "--listen-peer-urls", f"http://127.0.0.1:{peer}", "--initial-advertise-peer-urls", f"http://127.0.0.1:{peer}",
            "--initial-cluster", cluster,
        ]
        for number, (client, peer) in enumerate(zip(clients, peers, strict=True))
    ]  # fmt: skip


def start_store(
    packages: Path | None, members: int = 1, *, on_disk: bool = False, meter: Meter = CPU_TIME
) -> AbstractContextManager[Server]:
    """Runs kvcluster from a directory of packages, or etcd for None."""
    if packages is None:
        return etcd_server(members, on_disk=on_disk)
    return kvcluster_server(members, on_disk=on_disk, packages=packages, meter=meter)


@contextmanager
def kvcluster_server(
    members: int = 1, *, on_disk: bool = False, packages: Path = ROOT, meter: Meter = CPU_TIME
) -> Iterator[Server]:
    """Runs kvcluster from a directory of packages."""
    clients, flags = member_flags(members)
    commands = [[*python_with(packages, meter), "-m", "kvcluster", "serve", *each] for each in flags]
    with disk_dir() as directory:
        if on_disk:
            commands = [
                [*command, "--data-dir", str(directory / str(number))] for number, command in enumerate(commands)
            ]
        else:
            # A variable, and not --in-memory, because `packages` may be a baseline that would reject the flag.
            commands = [["env", "ETCD_IN_MEMORY=true", *command] for command in commands]
        with running("kvcluster", commands, clients) as server:
            yield server


def etcd_binary() -> str:
    """Returns the etcd to compare with: $ETCD, or the first on the PATH, or the one in this virtual environment."""
    name = os.environ.get("ETCD") or "etcd"
    binary = shutil.which(name, path=f"{os.environ.get('PATH', '')}{os.pathsep}{Path(sys.executable).parent}")
    if binary is None:
        raise RuntimeError(f"{name} was not found: set ETCD to an etcd binary, or run `make test`, which installs one")
    return binary


def etcd_tool(name: str) -> str:
    """Returns the etcdctl or etcdutl beside `etcd_binary()`, which is of the same release. Raises RuntimeError."""
    path = Path(etcd_binary()).with_name(name)
    if not path.exists():
        raise RuntimeError(f"{path} is missing: {name} must be in the same directory as etcd")
    return str(path)


@cache
def etcd_name() -> str:
    """Returns the name and version of `etcd_binary()`, such as "etcd 3.6.6"."""
    output = subprocess.run([etcd_binary(), "--version"], capture_output=True, text=True, check=True).stdout
    version = re.search(r"etcd Version: (\S+)", output)
    if version is None:
        raise RuntimeError(f"{etcd_binary()} is not etcd: `--version` prints {output!r}")
    return f"etcd {version[1]}"


@contextmanager
def memory_dir() -> Iterator[Path]:
    """Yields a temporary directory, on tmpfs if the system has one."""
    shm = Path("/dev/shm")
    directory = tempfile.mkdtemp(prefix="bench-etcd-", dir=shm if shm.is_dir() else None)
    try:
        yield Path(directory)
    finally:
        shutil.rmtree(directory, ignore_errors=True)


@contextmanager
def disk_dir() -> Iterator[Path]:
    """Yields a temporary directory in /var/tmp, because /tmp may be in memory."""
    directory = tempfile.mkdtemp(prefix="bench-disk-", dir="/var/tmp" if Path("/var/tmp").is_dir() else None)
    try:
        yield Path(directory)
    finally:
        shutil.rmtree(directory, ignore_errors=True)


@contextmanager
def etcd_server(members: int = 1, *, on_disk: bool = False) -> Iterator[Server]:
    """Runs `etcd_binary()`."""
    clients, flags = member_flags(members)
    with disk_dir() if on_disk else memory_dir() as directory:
        commands = [
            [
                etcd_binary(), "--data-dir", str(directory / str(number)), "--log-level", "error",
                "--quota-backend-bytes", str(8 * 1024**3), *each, *([] if on_disk else ["--unsafe-no-fsync"]),
            ]
            for number, each in enumerate(flags)
        ]  # fmt: skip
        with running(etcd_name(), commands, clients) as server:
            yield server


@contextmanager
def api_server(store: Server, *more_flags: str) -> Iterator[Server]:
    """Runs the API server on the given store, with plain HTTP."""
    port = free_port()
    flags = ["--etcd-servers", f"http://{store.endpoint}", "--port", str(port), "--insecure", *more_flags]
    command = [sys.executable, "-m", "apiserver", "serve", *flags]
    with running(f"API server on {store.name}", [command], [port], "/readyz") as server:
        yield server
