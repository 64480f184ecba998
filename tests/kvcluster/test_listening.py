"""A listener accepts a burst of connections at once, on both event loops."""

from __future__ import annotations

import asyncio
import errno
import socket
from contextlib import ExitStack, closing

import pytest
import uvloop

from kvcluster.support.process.listening import Acceptor, listen_tcp, serve_tcp
from tests.waiting import WAIT_S

CLIENTS = 100


@pytest.mark.parametrize("new_loop", [asyncio.SelectorEventLoop, uvloop.new_event_loop], ids=["asyncio", "uvloop"])
def test_waiting_clients_do_not_each_need_a_turn_of_the_loop(new_loop):
    connected = []

    class Recorder(asyncio.Protocol):
        def connection_made(self, transport) -> None:
            connected.append(transport)
            transport.close()

    async def count_turns() -> int:
        listening = listen_tcp("127.0.0.1", 0)
        with ExitStack() as stack:
            for _ in range(CLIENTS):
                stack.enter_context(socket.create_connection(listening.getsockname()))
            stack.enter_context(closing(await serve_tcp(Recorder, listening)))
            turns = 0
            while len(connected) < CLIENTS and turns < CLIENTS:
                await asyncio.sleep(0)
                turns += 1
            return turns

    with asyncio.Runner(loop_factory=new_loop) as runner:
        assert runner.run(count_turns()) < 10


async def test_an_acceptor_survives_a_lack_of_files_and_closes_unfinished_connections(monkeypatch: pytest.MonkeyPatch):
    def fail_once(listening: socket.socket) -> None:
        monkeypatch.setattr(socket.socket, "accept", accept)
        raise OSError(errno.EMFILE, "Too many open files")

    async def connect_forever(accepted: socket.socket) -> None:
        accepted.send(b"!")
        await asyncio.Future()

    accept = socket.socket.accept
    monkeypatch.setattr(socket.socket, "accept", fail_once)
    monkeypatch.setattr("kvcluster.support.process.listening.ACCEPT_BACKOFF_S", 0)
    listening = listen_tcp("127.0.0.1", 0)
    reader, writer = await asyncio.open_connection(*listening.getsockname())
    with closing(writer), closing(Acceptor(listening, connect_forever)) as acceptor:
        async with asyncio.timeout(WAIT_S):
            assert await reader.read(1) == b"!"
            acceptor.close()
            assert await reader.read() == b""
