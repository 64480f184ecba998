"""Port: a listening socket that can refuse connections for a while, without releasing its address.

If the socket were closed and bound again, another process could take the address in between. So the socket stays open, and only
stops listening. Linux does that on `shutdown`. Other systems reject the call, and there the port goes on accepting connections.
"""

from __future__ import annotations

import socket
from collections.abc import Awaitable, Callable

from kvcluster.support.concurrency.tasks import Tasks
from kvcluster.support.sockets.host_sockets import CAN_REFUSE
from kvcluster.support.sockets.listening import BACKLOG, SocketServer, close_servers


class Port:
    """Accepts connections from `open` until `close`, except between `pause` and `resume`.

    Args:
        listening: A listening socket that was bound to an explicit port number. `close` closes it.
        serve: Starts a server on a socket.
    """

    def __init__(self, listening: socket.socket, serve: Callable[[socket.socket], Awaitable[SocketServer]]) -> None:
        self._socket = listening
        self._serve = serve
        self._server: SocketServer | None = None
        self._reopening = Tasks(on_failure=lambda _: self.close())  # or clients would wait in the backlog
        self._is_paused = False
        self.is_closed = False

    async def open(self) -> None:
        # An asyncio server stops only by closing its socket, so it gets a duplicate.
        self._server = await self._serve(self._socket.dup())
        if self.is_closed:
            self._server.close()

    async def pause(self) -> None:
        """Refuses new connections. Call `resume` only after this has returned."""
        await self._reopening.wait()
        if not CAN_REFUSE or self._server is None:
            return
        server, self._server = self._server, None
        await close_servers([server])
        if self.is_closed:
            return
        # With SO_REUSEADDR, others may bind the address of a socket that does not listen.
        self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 0)
        self._socket.shutdown(socket.SHUT_RD)
        self._is_paused = True

    def resume(self) -> None:
        """Lets clients connect again, at once: their connections wait in the backlog until the new server runs."""
        if self.is_closed or not self._is_paused:
            return
        self._is_paused = False
        self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)  # the old connections may be in TIME_WAIT
        self._socket.listen(BACKLOG)
        self._reopening.start(self.open(), "reopening the port")

    def close(self) -> None:
        """Releases the address. Open connections stay. Idempotent."""
        self.is_closed = True
        self._reopening.cancel()
        if self._server is not None:
            self._server.close()
        self._socket.close()
