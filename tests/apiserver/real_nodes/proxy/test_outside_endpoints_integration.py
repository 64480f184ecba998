"""A connection to a Service with an outside endpoint ends as the host's connection to that endpoint does.

The host connects to listeners of the tests on its loopback instead, so nothing leaves the machine.
"""

from __future__ import annotations

import asyncio
import errno
import os
import socket
from contextlib import closing

import pytest

from apiserver.client import LoopClock
from apiserver.objects import api
from apiserver.protocols.forwarding import connect_local_datagrams, connect_socket, open_port
from apiserver.real_nodes.policies import PolicyFilter
from apiserver.real_nodes.proxy import gateways
from apiserver.real_nodes.runtimes.node_network import connect_outside, forward_egress
from kvcluster.support.concurrency.tasks import Nursery, run_all
from tests.apiserver.real_nodes.markers import needs_nftables
from tests.apiserver.real_nodes.proxy.conftest import respond_as
from tests.apiserver.real_nodes.runtimes.conftest import find_user
from tests.helpers import builders
from tests.helpers.waiting import WAIT_S

pytestmark = needs_nftables

OPEN, CLOSED, SILENT = "198.51.100.7", "198.51.100.8", "198.51.100.9"
ERRORS = {CLOSED: errno.ECONNREFUSED, "198.51.100.10": errno.EHOSTUNREACH, "198.51.100.11": errno.ENETUNREACH}
CLIENTS = ("a", "on-host", "")
"""A pod, a pod with hostNetwork, and the cluster's own process, which forwards node ports."""


class Outside:
    """Stands in for other networks. Its server responds as the pods of `World` do, with the name "outside"."""

    def __init__(self, port: int) -> None:
        self._port = port
        self.dialed: asyncio.Queue[tuple[str, int]] = asyncio.Queue()
        self.responds = asyncio.Event()

    async def connect(self, host: str, port: int):
        self.dialed.put_nowait((host, port))
        if host in ERRORS:
            raise OSError(ERRORS[host], os.strerror(ERRORS[host]))
        if host == SILENT:
            await self.responds.wait()
        return await asyncio.open_connection("127.0.0.1", self._port)


@pytest.fixture
def user():
    return find_user("ordinary user")


@pytest.fixture
async def outside(world, monkeypatch):
    def connect(node, host: str, port: int):
        is_api_server = host.startswith("127.")
        return connect_outside(node, host, port) if is_api_server else outside.connect(host, port)

    await world.add_pods("a", "b")
    await world.node.add_pod("on-host", "on-host", host_network=True)
    world.add_outside_endpoints(OPEN, SILENT, *ERRORS)
    async with await asyncio.start_server(respond_as("outside"), "127.0.0.1", 0) as server:
        outside = Outside(server.sockets[0].getsockname()[1])
        monkeypatch.setattr(gateways, "connect_outside", connect)
        yield outside


@pytest.fixture
async def egress(node, outside):
    await forward_egress(node, outside.connect)


@pytest.mark.parametrize("world", [True, False], indirect=True)
async def test_the_client_gets_the_error_of_the_host(world, egress):
    for endpoint, number in ERRORS.items():
        address = await world.add_service(f"db-{number}", endpoint)
        for pod in CLIENTS:
            with pytest.raises(OSError) as failure:
                await world.ask(address, pod=pod)
            assert failure.value.errno == number


async def test_each_connection_keeps_its_choice_among_pods_and_outside_endpoints(world, outside, egress):
    async def ask(pod: str) -> str:
        try:
            return await world.ask(address, 5432, pod)
        except ConnectionRefusedError:
            return "rejected"

    address = await world.add_service("db", "b", OPEN, CLOSED, port=5432)
    for pod in CLIENTS:
        responses = [await ask(pod) for _ in range(60)]
        assert set(responses) == {"b", "outside", "rejected"}
        dialed = [outside.dialed.get_nowait() for _ in range(outside.dialed.qsize())]
        assert dialed == [(OPEN if response == "outside" else CLOSED, 80) for response in responses if response != "b"]


async def test_a_connection_is_pending_while_the_endpoint_is_silent(world, outside, egress):
    silent, other = await world.add_service("silent", SILENT), await world.add_service("other", OPEN)
    with world.node.new_socket(pod="a") as pending:
        pending.connect_ex((silent, 80))
        await outside.dialed.get()
        assert await world.ask(other, pod="a") == "outside"
        with pytest.raises(OSError, match="not connected"):
            pending.getpeername()
        outside.responds.set()
        assert (await asyncio.get_running_loop().sock_recv(pending, 99)).startswith(b"outside\n")


async def test_connections_from_one_port_reach_one_gateway_through_two_addresses(world, egress):
    """The node has to change the source port of one of them."""

    async def ask(address: str) -> None:
        sock = world.node.new_socket(pod="a")
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        sock.bind(("0.0.0.0", 40000))
        reader, writer = await connect_socket(sock, address, 80)
        with closing(writer):
            assert await reader.readline() == b"outside\n"

    await run_all(ask(await world.add_service("db", OPEN, externalIPs=["192.0.2.1"])), ask("192.0.2.1"))


async def test_a_node_without_egress_still_reaches_outside_endpoints(world, outside):
    assert await world.ask(await world.add_service("db", OPEN), pod="a") == "outside"


async def test_the_host_does_not_connect_for_a_pod_whose_egress_is_denied(world, outside, egress):
    to = [{"ipBlock": {"cidr": f"{address}/32"}} for address in (OPEN, CLOSED)]
    spec = {"podSelector": {}, "policyTypes": ["Egress"], "egress": [{"to": to}]}
    await world.client.create(api.NETWORK_POLICIES, {"metadata": {"name": "db", "namespace": "default"}, "spec": spec})
    pod = await world.client.create("pods", builders.pod("c", nodeName="node-0"))
    policies = PolicyFilter(world.client, world.node, LoopClock(), {"node-0"})
    world.proxy.on_relays = policies.set_relays
    denied, allowed, closed = [await world.add_service(f"db-{n}", to) for n, to in enumerate((SILENT, OPEN, CLOSED))]
    async with Nursery() as nursery:
        nursery.start(policies.run(), "policy filter", is_daemon=True)
        await policies.wait_for_rules(pod, await world.node.add_pod("c", "c"))
        with world.node.new_socket(pod="c") as pending:
            pending.connect_ex((denied, 80))
            assert await world.ask(allowed, pod="c") == "outside"
            with pytest.raises(ConnectionRefusedError):
                await world.ask(closed, pod="c")
    assert [outside.dialed.get_nowait()[0] for _ in range(outside.dialed.qsize())] == [OPEN, CLOSED]


async def test_datagrams_reach_an_outside_endpoint_and_come_back(world, outside, egress, monkeypatch):
    loop, dialed = asyncio.get_running_loop(), []

    def connect(host: str, port: int) -> socket.socket:
        dialed.append((host, port))
        return connect_local_datagrams(*server.getsockname())

    monkeypatch.setattr(gateways, "connect_local_datagrams", connect)
    address = await world.add_service("log", OPEN, ports=[{"port": 80, "protocol": "UDP"}])
    with open_port("127.0.0.1", 0, "UDP") as server, world.node.new_socket(socket.SOCK_DGRAM, "a") as client:
        client.connect((address, 80))
        client.send(b"hello")
        data, sender = await asyncio.to_thread(receive, server)
        server.sendto(data.upper(), sender)
        assert await loop.sock_recv(client, 9) == b"HELLO"
    assert dialed == [(OPEN, 80)]


def receive(server: socket.socket) -> tuple[bytes, tuple[str, int]]:
    server.settimeout(WAIT_S)
    return server.recvfrom(9)


async def test_the_api_server_is_not_held_back(world, outside, egress):
    spec = (await world.client.get("services", "kubernetes", "default"))["spec"]
    reader, writer = await world.node.connect(spec["clusterIP"], spec["ports"][0]["port"], "a")
    with closing(writer):
        writer.write(b"GET /version HTTP/1.0\r\n\r\n")
        assert b" 200 " in await reader.readline()
    assert outside.dialed.empty()
