"""An HTTP/1.1 connection that has arrived before aiohttp was loaded.

It responds to probes (plain_http.py) by itself. At the first other request, it waits for aiohttp and hands itself over, with
all bytes of that request.
"""

from __future__ import annotations

import asyncio
import time
from typing import Protocol, cast

from kvcluster.server.driver import log_bug
from kvcluster.server.http.plain_http import (
    MAX_PROBE_BYTES,
    NotAProbeError,
    Probe,
    Request,
    Response,
    error_response,
    parse_probe,
)
from kvcluster.support.concurrency.tasks import Tasks


class ProbeServer(Protocol):
    """What a connection needs of `HttpServer`, which documents these names."""

    idle_s: float
    probe_connections: dict[ProbeConnection, None]

    def start_timer(self, protocol: ProbeConnection) -> None: ...

    def stop_timer(self, protocol: ProbeConnection) -> None: ...

    async def respond(self, request: Request) -> Response: ...

    async def load(self) -> None: ...

    def build_protocol(self) -> asyncio.Protocol: ...


class ProbeConnection(asyncio.Protocol):
    """One connection. It buffers at most one response, and one read beyond an incomplete probe.

    Attributes:
        task: It serves the connection until that is closed or handed over.
    """

    transport: asyncio.Transport
    task: asyncio.Task[None]

    def __init__(self, server: ProbeServer) -> None:
        self._server = server
        self._input = b""
        self._has_new_input = asyncio.Event()
        self._is_writable = asyncio.Event()
        self._is_writable.set()
        self._is_responding = False
        self._is_stopping = False

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast(asyncio.Transport, transport)
        self._server.probe_connections[self] = None
        self._server.start_timer(self)
        self.task = Tasks(on_failure=lambda error: transport.close()).start(self._serve(), "HTTP connection")

    def data_received(self, data: bytes) -> None:
        self._input += data
        self._has_new_input.set()
        if self._is_responding or len(self._input) > MAX_PROBE_BYTES:
            self.transport.pause_reading()

    def pause_writing(self) -> None:
        self._is_writable.clear()

    def resume_writing(self) -> None:
        self._is_writable.set()

    def connection_lost(self, error: Exception | None) -> None:
        self._server.probe_connections.pop(self, None)
        self._server.stop_timer(self)
        self.task.cancel()

    def force_close(self) -> None:
        """Closes the connection, like the method of aiohttp's protocol."""
        self.transport.close()
        self.task.cancel()

    def start_draining(self) -> None:
        """Closes the connection: at once, or after the response that is under way."""
        self._is_stopping = True
        if not self._is_responding:
            self.force_close()

    async def stop(self, grace_s: float) -> None:
        """Closes the connection. A response that is under way may take `grace_s` seconds."""
        self._is_stopping = True
        if self._is_responding:
            await asyncio.wait([self.task], timeout=grace_s)
        self.force_close()
        await asyncio.wait([self.task])

    async def _serve(self) -> None:
        try:
            try:
                await self._respond_to_probes()
            except NotAProbeError:
                await self._hand_over()
        except TimeoutError:
            pass  # the client is silent
        finally:
            if self in self._server.probe_connections:
                self.transport.close()

    async def _respond_to_probes(self) -> None:
        probe = await self._read_probe()
        self._server.stop_timer(self)
        while True:
            self._is_responding = True
            response = await self._respond(probe.request)
            if self.transport.is_closing():
                return
            self.transport.write(probe.encode_response(response, time.gmtime()))
            await self._is_writable.wait()
            self._is_responding = False
            if not probe.keeps_alive or self._is_stopping or self.transport.is_closing():
                return
            if self._input:
                self.transport.resume_reading()
            async with asyncio.timeout(self._server.idle_s):
                probe = await self._read_probe()

    async def _respond(self, request: Request) -> Response:
        try:
            return await self._server.respond(request)
        except Exception as error:
            log_bug(error)
            return error_response(500, "Internal Server Error")

    async def _read_probe(self) -> Probe:
        is_tls = self.transport.get_extra_info("sslcontext") is not None
        while (probe := parse_probe(self._input, self.transport, is_tls=is_tls)) is None:
            self._has_new_input.clear()
            await self._has_new_input.wait()
        self._input = b""
        return probe

    async def _hand_over(self) -> None:
        self._server.stop_timer(self)
        transport = self.transport
        if transport.is_closing():
            return
        transport.pause_reading()
        await self._server.load()
        if transport.is_closing():
            return
        del self._server.probe_connections[self]
        protocol = self._server.build_protocol()
        transport.set_protocol(protocol)
        protocol.connection_made(transport)
        transport.resume_reading()  # first, because aiohttp may pause the transport again
        protocol.data_received(self._input)
