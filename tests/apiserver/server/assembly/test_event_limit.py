"""Limits for the number and the age of Event objects."""

from __future__ import annotations

import asyncio
import json

import aiohttp
import pytest

from apiserver.client import Client
from apiserver.config import ApiServerConfig
from apiserver.server import ApiServer
from apiserver.server.registry.event_limit import delete_oldest
from kvcluster import AsyncCluster
from tests.apiserver.servers import running
from tests.helpers.waiting import WAIT_S


async def test_only_the_oldest_events_beyond_the_limit_are_deleted():
    async with AsyncCluster(members=1) as store:
        kv = store.client()
        server = ApiServer(ApiServerConfig(port=0, event_ttl_s=600), kv)
        await server.start()
        client = Client(server.in_process_transport())
        for number in range(12):
            metadata = {"name": f"e{number:02}", "namespace": "default"}
            about = {"kind": "Pod", "namespace": "default", "name": "web"}
            await client.create("events", {"metadata": metadata, "involvedObject": about})
            await client.create("configmaps", {"metadata": metadata})
        await client.patch("events", "e00", {"message": "again"}, "default")  # which makes it the newest

        async def names(resource: str) -> list[str]:
            return [each["metadata"]["name"] for each in (await client.list(resource, "default"))["items"]]

        await delete_oldest(server.registry, kv, 20)
        assert len(await names("events")) == 12
        await delete_oldest(server.registry, kv, 10)
        assert await names("events") == ["e00", *(f"e{number:02}" for number in range(4, 12))]
        assert len(await names("configmaps")) >= 12
        lease = (await kv.get(b"/registry/events/default/e11")).kv.lease
        assert 600 <= (await kv.time_to_live(lease)).granted_ttl_s <= 700
        await server.stop()


async def test_events_that_are_created_at_the_same_time_share_a_lease():
    async with AsyncCluster(members=1) as store:
        kv = store.client()
        server = ApiServer(ApiServerConfig(port=0), kv)
        await server.start()
        client = Client(server.in_process_transport())
        about = {"kind": "Pod", "namespace": "default", "name": "web"}
        events = [{"metadata": {"name": f"e{n}", "namespace": "default"}, "involvedObject": about} for n in range(10)]
        await asyncio.gather(*(client.create("events", event) for event in events))
        assert len(await kv.leases()) == 1
        await server.stop()


async def test_deletions_do_not_wait_for_each_other(monkeypatch: pytest.MonkeyPatch):
    async with AsyncCluster(members=1) as store, running(ApiServer(ApiServerConfig(), store.client())) as server:
        client, kv = Client(server.in_process_transport()), store.client()
        about = {"kind": "Pod", "namespace": "default", "name": "web"}
        for number in range(29):
            await client.create("events", {"metadata": {"name": f"e{number}"}, "involvedObject": about}, "default")
        before = int((await client.list("events"))["metadata"]["resourceVersion"])
        delete_if, all_started = kv.delete_if, asyncio.Barrier(20)

        async def delete_together(key: bytes, *, mod_revision: int) -> None:
            await all_started.wait()
            await delete_if(key, mod_revision=mod_revision)

        monkeypatch.setattr(kv, "delete_if", delete_together)
        await asyncio.wait_for(delete_oldest(server.registry, kv, 10), WAIT_S)
        left = await client.list("events")
        assert (len(left["items"]), int(left["metadata"]["resourceVersion"])) == (9, before + 20)


@pytest.mark.parametrize(
    "query",
    [
        "resourceVersion=0",
        "resourceVersion=1&resourceVersionMatch=NotOlderThan",
        "resourceVersion=0&resourceVersionMatch=NotOlderThan&watch=1&sendInitialEvents=1&allowWatchBookmarks=1",
    ],
)
async def test_events_are_not_listed_at_a_compacted_version(query: str):
    async with AsyncCluster(members=1) as store, running(ApiServer(ApiServerConfig(), store.client())) as server:
        kv = store.client()
        for group in ("api/v1", "apis/events.k8s.io/v1"):
            revision = (await kv.put(b"outside of the registry", b"")).revision
            await kv.compact(revision)
            async with aiohttp.request("GET", f"{server.url}/{group}/events?{query}") as response:
                body = json.loads(await response.content.readline())
            assert int(body.get("object", body)["metadata"]["resourceVersion"]) >= revision
