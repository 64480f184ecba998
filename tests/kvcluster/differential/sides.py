"""Starts the servers that are compared, and connects to them with a client that returns responses and errors unchanged."""

from __future__ import annotations

import asyncio
import contextlib
import subprocess
import sys
from collections.abc import AsyncIterator, Mapping
from pathlib import Path
from typing import Any

from kvcluster import pb
from kvcluster.wire import ClientConnection, Outcome
from tests.helpers.processes import etcd_command
from tests.helpers.waiting import WAIT_S


class Connection(asyncio.Protocol):
    """An HTTP/2 connection for gRPC calls."""

    def __init__(self) -> None:
        self._connection = ClientConnection(on_output=self._schedule)
        self._transport: Any = None
        self._is_scheduled = False

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = transport
        self._flush()

    def data_received(self, data: bytes) -> None:
        self._connection.receive(data)
        self._flush()

    def connection_lost(self, error: Exception | None) -> None:
        self._connection.connection_lost("connection lost")

    def _schedule(self) -> None:
        if not self._is_scheduled and self._transport is not None:
            self._is_scheduled = True
            asyncio.get_running_loop().call_soon(self._flush)

    def _flush(self) -> None:
        self._is_scheduled = False
        output = self._connection.take_output()
        if output:
            self._transport.write(b"".join(output))

    async def call(self, path: str, payload: bytes, metadata: Mapping[str, str] | None = None) -> Outcome:
        """Makes a unary call. metadata: request headers, such as the auth token."""
        done: asyncio.Future[Outcome] = asyncio.get_running_loop().create_future()
        payloads: list[bytes] = []

        def ended(outcome: Outcome) -> None:
            if not done.done():
                done.set_result(outcome._replace(payload=b"".join(payloads)))

        stream = self._connection.open_stream(path, payloads.append, ended, metadata or {})
        stream.send(payload)
        stream.half_close()
        return await asyncio.wait_for(done, WAIT_S)

    def stream(self, path: str, on_message: Any, on_end: Any, metadata: Mapping[str, str] | None = None) -> Any:
        return self._connection.open_stream(path, on_message, on_end, metadata or {})

    def close(self) -> None:
        self._transport.abort()


async def connect(port: int) -> Connection:
    """Connects to a server, and waits until it serves a read, so has a leader."""
    loop = asyncio.get_running_loop()
    async with asyncio.timeout(WAIT_S):
        while True:
            with contextlib.suppress(OSError):
                _, connection = await loop.create_connection(Connection, "127.0.0.1", port)
                outcome = await connection.call("/etcdserverpb.KV/Range", b"\x0a\x01k")
                if outcome.ok:
                    return connection
                connection.close()
            await asyncio.sleep(0.05)


async def read_version(connection: Connection) -> tuple[int, ...]:
    outcome = await connection.call("/etcdserverpb.Maintenance/Status", b"")
    return tuple(map(int, pb.StatusResponse.FromString(outcome.payload).version.partition("-")[0].split(".")))


@contextlib.asynccontextmanager
async def serving(kind: str, directory: Path, *flags: str, binary: str = "") -> AsyncIterator[int]:
    """Runs a server and returns its client port. kind: "etcd", or the transport of our server: "native" or "grpcio".

    `binary` is an etcd to run instead of the one that the tests install.
    """
    command, url = etcd_command(directory / "etcd", "--bcrypt-cost", "4", *flags)
    if kind == "etcd":
        command = [binary or command[0], *command[1:], "--unsafe-no-fsync"]
    else:  # the same flags without --data-dir
        command = [sys.executable, "-m", "kvcluster", "serve", "--in-memory", "--transport", kind, *command[3:]]
    process = await asyncio.create_subprocess_exec(*command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    try:
        yield int(url.rpartition(":")[2])
    finally:
        process.kill()
        await process.wait()
