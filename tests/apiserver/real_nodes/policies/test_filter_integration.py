"""The kernel drops exactly the connections that the policies deny. The pods are sockets in the process of the test."""

from __future__ import annotations

import asyncio
import select
import socket
from collections.abc import AsyncIterator
from contextlib import ExitStack, asynccontextmanager
from itertools import product
from random import Random

import pytest

from apiserver.client import Client, LoopClock
from apiserver.objects import api
from apiserver.objects.semantics.network_policies import Party, Policies, Route
from apiserver.real_nodes.policies import PolicyFilter
from apiserver.real_nodes.runtimes.node_network import forward_egress
from kvcluster.support.concurrency.tasks import Nursery
from tests.apiserver.real_nodes.markers import needs_nftables
from tests.apiserver.real_nodes.proxy.conftest import BRIDGE_FILTER
from tests.apiserver.real_nodes.runtimes.conftest import find_user, open_node
from tests.helpers.builders import container, network_policy, peer, pod
from tests.helpers.waiting import WAIT_S

pytestmark = needs_nftables

NAMESPACES = ("default", "kube-system")
APPS = ("a", "b", "c")
PORTS = (80, 81, 82)
OUTSIDE = ("192.0.2.1", "192.0.2.200")
"""The tests replace the host's connections to these addresses, which are all rejected, so nothing leaves the node's network."""

Connection = tuple[str, str, int, str]
"""The name of a pod, and the address, the port and the protocol to which it connects."""


class Network:
    """Pods that listen on PORTS with TCP and UDP, behind a PolicyFilter."""

    def __init__(self, client, node, sockets: ExitStack) -> None:
        self.client, self.node, self._sockets = client, node, sockets
        self.filter = PolicyFilter(client, node, LoopClock(), {"node-0"})
        self.pods: dict[str, api.Pod] = {}
        self.addresses: dict[str, str] = {}
        self.dialed: set[tuple[str, int]] = set()  # the outside addresses and ports to which the host would connect
        self._datagram_servers: list[socket.socket] = []

    async def dial(self, host: str, port: int):
        self.dialed.add((host, port))
        raise ConnectionRefusedError

    async def add_pod(self, name: str, app: str, namespace: str = "default", named_port: int = 80) -> None:
        ports = [{"name": "http", "containerPort": named_port}]
        spec = {"containers": [container(ports=ports)], "nodeName": "node-0"}
        self.pods[name] = await self.client.create(
            "pods", pod(name, namespace=namespace, metadata={"labels": {"app": app}}, **spec)
        )
        self.addresses[name] = await self.node.add_pod(name, name)
        for port, kind in product(PORTS, (socket.SOCK_STREAM, socket.SOCK_DGRAM)):
            server = self._sockets.enter_context(self.node.new_socket(kind, pod=name))
            server.bind(("0.0.0.0", port))
            if kind == socket.SOCK_STREAM:
                server.listen(1000)
            else:
                self._datagram_servers.append(server)
        await self.filter.wait_for_rules(self.pods[name], self.addresses[name])

    async def find_open(self, connections: list[Connection], awaited: set[Connection]) -> set[Connection]:
        """Tries all connections at once. Returns those that have got through when the `awaited` ones have."""
        with ExitStack() as stack:
            opened: set[Connection] = set()
            streams: dict[int, Connection] = {}
            poller = select.poll()
            for number, connection in enumerate(connections):
                name, address, port, protocol = connection
                kind = socket.SOCK_STREAM if protocol == "TCP" else socket.SOCK_DGRAM
                client = stack.enter_context(self.node.new_socket(kind, pod=name))
                client.connect_ex((address, port))
                if protocol == "TCP":
                    streams[client.fileno()] = connection
                    poller.register(client, select.POLLOUT)
                else:
                    client.send(str(number).encode())
            servers = {server.fileno(): server for server in self._datagram_servers}
            for server in servers.values():
                poller.register(server, select.POLLIN)
            async with asyncio.timeout(WAIT_S):
                while (
                    ready := await asyncio.to_thread(poller.poll, 0 if awaited <= opened else 1000)
                ) or awaited - opened:
                    for descriptor, _ in ready:
                        if descriptor in servers:
                            opened.add(connections[int(servers[descriptor].recv(9))])
                        else:
                            opened.add(streams[descriptor])
                            poller.unregister(descriptor)
            return opened


@asynccontextmanager
async def open_network(api_transport, policies: list[dict]) -> AsyncIterator[Network]:
    client = Client(api_transport)
    for policy in policies:
        await client.create(api.NETWORK_POLICIES, policy)
    async with open_node(find_user("ordinary user")) as node, Nursery() as nursery:
        await node.run("sh", "-c", f"echo 0 > {BRIDGE_FILTER} || true")  # most hosts do not filter bridged packets
        with ExitStack() as sockets:
            network = Network(client, node, sockets)
            await forward_egress(node, network.dial)
            nursery.start(network.filter.run(), "policy filter", is_daemon=True)
            yield network


def generate_policy(random: Random, name: str) -> dict:
    def some(choices: list) -> list:
        return random.sample(choices, random.randint(0, 2))

    app, namespace = random.choice(APPS), {"kubernetes.io/metadata.name": random.choice(NAMESPACES)}
    peers = [
        peer(app),
        {"podSelector": {"matchExpressions": [{"key": "app", "operator": "NotIn", "values": [app]}]}},
        {"namespaceSelector": {"matchLabels": namespace}},
        {"namespaceSelector": {}} | peer(app),
        {"ipBlock": {"cidr": "10.244.0.0/29", "except": ["10.244.0.2/31", "10.244.0.3/32"]}},
        {"ipBlock": {"cidr": "0.0.0.0/0", "except": ["192.0.2.128/25", "10.0.0.0/8"]}},
        {"ipBlock": {"cidr": "::/0"}},
    ]
    ports = [
        {"port": 80},
        {"port": 81, "endPort": 82},
        {"port": "http"},
        {"protocol": "UDP"},
        {"port": 82, "protocol": "UDP"},
    ]
    rules = {
        direction: [{key: some(peers), "ports": some(ports)} for _ in range(random.randint(0, 2))]
        for direction, key in random.sample([("ingress", "from"), ("egress", "to")], random.randint(1, 2))
    }
    return network_policy(name, random.choice(("", *APPS)), namespace=random.choice(NAMESPACES), **rules)


@pytest.mark.parametrize("seed", [*range(3), *(pytest.param(seed, marks=pytest.mark.slow) for seed in range(3, 60))])
async def test_real_connections_agree_with_the_decision_for_generated_policies(api, seed):
    random = Random(seed)
    async with open_network(api, [generate_policy(random, f"p{number}") for number in range(5)]) as network:
        for number, (app, namespace) in enumerate(product(APPS, NAMESPACES)):
            await network.add_pod(f"pod-{number}", app, namespace, named_port=random.choice(PORTS))
        policies = Policies(
            (await network.client.list_all("networking.k8s.io/v1/networkpolicies"))[0], lambda name: None
        )
        parties = {
            name: policies.describe_pod(found)._replace(address=network.addresses[name])
            for name, found in network.pods.items()
        }
        ends = [*product(parties.values(), ("TCP", "UDP")), *((Party(address, address), "TCP") for address in OUTSIDE)]
        verdicts = {
            (name, end.address, port, protocol): policies.decide(source, Route(end, port), protocol)
            for (name, source), (end, protocol), port in product(parties.items(), ends, PORTS)
        }
        allowed = {connection for connection, verdict in verdicts.items() if not verdict.is_denied}
        assert 0 < len(allowed) < len(verdicts)
        assert await network.find_open(list(verdicts), allowed) == allowed


async def test_the_host_does_not_connect_for_a_pod_whose_egress_is_denied(api):
    async with open_network(api, [network_policy("web", "web", egress=[{"ports": [{"port": 81}]}])]) as network:
        await network.add_pod("web", "web")
        _, allowed = connections = [("web", OUTSIDE[0], port, "TCP") for port in (80, 81)]
        assert await network.find_open(connections, {allowed}) == {allowed}
        assert network.dialed == {(OUTSIDE[0], 81)}


async def test_rules_that_exceed_one_batch_follow_a_changed_label_and_a_deleted_policy(api):
    many = [{"from": [peer(f"app-{number}")], "ports": [{"port": 1000 + number}]} for number in range(400)]
    async with open_network(api, [network_policy("db", "db", ingress=[*many, {"from": [peer("web")]}])]) as network:
        for name in ("db", "web", "guest", "other"):
            await network.add_pod(name, name)
        web, guest, other = connections = [
            (name, network.addresses["db"], 80, "TCP") for name in ("web", "guest", "other")
        ]
        assert await network.find_open(connections, {web}) == {web}
        await network.client.patch("pods", "guest", {"metadata": {"labels": {"app": "web"}}}, "default")
        assert await network.find_open(connections, {web, guest}) == {web, guest}
        await network.client.delete("networking.k8s.io/v1/networkpolicies", "db", "default")
        assert await network.find_open([other], {other}) == {other}
