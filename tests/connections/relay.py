"""A TCP relay that fails as a NAT, a load balancer or a firewall does. It knows no protocol, so TLS passes it.

A direction of a connection that went silent stays silent, and does not pass on a close either. The relay's kernel still
acknowledges all data, so TCP keepalive notices nothing. The only way to recover is a new connection.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass
from enum import StrEnum

from kvcluster.support.concurrency.tasks import Tasks, cancel_tasks
from tests.helpers.ports import free_ports

CHUNK_BYTES = 4096
SLOW_CHUNK_S = 0.4
"""A slow connection carries 10 kB/s, and its round trip takes about an election timeout."""


class Fault(StrEnum):
    SILENCE = "silence"
    DROP_REQUESTS = "dropped requests"
    DROP_RESPONSES = "dropped responses"
    REFUSE = "refused connections"
    """Closes old and new connections. A member behind the relay can still dial its peers."""
    SLOW = "slowness"


@dataclass
class Injection:
    """A fault of one relay. `hits` counts the chunks that it dropped or delayed, or the dials that it refused."""

    fault: Fault
    selects: Callable[[int], bool] | None = None
    """Limits a silence to some connections, by their source port."""
    hits: int = 0


@dataclass
class _Direction:
    reader: asyncio.StreamReader
    writer: asyncio.StreamWriter
    silenced_by: Injection | None = None


@dataclass(eq=False)
class _Connection:
    requests: _Direction
    responses: _Direction
    source_port: int

    def apply(self, injection: Injection) -> None:
        if injection.selects is not None and not injection.selects(self.source_port):
            return
        if injection.fault in (Fault.SILENCE, Fault.DROP_REQUESTS) and self.requests.silenced_by is None:
            self.requests.silenced_by = injection
        if injection.fault in (Fault.SILENCE, Fault.DROP_RESPONSES) and self.responses.silenced_by is None:
            self.responses.silenced_by = injection
        if injection.fault is Fault.REFUSE:
            for direction in (self.requests, self.responses):
                if direction.silenced_by is None:
                    direction.writer.close()


class Relay:
    """Forwards the connections to `port` to `target_port`. It chooses both ports."""

    def __init__(self) -> None:
        self.port, self.target_port = free_ports(2)
        self._injection: Injection | None = None
        self._hides_closes = False
        self._connections: set[_Connection] = set()
        self._tasks = Tasks(on_failure=lambda error: None)  # the logged error fails the test
        self._server: asyncio.Server | None = None

    async def start(self) -> None:
        self._server = await asyncio.start_server(self._accept, "127.0.0.1", self.port)

    async def close(self) -> None:
        if self._server is not None:
            self._server.close()
        await cancel_tasks(self._tasks)

    async def move(self, port: int) -> None:
        """Closes all connections, and listens on another port."""
        await self.close()
        self.port = port
        await self.start()

    def move_target(self) -> None:
        [self.target_port] = free_ports(1)

    @contextmanager
    def inject(self, fault: Fault, selects: Callable[[int], bool] | None = None) -> Iterator[Injection]:
        """Applies a fault to the open connections, and to those that are opened during the block."""
        assert selects is None or fault is Fault.SILENCE
        self._injection = Injection(fault, selects)
        for connection in self._connections:
            connection.apply(self._injection)
        try:
            yield self._injection
        finally:
            self._injection = None

    @contextmanager
    def hide_closes(self) -> Iterator[None]:
        """If one side closes a connection during the block, the other side never learns of it."""
        self._hides_closes = True
        try:
            yield
        finally:
            self._hides_closes = False

    def _accept(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        if self._injection is not None and self._injection.fault is Fault.REFUSE:
            self._injection.hits += 1
            writer.close()
            return
        serving = self._tasks.start(self._serve(reader, writer), "relay")
        serving.add_done_callback(lambda _: writer.close())

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            target_reader, target_writer = await asyncio.open_connection("127.0.0.1", self.target_port)
        except OSError:
            if self._injection is not None and self._injection.fault is Fault.SILENCE and not self._injection.selects:
                await self._copy(_Direction(reader, writer, self._injection))  # a host that is gone refuses nothing
            return

        _, source_port = writer.get_extra_info("peername")
        connection = _Connection(_Direction(reader, target_writer), _Direction(target_reader, writer), source_port)
        if self._injection is not None:
            connection.apply(self._injection)
        self._connections.add(connection)
        try:
            with closing(target_writer):
                await asyncio.gather(self._copy(connection.requests), self._copy(connection.responses))
        finally:
            self._connections.remove(connection)

    async def _copy(self, direction: _Direction) -> None:
        with suppress(OSError):
            while data := await direction.reader.read(CHUNK_BYTES):
                if direction.silenced_by is not None:
                    direction.silenced_by.hits += 1
                    continue
                if self._injection is not None and self._injection.fault is Fault.SLOW:
                    self._injection.hits += 1
                    await asyncio.sleep(SLOW_CHUNK_S)
                if not direction.writer.is_closing():
                    direction.writer.write(data)
        if direction.silenced_by is None and not self._hides_closes:
            direction.writer.close()
