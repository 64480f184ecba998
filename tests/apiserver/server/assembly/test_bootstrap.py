"""The objects that a server creates when it starts."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from apiserver.client import Client
from apiserver.config import ApiServerConfig
from apiserver.features import DEFAULT_VERSION, find_features, using_features
from apiserver.objects.kinds.builtin import catalog
from apiserver.objects.kinds.decoding import decode_object
from apiserver.objects.meta import deep_copy
from apiserver.server import ApiServer
from apiserver.server.assembly.initial_objects import (
    InitialObject,
    ServerNetwork,
    initial_objects,
    initial_roles,
)
from kvcluster import AsyncCluster

PLACE = ServerNetwork("10.0.0.1", 6443, True, ("10.96.0.0/16",))
with using_features(find_features(DEFAULT_VERSION)):
    INITIAL = [
        *initial_objects(PLACE, {}, "2026-01-01T00:00:00Z"),
        *initial_roles(for_node_join=False),
    ]


@pytest.mark.parametrize("initial", INITIAL, ids=lambda each: f"{each.plural}-{each.obj['metadata']['name']}")
@pytest.mark.usefixtures("default_version")
def test_initial_objects_are_valid(initial: InitialObject):
    resource = catalog.find(initial.group, "v1", initial.plural)
    assert resource is not None
    obj: dict[str, Any] = {"apiVersion": resource.api_version, "kind": resource.kind, **deep_copy(initial.obj)}
    assert decode_object(obj, resource.schema, resource.version, resource.kind) == []
    resource.defaults(obj)
    resource.prepare_create(obj)
    assert resource.validate(obj) == []


async def names(client: Client, plural: str) -> set[str]:
    return {item["metadata"]["name"] for item in (await client.list(plural))["items"]}


async def test_the_first_start_creates_the_initial_objects():
    async with AsyncCluster(members=1) as store:
        server = ApiServer(ApiServerConfig(), store.client())
        await server.start()
        client = Client(server.in_process_transport())
        assert await names(client, "namespaces") == {"default", "kube-node-lease", "kube-public", "kube-system"}
        assert await names(client, "scheduling.k8s.io/v1/priorityclasses") == {
            "system-cluster-critical",
            "system-node-critical",
        }
        assert await names(client, "networking.k8s.io/v1/servicecidrs") == {"kubernetes"}
        assert await names(client, "networking.k8s.io/v1/ipaddresses") == {"10.96.0.1"}
        cidr = await client.get("networking.k8s.io/v1/servicecidrs", "kubernetes")
        assert cidr["status"]["conditions"][0]["status"] == "True"
        namespace = await client.get("namespaces", "kube-system")
        assert namespace["metadata"]["labels"] == {"kubernetes.io/metadata.name": "kube-system"}
        assert (namespace["spec"], namespace["status"]) == ({"finalizers": ["kubernetes"]}, {"phase": "Active"})
        tracking = await client.get("configmaps", "kube-apiserver-legacy-service-account-token-tracking", "kube-system")
        assert tracking["data"]["since"] == tracking["metadata"]["creationTimestamp"][:10]
        service = await client.get("services", "kubernetes", "default")
        port = int(server.url.rsplit(":", 1)[1])
        assert service["spec"]["clusterIP"] == "10.96.0.1"
        assert service["spec"]["ports"] == [{"name": "http", "port": 80, "protocol": "TCP", "targetPort": port}]
        endpoints = await client.get("endpoints", "kubernetes", "default")
        assert endpoints["subsets"][0]["ports"] == [{"name": "http", "port": port, "protocol": "TCP"}]
        found = await client.get("discovery.k8s.io/v1/endpointslices", "kubernetes", "default")
        assert found["metadata"]["labels"] == {"kubernetes.io/service-name": "kubernetes"}
        assert found["endpoints"][0]["addresses"] == ["192.0.0.8"]  # in a pod, 127.0.0.1 is the pod
        await server.stop()


async def test_a_restart_changes_only_the_address_of_the_server():
    async with AsyncCluster(members=1) as store:
        seen = []
        for _ in range(2):
            server = ApiServer(ApiServerConfig(), store.client())
            await server.start()
            client = Client(server.in_process_transport())
            objects = {}
            for plural in (
                "namespaces",
                "networking.k8s.io/v1/servicecidrs",
                "scheduling.k8s.io/v1/priorityclasses",
            ):
                for item in (await client.list(plural))["items"]:
                    objects[plural, item["metadata"]["name"]] = item["metadata"]["resourceVersion"]
            service = await client.get("services", "kubernetes", "default")
            found = await client.get("discovery.k8s.io/v1/endpointslices", "kubernetes", "default")
            port = int(server.url.rsplit(":", 1)[1])
            assert service["spec"]["ports"][0]["targetPort"] == found["ports"][0]["port"] == port
            seen.append((objects, service["spec"]["clusterIP"], service["metadata"]["uid"]))
            await server.stop()
        assert seen[0] == seen[1]


async def test_admission_plugins_can_be_disabled():
    pod = {"metadata": {"name": "p", "namespace": "team"}, "spec": {"containers": [{"name": "c", "image": "i"}]}}
    async with AsyncCluster(members=1) as store:
        server = ApiServer(ApiServerConfig(disabled_admission=("ServiceAccount",)), store.client())
        await server.start()
        client = Client(server.in_process_transport())
        await client.create("namespaces", {"metadata": {"name": "team"}})
        created = await client.create("pods", pod)
        assert "serviceAccountName" not in created["spec"]
        await server.stop()


async def test_several_servers_can_start_at_the_same_time():
    async with AsyncCluster(members=1) as store:
        servers = [ApiServer(ApiServerConfig(), store.client()) for _ in range(3)]
        await asyncio.gather(*(server.start() for server in servers))
        clients = [Client(server.in_process_transport()) for server in servers]
        services = [await client.get("services", "kubernetes", "default") for client in clients]
        assert {service["spec"]["clusterIP"] for service in services} == {"10.96.0.1"}
        assert await names(clients[0], "networking.k8s.io/v1/ipaddresses") == {"10.96.0.1"}
        for server in servers:
            await server.stop()
