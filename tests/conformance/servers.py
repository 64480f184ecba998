"""Starts the servers that a suite runs against: one or three members, ours or etcd's.

Many suites require etcd's usual ports. Therefore each run has its own network and process namespace if the system
allows it (`namespace_prefix`); otherwise the ports must be free. The members have the names that the tool pifpaf gives
them (pifpaf0, …), because some suites find the processes to stop by these names. For the same reason, the other members
are not named in the command line, but in the environment.
"""

from __future__ import annotations

import http.client
import os
import shutil
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.helpers.processes import find_bundled

PORTS = (2379, 22379, 32379)
"""For clients; the port for peers is the next one."""
START_TIMEOUT_S = 30.0
KINDS = ("ours", "etcd")

_UNSHARE = ("unshare", "--user", "--map-root-user", "--net", "--pid", "--fork", "--mount-proc", "--kill-child")


def namespace_prefix() -> tuple[str, ...]:
    """The beginning of a command that runs in its own namespaces; empty if the system does not allow them."""
    if shutil.which("unshare") is None:
        return ()
    probe = subprocess.run([*_UNSHARE, "true"], capture_output=True, check=False)
    return _UNSHARE if probe.returncode == 0 else ()


def raise_loopback() -> None:
    """Enables the loopback device, which is down in a new network namespace."""
    subprocess.run(["ip", "link", "set", "lo", "up"], capture_output=True, check=False)


@contextmanager
def serving(kind: str, members: int, logs: Path) -> Iterator[list[str]]:
    """Starts members, waits until they are ready, and yields their URLs. Raises RuntimeError with the end of a log."""
    ports = PORTS[:members]
    for port in ports:
        _check_free(port)
    cluster = ",".join(f"pifpaf{number}=http://127.0.0.1:{port + 1}" for number, port in enumerate(ports))
    environment = {**os.environ, "ETCD_INITIAL_CLUSTER": cluster}
    processes: list[subprocess.Popen[bytes]] = []
    with tempfile.TemporaryDirectory(prefix="conformance-") as data:
        try:
            for number, port in enumerate(ports):
                with (logs / f"{kind}-pifpaf{number}.log").open("wb") as log:
                    command = _command(kind, number, port, Path(data))
                    processes.append(subprocess.Popen(command, env=environment, stdout=log, stderr=log))
            for number, port in enumerate(ports):
                _wait(port, processes[number], logs / f"{kind}-pifpaf{number}.log")
            yield [f"http://127.0.0.1:{port}" for port in ports]
        finally:
            for process in processes:
                process.terminate()
            for process in processes:
                try:
                    process.wait(5)
                except subprocess.TimeoutExpired:
                    process.kill()
                    process.wait()


def _command(kind: str, number: int, port: int, data: Path) -> list[str]:
    flags = [
        "--name", f"pifpaf{number}",
        "--listen-client-urls", f"http://127.0.0.1:{port}", "--advertise-client-urls", f"http://127.0.0.1:{port}",
        "--listen-peer-urls", f"http://127.0.0.1:{port + 1}", "--initial-advertise-peer-urls", f"http://127.0.0.1:{port + 1}",
    ]  # fmt: skip
    if kind == "ours":
        return [sys.executable, "-m", "kvcluster", "serve", "--in-memory", *flags]
    binary = find_bundled("etcd")
    if binary is None:
        raise RuntimeError("etcd is not installed; `make test` installs it")
    return [binary, *flags, "--data-dir", str(data / str(number)), "--unsafe-no-fsync", "--log-level", "warn"]


def _check_free(port: int) -> None:
    with socket.socket() as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind(("127.0.0.1", port))
        except OSError as error:
            raise RuntimeError(f"the suites need port {port}: stop the process that listens there") from error


def _wait(port: int, process: subprocess.Popen[bytes], log: Path) -> None:
    """Waits until /health returns 200, which means that there is a leader."""
    deadline = time.monotonic() + START_TIMEOUT_S
    while time.monotonic() < deadline and process.poll() is None:
        connection = http.client.HTTPConnection("127.0.0.1", port, timeout=2)
        try:
            connection.request("GET", "/health")
            if connection.getresponse().status == 200:
                return
        except OSError, http.client.HTTPException:
            pass
        finally:
            connection.close()
        time.sleep(0.05)
    raise RuntimeError(
        f"the member on port {port} did not start:\n" + "\n".join(log.read_text(errors="replace").splitlines()[-10:])
    )


@contextmanager
def etcdctl_at(path: str) -> Iterator[None]:
    """Links etcdctl to the path where a suite expects it. Does nothing for an empty path."""
    place, binary = Path(path), find_bundled("etcdctl")
    if not path or place.exists() or binary is None:
        yield
        return
    is_new_dir = not place.parent.exists()
    place.parent.mkdir(parents=True, exist_ok=True)
    place.symlink_to(binary)
    try:
        yield
    finally:
        place.unlink()
        if is_new_dir:
            place.parent.rmdir()
