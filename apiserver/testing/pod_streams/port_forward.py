"""`kube.port_forward`: a local port whose connections lead to a pod. It is the client's side of nodes/streaming/ports.py.

Each connection has a WebSocket of its own, which carries SPDY as that of kubectl does. The simpler protocol of channels cannot
close one direction alone.
"""

from __future__ import annotations

import asyncio
import logging
from contextlib import suppress

from aiohttp import ClientWebSocketResponse, WSMsgType

from apiserver.client import Object
from apiserver.errors import ORDINARY_ERRORS
from apiserver.objects.semantics.network_policies import MAX_PORT
from apiserver.protocols.forwarding import open_port, write_and_drain
from apiserver.protocols.spdy import Received, Reset, SpdyConnection, SpdyError
from apiserver.testing.backend import Backend
from apiserver.testing.pod_streams.sockets import connecting
from apiserver.testing.pod_streams.targets import find_pod_port
from kvcluster.support.concurrency.tasks import Nursery, Tasks
from kvcluster.support.sockets.listening import BACKLOG, explain_open_files
from kvcluster.support.sockets.owner_filter import check_other_user

log = logging.getLogger(__name__)

PROTOCOL = "SPDY/3.1+portforward.k8s.io"
CHUNK_BYTES = 32 * 1024


class PortForward:
    """Call `open` and then `close`, in the cluster's event loop. See `KubeCluster.port_forward` for the arguments."""

    def __init__(self, backend: Backend, reference: str, port: int, namespace: str) -> None:
        if not 1 <= port <= MAX_PORT:
            raise ValueError(f"port is {port}; it must be between 1 and {MAX_PORT}")
        self._backend = backend
        self._reference, self._port, self._namespace = reference, port, namespace
        self._tasks = Tasks(lambda error: None)  # it reports the error, which fails the test
        self._server: asyncio.Server | None = None

    async def open(self) -> int:
        """Returns the local port. It connects once, so that a rejection is raised here, and not lost in a client's error."""
        pod, _ = await self._find_target()
        async with connecting(self._backend.endpoint, pod, "portforward", [PROTOCOL]) as socket:
            await socket.close()
        listener = open_port("127.0.0.1", 0)
        self._server = await asyncio.start_server(self._accept, sock=listener, backlog=BACKLOG)
        return int(listener.getsockname()[1])

    async def close(self) -> None:
        """Closes the port and its connections."""
        if self._server is not None:
            self._server.close()
        await self._tasks.stop()

    def _accept(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        task = self._tasks.start(self._forward(reader, writer), "forwarded connection")
        # A client that reads nothing must not keep its connection beyond the end of the block.
        task.add_done_callback(lambda _: writer.transport.abort() if task.cancelled() else writer.close())

    async def _find_target(self) -> tuple[Object, int]:
        obj, pod = await self._backend.objects.find_running_pod(self._reference, self._namespace)
        return pod, find_pod_port(obj, pod, self._port)

    async def _forward(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            if await check_other_user(writer.get_extra_info("socket")):
                log.warning("the port that leads to %s rejected a client of another user", self._reference)
                return
            pod, port = await self._find_target()
            async with connecting(self._backend.endpoint, pod, "portforward", [PROTOCOL]) as socket:
                problem = await _copy(socket, port, reader, writer)
        except (LookupError, SpdyError, *ORDINARY_ERRORS) as error:
            problem = explain_open_files(error) or str(error)
        if problem:
            log.warning("a connection to port %d of %s failed: %s", self._port, self._reference, problem)


async def _copy(
    socket: ClientWebSocketResponse, port: int, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
) -> str:
    """Copies both directions until the pod's side has ended. Returns the error of its kubelet, or ""."""
    spdy = SpdyConnection()
    errors, data = (spdy.open({"streamtype": kind, "port": str(port), "requestid": "0"}) for kind in ("error", "data"))
    spdy.send(errors, b"", is_last=True)
    await socket.send_bytes(spdy.take_output())

    async def send() -> None:
        with suppress(ConnectionError):
            while chunk := await reader.read(CHUNK_BYTES):
                spdy.send(data, chunk)
                await socket.send_bytes(spdy.take_output())
        with suppress(ConnectionError):
            spdy.send(data, b"", is_last=True)
            await socket.send_bytes(spdy.take_output())

    problem, unfinished = b"", {errors, data}
    async with Nursery(expected=(ConnectionError, SpdyError)) as nursery:
        nursery.start(send(), "input of a forwarded connection", is_daemon=True)
        while unfinished and (message := await socket.receive()).type is WSMsgType.BINARY:
            for event in spdy.receive(message.data):
                if isinstance(event, Received) and event.stream == errors:
                    problem += event.data
                elif isinstance(event, Received):
                    await write_and_drain(writer, event.data)
                if isinstance(event, Reset) or event.is_last:
                    unfinished.discard(event.stream)
                    if event.stream == data and not writer.is_closing():
                        writer.write_eof()
    return problem.decode(errors="replace")
