"""A server builds its watch caches on first use, and shares compiled CRDs and documents. Clients cannot tell."""

from __future__ import annotations

import asyncio
import json
from typing import Any

import pytest

from apiserver.client import Client
from apiserver.config import AccessConfig
from apiserver.errors import StatusError
from apiserver.server import ApiServer
from apiserver.server.auth import LOOPBACK_USER
from tests.apiserver.server.assembly.conftest import Start, call
from tests.helpers.waiting import WAIT_S

CRDS, WIDGETS = "apiextensions.k8s.io/v1/customresourcedefinitions", "example.com/v1/widgets"


def connect(server: ApiServer) -> Client:
    return Client(server.in_process_transport())


def widget(name: str, **spec: Any) -> dict[str, Any]:
    return {"apiVersion": "example.com/v1", "kind": "Widget", "metadata": {"name": name}, "spec": spec}


async def start_on_crd(start: Start, maximum: int) -> ApiServer:
    """Starts a server on a new store that has an established CRD, whose widgets have a size of up to `maximum`."""
    spec = {"type": "object", "properties": {"size": {"type": "integer", "maximum": maximum}}}
    schema = {"openAPIV3Schema": {"type": "object", "properties": {"spec": spec}}}
    crd = {
        "metadata": {"name": "widgets.example.com"},
        "spec": {
            "group": "example.com",
            "scope": "Cluster",
            "names": {"plural": "widgets", "kind": "Widget"},
            "versions": [{"name": "v1", "served": True, "storage": True, "schema": schema}],
        },
    }
    first = await start(AccessConfig())
    created = await connect(first).create(CRDS, crd)
    await read_events(first, CRDS, created["metadata"]["resourceVersion"], 1)  # its status is written
    return await start(AccessConfig(), beside=first)


async def read_events(server: ApiServer, path: str, version: str, count: int) -> list[tuple[str, Any]]:
    """Returns the types and objects of the first events of a watch."""
    client, events = connect(server), []
    async with asyncio.timeout(WAIT_S), await client.watch(path, resource_version=version) as watch:
        async for event in watch:
            events.append((event.type, event.object))
            if len(events) == count:
                break
    return events


async def test_a_watch_of_an_unused_resource_resumes_from_a_list_of_another_server(start: Start):
    first = await start(AccessConfig())
    client = connect(first)
    await client.create("secrets", {"metadata": {"name": "old"}, "stringData": {"key": "value"}}, "default")
    second = await start(AccessConfig(), beside=first)
    version = (await client.list("secrets"))["metadata"]["resourceVersion"]
    await client.delete("secrets", "old", "default")
    await client.create("secrets", {"metadata": {"name": "new"}}, "default")
    (deleted, old), (added, new) = await read_events(second, "secrets", version, 2)
    assert (deleted, old["data"], added, new["metadata"]["name"]) == ("DELETED", {"key": "dmFsdWU="}, "ADDED", "new")


async def test_a_watch_of_an_unused_custom_resource_resumes_from_the_start_of_the_server(start: Start):
    first = await start_on_crd(start, 5)
    second = await start(AccessConfig(), beside=first)
    version = (await connect(first).list(WIDGETS))["metadata"]["resourceVersion"]
    await connect(first).create(WIDGETS, widget("one"))
    assert [type for type, _ in await read_events(second, WIDGETS, version, 1)] == ["ADDED"]


async def test_servers_share_the_compiled_form_of_equal_crds_only(start: Start):
    servers = [await start_on_crd(start, maximum) for maximum in (5, 7, 5)]  # all three have the same length
    first, other, same = (server.registry.catalog.find("example.com", "v1", "widgets") for server in servers)
    assert first is same
    assert first is not other
    await connect(servers[1]).create(WIDGETS, widget("one", size=6))
    with pytest.raises(StatusError, match="less than or equal to 5"):
        await connect(servers[2]).create(WIDGETS, widget("one", size=6))


async def test_a_change_of_a_shared_crd_stays_in_its_server(start: Start):
    changed, unchanged = await start_on_crd(start, 5), await start_on_crd(start, 5)
    crd = await connect(changed).get(CRDS, "widgets.example.com")
    crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["spec"]["properties"]["size"]["maximum"] = 9
    async with asyncio.timeout(WAIT_S), await connect(changed).watch(WIDGETS) as watch:
        await connect(changed).update(CRDS, crd)
        assert [event async for event in watch] == []  # it ends when the new spec is served
    await connect(changed).create(WIDGETS, widget("one", size=9))
    for server in (unchanged, await start_on_crd(start, 5)):
        with pytest.raises(StatusError, match="less than or equal to 5"):
            await connect(server).create(WIDGETS, widget("one", size=9))


async def test_each_server_reports_its_own_address_and_identities(start: Start):
    uids = set()
    for _ in range(2):
        server = await start(AccessConfig())
        _, versions = await call(server, LOOPBACK_USER, "GET", "/api")
        assert server.url.endswith(versions["serverAddressByClientCIDRs"][0]["serverAddress"])
        api_service = await connect(server).get("apiregistration.k8s.io/v1/apiservices", "v1.apps")
        assert "9999" not in json.dumps(api_service["status"])
        uids.add(api_service["metadata"]["uid"])
    assert len(uids) == 2
