"""A lagging watch cache. The results are those of kube-apiserver 1.34.3 behind a proxy that holds back its watches of etcd."""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from urllib.parse import parse_qsl

import pytest

from apiserver import AsyncLocalCluster
from apiserver.client import Client, Object
from apiserver.errors import StatusError
from tests.apiserver.server.stores import virtual_time
from tests.helpers.repetitions import integration_after_rows

WATCH = "?watch=true&timeoutSeconds=2"
STREAMING_LIST = f"{WATCH}&sendInitialEvents=true&resourceVersionMatch=NotOlderThan&allowWatchBookmarks=true"
ONLY_CHANGES = f"{WATCH}&sendInitialEvents=false&resourceVersionMatch=NotOlderThan"


@dataclass
class Reader:
    """Reads from a cache that has the Secrets "a" and "old". It has missed that "old" was deleted and "new" created."""

    kube: AsyncLocalCluster
    client: Client
    versions: dict[str, str]

    async def read(self, url: str) -> tuple[str, int]:
        """Returns a summary of the response, and its seconds of virtual time. "{a}" is the resourceVersion of "a"."""
        path, _, query = url.format(**self.versions).partition("?")
        loop = asyncio.get_running_loop()
        started_s = loop.time()
        response = await self.client.transport.request(
            "GET", f"/api/v1/namespaces/default/secrets{path}", query=parse_qsl(query)
        )
        summary = ", ".join(summarize(json.loads(line)) for line in response.body.splitlines())
        return summary, round(loop.time() - started_s)


def summarize(body: Object) -> str:
    if "object" in body:
        return f"{body['type']} {summarize(body['object'])}".strip()
    if "items" in body:
        return " ".join(map(summarize, body["items"]))
    return str(body.get("code") or body["metadata"].get("name", ""))


@asynccontextmanager
async def lagging() -> AsyncIterator[Reader]:
    async with AsyncLocalCluster(nodes=0) as kube:
        client = kube.client(user_agent="operator")
        versions = {}
        for name in ("a", "old", "new"):
            created = await client.create("secrets", {"metadata": {"name": name}}, "default")
            versions[name] = created["metadata"]["resourceVersion"]
        await client.delete("secrets", "old", "default")
        await kube.lag(versions["old"], optional=True)
        yield Reader(kube, client, versions)


@virtual_time
async def test_all_reads_from_the_cache_have_one_view():
    expected = {
        "/old": ("404", 0),
        "/old?resourceVersion=0": ("old", 0),
        "/old?resourceVersion={a}": ("old", 0),
        "/new?resourceVersion=0": ("404", 0),
        "/new?resourceVersion={new}": ("504", 3),
        "": ("a new", 3),
        "?resourceVersion=0&limit=1": ("a old", 0),
        "?resourceVersion={a}": ("a old", 0),
        "?resourceVersion={a}&resourceVersionMatch=Exact": ("a", 0),
        "?resourceVersion={new}": ("504", 3),
        "?resourceVersion={new}&resourceVersionMatch=Exact": ("504", 3),
        WATCH: ("ERROR 504", 3),
        WATCH + "&resourceVersion=0": ("ADDED a, ADDED old", 2),
        WATCH + "&resourceVersion={a}": ("ADDED old", 2),
        WATCH + "&resourceVersion={new}": ("", 2),
        STREAMING_LIST: ("ERROR 504", 3),
        STREAMING_LIST + "&resourceVersion={a}": ("ADDED a, ADDED old, BOOKMARK", 2),
        STREAMING_LIST + "&resourceVersion={new}": ("ERROR 504", 3),
    }
    async with lagging() as reader:
        assert {url: await reader.read(url) for url in expected} == expected


@pytest.mark.parametrize(
    ("url", "expected"),
    integration_after_rows(
        1,
        [
            ("/new?resourceVersion={new}", ("new", 1)),
            (WATCH, ("ADDED a, ADDED new", 3)),
            (WATCH + "&resourceVersion={a}", ("ADDED old, ADDED new, DELETED old", 2)),
            (ONLY_CHANGES + "&resourceVersion=0", ("ADDED new, DELETED old", 2)),
        ],
    ),
)
@virtual_time
async def test_a_waiting_read_continues_when_the_cache_catches_up(url: str, expected: tuple[str, int]):
    async with lagging() as reader:
        reading = asyncio.create_task(reader.read(url))
        await asyncio.sleep(1)
        await reader.kube.end_faults()
        assert await reading == expected


@virtual_time
async def test_the_second_page_of_a_consistent_list_is_too_new_for_the_cache():
    async with lagging() as reader:
        first = await reader.client.list("secrets", "default", limit=1)
        assert await reader.read(f"?limit=1&continue={first['metadata']['continue']}") == ("504", 3)


@virtual_time
async def test_after_an_outage_a_watch_can_still_follow_a_stale_list():
    async with lagging() as reader:
        await (await reader.kube.outage()).end()
        assert await reader.read("?resourceVersion=0") == ("a old", 0)
        assert await reader.read(WATCH + "&resourceVersion={old}") == ("", 2)
        assert await reader.read(WATCH + "&resourceVersion={a}") == ("ERROR 410", 0)


@virtual_time
async def test_the_old_state_outlasts_a_compaction():
    async with lagging() as reader:
        await reader.kube.store.compact()
        assert await reader.read("?resourceVersion=0") == ("a old", 0)
        assert await reader.read("/old?resourceVersion=0") == ("old", 0)
        assert await reader.read(WATCH + "&resourceVersion=0") == ("ADDED a, ADDED old", 2)
        assert await reader.read("?resourceVersion={old}&limit=1") == ("a", 0)


@virtual_time
async def test_a_version_without_a_state_is_rejected():
    async with lagging() as reader:
        await reader.kube.store.compact()
        reasons = {
            reader.versions["old"]: "compacted",
            10**9: "not reached",
            "yesterday": "whole number",
            0: "at least 1",
        }
        for version, reason in reasons.items():
            with pytest.raises(ValueError, match=reason):
                await reader.kube.lag(version)


def things_crd(field: str) -> Object:
    schema = {"type": "object", "properties": {field: {"type": "string"}}}
    return {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": "things.example.com"},
        "spec": {
            "group": "example.com",
            "scope": "Cluster",
            "names": {"plural": "things", "kind": "Thing"},
            "versions": [{"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": schema}}],
        },
    }


@virtual_time
async def test_a_watch_from_before_a_change_of_the_crd_expires_only_when_the_lag_ends():
    async with AsyncLocalCluster(nodes=0) as kube:
        await kube.apply(things_crd("a"))
        (thing,) = await kube.apply({"apiVersion": "example.com/v1", "kind": "Thing", "metadata": {"name": "t"}})
        await kube.apply(things_crd("b"))
        await asyncio.sleep(1)
        lag = await kube.lag(thing["metadata"]["resourceVersion"])
        async with await kube.client(user_agent="operator").watch(
            "example.com/v1/things", resource_version="0"
        ) as watch:
            assert (await anext(aiter(watch))).type == "ADDED"
            await lag.end()
            with pytest.raises(StatusError, match="too old"):
                await anext(aiter(watch))
