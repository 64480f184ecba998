"""Limits for the cost of requests and watches: the number of calls of our Python functions, and of encodings."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Callable
from typing import Any

import pytest

from kvcluster import ServerConfig
from tests.apiserver.server.http.conftest import HEADERS, open_wire, serve, until
from tests.helpers import builders
from tests.helpers.call_counter import CountedCalls

pytestmark = pytest.mark.pure

PODS = "/api/v1/namespaces/default/pods"
GET_CALLS = 58
WRITE_CALLS = 430
"""Creating a pod: decoding, defaults, field ownership, admission, validation, the store."""
PATCH_CALLS = 430
STATUS_CALLS = 480
BIND_CALLS = 380
REQUESTS = 30
DELIVERY_CALLS = 2
"""For each event and watcher."""


@pytest.fixture
async def http():
    """On a busy host, each request would coincide with one of the store's usual ticks, and count its calls too."""
    async with serve(server=ServerConfig(heartbeat_interval=1000, election_timeout=10_000)) as http:
        yield http


def numbered_pod(number: int) -> dict[str, Any]:
    return builders.pod(
        f"p{number}", namespace=None, metadata={"labels": {"n": "1"}}, containers=builders.requesting(cpu="100m")
    )


async def count(http, raw: Callable[[int], str]) -> int:
    """Returns the number of calls for one request, including the store, after three warm-ups. `raw` builds request n."""
    wire = await open_wire(http.server)
    for number in range(3):
        wire.send(raw(number))
        await wire.response()
    best = 10**9
    for number in range(3, REQUESTS):
        with CountedCalls() as calls:
            wire.send(raw(number))
            status, _, body = await wire.response()
        assert status in (200, 201), body
        best = min(best, len(calls.names))  # some requests coincide with a tick of the store
    wire.close()
    return best


def request(method: str, path: str, body: Any = None, content_type: str = "application/json") -> str:
    text = "" if body is None else json.dumps(body)
    length = f"Content-Type: {content_type}\r\nContent-Length: {len(text)}\r\n" if text else ""
    return f"{method} {path} HTTP/1.1\r\n{HEADERS}{length}\r\n{text}"


async def test_the_cost_of_a_get(http):
    await http.call("POST", PODS, numbered_pod(0))
    assert await count(http, lambda number: request("GET", f"{PODS}/p0")) <= GET_CALLS


async def test_the_cost_of_a_create(http):
    assert await count(http, lambda number: request("POST", PODS, numbered_pod(number))) <= WRITE_CALLS


@pytest.mark.integration
async def test_the_cost_of_a_binding(http):
    for number in range(REQUESTS):
        await http.call("POST", PODS, numbered_pod(number))

    def bind(number: int) -> str:
        body = {"metadata": {"name": f"p{number}"}, "target": {"kind": "Node", "name": "n"}}
        return request("POST", f"{PODS}/p{number}/binding", body)

    assert await count(http, bind) <= BIND_CALLS


async def test_the_cost_of_a_patch(http):
    await http.call("POST", PODS, numbered_pod(0))

    def patch(number: int) -> str:
        body = {"metadata": {"labels": {"n": f"v{number}"}}}
        return request("PATCH", f"{PODS}/p0", body, "application/merge-patch+json")

    assert await count(http, patch) <= PATCH_CALLS


@pytest.mark.integration
async def test_the_cost_of_a_status_from_a_node(http):
    await http.call("POST", PODS, numbered_pod(0))

    def patch(number: int) -> str:
        types = ("PodReadyToStartContainers", "Initialized", "Ready", "ContainersReady", "PodScheduled")
        time = f"2026-01-01T00:00:{number:02}Z"
        conditions = [{"type": type, "status": "True", "lastTransitionTime": time} for type in types]
        container = {"name": "c", "image": "i", "imageID": "", "ready": True, "restartCount": number}
        status = {"phase": "Running", "conditions": conditions, "containerStatuses": [container]}
        return request("PATCH", f"{PODS}/p0/status", {"status": status}, "application/strategic-merge-patch+json")

    assert await count(http, patch) <= STATUS_CALLS


@pytest.mark.integration
async def test_lists_reuse_the_bytes_of_earlier_responses(http):
    """A list of pods uses the bytes that were built when the pods were created."""
    pods = 100
    created = await asyncio.gather(*(http.call("POST", PODS, numbered_pod(number)) for number in range(pods)))
    assert {status for status, _, _ in created} == {201}
    with CountedCalls("apiserver.server.storage", "apiserver.server.http") as calls:
        for _ in range(3):
            status, listed, _ = await http.call("GET", PODS)
            assert (status, len(listed["items"])) == (200, pods)
    assert calls.names.count("_splice") < 10, "the resourceVersions were inserted again"  # other objects may need it
    assert calls.names.count("encoded") == pods, "the items were not joined exactly once for three equal lists"


async def test_an_event_is_encoded_once_for_all_watchers(http):
    watchers = 50
    await http.create("a")
    wires = [await open_wire(http.server) for _ in range(watchers)]
    cache = await http.server.registry.cache(http.server.registry.catalog.find("", "v1", "configmaps"))
    for wire in wires:
        wire.send(f"GET /api/v1/configmaps?watch=1&resourceVersion={cache.revision} HTTP/1.1\r\n{HEADERS}\r\n")
    await until(lambda: cache.watches.count() == watchers)
    await http.create("b")
    for wire in wires:
        await wire.reader.readuntil(b"}\n\r\n")
    with CountedCalls("apiserver.server.storage", "apiserver.server.http") as calls:
        await http.create("c")
        for wire in wires:
            await wire.reader.readuntil(b"}\n\r\n")
    assert calls.names.count("deliver") + calls.names.count("framed") <= DELIVERY_CALLS * watchers
    assert calls.names.count("_encode_chunks") == 1
    assert calls.names.count("__call__") <= 2, "the event was encoded for each watcher"
    for wire in wires:
        wire.close()
