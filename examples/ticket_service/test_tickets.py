"""Runs the ticket service as three processes, and restarts them one after the other while a client takes tickets."""

from __future__ import annotations

import asyncio
import itertools
import os
import socket
import sys
from collections.abc import AsyncIterator
from contextlib import ExitStack, closing
from pathlib import Path

import pytest

NAMES = ("a", "b", "c")


class Service:
    """The three processes."""

    def __init__(self, directory: Path, peer_ports: list[int]) -> None:
        self.directory = directory
        self.peers = ",".join(f"{name}=http://127.0.0.1:{port}" for name, port in zip(NAMES, peer_ports, strict=True))
        self.processes: dict[str, asyncio.subprocess.Process] = {}
        self.ports: dict[str, int] = {}
        self.secret_file = directory / "secret"
        self.secret_file.touch(mode=0o600)
        self.secret_file.write_bytes(os.urandom(32))

    async def start(self, name: str) -> None:
        """Starts a process, and waits until it is ready. That needs a second process."""
        self.processes[name] = await asyncio.create_subprocess_exec(
            *(sys.executable, Path(__file__).with_name("tickets.py"), name, "--peers", self.peers),
            *("--data-dir", self.directory / name, "--secret-file", self.secret_file),
            stdout=asyncio.subprocess.PIPE,
        )
        line = await self.processes[name].stdout.readline()
        assert line.startswith(b"ready on port")
        self.ports[name] = int(line.split()[-1])

    async def stop(self, name: str) -> None:
        self.processes[name].terminate()
        assert await self.processes.pop(name).wait() == 0
        del self.ports[name]

    async def take_ticket(self, request: int) -> int:
        """Asks the processes in turn, until one responds. Each request begins at another process."""
        attempts = itertools.count(request)
        while True:
            ports = list(self.ports.values())
            try:
                reader, writer = await asyncio.open_connection("127.0.0.1", ports[next(attempts) % len(ports)])
                with closing(writer):
                    writer.write(b"request-%d\n" % request)
                    if line := await reader.readline():
                        return int(line)
            except ConnectionError:
                pass


def reserve_port(stack: ExitStack) -> int:
    """Returns a free port. On Linux, no other process gets it by chance while its member restarts."""
    reservation = stack.enter_context(socket.socket())
    reservation.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    reservation.bind(("127.0.0.1", 0))
    port = reservation.getsockname()[1]
    if sys.platform != "linux":  # there the reservation would keep the member out too
        reservation.close()
    return port


@pytest.fixture
async def service(tmp_path: Path) -> AsyncIterator[Service]:
    with ExitStack() as stack:
        service = Service(tmp_path, [reserve_port(stack) for _ in NAMES])
        try:
            await asyncio.gather(*map(service.start, NAMES))
            yield service
        finally:
            for process in service.processes.values():
                if process.returncode is None:
                    process.kill()
                await process.wait()


async def test_a_rolling_restart_loses_no_ticket_and_repeats_none(service: Service):
    tickets = []

    async def take_tickets_during(step: asyncio.Task[None]) -> None:
        while not step.done():
            tickets.append(await service.take_ticket(len(tickets)))
        await step

    for name in NAMES:
        await take_tickets_during(asyncio.create_task(service.stop(name)))
        await take_tickets_during(asyncio.create_task(service.start(name)))

    assert tickets == list(range(1, len(tickets) + 1))
    # Each of the restarted processes knows the tickets from before its restart.
    assert [await service.take_ticket(request) for request in range(3)] == [1, 2, 3]
