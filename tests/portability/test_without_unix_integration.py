"""The fixtures, the embedded clusters and `kvcluster serve` need nothing that only Unix has.

Each test runs Python in a subprocess in which `without_unix/sitecustomize.py` hides those modules and attributes.
"""

from __future__ import annotations

import asyncio
import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from urllib.request import urlopen

import pytest

from kvcluster.client.sync import connect
from kvcluster.support.sockets import local_socket
from tests.helpers.ports import free_ports
from tests.helpers.processes import RUN_PYTEST, run_process
from tests.helpers.waiting import WAIT_S

_PATHS = [str(Path(__file__).parent / "without_unix"), os.environ.get("PYTHONPATH", "")]
ENVIRONMENT = {**os.environ, "PYTHONPATH": os.pathsep.join(filter(None, _PATHS))}

USER_TESTS = '''
import asyncio
import socket
import sys
from urllib.request import urlopen

import pytest

from apiserver import LocalCluster
from kvcluster import Cluster, ProcessCluster
from kvcluster.errors import KvClusterError

POD = """
apiVersion: v1
kind: Pod
metadata: {name: web}
spec: {containers: [{name: web, image: nginx}]}
"""


def test_unix_is_hidden():
    assert sys.modules["fcntl"] is None and not hasattr(socket, "AF_UNIX")


def test_kube(kube):
    kube.apply(POD)
    kube.wait("pod/web", "Running")
    assert kube.url in kube.kubeconfig_path.read_text()
    assert b"web started" in urlopen(f"{kube.url}/api/v1/namespaces/default/pods/web/log").read()


def test_etcd(etcd):
    etcd.put(b"key", b"value")
    assert urlopen(f"{etcd.url}/health").status == 200


def test_three_members():
    with Cluster(members=3) as cluster:
        cluster.put(b"key", b"value")


def test_local_cluster():
    with LocalCluster(nodes=2) as kube:
        assert len(kube.list("nodes")) == 2


def test_process_clusters_say_what_they_need():
    with pytest.raises(KvClusterError, match="needs a Unix system"):
        asyncio.run(ProcessCluster().start())
'''


def serve_command(client_url: str, *flags: str) -> list[str]:
    (peer_port,) = free_ports(1)
    urls = ["--listen-client-urls", client_url, "--listen-peer-urls", f"http://127.0.0.1:{peer_port}"]
    return [sys.executable, "-m", "kvcluster", "serve", *urls, *flags]


def run(command: list[str], directory: Path) -> subprocess.CompletedProcess[str]:
    return subprocess.run(command, cwd=directory, env=ENVIRONMENT, capture_output=True, text=True, timeout=WAIT_S)


@contextmanager
def serve(url: str, data_dir: Path) -> Iterator[subprocess.Popen[bytes]]:
    with run_process(
        serve_command(url, "--data-dir", str(data_dir)), env=ENVIRONMENT, stdout=subprocess.PIPE
    ) as server:
        assert server.stdout.readline(), "the server has exited"
        yield server


def test_fixtures_and_embedded_clusters_work(tmp_path: Path):
    (tmp_path / "test_user.py").write_text(USER_TESTS)
    result = run([*RUN_PYTEST, "test_user.py"], tmp_path)
    assert "6 passed" in result.stdout, result.stdout + result.stderr


def test_serve_locks_its_data_dir_survives_a_crash_and_stops_on_a_signal(tmp_path: Path):
    url, other_url = (f"http://127.0.0.1:{port}" for port in free_ports(2))
    data_dir = tmp_path / "data"
    with serve(url, data_dir), connect(url, timeout_s=WAIT_S) as client:  # killed at the end of the block
        client.put(b"key", b"two\nlines")
        second = run(serve_command(other_url, "--data-dir", str(data_dir)), tmp_path)
        assert "is in use by another process" in second.stderr
    with serve(url, data_dir) as server, connect(url, timeout_s=WAIT_S) as client:
        assert client.get(b"key").kv.value == b"two\nlines"
        for path in ("debug/vars", "metrics"):
            assert urlopen(f"{url}/{path}").status == 200
        server.terminate()
        assert server.wait(WAIT_S) == 0


def test_serve_rejects_unix_sockets(tmp_path: Path):
    result = run(serve_command("unix://store.sock"), tmp_path)
    assert "--listen-client-urls: this system has no unix sockets" in result.stderr
    assert "Traceback" not in result.stderr


class Echo(asyncio.Protocol):
    def connection_made(self, transport):
        self.transport = transport

    def data_received(self, data):
        self.transport.write(data)


async def test_the_substitute_for_a_unix_socket_requires_its_token(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(local_socket, "HAS_UNIX_SOCKETS", False)
    loop, path = asyncio.get_running_loop(), tmp_path / "kubelet.sock"
    server = await local_socket.serve_local(Echo, path)
    assert isinstance(server, asyncio.Server)
    async with server:
        assert path.stat().st_mode & 0o777 == 0o600
        with await local_socket.connect_local(str(path)) as connection:
            await loop.sock_sendall(connection, b"hello")
            assert await loop.sock_recv(connection, 100) == b"hello"
        reader, writer = await asyncio.open_connection(*server.sockets[0].getsockname())
        writer.write(bytes(32))
        assert await reader.read() == b""
        writer.close()
