"""Gateways to endpoints outside the pod network."""

from __future__ import annotations

import asyncio
import errno
import socket
from ipaddress import IPv4Network

from apiserver.real_nodes.proxy import ServiceProxy
from apiserver.real_nodes.proxy.rules import RuleSet
from apiserver.real_nodes.runtimes.node_network.pod_locations import PodLocations


class Node:
    """A node without namespaces. While it is full, it can open only the four sockets of the two DNS servers."""

    address, pod_cidr = "127.0.0.1", IPv4Network("10.244.0.0/16")
    sockets = 0
    is_full = True
    open_gateway = None

    def __init__(self) -> None:
        self.pod_locations = PodLocations()

    async def add_route(self, addresses: str) -> None: ...

    async def list_udp_flows(self) -> list:
        return []

    def new_socket(self, type: int = socket.SOCK_STREAM) -> socket.socket:
        self.sockets += 1
        if self.is_full and self.sockets > 4:
            raise OSError(errno.EMFILE, "Too many open files")
        opened = socket.socket(type=type)
        opened.setblocking(False)
        return opened

    async def run(self, *command: str, stdin: bytes = b"") -> bytes:
        return b""


async def test_a_gateway_that_cannot_be_opened_is_opened_later(client, clock, eventually):
    for number, (name, address) in enumerate((("inside", "10.244.0.7"), ("outside", "192.0.2.7"))):
        metadata = {"name": name, "namespace": "default", "labels": {"kubernetes.io/service-name": name}}
        spec = {"clusterIP": f"10.96.0.{20 + number}", "ports": [{"port": 80}]}
        await client.create("services", {"metadata": metadata, "spec": spec})
        endpoints = {"addressType": "IPv4", "ports": [{"port": 80}], "endpoints": [{"addresses": [address]}]}
        await client.create("discovery.k8s.io/v1/endpointslices", {"metadata": metadata, **endpoints})
    node = Node()
    proxy = ServiceProxy(client, node, clock)  # type: ignore[arg-type]
    written: list[RuleSet] = []
    proxy.on_written = written.append
    task = asyncio.create_task(proxy.run())
    try:
        await eventually(lambda: written and "to_default/inside/80/tcp" in written[-1].chains)
        assert "to_default/outside/80/tcp" not in written[-1].chains
        node.is_full = False
        await eventually(lambda: "to_default/outside/80/tcp" in written[-1].chains, step_s=1)
    finally:
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)
