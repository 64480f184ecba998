"""A gRPC client that is connected to a server without a socket, so that no kernel buffers or delays its bytes."""

from __future__ import annotations

import asyncio
from typing import Any

from kvcluster.server import MemberServer
from kvcluster.wire import ClientConnection, ClientStream, Outcome, WireLimits


class Client(asyncio.Transport):
    """A client with small windows, and the server's transport to it. It reads only in `exchange`."""

    def __init__(self, server: MemberServer, *, is_tls: bool = False) -> None:
        super().__init__({"ssl_object": object()} if is_tls else {})
        self.wire = ClientConnection(limits=WireLimits(max_message_bytes=2**30, stream_window_bytes=65_535))
        self.outcomes: list[Outcome] = []
        self.is_aborted = False
        self.unread = bytearray()
        self.protocol = server.client_port()
        self.protocol.connection_made(self)

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None: ...

    def pause_reading(self) -> None: ...

    def resume_reading(self) -> None: ...

    def get_write_buffer_size(self) -> int:
        return 0

    def write(self, data: Any) -> None:
        self.unread += data

    def is_closing(self) -> bool:
        return self.is_aborted

    def can_write_eof(self) -> bool:
        return False

    def close(self) -> None:
        self.abort()

    def abort(self) -> None:
        self.is_aborted = True
        self.protocol.connection_lost(None)

    def start(self, method: str, request: Any) -> ClientStream:
        stream = self.wire.open_stream(f"/etcdserverpb.{method}", lambda payload: None, self.outcomes.append)
        stream.send(request.SerializeToString())
        stream.half_close()
        return stream

    async def send(self) -> None:
        """Sends the requests, and gives the server more turns than it needs for them."""
        self.protocol.data_received(b"".join(self.wire.take_output()))
        for _ in range(100):
            await asyncio.sleep(0)

    async def exchange(self) -> list[int]:
        """Sends and reads until the server is silent. Returns the codes of the calls that have completed."""
        await self.send()
        while self.unread:
            self.wire.receive(bytes(self.unread))
            self.unread.clear()
            await self.send()
        completed = [outcome.code for outcome in self.outcomes]
        self.outcomes.clear()
        return completed
