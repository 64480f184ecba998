"""A node whose Services are served by the kernel, and whose pods are servers in the process of the test."""

from __future__ import annotations

import asyncio
import itertools
import re
import shutil
from collections.abc import AsyncIterator, Callable

import pytest

from apiserver.client import Client
from apiserver.real_nodes.proxy import ServiceProxy
from apiserver.real_nodes.proxy.rules import NO_RULES, RuleSet
from apiserver.real_nodes.runtimes.node_network import NodeNamespace
from tests.apiserver.real_nodes.runtimes.conftest import node, user
from tests.helpers.waiting import WAIT_S

__all__ = ["node", "user"]

BRIDGE_FILTER = "/proc/sys/net/bridge/bridge-nf-call-iptables"


class World:
    """A node with pods and Services.

    Port 80 of a pod sends its name and the address of the client, and then returns each line that it receives.
    """

    def __init__(self, client: Client, node: NodeNamespace, proxy: ServiceProxy) -> None:
        self.client, self.node = client, node
        self.proxy = proxy
        self._rules = NO_RULES
        self._written: asyncio.Queue[RuleSet] = asyncio.Queue()
        proxy.on_written = self._written.put_nowait
        self._addresses: dict[str, str] = {}
        self._markers = itertools.count()
        self._servers: list[asyncio.Server] = []

    async def add_pods(self, *names: str, node_address: str = "") -> None:
        """Adds pods. `node_address` is the address of their node, if they have a known one."""
        for name in names:
            self._addresses[name] = await self.node.add_pod(name, name)
            await self.node.pod_locations.add(name, self._addresses[name], node_address)
            await self.listen(name, 80)

    def add_outside_endpoints(self, *addresses: str) -> None:
        """Lets these addresses stand where the name of a pod chooses an endpoint."""
        self._addresses.update({address: address for address in addresses})

    async def listen(self, pod: str, port: int) -> None:
        listener = self.node.new_socket(pod=pod)
        listener.bind(("0.0.0.0", port))
        self._servers.append(await asyncio.start_server(respond_as(pod), sock=listener))

    async def add_service(self, name: str, *pods: str, port: int = 80, **spec) -> str:
        """Creates a Service with these pods as endpoints. Returns its address when the kernel has its rules."""
        metadata = {"name": name, "namespace": "default"}
        protocol = spec["ports"][0].get("protocol", "TCP") if "ports" in spec else "TCP"
        service = self.client.create(
            "services", {"metadata": metadata, "spec": {"ports": [{"port": port, "targetPort": 80}], **spec}}
        )
        address = (await service)["spec"]["clusterIP"]
        labels = {"kubernetes.io/service-name": name}
        endpoint_slice = {
            "metadata": {**metadata, "labels": labels},
            "addressType": "IPv4",
            "ports": [{"name": "", "port": 80, "protocol": protocol}],
            "endpoints": [{"addresses": [self._addresses[pod]]} for pod in pods],
        }
        await self.client.create("discovery.k8s.io/v1/endpointslices", endpoint_slice)
        if pods:
            key = f"{address} . {protocol.lower()} . {port}"
            await self.until(lambda rules: ("addresses", key) in rules.entries)
        return address

    async def set_pods(self, name: str, *pods: str) -> None:
        """Replaces the endpoints of a Service. Returns when the kernel has its new rules."""
        addresses = [self._addresses[pod] for pod in pods]
        patch = {"endpoints": [{"addresses": [address]} for address in addresses]}
        await self.client.patch("discovery.k8s.io/v1/endpointslices", name, patch, "default", patch_type="merge")
        chain = f"to_default/{name}/80/tcp"
        await self.until(lambda rules: re.findall(r"10\.244[.\d]+", str(rules.chains.get(chain))) == addresses)

    async def set_endpoints(self, name: str, **pods: dict) -> None:
        """Replaces the endpoints of a Service. Each pod has the other fields of its endpoint, such as `conditions`."""
        patch = {"endpoints": [{"addresses": [self._addresses[pod]], **fields} for pod, fields in pods.items()]}
        await self.client.patch("discovery.k8s.io/v1/endpointslices", name, patch, "default", patch_type="merge")
        await self.settle()

    async def settle(self) -> None:
        """Waits until the proxy has acted on all earlier changes, by waiting for the rules of one more Service."""
        await self.add_service(f"marker-{next(self._markers)}", next(iter(self._addresses)))

    async def until(self, condition: Callable[[RuleSet], object]) -> None:
        """Waits until the rules in the kernel meet the condition."""
        async with asyncio.timeout(WAIT_S):
            while not condition(self._rules):
                self._rules = await self._written.get()

    async def ask(self, address: str, port: int = 80, pod: str = "") -> str:
        """Connects from `pod`, or from the node with "", and returns the first line of the response."""
        reader, writer = await self.node.connect(address, port, pod)
        try:
            return (await reader.readline()).decode().strip()
        finally:
            writer.close()

    def close(self) -> None:
        for server in self._servers:
            server.close()


def respond_as(name: str) -> Callable:
    async def respond(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(f"{name}\n{writer.get_extra_info('peername')[0]}\n".encode())
        while line := await reader.readline():
            writer.write(line)
        writer.close()

    return respond


@pytest.fixture
async def world(api, node, request) -> AsyncIterator[World]:
    """With the parameter False, the kernel does not filter bridged packets (br_netfilter is off)."""
    if shutil.which("nft", path="/usr/sbin:/sbin:/usr/bin:/bin") is None:
        pytest.skip("nftables is not installed")
    client = Client(api)
    proxy = ServiceProxy(client, node)
    if getattr(request, "param", True) is False:
        await node.run("sh", "-c", f"echo 0 > {BRIDGE_FILTER} || true")
    world = World(client, node, proxy)
    task = asyncio.create_task(proxy.run())
    yield world
    task.cancel()
    await asyncio.gather(task, return_exceptions=True)
    world.close()
