"""A proxy between an API server and the members of any etcd, which loses responses and delays writes.

It does only what a network can do, and changes no byte:

    a lost response    the write is passed on, nothing comes back, and then the connection breaks
    a late write       the API server's connection breaks, and the member receives the write afterward
    no route           each new connection is closed before a byte has passed
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Awaitable, Callable, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass
from functools import partial
from random import Random
from urllib.parse import urlsplit

from kvcluster.support.concurrency.tasks import Tasks, cancel_tasks

CHUNK_BYTES = 64 * 1024
MAX_LATENCY_S = 0.002
"""The longest delay of ordinary requests. In virtual time, requests would otherwise take no time and rarely overlap."""
APPLY_S = 0.3
"""The time that a healthy member gets to apply a write. It may drop the write once its connection is closed."""
LATE_DELAYS_S = (0.01, 0.03, 0.1, 0.3, 1, 3, 30, 300)
"""The delays of late writes: from less than a client's next request to more than the grace period of the repair loop."""

_Connect = Callable[[], Awaitable[tuple[asyncio.StreamReader, asyncio.StreamWriter]]]


@dataclass
class Trap:
    """The fault for the next transaction that compares the mod_revision of a key with `prefix`, as each write does.

    With `is_list`, it is the fault for the next read of all keys with `prefix`.
    """

    prefix: str
    is_late: bool
    is_list: bool = False
    has_sprung: bool = False

    def matches(self, data: bytes) -> bool:
        if self.is_list:  # a RangeRequest: the key (field 1), and then the end of the range (field 2)
            return b"\x0a%c%b\x12" % (len(self.prefix), self.prefix.encode()) in data
        # A Compare in protobuf: target (field 2) is MOD, and the key (field 3) follows with one byte for its length.
        return re.search(b"\x10\x02\x1a." + re.escape(self.prefix.encode()), data, re.DOTALL) is not None


class Proxy:
    """The links of one API server to the members.

    Attributes:
        trap: The fault that waits for a write, if any. Proxies may share it.
        passes: While this event is not set, all data waits.
        has_route: Whether new connections reach the members.
    """

    def __init__(self, random: Random) -> None:
        self.trap: Trap | None = None
        self.passes = asyncio.Event()
        self.passes.set()
        self.has_route = True
        self._random = random
        self._servers: list[asyncio.Server] = []
        self._links = Tasks(on_failure=lambda error: None)
        self._late_writes = Tasks(on_failure=lambda error: None)
        self._is_flushing = asyncio.Event()

    async def forward(self, store_urls: Sequence[str], server: int) -> list[str]:
        """Returns the URLs through which an API server reaches the members. Server number N has member N first."""
        return [await self._listen(url, server) for url in (*store_urls[server:], *store_urls[:server])]

    async def _listen(self, url: str, server: int) -> str:
        target = urlsplit(url)
        if target.scheme == "unix":
            accept = partial(self._accept, partial(asyncio.open_unix_connection, target.path))
            self._servers.append(await asyncio.start_unix_server(accept, f"{target.path}.{server}"))
            return f"{url}.{server}"
        accept = partial(self._accept, partial(asyncio.open_connection, target.hostname, target.port))
        self._servers.append(await asyncio.start_server(accept, "127.0.0.1", 0))
        return f"http://127.0.0.1:{self._servers[-1].sockets[0].getsockname()[1]}"

    async def flush(self) -> None:
        """Delivers all late writes now, and returns when the members have had the time to apply them."""
        self._is_flushing.set()
        await asyncio.gather(*self._late_writes)

    async def close(self) -> None:
        for server in self._servers:
            server.close()
        await self.disconnect()

    async def disconnect(self) -> None:
        """Breaks all connections, and loses the data that waits in them."""
        await cancel_tasks([*self._links, *self._late_writes])

    def _accept(self, connect: _Connect, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        if self.has_route:
            self._links.start(self._serve(connect, reader, writer), "requests")
        else:
            writer.close()

    async def _serve(self, connect: _Connect, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with suppress(OSError), closing(writer):
            member_reader, member_writer = await connect()
            responses = self._links.start(self._copy_responses(member_reader, writer), "responses")
            with closing(member_writer):
                while data := await reader.read(CHUNK_BYTES):
                    await asyncio.sleep(self._random.uniform(0, MAX_LATENCY_S))
                    await self.passes.wait()
                    trap = self.trap
                    if trap is None or trap.has_sprung or not trap.matches(data):
                        member_writer.write(data)
                        continue
                    trap.has_sprung = True
                    responses.cancel()
                    if trap.is_late:
                        writer.close()
                        await self._late_writes.start(self._deliver_late(data, member_writer), "late write")
                    else:
                        member_writer.write(data)
                        await asyncio.sleep(APPLY_S)
                    return

    async def _copy_responses(self, member_reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with suppress(OSError):
            while data := await member_reader.read(CHUNK_BYTES):
                await self.passes.wait()
                if writer.is_closing():
                    break
                writer.write(data)
        writer.close()

    async def _deliver_late(self, data: bytes, member_writer: asyncio.StreamWriter) -> None:
        with suppress(TimeoutError):
            await asyncio.wait_for(self._is_flushing.wait(), self._random.choice(LATE_DELAYS_S))
        member_writer.write(data)
        await asyncio.sleep(APPLY_S)
