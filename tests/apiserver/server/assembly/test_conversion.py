"""Custom resources whose versions are converted by a webhook.

Version v1 has the field `address: "host:port"`, and v2 has `host`, `port` and the label `port`. Objects are stored in v1.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import AsyncExitStack, aclosing
from typing import Any

import pytest
from aiohttp import web

from apiserver.config import AccessConfig
from apiserver.server import ApiServer
from apiserver.server.auth import ADMIN_USER
from tests.apiserver.server.assembly.conftest import Start, call, serving

Object = dict[str, Any]
SITES = "/apis/ex.io/{}/namespaces/default/sites"


def convert(obj: Object, version: str) -> Object:
    converted = {**obj, "apiVersion": version}
    if version == "ex.io/v2":
        host, _, port = converted.pop("address").partition(":")
        metadata = {**obj["metadata"], "labels": {"port": port}}
        return {**converted, "metadata": metadata, "host": host, "port": int(port)}
    converted["metadata"] = {**obj["metadata"], "labels": {}}
    return {**converted, "address": f"{converted.pop('host')}:{converted.pop('port')}"}


class World:
    """An API server and a conversion webhook.

    `conversions` has the number of objects in each webhook request. `fault` overrides fields of its responses.
    """

    def __init__(self, server: ApiServer) -> None:
        self.server = server
        self.conversions: list[int] = []
        self.fault: Object = {}

    async def handle(self, request: web.BaseRequest) -> web.StreamResponse:
        review = json.loads(await request.read())
        wanted = review.pop("request")
        self.conversions.append(len(wanted["objects"]))
        objects = [convert(obj, wanted["desiredAPIVersion"]) for obj in wanted["objects"]]
        response = {"uid": wanted["uid"], "result": {"status": "Success"}, "convertedObjects": objects, **self.fault}
        return web.json_response({**review, "response": response})

    async def call(self, method: str, path: str, body: Any = None, **headers: str) -> tuple[int, Any]:
        return await call(self.server, ADMIN_USER, method, path, body, **headers)

    async def create(self, name: str, version: str = "v2", **fields: Any) -> Object:
        site = {"apiVersion": f"ex.io/{version}", "kind": "Site", "metadata": {"name": name}, **fields}
        status, body = await self.call("POST", SITES.format(version), site)
        assert status == 201, body
        return body

    async def watch(self, path: str, **query: str) -> AsyncGenerator[Object]:
        """The events of a watch, which begins with the existing objects unless the query has a resourceVersion."""
        pairs = [("watch", "true"), *query.items()]
        stream = await self.server.in_process_transport(ADMIN_USER).stream("GET", path, query=pairs)
        async with aclosing(stream.__aiter__()) as lines:  # type: ignore[type-var]
            async for line in lines:
                yield json.loads(line)


def version(name: str, **properties: str) -> Object:
    fields = {field: {"type": kind} for field, kind in properties.items()}
    schema = {"openAPIV3Schema": {"type": "object", "properties": fields}}
    selectable = [{"jsonPath": f".{field}"} for field in properties]
    return {"name": name, "served": True, "storage": name == "v1", "schema": schema, "selectableFields": selectable}


CRD = {
    "metadata": {"name": "sites.ex.io"},
    "spec": {
        "group": "ex.io", "scope": "Namespaced", "names": {"plural": "sites", "kind": "Site"},
        "versions": [version("v1", address="string"), version("v2", host="string", port="integer")],
        "conversion": {
            "strategy": "Webhook",
            "webhook": {
                "clientConfig": {"service": {"namespace": "hooks", "name": "sites"}}, "conversionReviewVersions": ["v1"],
            },
        },
    },
}  # fmt: skip
CRDS = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"


@pytest.fixture
async def world(start: Start) -> AsyncIterator[World]:
    world = World(await start(AccessConfig()))
    async with serving(world.handle) as url:
        world.server.service_addresses.set_override("hooks/sites", url)
        status, body = await world.call("POST", CRDS, CRD)
        assert status == 201, body
        async with aclosing(world.watch(CRDS)) as events:
            async for event in events:
                conditions = event["object"]["status"]["conditions"] or ()
                if any(each["type"] == "Established" and each["status"] == "True" for each in conditions):
                    break
        yield world


async def test_objects_can_be_read_and_written_in_each_version(world: World):
    created = await world.create("a", host="ex.io", port=80)
    assert (created["apiVersion"], created["host"], created["port"]) == ("ex.io/v2", "ex.io", 80)
    _, old = await world.call("GET", f"{SITES.format('v1')}/a")
    assert (old["apiVersion"], old["address"], "host" in old) == ("ex.io/v1", "ex.io:80", False)
    assert old["metadata"]["uid"] == created["metadata"]["uid"]
    _, changed = await world.call("PUT", f"{SITES.format('v1')}/a", {**old, "address": "ex.io:81"})
    _, new = await world.call("GET", f"{SITES.format('v2')}/a")
    assert (new["port"], new["metadata"]["resourceVersion"]) == (81, changed["metadata"]["resourceVersion"])


async def test_a_list_is_converted_by_one_request_and_cached(world: World):
    for name in "abc":
        await world.create(name, "v1", address=f"{name}:1")
    assert world.conversions == []  # objects are stored in v1
    _, found = await world.call("GET", SITES.format("v2"))
    assert [each["host"] for each in found["items"]] == ["a", "b", "c"]
    await world.call("GET", SITES.format("v2"))
    assert world.conversions == [3]


async def test_an_update_without_changes_keeps_the_resource_version(world: World):
    created = await world.create("a", host="ex.io", port=80)
    _, again = await world.call("PUT", f"{SITES.format('v2')}/a", created)
    assert again["metadata"]["resourceVersion"] == created["metadata"]["resourceVersion"]


async def test_watches_convert_their_events(world: World):
    await world.create("a", "v1", address="a:1")
    async with aclosing(world.watch(SITES.format("v2"))) as watch:
        received = [await anext(watch)]
        change = {"address": "a:2"}
        await world.call("PATCH", f"{SITES.format('v1')}/a", change, Content_Type="application/merge-patch+json")
        received.append(await anext(watch))
        await world.call("DELETE", f"{SITES.format('v1')}/a")
        received.append(await anext(watch))
    events = [(event["type"], event["object"]["apiVersion"], event["object"]["port"]) for event in received]
    assert events == [("ADDED", "ex.io/v2", 1), ("MODIFIED", "ex.io/v2", 2), ("DELETED", "ex.io/v2", 2)]


async def test_converted_watches_have_bookmarks(world: World):
    await world.create("a", "v1", address="a:1")
    query = {"sendInitialEvents": "true", "resourceVersionMatch": "NotOlderThan", "allowWatchBookmarks": "true"}
    async with aclosing(world.watch(SITES.format("v2"), **query)) as watch:
        received = [await anext(watch), await anext(watch)]
    events = [(event["type"], event["object"]["apiVersion"]) for event in received]
    assert events == [("ADDED", "ex.io/v2"), ("BOOKMARK", "ex.io/v2")]


async def test_fields_are_selected_in_the_requested_version(world: World):
    await world.create("a", "v1", address="x:1")
    await world.create("b", "v2", host="x", port=2)
    await world.create("c", "v2", host="x", port=1)
    for name, selector, expected in (
        ("v1", "address=x:1", "ac"),
        ("v2", "port=1", "ac"),
        ("v2", "host=x,port!=1", "b"),
    ):
        _, found = await world.call("GET", f"{SITES.format(name)}?fieldSelector={selector}")
        assert "".join(each["metadata"]["name"] for each in found["items"]) == expected
    _, deleted = await world.call("DELETE", f"{SITES.format('v2')}?fieldSelector=port=2")
    assert [each["metadata"]["name"] for each in deleted["items"]] == ["b"]


async def test_a_write_is_converted_once_for_all_watches(world: World):
    await world.create("a", "v1", address="a:1")
    async with AsyncExitStack() as stack:
        watches = [await stack.enter_async_context(aclosing(world.watch(SITES.format("v2")))) for _ in range(5)]
        await asyncio.gather(*map(anext, watches))
        world.conversions.clear()
        await world.create("b", "v1", address="b:2")
        assert [event["object"]["port"] for event in await asyncio.gather(*map(anext, watches))] == [2] * 5
    assert world.conversions == [1]


async def test_labels_are_selected_in_the_requested_version_and_pages_are_full(world: World):
    for name, port in zip("abcde", (1, 2, 2, 1, 1), strict=True):
        await world.create(name, "v1", address=f"x:{port}")
    assert (await world.call("GET", f"{SITES.format('v1')}?labelSelector=port"))[1]["items"] == []
    url = f"{SITES.format('v2')}?labelSelector=port=1&limit=2"
    _, first = await world.call("GET", url)
    _, second = await world.call("GET", f"{url}&continue={first['metadata']['continue']}")
    assert [[site["metadata"]["name"] for site in page["items"]] for page in (first, second)] == [["a", "d"], ["e"]]


@pytest.mark.parametrize("selector", ["fieldSelector", "labelSelector"])
@pytest.mark.parametrize("resumes", [False, True])
async def test_watches_report_objects_that_enter_and_leave_a_selection_of_the_requested_version(
    world: World, resumes: bool, selector: str
):
    await world.create("a", "v1", address="x:1")
    await world.create("b", "v1", address="x:2")
    _, listed = await world.call("GET", SITES.format("v2"))
    query = {"resourceVersion": listed["metadata"]["resourceVersion"]} if resumes else {}
    async with aclosing(world.watch(SITES.format("v2"), **{selector: "port=1"}, **query)) as watch:
        received = [] if resumes else [await anext(watch)]
        for name, address in (("b", "x:3"), ("b", "x:1"), ("b", "y:1"), ("a", "x:2")):
            path, change = f"{SITES.format('v1')}/{name}", {"address": address}
            await world.call("PATCH", path, change, Content_Type="application/merge-patch+json")
        received += [await anext(watch) for _ in range(3)]
        await world.call("DELETE", f"{SITES.format('v1')}/b")
        received.append(await anext(watch))
    events = [(event["type"], event["object"]["metadata"]["name"], event["object"]["port"]) for event in received]
    changes = [("ADDED", "b", 1), ("MODIFIED", "b", 1), ("DELETED", "a", 1), ("DELETED", "b", 1)]
    assert events == ([] if resumes else [("ADDED", "a", 1)]) + changes


async def test_a_failed_conversion_is_an_error_only_for_the_converted_version(world: World):
    await world.create("a", "v1", address="a:1")
    world.fault = {"result": {"status": "Failed", "message": "no idea"}}
    status, body = await world.call("GET", f"{SITES.format('v2')}/a")
    assert (status, body["message"]) == (500, "conversion webhook for ex.io/v1, Kind=Site failed: no idea")
    assert (await world.call("GET", f"{SITES.format('v1')}/a"))[0] == 200


async def test_a_crd_can_be_deleted_although_its_webhook_fails(world: World):
    await world.create("a", "v1", address="a:1")
    world.fault = {"result": {}}
    await world.call("DELETE", f"{CRDS}/sites.ex.io")
    async with aclosing(world.watch(CRDS)) as events:
        async for event in events:
            if event["type"] == "DELETED":
                return
    raise AssertionError("the watch ended before the CRD was deleted")


async def test_a_watch_terminates_if_its_objects_cannot_be_converted(world: World):
    await world.create("a", "v1", address="a:1")
    async with aclosing(world.watch(SITES.format("v2"))) as watch:
        await anext(watch)
        world.fault = {"result": {"status": "Failed", "message": "no idea"}}
        await world.create("b", "v1", address="b:1")
        events = [event async for event in watch]
    assert [(event["type"], event["object"]["code"]) for event in events] == [("ERROR", 500)]
