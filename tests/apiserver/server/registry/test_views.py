"""Views, which serve the stored objects of another resource in their own version.

The view in these tests, loud/v1, converts the data of config maps to upper case. So every missing conversion is noticed.
"""

from __future__ import annotations

from collections.abc import AsyncIterator
from dataclasses import replace
from typing import Any

import pytest

from apiserver.client import Client
from apiserver.config import ApiServerConfig
from apiserver.errors import StatusError
from apiserver.objects.kinds.builtin import BUILTIN
from apiserver.objects.kinds.builtin import catalog as builtin
from apiserver.objects.kinds.catalogs import Catalog
from apiserver.objects.kinds.resource import HubConversion
from apiserver.server import ApiServer
from kvcluster import AsyncCluster

CONFIG_MAPS = builtin.find("", "v1", "configmaps")
assert CONFIG_MAPS is not None


def loud(obj: dict[str, Any]) -> dict[str, Any]:
    """Converts a config map from v1 to loud/v1."""
    data = {key: value.upper() for key, value in (obj.get("data") or {}).items()}
    return {**obj, "apiVersion": "loud/v1", "data": data}


def quiet(obj: dict[str, Any]) -> dict[str, Any]:
    """Converts a config map from loud/v1 to v1."""
    data = {key: value.lower() for key, value in (obj.get("data") or {}).items()}
    return {**obj, "apiVersion": "v1", "data": data}


LOUD = replace(CONFIG_MAPS, group="loud", hub=HubConversion(CONFIG_MAPS, quiet, loud))
NAME = "loud/v1/configmaps"


@pytest.fixture
async def server() -> AsyncIterator[ApiServer]:
    async with AsyncCluster(members=1) as store:
        server = ApiServer(ApiServerConfig(seed=1), store.client(), kinds=Catalog([*BUILTIN, LOUD]))
        await server.start()
        yield server
        await server.stop()


@pytest.fixture
def client(server: ApiServer) -> Client:
    return Client(server.in_process_transport())


def unversioned_config_map(**data: str) -> dict[str, Any]:
    return {"metadata": {"name": "c", "namespace": "default"}, "data": data}


async def test_objects_written_in_one_version_can_be_read_in_the_other(client):
    made = await client.create(NAME, unversioned_config_map(k="SHOUT"))
    assert (made["apiVersion"], made["data"]) == ("loud/v1", {"k": "SHOUT"})
    hub = await client.get("configmaps", "c", "default")
    assert (hub["apiVersion"], hub["data"]) == ("v1", {"k": "shout"})
    assert hub["metadata"] == made["metadata"]


async def test_patches_change_the_object_in_the_requested_version(client):
    await client.create("configmaps", unversioned_config_map(a="x"))
    patched = await client.patch(NAME, "c", {"data": {"b": "Y"}}, "default")
    assert patched["data"] == {"a": "X", "b": "Y"}
    assert (await client.get("configmaps", "c", "default"))["data"] == {"a": "x", "b": "y"}


async def test_lists_and_watches_have_the_requested_version(client):
    made = await client.create("configmaps", unversioned_config_map(k="v"))
    listed = await client.list(NAME, "default")
    assert [item["data"] for item in listed["items"] if item["metadata"]["name"] == "c"] == [{"k": "V"}]
    watch = await client.watch(NAME, "default", resource_version=made["metadata"]["resourceVersion"])
    await client.patch("configmaps", "c", {"data": {"k": "w"}}, "default")
    async for event in watch:
        assert (event.object["apiVersion"], event.object["data"]) == ("loud/v1", {"k": "W"})
        break
    await watch.close()


async def test_resources_that_are_removed_from_the_catalog_are_not_served(client, server):
    await client.create("configmaps", unversioned_config_map(k="v"))
    assert (await client.raw("/apis/loud/v1/namespaces/default/configmaps"))["items"]
    unused_caches = server.registry.serve(Catalog(BUILTIN))
    assert unused_caches == [], "the watch cache of the hub is still needed"
    with pytest.raises(StatusError, match="404 page not found"):
        await client.raw("/apis/loud/v1/namespaces/default/configmaps")


async def test_events_expire_in_both_versions(client, server):
    about = {"kind": "Pod", "name": "p", "namespace": "default"}
    old = {"metadata": {"name": "old"}, "involvedObject": about, "reason": "A", "type": "Normal"}
    new = {
        "metadata": {"name": "new", "namespace": "default"}, "regarding": about, "reason": "A", "type": "Normal", "action": "B",
        "eventTime": "2026-01-01T00:00:00.000000Z", "reportingController": "k8s.io/c", "reportingInstance": "i",
    }  # fmt: skip
    await client.create("events", old, namespace="default")
    await client.create("events.k8s.io/v1/events", new)
    store = server.registry.store(builtin.find("", "v1", "events"))
    found = [await store.kv.get(store.key("default", name)) for name in ("old", "new")]
    assert all(response.kv.lease for response in found)
