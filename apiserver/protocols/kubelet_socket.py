"""The Unix socket through which the API server reaches a kubelet. All simulated nodes share one socket.

Only processes of the same user can open it; other clients must use the API server, which authorizes them. Each Node
names the socket and its host in annotations. The server (streaming.KubeletServer) is created on the first connection,
because aiohttp takes 0.2 s to import, and few tests read logs.
"""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Callable
from pathlib import Path
from typing import Protocol

from apiserver.objects.meta import Object
from kvcluster.support.files.private_dir import PrivateDir, choose_socket_dir
from kvcluster.support.sockets.listening import SocketServer
from kvcluster.support.sockets.local_socket import probe_local, serve_local

SOCKET_ANNOTATION = "nodes.kvcluster/kubelet-socket"
HOST_ANNOTATION = "nodes.kvcluster/kubelet-host"
SOCKET_NAME = "kubelet.sock"
"""The only socket name that the API server connects to, so that a modified Node cannot redirect it elsewhere."""

PROBE_S = 1.0
"""The probe blocks its caller, so it is short. A kubelet that accepts no connection within it counts as unreachable."""


def socket_annotations(path: str) -> dict[str, str]:
    """Returns the annotations of a Node whose kubelet listens on this socket.

    With an empty path, the API server uses the address in the Node's status.
    """
    return {SOCKET_ANNOTATION: path, HOST_ANNOTATION: socket.gethostname()}


def has_kubelet(node: Object) -> bool:
    """Whether the node has a running kubelet. A kubelet on another host is not probed, and is assumed to be running."""
    annotations = node["metadata"].get("annotations") or {}
    if annotations.get(HOST_ANNOTATION) != socket.gethostname():
        return bool(((node.get("status") or {}).get("nodeInfo") or {}).get("kubeletVersion"))
    try:
        if path := annotations.get(SOCKET_ANNOTATION):
            probe_local(path)
        else:
            status = node["status"]
            address = status["addresses"][0]["address"], status["daemonEndpoints"]["kubeletEndpoint"]["Port"]
            socket.create_connection(address, PROBE_S).close()
    except OSError, LookupError:
        return False
    return True


class ConnectionServer(Protocol):
    """Serves the connections of a socket."""

    def connect(self) -> asyncio.BaseProtocol:
        """Returns the asyncio protocol for a new connection."""
        ...

    def abort_streams(self) -> None:
        """Aborts the open connections, so that `stop` does not wait for them."""
        ...

    async def stop(self) -> None: ...


class _Refusal(asyncio.Protocol):
    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        transport.close()


class KubeletSocket:
    """A listening socket that may be used by several kubelets in turn, so that the path in the Node does not change.

    Args:
        drains_streams: Whether open requests, such as an exec or a followed log, get a moment to finish when their
            kubelet ends. If false, they are aborted at once.
    """

    def __init__(self, *, drains_streams: bool = True) -> None:
        self._drains_streams = drains_streams
        self._build: Callable[[], ConnectionServer] | None = None
        self._server: ConnectionServer | None = None
        self._listener: SocketServer | None = None
        self._directory_path = choose_socket_dir()
        self._directory: PrivateDir | None = None

    @property
    def path(self) -> Path:
        """The path of the socket, which exists only after `open`."""
        return self._directory_path / SOCKET_NAME

    async def open(self, build: Callable[[], ConnectionServer]) -> Path:
        """Closes all connections, and returns the socket's path. `build` creates the server for new connections."""
        await self.disconnect()
        self._build = build
        if self._listener is None:
            self._directory = self._directory or PrivateDir(self._directory_path)
            self._listener = await serve_local(self._connect, self.path)
        return self.path

    def _connect(self) -> asyncio.BaseProtocol:
        if self._server is None:
            if self._build is None:
                return _Refusal()
            self._server = self._build()
        return self._server.connect()

    async def disconnect(self) -> None:
        """Closes all connections, and new ones until the next `open`. The kubelet that has ended can then be freed."""
        server, self._server, self._build = self._server, None, None
        if server is not None:
            if not self._drains_streams:
                server.abort_streams()
            await server.stop()

    async def close(self) -> None:
        """Removes the socket. Idempotent."""
        if self._listener is not None:
            self._listener.close()
            self._listener = None
        await self.disconnect()
        if self._directory is not None:
            self._directory.cleanup()
            self._directory = None
