"""A kubelet that serves streams and runs host processes, and a cluster with a pod on it."""

from __future__ import annotations

import asyncio
import queue
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from subprocess import PIPE

import kubernetes
import pytest
import uvloop
from aiohttp import web

from apiserver import LocalCluster
from apiserver.nodes.runtime import RuntimeFailure
from apiserver.nodes.streaming import serve_attached, serve_command, serve_ports
from kvcluster.support.concurrency.loop_thread import LoopThread

POD = {
    "apiVersion": "v1",
    "kind": "Pod",
    "metadata": {"name": "web"},
    "spec": {"nodeName": "real", "containers": [{"name": "shell", "image": "none", "stdin": True}]},
}


class Process:
    """A process of the host, with the interface of apiserver.nodes.runtime.AttachedStreams."""

    def __init__(self, process: asyncio.subprocess.Process) -> None:
        assert process.stdout and process.stdin
        self._process = process
        self._stdin = process.stdin
        self.stdout = process.stdout
        self.stderr = process.stderr
        self.size = (0, 0)
        self.is_closed = threading.Event()

    async def write(self, data: bytes) -> None:
        if self._stdin.is_closing():  # uvloop would raise RuntimeError
            raise BrokenPipeError
        self._stdin.write(data)
        await self._stdin.drain()

    def close_stdin(self) -> None:
        self._stdin.close()

    def resize(self, columns: int, rows: int) -> None:
        self.size = (columns, rows)

    async def wait(self) -> int:
        return await self._process.wait()

    async def close(self) -> None:
        self._stdin.close()
        if self._process.returncode is None:
            self._process.kill()
        await self._process.communicate()  # wait() alone would wait for output that nobody reads
        self.is_closed.set()


class FakeKubelet:
    """Serves the streaming endpoints of a kubelet.

    `started` holds its processes, and `received_lines` the lines that its port has received.
    """

    def __init__(self, directory: Path) -> None:
        self.path = directory / "kubelet.sock"
        self.started: list[Process] = []
        self.has_started = threading.Event()
        self.received_lines: queue.SimpleQueue[bytes] = queue.SimpleQueue()

    async def start(self) -> None:
        app = web.Application()
        app.add_routes(
            [
                web.get("/exec/default/web/shell", self._exec),
                web.get("/attach/default/web/shell", self._attach),
                web.get("/portForward/default/web", self._forward),
            ]
        )
        self._runner = web.AppRunner(app, handler_cancellation=True, shutdown_timeout=0.1)
        await self._runner.setup()
        await web.UnixSite(self._runner, str(self.path)).start()
        self._pod_server = await asyncio.start_server(self._greet, "127.0.0.1", 0, limit=2_000_000)

    async def stop(self) -> None:
        self._pod_server.close()
        await self._runner.cleanup()

    async def _greet(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Responds to each line until the client closes its side."""
        with suppress(ConnectionResetError):  # a client that hangs up without reading its response
            while line := await reader.readline():
                self.received_lines.put(line)
                writer.write(b"hello " + line)
        writer.close()

    async def _exec(self, request: web.Request) -> web.StreamResponse:
        return await serve_command(request, lambda: self._run(*request.query.getall("command")))

    async def _attach(self, request: web.Request) -> web.StreamResponse:
        return await serve_attached(request, lambda: self._run("sed", "-u", "s/^/heard: /"))

    async def _run(self, *command: str) -> Process:
        try:
            process = await asyncio.create_subprocess_exec(*command, stdin=PIPE, stdout=PIPE, stderr=PIPE)
        except OSError as error:
            raise RuntimeFailure("", f"cannot start {command[0]}: {error.strerror}") from error
        self.started.append(Process(process))
        self.has_started.set()
        return self.started[-1]

    async def _forward(self, request: web.Request) -> web.StreamResponse:
        async def connect(port: int, from_inside: bool) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
            if port != 80:
                raise ConnectionRefusedError(f"nobody listens on port {port}")
            return await asyncio.open_connection(*self._pod_server.sockets[0].getsockname())

        return await serve_ports(request, connect)


@pytest.fixture(scope="module")
def kubelet(tmp_path_factory: pytest.TempPathFactory) -> Iterator[FakeKubelet]:
    kubelet = FakeKubelet(tmp_path_factory.mktemp("kubelet"))
    thread = LoopThread(
        "the kubelet", uvloop.new_event_loop
    )  # so both event loops are tested: the API server runs on asyncio
    thread.run(kubelet.start)
    yield kubelet
    thread.run(kubelet.stop)
    thread.stop()


@contextmanager
def run_cluster(kubelet: FakeKubelet, *, tls: bool = False) -> Iterator[LocalCluster]:
    """Runs a cluster whose pod `web` is running on the kubelet."""
    with LocalCluster(nodes=0, tls=tls) as kube:
        annotations = {"nodes.kvcluster/kubelet-socket": str(kubelet.path)}
        kube.apply({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "real", "annotations": annotations}})
        kube.apply(POD)
        kubernetes_client = kubernetes.config.new_client_from_config(str(kube.kubeconfig_path))
        state = {"name": "shell", "image": "none", "imageID": "none", "ready": True, "restartCount": 0}
        status = {
            "phase": "Running",
            "conditions": [{"type": name, "status": "True"} for name in ("Ready", "ContainersReady")],
            "containerStatuses": [{**state, "state": {"running": {}}}],
        }
        kubernetes.client.CoreV1Api(kubernetes_client).patch_namespaced_pod_status("web", "default", {"status": status})
        yield kube


@pytest.fixture(scope="module")
def kube(kubelet: FakeKubelet) -> Iterator[LocalCluster]:
    with run_cluster(kubelet) as kube:
        yield kube
