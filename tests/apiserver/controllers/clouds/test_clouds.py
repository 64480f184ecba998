"""The cloud controllers (instances, routes and load balancers), and the local cloud provider."""

from __future__ import annotations

import asyncio
import socket

import pytest

from apiserver.client import Object
from apiserver.controllers.clouds import (
    UNINITIALIZED,
    Cloud,
    CloudRoute,
    Instance,
    LocalCloud,
    cloud_controllers,
    simulated_cloud,
)
from apiserver.protocols.forwarding import open_port
from tests.apiserver.controllers.conftest import World, world
from tests.helpers import builders
from tests.helpers.ports import free_ports

__all__ = ["world"]


class ListCloud:
    """A cloud provider that keeps its resources in memory. `trouble` is the error that load balancers raise."""

    has_routes = True

    def __init__(self) -> None:
        self.instances: dict[str, Instance] = {}
        self.balancers: dict[str, list[str]] = {}
        self.routes: set[CloudRoute] = {CloudRoute("gone", "10.0.9.0/24")}
        self.trouble = ""

    async def find_instance(self, node: Object) -> Instance | None:
        return self.instances.get(node["metadata"]["name"])

    async def ensure_load_balancer(self, service: Object, nodes: list[Object]) -> list[Object]:
        if self.trouble:
            raise ValueError(self.trouble)
        self.balancers[service["metadata"]["name"]] = [node["metadata"]["name"] for node in nodes]
        return [{"ip": "203.0.113.7"}]

    async def delete_load_balancer(self, service: Object) -> None:
        del self.balancers[service["metadata"]["name"]]

    async def list_routes(self) -> list[CloudRoute]:
        return sorted(self.routes)

    async def create_route(self, route: CloudRoute) -> None:
        self.routes.add(route)

    async def delete_route(self, route: CloudRoute) -> None:
        self.routes.remove(route)


@pytest.fixture
async def cloud(world: World) -> ListCloud:
    cloud = ListCloud()
    await world.run(others=cloud_controllers(cloud))
    return cloud


def uninitialized_node(name: str, ready: str = "True") -> Object:
    taints = [{"key": UNINITIALIZED, "value": "true", "effect": "NoSchedule"}, {"key": "mine", "effect": "NoSchedule"}]
    status = {"conditions": [{"type": "Ready", "status": ready}]}
    return builders.node(name, status=status, taints=taints, podCIDRs=["10.0.1.0/24"], podCIDR="10.0.1.0/24")


async def report(world: World, name: str, ready: str) -> None:
    await world.client.patch_status("nodes", name, {"status": {"conditions": [{"type": "Ready", "status": ready}]}})


async def test_a_node_follows_the_state_of_its_instance(world, cloud):
    await world.client.create("nodes", uninitialized_node("a"))
    await world.settle()
    assert UNINITIALIZED in str(await world.one("nodes", "a", None))  # it has no instance yet
    address = {"type": "ExternalIP", "address": "203.0.113.1"}
    cloud.instances["a"] = Instance("list://1", [address], "large", "north-1", "north")
    world.clock.advance(5)
    await world.settle()
    found = await world.one("nodes", "a", None)
    assert (found["spec"]["providerID"], found["status"]["addresses"]) == ("list://1", [address])
    assert found["metadata"]["labels"]["topology.kubernetes.io/zone"] == "north-1"
    assert [taint["key"] for taint in found["spec"]["taints"]] == ["mine", "node.kubernetes.io/not-ready"]

    await report(world, "a", "Unknown")
    cloud.instances["a"] = cloud.instances["a"]._replace(is_running=False)
    world.clock.advance(5)
    await world.settle()
    assert "node.cloudprovider.kubernetes.io/shutdown" in str(await world.one("nodes", "a", None))
    del cloud.instances["a"]
    world.clock.advance(5)
    await world.settle()
    assert await world.all("nodes", None) == []
    message = "Deleting node a because it does not exist in the cloud provider"
    assert ("DeletingNode", message) in await world.events()


async def test_each_node_has_a_route_and_others_are_deleted(world, cloud):
    await world.client.create("nodes", uninitialized_node("a"))
    await world.settle()
    assert cloud.routes == {CloudRoute("a", "10.0.1.0/24")}
    conditions = (await world.one("nodes", "a", None))["status"]["conditions"]
    assert [each["reason"] for each in conditions if each["type"] == "NetworkUnavailable"] == ["RouteCreated"]


@pytest.mark.logs_errors("no address is left")
async def test_a_service_of_type_load_balancer_has_a_load_balancer(world, cloud):
    cloud.trouble = "no address is left"
    spec = {"type": "LoadBalancer", "ports": [{"port": 80}], "selector": {"app": "web"}}
    await world.client.create("services", {"metadata": {"name": "web", "namespace": "default"}, "spec": spec})
    await world.settle()
    message = "Error syncing load balancer: failed to ensure load balancer: no address is left"
    assert ("SyncLoadBalancerFailed", message) in await world.events()
    cloud.trouble = ""
    await world.client.create("nodes", uninitialized_node("a"))
    world.clock.advance(5)
    await world.settle()
    service = await world.one("services", "web")
    assert service["status"]["loadBalancer"]["ingress"][0]["ip"] == "203.0.113.7"
    assert cloud.balancers == {"web": ["a"]}

    await world.client.patch("services", "web", {"spec": {"type": "ClusterIP"}}, "default")
    await world.settle()
    service = await world.one("services", "web")
    assert (cloud.balancers, service["status"]["loadBalancer"], service["metadata"].get("finalizers")) == ({}, {}, None)
    await world.client.patch("services", "web", {"spec": {"type": "LoadBalancer"}}, "default")
    await world.settle()
    await world.client.delete("services", "web", "default")
    await world.settle()
    assert (cloud.balancers, await world.names("services")) == ({}, ["kubernetes"])


class BalancersOnly(Cloud):
    """Records the annotations that it gets, and carelessly removes them from its argument."""

    def __init__(self) -> None:
        self.annotations: list[dict[str, str] | None] = []

    async def ensure_load_balancer(self, service, nodes):
        self.annotations.append(service["metadata"].pop("annotations", None))
        return [{"ip": "203.0.113.7"}]


async def test_a_provider_without_instances_gets_no_node_deleted(world):
    await world.run(others=cloud_controllers(BalancersOnly()))
    await world.client.create("nodes", builders.node("a"))
    await report(world, "a", "Unknown")
    await world.settle()
    assert len(await world.all("nodes", None)) == 1


async def test_a_provider_is_called_once_for_each_change_of_the_annotations(world):
    cloud = BalancersOnly()
    await world.run(others=cloud_controllers(cloud))
    await world.client.create("services", builders.service("web", type="LoadBalancer"))
    await world.settle()
    for metadata in ({"annotations": {"tls": "on"}}, {"labels": {"a": "b"}}, {"annotations": None}):
        await world.client.patch("services", "web", {"metadata": metadata}, "default")
        await world.settle()
    assert cloud.annotations == [None, {"tls": "on"}, None]


async def test_a_dual_stack_node_gets_both_addresses_and_keeps_its_hostname(world, cloud):
    addresses = [{"type": "InternalIP", "address": "10.0.0.1"}, {"type": "InternalIP", "address": "fd00::1"}]
    hostname = {"type": "Hostname", "address": "a"}
    cloud.instances["a"] = Instance("list://1", addresses)
    node = uninitialized_node("a")
    node["status"]["addresses"] = [{"type": "InternalIP", "address": "10.0.0.9"}, hostname]
    await world.client.create("nodes", node)
    await world.settle()
    assert (await world.one("nodes", "a", None))["status"]["addresses"] == [*addresses, hostname]


def web(uid: str, port: int, node_port: int) -> Object:
    return {
        "metadata": {"uid": uid},
        "spec": {"clusterIP": f"10.96.0.{uid}", "ports": [{"port": port, "nodePort": node_port}]},
    }


async def test_local_load_balancers_forward_to_services():
    async def respond(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(b"hello " + await reader.readline())
        writer.close()

    server = await asyncio.start_server(respond, "127.0.0.1", 0)
    port, node_port, other_port = free_ports(3)
    targets = []

    async def connect(*target: object) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        targets.append(target)
        if len(targets) == 1:
            raise ConnectionRefusedError("the process does not listen yet")
        return await asyncio.open_connection(*server.sockets[0].getsockname())

    async def ask(host: str, port: int) -> bytes:
        reader, writer = await asyncio.open_connection(host, port)
        writer.write(b"you\n")
        response = await reader.read()
        writer.close()
        return response

    cloud = LocalCloud(set(), connect)
    (first,) = await cloud.ensure_load_balancer(web("1", port, node_port), [])
    (second,) = await cloud.ensure_load_balancer(web("2", port, other_port), [])
    assert first["ip"] != second["ip"]  # both use the same port
    assert await ask(first["ip"], port) == await ask(first["ip"], node_port) == b"hello you\n"
    assert await ask(second["ip"], port) == b"hello you\n"
    assert targets == [("10.96.0.1", port)] * 3 + [("10.96.0.2", port)]
    await cloud.delete_load_balancer(web("1", port, node_port))
    with pytest.raises(ConnectionRefusedError):
        await ask(first["ip"], port)
    cloud.close()
    server.close()


async def test_load_balancers_forward_datagrams():
    (port,) = free_ports(1)

    async def connect(host: str, port: int) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        raise ConnectionRefusedError

    def connect_datagrams(*target: object) -> socket.socket:
        assert target == ("10.96.0.1", port)
        connection = socket.socket(type=socket.SOCK_DGRAM)
        connection.setblocking(False)
        connection.connect(server.getsockname())
        return connection

    loop, cloud = asyncio.get_running_loop(), LocalCloud(set(), connect, connect_datagrams)
    with open_port("127.0.0.1", 0, "UDP") as server, socket.socket(type=socket.SOCK_DGRAM) as client:
        service = web("1", port, 0)
        service["spec"]["ports"][0]["protocol"] = "UDP"
        (ingress,) = await cloud.ensure_load_balancer(service, [])
        client.setblocking(False)
        client.connect((ingress["ip"], port))
        await loop.sock_sendall(client, b"who?")
        request, sender = await loop.sock_recvfrom(server, 99)
        await loop.sock_sendto(server, request + b" me", sender)
        assert await loop.sock_recv(client, 99) == b"who? me"
    cloud.close()


async def test_only_permanently_stopped_nodes_lose_their_instance():
    """A new node must not be deleted before it has started."""

    async def connect(host: str, port: int) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        raise ConnectionRefusedError

    cloud = LocalCloud({"lost"}, connect)
    created = {"metadata": {"name": "new"}, "spec": {"providerID": "local://new"}}
    assert await cloud.find_instance(created) == Instance("local://new", type="process", zone="local", region="local")
    assert await cloud.find_instance({"metadata": {"name": "lost"}, "spec": {}}) is None


# The simulated cloud --------------------------------------------------------------------------------------------------


async def test_services_get_addresses_of_the_simulated_cloud_and_keep_them(world):
    def ingress(name: str) -> Object:
        status = {"loadBalancer": {"ingress": [{"ip": f"192.0.2.{number}"} for number in [2] if name == "old"]}}
        return {"metadata": {"name": name, "namespace": "default"}, "status": status}

    spec = {"type": "LoadBalancer", "ports": [{"port": 80}]}
    old = await world.client.create("services", {**ingress("old"), "spec": spec})
    await world.client.update_status("services", {**old, "status": ingress("old")["status"]})
    for name, more in (("a", {}), ("b", {}), ("chosen", {"loadBalancerIP": "198.51.100.7"})):
        await world.client.create("services", {**ingress(name), "spec": {**spec, **more}})
    await world.run(others=simulated_cloud())
    await world.settle()
    found = {each["metadata"]["name"]: each for each in await world.all("services")}
    addresses = {
        name: each["status"]["loadBalancer"]["ingress"][0]["ip"]
        for name, each in found.items()
        if each["spec"]["type"] == "LoadBalancer"
    }
    assert addresses["old"] == "192.0.2.2" and addresses["chosen"] == "198.51.100.7"
    assert {addresses["a"], addresses["b"]} == {"192.0.2.1", "192.0.2.3"}
    writers = {entry["manager"] for entry in found["a"]["metadata"]["managedFields"]}
    assert "cloud-controller-manager" in writers
