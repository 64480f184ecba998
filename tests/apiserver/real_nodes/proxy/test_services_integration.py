"""Services in the network of a node: load balancing, affinity, DNS and node ports; as root and as an unprivileged user."""

from __future__ import annotations

import asyncio
import contextlib
import random
import secrets
import select
import socket
from typing import Any

import dns.message
import pytest

from apiserver.client import Client
from apiserver.nodes.runtime import DnsConfig
from apiserver.protocols.forwarding import connect_socket
from apiserver.real_nodes.proxy import ServiceProxy, dns_service
from apiserver.real_nodes.runtimes.node_network import NodeNamespace
from tests.apiserver.changes import until
from tests.apiserver.real_nodes.markers import needs_nftables
from tests.apiserver.real_nodes.proxy.test_rules_integration import ENDING, STARTING
from tests.helpers.ports import reserve
from tests.helpers.waiting import WAIT_S


@pytest.mark.parametrize("world", [True, False], indirect=True)
async def test_connections_are_distributed_to_the_pods(world):
    await world.add_pods("a", "b")
    address = await world.add_service("web", "a", "b")
    for pod in ("a", ""):  # from a pod, which can also reach itself, and from the node
        assert {await world.ask(address, pod=pod) for _ in range(30)} == {"a", "b"}


@pytest.mark.parametrize("world", [True, False], indirect=True)
async def test_pods_see_the_address_of_their_client(world):
    await world.add_pods("a", "b")
    reader, writer = await world.node.connect(await world.add_service("web", "a"), 80, "b")
    assert await reader.readline() + await reader.readline() == b"a\n10.244.0.3\n"
    writer.close()


async def test_with_affinity_a_client_always_reaches_the_same_pod(world):
    await world.add_pods("a", "b", "c")
    address = await world.add_service("web", "a", "b", sessionAffinity="ClientIP")
    for pod in ("a", "b", "c"):
        assert len({await world.ask(address, pod=pod) for _ in range(10)}) == 1


async def test_a_service_without_endpoints_refuses_connections(world):
    await world.add_pods("a")
    await world.add_service("other", "a")
    address = await world.add_service("web")
    for pod in ("a", ""):
        with pytest.raises(ConnectionRefusedError):
            await world.ask(address, pod=pod)


async def test_endpoints_can_move_to_another_service(world):
    await world.add_pods("a")
    await world.add_service("other")
    address = await world.add_service("web", "a")
    labels = {"kubernetes.io/service-name": "other"}
    patch = {"metadata": {"labels": labels}}
    await world.client.patch("discovery.k8s.io/v1/endpointslices", "web", patch, "default", patch_type="merge")
    await world.until(lambda rules: "to_default/other/80/tcp" in rules.chains)
    with pytest.raises(ConnectionRefusedError):
        await world.ask(address)


async def test_open_connections_survive_the_removal_of_their_endpoint(world):
    await world.add_pods("a", "b")
    address = await world.add_service("web", "a")
    reader, writer = await world.node.connect(address, 80, "b")
    assert await reader.readline() == b"a\n"
    assert await reader.readline()
    await world.set_pods("web", "b")
    assert await world.ask(address) == "b"
    writer.write(b"still there\n")
    assert await reader.readline() == b"still there\n"
    writer.close()


@pytest.mark.parametrize("affinity", ["None", "ClientIP"])
async def test_the_local_policy_gives_a_pod_the_endpoints_of_its_node(world, affinity):
    async with world.node.node_address("left") as left, world.node.node_address("right") as right:
        await world.add_pods("a", node_address=left)
        await world.add_pods("b", node_address=right)
        ports = node_port()
        spec = {"internalTrafficPolicy": "Local", "sessionAffinity": affinity, "type": "NodePort", "ports": ports}
        address = await world.add_service("agent", **spec)
        await world.set_endpoints("agent", a={"nodeName": "left"}, b={"nodeName": "right"})
        await world.add_pods("new", node_address=right)  # its rules are in force before its first connection
        for pod, expected in {"new": "b", "a": "a", "b": "b"}.items():
            assert {await world.ask(address, pod=pod) for _ in range(20)} == {expected}

        # Node ports, and clients whose node is unknown, also reach the endpoints of other nodes.
        await world.set_endpoints("agent", a={"nodeName": "left"})
        assert await world.ask(right, ports[0]["nodePort"], pod="b") == "a"
        assert await world.ask(address) == "a"
        assert await ask_here("127.0.0.1", ports[0]["nodePort"]) == "a"


async def test_the_external_policy_gives_an_outside_client_only_the_endpoints_of_its_node(world):
    async def ask_from_outside(address: str) -> str:
        reader, writer = await connect_socket(world.node.new_outside_socket(), address, port)
        with contextlib.closing(writer):
            return (await reader.readline()).decode().strip()

    async with world.node.node_address("left") as left, world.node.node_address("right") as right:
        await world.add_pods("a", node_address=left)
        await world.add_pods("b", node_address=right)
        ports = node_port()
        port = ports[0]["nodePort"]
        await world.add_service("web", externalTrafficPolicy="Local", type="NodePort", ports=ports)
        await world.set_endpoints("web", a={"nodeName": "left"}, b={"nodeName": "right"})
        for address, expected in ((left, "a"), (right, "b")):
            assert {await ask_from_outside(address) for _ in range(20)} == {expected}

        await world.set_endpoints("web", a={"nodeName": "left"})
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(ask_from_outside(right), 0.2)
        assert await world.ask(right, port, pod="b") == await world.ask(right, port) == "a"
        assert await ask_here("127.0.0.1", port) == "a"


async def test_pods_reach_the_api_server_by_its_dns_name(api, world):
    """The API server is outside of the node's network, so the proxy forwards the data."""
    await world.add_pods("a")
    await world.until(lambda rules: "to_default/kubernetes/" in str(rules.chains))
    kubernetes = await world.client.get("services", "kubernetes", "default")
    with world.node.new_socket(socket.SOCK_DGRAM, "a") as client:
        client.connect(("10.96.0.10", 53))
        client.send(dns.message.make_query("kubernetes.default.svc.cluster.local", "A").to_wire())
        response = dns.message.from_wire(await asyncio.get_running_loop().sock_recv(client, 4096))
    address = str(response.answer[0][0])
    assert address == kubernetes["spec"]["clusterIP"]
    await world.until(lambda rules: "to_kube-system/kube-dns/dns/udp" in rules.chains)
    assert (await world.client.get("services", "kube-dns", "kube-system"))["spec"]["clusterIP"] == "10.96.0.10"
    reader, writer = await world.node.connect(address, kubernetes["spec"]["ports"][0]["port"], "a")
    writer.write(b"GET /version HTTP/1.0\r\n\r\n")
    assert b" 200 " in await reader.readline()
    writer.close()


@pytest.mark.parametrize("pod", ["a", ""], ids=["pod", "host network"])
async def test_the_resolver_of_the_nodes_forwards_even_the_names_of_services(world, monkeypatch, pod):
    loop = asyncio.get_running_loop()
    await world.add_pods("a")
    await world.until(lambda rules: "to_default/kubernetes/" in str(rules.chains))
    with socket.socket(type=socket.SOCK_DGRAM) as upstream, world.node.new_socket(socket.SOCK_DGRAM, pod) as client:
        upstream.bind(("127.0.0.1", 0))
        upstream.setblocking(False)
        monkeypatch.setattr(dns_service, "read_resolver", lambda: DnsConfig(["127.0.0.1"]))
        monkeypatch.setattr(dns_service, "PORT", upstream.getsockname()[1])
        client.connect((world.node.address, 53))
        client.send(dns.message.make_query("kubernetes.default.svc.cluster.local", "A").to_wire())
        async with asyncio.timeout(WAIT_S):
            _, sender = await loop.sock_recvfrom(upstream, 4096)
            upstream.sendto(b"the response of the host's resolver", sender)
            assert await loop.sock_recv(client, 4096) == b"the response of the host's resolver"


# Ports of the host ------------------------------------------------------------------------------------------------


async def ask_here(address: str, port: int) -> str:
    reader, writer = await asyncio.open_connection(address, port)
    try:
        return (await reader.readline()).decode().strip()
    finally:
        writer.close()


def node_port() -> list[dict]:
    """Returns the ports of a Service, with a NodePort that is free on the host."""
    return [{"port": 80, "nodePort": next(filter(reserve, random.sample(range(30000, 32768), 100)))}]


async def test_node_ports_are_open_on_the_node_and_on_the_host(world):
    await world.add_pods("a")
    ports = node_port()
    await world.add_service("web", "a", type="NodePort", ports=ports)
    assert await world.ask(world.node.address, ports[0]["nodePort"], pod="a") == "a"
    assert await ask_here("127.0.0.1", ports[0]["nodePort"]) == "a"


async def test_node_ports_forward_datagrams(world):
    await world.add_pods("a")
    ports = [{**node_port()[0], "protocol": "UDP"}]
    with world.node.new_socket(socket.SOCK_DGRAM, "a") as server, socket.socket(type=socket.SOCK_DGRAM) as client:
        server.bind(("0.0.0.0", 80))
        await world.add_service("dns", "a", type="NodePort", ports=ports)
        client.setblocking(False)
        client.connect(("127.0.0.1", ports[0]["nodePort"]))
        loop = asyncio.get_running_loop()
        for text in (b"one", b"two"):
            await loop.sock_sendall(client, text)
            data, sender = await loop.sock_recvfrom(server, 99)
            await loop.sock_sendto(server, data.upper(), sender)
            assert await loop.sock_recv(client, 99) == text.upper()


async def find_receiver(client: socket.socket, target: tuple[str, int], servers: dict[str, socket.socket]) -> str:
    """Sends a datagram, repeating it like any UDP client, and returns the name of the server that gets it."""
    text = secrets.token_bytes(8)
    async with asyncio.timeout(WAIT_S):
        while True:
            client.sendto(text, target)
            await asyncio.to_thread(select.select, list(servers.values()), [], [], 0.1)
            for name, server in servers.items():
                with contextlib.suppress(BlockingIOError):
                    while True:
                        if server.recv(99) == text:
                            return name


@pytest.mark.parametrize("world", [True, False], indirect=True)
async def test_a_udp_client_that_keeps_its_socket_follows_the_endpoints(world):
    await world.add_pods("a", "b", "client")
    ports = [{**node_port()[0], "protocol": "UDP"}]
    address = await world.add_service("logs", type="NodePort", ports=ports)
    await world.settle()
    async with contextlib.AsyncExitStack() as stack:
        other_node = await stack.enter_async_context(world.node.node_address())
        servers = {pod: stack.enter_context(world.node.new_socket(socket.SOCK_DGRAM, pod)) for pod in ("a", "b")}
        for server in servers.values():
            server.bind(("0.0.0.0", 80))
        clients = {stack.enter_context(socket.socket(type=socket.SOCK_DGRAM)): ("127.0.0.1", ports[0]["nodePort"])}
        for target in ((address, 80), (world.node.address, ports[0]["nodePort"]), (other_node, ports[0]["nodePort"])):
            for _ in range(4):  # several, so that a new random choice would show
                clients[stack.enter_context(world.node.new_socket(socket.SOCK_DGRAM, "client"))] = target

        async def find_receivers() -> set[str]:
            return {await find_receiver(client, target, servers) for client, target in clients.items()}

        for client, target in clients.items():
            client.sendto(b"before the first endpoint", target)
        await world.set_endpoints("logs", a={})
        assert await find_receivers() == {"a"}
        await world.set_endpoints("logs", a={}, b={})
        assert await find_receivers() == {"a"}
        await world.set_endpoints("logs", a={"conditions": ENDING}, b={})
        assert await find_receivers() == {"a"}
        await world.set_endpoints("logs", a={"conditions": STARTING}, b={})
        assert await find_receivers() == {"b"}
        await world.set_endpoints("logs", a={})
        assert await find_receivers() == {"a"}

        # As with kube-proxy, the flows at a node port outlast the last endpoint, and all flows outlast the Service.
        await world.set_endpoints("logs")
        last, target = [*clients.items()][-1]
        assert await find_receiver(last, target, servers) == "a"
        await world.set_endpoints("logs", b={})
        assert await find_receivers() == {"b"}
        await world.client.delete("services", "logs", "default")
        await world.settle()
        del clients[next(iter(clients))]  # The node port on 127.0.0.1 is closed now.
        assert await find_receivers() == {"b"}


async def test_an_event_reports_a_node_port_that_is_in_use(world):
    ports = node_port()
    with socket.create_server(("127.0.0.1", ports[0]["nodePort"])):
        await world.add_service("web", type="NodePort", ports=ports)
        (event,) = await until(world.client, "events", list, "default")
    assert event["message"] == f"Port {ports[0]['nodePort']} of 127.0.0.1 cannot be opened: Address already in use"


class NodeWithoutBinaries:
    """A node that finds no binary until `is_complete` is set."""

    def __init__(self, node: NodeNamespace) -> None:
        self._node = node
        self.is_complete = False
        self.was_called = asyncio.Event()

    def __getattr__(self, name: str) -> Any:
        return getattr(self._node, name)

    async def run(self, *command: str, stdin: bytes = b"") -> bytes:
        self.was_called.set()
        if not self.is_complete:
            raise FileNotFoundError(2, "No such file or directory", command[0])
        return await self._node.run(*command, stdin=stdin)


@needs_nftables
async def test_services_work_as_soon_as_nftables_is_installed(api, clock, node, caplog, eventually):
    """Until then, the missing package is logged."""
    incomplete, written = NodeWithoutBinaries(node), asyncio.Queue()
    proxy = ServiceProxy(Client(api, clock=clock), incomplete, clock)  # type: ignore[arg-type]
    proxy.on_written = written.put_nowait
    task = asyncio.create_task(proxy.run())
    async with asyncio.timeout(WAIT_S):
        await incomplete.was_called.wait()
    await eventually(lambda: "the binary `nft` is missing (package nftables)" in caplog.text)
    incomplete.is_complete = True
    clock.advance(10)
    async with asyncio.timeout(WAIT_S):
        await written.get()
    task.cancel()
    await asyncio.gather(task, return_exceptions=True)
