"""Makes the two directions of a connection fail separately, as they do in Go.

A server that closes its socket with unread input resets the connection. The client's next write fails, but the kernel still has
the server's last bytes, such as the exit code of a command. A transport of asyncio or uvloop closes its socket at the first
failed write, and so loses these bytes. A `Duplex` stands between the transport and the socket, below TLS.
"""

from __future__ import annotations

import asyncio
import socket
from contextlib import suppress

from kvcluster.support.concurrency.tasks import Tasks

CHUNK_BYTES = 256 * 1024


class Duplex:
    """Owns a connected socket until `close`. Give `inner` to a transport, whose writes then never fail."""

    def __init__(self, connected: socket.socket) -> None:
        self.inner, self._near = socket.socketpair()
        self._far = connected
        for end in (self.inner, self._near, self._far):
            end.setblocking(False)
        connected.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._tasks = Tasks(lambda error: None)  # it reports the error, and the copies handle all ordinary ones
        self._tasks.start(_copy(self._near, self._far), "output of a connection")
        self._tasks.start(_copy(self._far, self._near), "input of a connection")

    async def close(self) -> None:
        """Breaks the connection, without waiting for the server to read anything."""
        try:
            await self._tasks.stop()
        finally:
            self._near.close()
            self._far.close()


async def _copy(source: socket.socket, target: socket.socket) -> None:
    """Copies until the source ends or is reset. After a failed write, the rest is discarded."""
    loop = asyncio.get_running_loop()
    with suppress(OSError):
        while data := await loop.sock_recv(source, CHUNK_BYTES):
            with suppress(OSError):
                await loop.sock_sendall(target, data)
    with suppress(OSError):
        target.shutdown(socket.SHUT_WR)
