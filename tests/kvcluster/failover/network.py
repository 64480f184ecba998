"""Partitions member processes without root privileges, and without knowing their peer protocol.

    a member ──▶ the proxy, at the peer's advertised port ──▶ the peer's listen port

Unlike a network that drops packets, the proxy accepts connections during a partition. So a request on a new connection
waits like one on an established connection, where it would otherwise fail after the dial timeout.
"""

from __future__ import annotations

import asyncio
import contextlib
from dataclasses import dataclass, field
from functools import partial

import psutil

CHUNK_BYTES = 64 * 1024


@dataclass(eq=False)
class _Link:
    """One TCP connection between two members."""

    source_port: int
    target_port: int
    passes: asyncio.Event = field(default_factory=asyncio.Event)


class Network:
    """The proxies in front of the peer ports of one cluster."""

    def __init__(self) -> None:
        self._servers: list[asyncio.Server] = []
        self._links: dict[_Link, asyncio.Task[None]] = {}
        self._ends: tuple[tuple[int, int], ...] = ()
        """The pid and the listen port of each member that a link must touch to be cut."""

    async def forward(self, port: int, target_port: int) -> None:
        """Listens on a port, and forwards its connections to a member's listen port."""
        self._servers.append(await asyncio.start_server(partial(self._accept, target_port), "127.0.0.1", port))

    def cut(self, *ends: tuple[int, int]) -> None:
        """Stops all data of one member, or between two, and closes nothing. Each is a pid and a listen port."""
        self._ends = ends
        for link in self._select_cut(list(self._links)):
            link.passes.clear()

    def heal(self) -> None:
        self._ends = ()
        for link in self._links:
            link.passes.set()

    async def close(self) -> None:
        for server in self._servers:
            server.close()
        tasks = list(self._links.values())
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    def _select_cut(self, links: list[_Link]) -> list[_Link]:
        """Returns the links that touch all ends: they lead to that member, or their socket belongs to its process."""
        if not self._ends:
            return []
        for pid, listen_port in self._ends:
            own_ports = {connection.laddr.port for connection in psutil.Process(pid).net_connections("tcp4")}
            links = [link for link in links if link.target_port == listen_port or link.source_port in own_ports]
        return links

    def _accept(self, target_port: int, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        link = _Link(writer.get_extra_info("peername")[1], target_port)
        self._links[link] = asyncio.create_task(self._serve(link, reader, writer))

    async def _serve(self, link: _Link, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            if self._select_cut([link]):
                # A real network would not have established this connection, so its data never arrives.
                await link.passes.wait()
                return
            link.passes.set()
            with contextlib.suppress(OSError):
                target_reader, target_writer = await asyncio.open_connection("127.0.0.1", link.target_port)
                with contextlib.closing(target_writer):
                    await asyncio.gather(_copy(link, reader, target_writer), _copy(link, target_reader, writer))
        finally:
            writer.close()
            del self._links[link]


async def _copy(link: _Link, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    with contextlib.suppress(OSError):
        while data := await reader.read(CHUNK_BYTES):
            await link.passes.wait()
            writer.write(data)
            await writer.drain()
    # The end of a connection does not cross a partition either.
    await link.passes.wait()
    writer.close()
