"""A TCP proxy for fault injection between a client and a server."""

from __future__ import annotations

import asyncio

from kvcluster.client import parse_endpoints


class Proxy:
    """Forwards connections to a server. `cut` resets them; with `drops_requests`, the server gets nothing from the clients."""

    def __init__(self, target: str) -> None:
        self._target = parse_endpoints(target)[0]
        self._writers: list[asyncio.StreamWriter] = []
        self._tasks: list[asyncio.Task[None]] = []
        self._server: asyncio.Server | None = None
        self.drops_requests = False
        self.forwarded = bytearray()  # what the server got from all clients
        self.connections = 0
        self.swallowed = asyncio.Event()
        self.connected = asyncio.Event()
        self.url = ""

    async def start(self, port: int = 0) -> None:
        self._server = await asyncio.start_server(self._serve, "127.0.0.1", port)
        self.url = f"http://127.0.0.1:{self._server.sockets[0].getsockname()[1]}"

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.connections += 1
        there, back = await asyncio.open_connection(self._target.host, self._target.port)
        self._writers += [writer, back]
        self.connected.set()
        self._tasks += [
            asyncio.ensure_future(self._pump(reader, back, from_client=True)),
            asyncio.ensure_future(self._pump(there, writer, from_client=False)),
        ]

    async def _pump(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, *, from_client: bool) -> None:
        try:
            while data := await reader.read(65536):
                if from_client and self.drops_requests:
                    self.swallowed.set()
                    continue
                if from_client:
                    self.forwarded += data
                writer.write(data)
                await writer.drain()
        except OSError:
            pass
        writer.close()

    def cut(self) -> None:
        """Resets every connection. New ones are accepted."""
        writers, self._writers = self._writers, []
        for writer in writers:
            writer.transport.abort()

    async def stop(self) -> None:
        if self._server is not None:
            self._server.close()
        self.cut()
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
