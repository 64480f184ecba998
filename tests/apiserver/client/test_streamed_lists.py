"""Streaming lists (sendInitialEvents): an informer's watch sends the existing objects, so it needs no list request."""

from __future__ import annotations

import asyncio
import json

import pytest

from apiserver.client import InformerFactory
from apiserver.errors import StatusError
from tests.apiserver.conftest import Stream
from tests.helpers import builders
from tests.helpers.waiting import WAIT_S


@pytest.fixture
def api(api):
    api.streams_lists = True
    return api


def labeled_config_map(name: str, value: str = "1") -> dict:
    return builders.config_map(name, metadata={"labels": {"a": "b"}}, v=value)


async def test_one_watch_sends_existing_objects_and_changes(client, api, clock, settle):
    await client.create("configmaps", labeled_config_map("one"))
    api.requests.clear()
    async with InformerFactory(client, clock) as informers:
        informer = informers.informer("configmaps", namespace="default")
        await informer.synced()
        assert [obj["metadata"]["name"] for obj in informer.list()] == ["one"]
        await client.create("configmaps", labeled_config_map("two"))
        await settle()
        assert informer.get("two", "default")["data"] == {"v": "1"}
        path = "/api/v1/namespaces/default/configmaps"
        assert api.requests == [f"LIST+WATCH {path}", f"POST {path}"]


async def test_an_interrupted_watch_is_resumed_without_a_list(client, api, clock, settle):
    async with InformerFactory(client, clock) as informers:
        informer = informers.informer("configmaps", namespace="default")
        await informer.synced()
        await client.create("configmaps", labeled_config_map("one"))
        await settle()
        api.hang_up()
        await client.create("configmaps", labeled_config_map("two"))
        await settle()
        clock.advance(2.0)
        await settle()
        assert informer.get("two", "default")
        assert [request for request in api.requests if "WATCH" in request] == [
            "LIST+WATCH /api/v1/namespaces/default/configmaps",
            "WATCH /api/v1/namespaces/default/configmaps",
        ]


@pytest.mark.parametrize("second_fault", ["throttled", "closed at once"])
async def test_a_resumed_watch_that_fails_too_is_resumed_after_a_backoff(client, api, clock, settle, second_fault: str):
    async with InformerFactory(client, clock) as informers:
        informer = informers.informer("configmaps", namespace="default")
        await informer.synced()
        clock.advance(10)
        api.requests.clear()
        if second_fault == "throttled":
            api.fail("WATCH", StatusError(429, "TooManyRequests", "too many requests"))
        api.hang_up()
        await settle()
        if second_fault == "closed at once":
            api.hang_up()
            await settle()
        watch = "WATCH /api/v1/namespaces/default/configmaps"
        assert api.requests == [watch]
        clock.advance(2)
        await settle()
        assert api.requests == [watch, watch]


async def test_an_informer_can_watch_metadata_only(client, clock, settle):
    await client.create("configmaps", labeled_config_map("one"))
    async with InformerFactory(client, clock) as informers:
        informer = informers.informer("configmaps", namespace="default", metadata_only=True)
        await informer.synced()
        await client.patch("configmaps", "one", {"data": {"v": "2"}}, "default")
        await settle()
        found = informer.get("one", "default")
        assert found["kind"] == "PartialObjectMetadata" and "data" not in found
        assert found["metadata"]["labels"] == {"a": "b"}


async def test_a_metadata_informer_shares_an_existing_watch_of_whole_objects(client):
    informers = InformerFactory(client)
    whole = informers.informer("pods")
    assert informers.informer("pods", metadata_only=True) is whole
    assert informers.informer("secrets", metadata_only=True) is not informers.informer("secrets")


class Interrupted:
    """A watch that closes before it has sent all existing objects."""

    status = 200

    def __init__(self, last: bytes = b"") -> None:
        self.last = last
        self.ends = asyncio.Event()

    async def __aiter__(self):
        yield b'{"type":"ADDED","object":{"metadata":{"name":"ghost","namespace":"default","uid":"u"}}}'
        await self.ends.wait()
        if self.last:
            yield self.last

    async def close(self) -> None: ...


async def test_changes_before_the_end_of_the_existing_objects_are_part_of_the_list(client, api, clock, settle):
    def event(type: str, name: str, **metadata) -> dict:
        return {"type": type, "object": {"metadata": {"name": name, "namespace": "default", **metadata}}}

    events = [
        event("ADDED", "deleted"),
        event("ADDED", "changed"),
        event("BOOKMARK", "", resourceVersion="1"),
        event("DELETED", "deleted"),
        event("MODIFIED", "changed", generation=2),
        event("BOOKMARK", "", resourceVersion="2", annotations={"k8s.io/initial-events-end": "true"}),
    ]

    async def stream(method, path, **options) -> Stream:
        scripted = Stream(None)
        for each in events:
            scripted.lines.put_nowait(json.dumps(each).encode())
        return scripted

    api.stream = stream
    async with InformerFactory(client, clock) as informers:
        informer = informers.informer("configmaps", namespace="default")
        await settle()
        assert [(obj["metadata"]["name"], obj["metadata"].get("generation")) for obj in informer.list()] == [
            ("changed", 2)
        ]


NO_PROGRESS = (
    b'{"type":"ERROR","object":{"kind":"Status","apiVersion":"v1","metadata":{},"status":"Failure","message":"a watch stream was'
    b' requested by the client but the required storage feature RequestWatchProgress is disabled","reason":"InternalError",'
    b'"code":500}}'
)
"""The error that kube-apiserver 1.34 sends, after status 200, if its etcd is older than 3.5.13."""


@pytest.mark.parametrize("last", [b"", NO_PROGRESS], ids=["it breaks", "an error"])
async def test_objects_are_listed_in_pages_if_the_first_watch_ends_before_it_has_sent_all(
    client, api, clock, settle, last
):
    await client.create("configmaps", labeled_config_map("one"))
    interrupted, real = Interrupted(last), api.stream

    async def stream(method, path, **options):
        if "sendInitialEvents" in dict(options["query"]):
            return interrupted
        return await real(method, path, **options)

    api.stream = stream
    async with InformerFactory(client, clock) as informers:
        informer = informers.informer("configmaps", namespace="default")
        await settle()
        assert not informer.is_synced() and not informer.list()
        interrupted.ends.set()
        async with asyncio.timeout(WAIT_S):
            await informer.synced()
        assert [obj["metadata"]["name"] for obj in informer.list()] == ["one"]
        await client.create("configmaps", labeled_config_map("two"))
        await settle()
        assert informer.get("two", "default")
