"""A pod's TCP connection to another network ends as the host's connection does.

The host connects to listeners of the tests on its loopback instead, so nothing leaves the machine.
"""

from __future__ import annotations

import asyncio
import errno
import os
import socket
from contextlib import ExitStack, closing, suppress

import pytest

from apiserver.protocols.forwarding import connect_socket
from apiserver.real_nodes.policies import find_obstacle
from apiserver.real_nodes.runtimes.node_network import (
    allow_egress,
    forward_egress,
    handshakes,
    open_namespace,
    packets,
    set_service_network,
)
from kvcluster.support.concurrency.tasks import Nursery, run_all
from tests.apiserver.real_nodes.markers import needs_nftables
from tests.apiserver.real_nodes.runtimes.conftest import find_user
from tests.helpers.waiting import WAIT_S

pytestmark = needs_nftables

OUTSIDE = "198.51.100.7"
SILENT = "198.51.100.8"
"""The host's connections to this address are pending until the test sets `Outside.responds`."""


class Outside:
    """Stands in for other networks. Its server sends the address that was dialed, and echoes the input after its EOF."""

    def __init__(self) -> None:
        self.port = 0
        self.responds = asyncio.Event()
        self.dialed: asyncio.Queue[str] = asyncio.Queue()
        self.abandoned: asyncio.Queue[str] = asyncio.Queue()
        self.has_served = asyncio.Event()

    async def connect(self, host: str, port: int):
        self.dialed.put_nowait(host)
        if host == SILENT:
            try:
                await self.responds.wait()
            except asyncio.CancelledError:
                self.abandoned.put_nowait(host)
                raise
        reader, writer = await asyncio.open_connection("127.0.0.1", self.port)
        writer.write(f"{host}:{port}\n".encode())
        return reader, writer

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with closing(writer), suppress(ConnectionError):
            writer.write(await reader.readline())
            writer.write(await reader.read())
        self.has_served.set()


@pytest.fixture
def user():
    return find_user("ordinary user")


@pytest.fixture(params=[False, True], ids=["own network", "hostNetwork"])
async def new_socket(request, node):
    """Returns a function that creates a TCP socket in a pod."""
    await node.add_pod("a", "a", host_network=request.param)
    with ExitStack() as sockets:
        yield lambda: sockets.enter_context(node.new_socket(pod="a"))


@pytest.fixture
async def outside(node):
    outside = Outside()
    async with await asyncio.start_server(outside.serve, "127.0.0.1", 0, backlog=1024) as server:
        outside.port = server.sockets[0].getsockname()[1]
        await forward_egress(node, outside.connect)
        yield outside


async def talk(sock: socket.socket, host: str, port: int) -> None:
    """Checks a connection to the server of `Outside`, which speaks first, and responds after a half-close."""
    reader, writer = await connect_socket(sock, host, port)
    with closing(writer):
        assert await reader.readline() == f"{host}:{port}\n".encode()
        writer.write(b"hello")
        writer.write_eof()
        assert await reader.read() == b"hello"


async def test_only_the_service_network_of_the_cluster_stays_inside(node, outside):
    await talk(allow_egress(node.new_socket()), "10.100.0.5", 80)
    await set_service_network(node, "10.100.0.0/16")
    await talk(allow_egress(node.new_socket()), "10.96.0.5", 80)
    inside = await node.run("nft", "list", "set", "ip", "outgoing", "inside")
    assert b"10.100.0.0/16" in inside


async def test_a_syn_that_the_listener_has_dropped_is_sent_again(new_socket, outside, monkeypatch):
    """The first SYN with a verdict is lost, as when a burst has filled the listener's queue."""
    send, verdicts = handshakes.Handshakes._send, []

    def lose_first(self, syn, verdict):
        verdicts.append(verdict)
        if len(verdicts) > 1:
            send(self, syn, verdict)

    monkeypatch.setattr(handshakes.Handshakes, "_send", lose_first)
    async with asyncio.timeout(WAIT_S):
        await talk(new_socket(), OUTSIDE, 80)
    assert outside.dialed.qsize() == 1


async def test_a_connection_beyond_the_limit_waits_for_a_pending_one(new_socket, outside, monkeypatch):
    monkeypatch.setattr(handshakes, "MAX_ATTEMPTS", 1)
    on_syn, has_arrived = handshakes.Handshakes._on_syn, asyncio.Event()

    def observe(self, syn):
        on_syn(self, syn)
        if syn.destination == OUTSIDE:
            has_arrived.set()

    async def end_the_first():
        await has_arrived.wait()
        await asyncio.sleep(0)  # an attempt would dial now
        assert outside.dialed.empty()
        outside.responds.set()

    async def talk_second():
        assert await outside.dialed.get() == SILENT
        await talk(new_socket(), OUTSIDE, 80)

    monkeypatch.setattr(handshakes.Handshakes, "_on_syn", observe)
    await run_all(talk(new_socket(), SILENT, 80), talk_second(), end_the_first())


async def test_a_closed_port_rejects_the_connection_until_it_is_opened(new_socket, outside):
    open_port = outside.port
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        outside.port = closed.getsockname()[1]
        with pytest.raises(ConnectionRefusedError):
            await connect_socket(new_socket(), OUTSIDE, 5432)
    outside.port = open_port
    await talk(new_socket(), OUTSIDE, 5432)


@pytest.mark.parametrize("number", [errno.EHOSTUNREACH, errno.ENETUNREACH], ids=errno.errorcode.get)
async def test_the_pod_learns_that_an_address_is_unreachable(node, new_socket, number):
    async def connect(host: str, port: int):
        raise OSError(number, os.strerror(number))

    await forward_egress(node, connect)
    with pytest.raises(OSError) as failure:
        await connect_socket(new_socket(), OUTSIDE, 80)
    assert failure.value.errno == number


async def test_a_connection_is_pending_while_the_address_is_silent(new_socket, outside):
    pending = new_socket()
    async with Nursery() as nursery:
        nursery.start(talk(pending, SILENT, 80), "pending connection")
        await outside.dialed.get()
        await talk(new_socket(), OUTSIDE, 80)
        with pytest.raises(OSError, match="not connected"):
            pending.getpeername()
        outside.responds.set()


async def test_the_host_stops_connecting_when_the_pod_gives_up(new_socket, outside, monkeypatch):
    monkeypatch.setattr(handshakes, "SILENCE_S", 0.01)
    with new_socket() as sock:
        sock.connect_ex((SILENT, 80))
        await outside.dialed.get()
    assert await asyncio.wait_for(outside.abandoned.get(), WAIT_S) == SILENT


async def test_a_connection_that_opens_after_the_pod_gave_up_is_closed(new_socket, outside, monkeypatch):
    monkeypatch.setattr(handshakes, "SILENCE_S", 1e6)
    monkeypatch.setattr(handshakes, "HANDSHAKE_S", 1e6)
    with new_socket() as sock:
        sock.connect_ex((SILENT, 80))
        await outside.dialed.get()
    outside.responds.set()
    await asyncio.wait_for(outside.has_served.wait(), WAIT_S)


async def test_simultaneous_connections_reach_their_own_destinations(new_socket, outside):
    """They have the same source port, so the redirection to one listener has to change it."""
    sockets = [new_socket() for _ in range(100)]
    for sock in sockets:
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        sock.bind(("0.0.0.0", 40000))
    await run_all(*(talk(sock, OUTSIDE, port) for port, sock in enumerate(sockets, 1)))


async def test_a_kernel_without_the_log_of_netfilter_loses_only_egress(monkeypatch):
    monkeypatch.setattr(packets, "read_error_number", lambda acknowledgment: errno.EINVAL)
    node = await open_namespace()
    await node.close()
    assert find_obstacle(node) == ""  # NetworkPolicies are still enforced
    assert node.limitations.startswith("Pods cannot reach other networks, which needs the kernel modules nft_log and")
