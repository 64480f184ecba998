"""Long work gives way to short requests, and still finishes under a flood. The tests count steps and requests, not seconds."""

from __future__ import annotations

import asyncio
import threading
from itertools import count
from unittest.mock import patch

import pytest

from apiserver.objects.kinds.apiextensions import crd_spec
from apiserver.server.http.transport.exchanges import ServerState
from apiserver.server.storage import LongWork
from apiserver.server.storage import stored as stored_module
from apiserver.server.storage.long_work import (
    FLOOD_REQUESTS,
    FLOOD_RESPONSES,
    MAX_TURNS,
    QUIET_TURNS,
    SMALL_CHUNKS,
    STEP_CHUNK_BYTES,
)
from tests.apiserver.server.http.conftest import CONFIGMAPS, TABLE, Http
from tests.helpers.repetitions import integration_after, integration_after_rows

PROTOBUF = "application/vnd.kubernetes.protobuf"
WATCH_LIST = "?watch=1&sendInitialEvents=true&allowWatchBookmarks=true&resourceVersionMatch=NotOlderThan"
SECRETS = "/api/v1/namespaces/default/secrets"
OBJECTS, OBJECT_BYTES = 30, 70_000
"""Each object needs a step of its own."""
WRITE_TURNS = 15


@pytest.mark.parametrize(
    ("query", "accept", "encoding"),
    integration_after_rows(
        1,
        [
            ("", PROTOBUF, "identity"),
            ("?includeObject=Object", TABLE, "identity"),
            ("?includeObject=Object", TABLE, "gzip"),
            (WATCH_LIST, PROTOBUF, "identity"),
        ],
    ),
)
async def test_writes_finish_between_the_steps_of_a_list(http: Http, query: str, accept: str, encoding: str) -> None:
    for number in range(OBJECTS):
        await http.create(f"a{number}", text="x" * OBJECT_BYTES)
    await http.call("POST", SECRETS, {"metadata": {"name": "small"}})

    async def read_list() -> None:
        headers = {"Accept": accept, "Accept-Encoding": encoding}
        async with http.session.get(http.url + CONFIGMAPS + query, headers=headers) as response:
            assert response.status == 200
            body = b""
            while b"initial-events-end" not in body[-1000:] and (chunk := await response.content.readany()):
                body += chunk

    reading = asyncio.create_task(read_list())
    writes = 0
    while not reading.done():
        writes += 1
        status, _, _ = await http.merge(f"{SECRETS}/small", {"metadata": {"labels": {"write": str(writes)}}})
        assert status == 200
    await reading
    assert writes >= OBJECTS // 4, "with one turn for each step, a write would take about 15 steps"


async def test_writes_finish_between_the_steps_of_a_scan_that_decodes(
    http: Http, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(stored_module, "MAX_DECODED", 1)
    monkeypatch.setattr(stored_module, "MAX_RECENT", 1)
    for number in range(OBJECTS):
        await http.call("POST", SECRETS, {"metadata": {"name": f"a{number}"}, "data": {"text": "x" * OBJECT_BYTES}})
    await http.create("small")

    scan = asyncio.create_task(http.call("GET", SECRETS + "?fieldSelector=type!=Opaque"))
    writes = 0
    while not scan.done():
        writes += 1
        status, _, _ = await http.merge(f"{CONFIGMAPS}/small", {"metadata": {"labels": {"write": str(writes)}}})
        assert status == 200
    assert (await scan)[1]["items"] == []
    assert writes >= OBJECTS // 4, "the objects together are smaller than the step of a scan that does not decode"


@pytest.mark.parametrize("query", ["", WATCH_LIST], ids=["list", "watch-list"])
@pytest.mark.parametrize(("waiting", "is_small"), [(0, False), (1, True), (FLOOD_REQUESTS, False)])
async def test_chunks_are_small_only_beside_a_few_requests(
    http: Http, query: str, waiting: int, is_small: bool
) -> None:
    for number in range(OBJECTS):
        await http.create(f"a{number}", text="x" * OBJECT_BYTES)
    long_work = http.server.registry.long_work
    long_work.waiting_requests = waiting

    sizes = []
    with patch.object(ServerState, "count_large_write", lambda _, size_bytes: sizes.append(size_bytes)):
        async with http.session.get(http.url + CONFIGMAPS + query, headers={"Accept-Encoding": "identity"}) as response:
            await response.content.readexactly(OBJECTS * OBJECT_BYTES)
    assert (max(sizes) <= STEP_CHUNK_BYTES) == is_small


async def test_a_list_begins_with_a_small_chunk_because_a_request_may_be_on_its_way(http: Http) -> None:
    for number in range(OBJECTS):
        await http.create(f"a{number}", text="x" * OBJECT_BYTES)

    sizes = []
    with patch.object(ServerState, "count_large_write", lambda _, size_bytes: sizes.append(size_bytes)):
        async with http.session.get(http.url + CONFIGMAPS, headers={"Accept-Encoding": "identity"}) as response:
            assert len((await response.json())["items"]) == OBJECTS
    chunk_sizes = [size for size in sizes if size > OBJECT_BYTES]
    assert chunk_sizes[0] <= STEP_CHUNK_BYTES
    assert len(chunk_sizes) <= OBJECTS // 4, "the chunks of a list that is alone must grow quickly"


def test_chunks_are_large_again_some_time_after_the_last_request() -> None:
    long_work, usual_bytes = LongWork(), 10 * STEP_CHUNK_BYTES
    long_work.count_response(500)
    sizes = [long_work.choose_chunk_bytes(usual_bytes) for _ in range(SMALL_CHUNKS + 1)]
    assert sizes == [STEP_CHUNK_BYTES] * SMALL_CHUNKS + [usual_bytes]


@pytest.mark.parametrize(
    ("responses", "waiting", "is_small"),
    [(FLOOD_RESPONSES - 1, 0, True), (FLOOD_RESPONSES, 0, False), (FLOOD_RESPONSES, 1, True)],
)
async def test_a_flood_of_lists_and_watches_makes_chunks_large_unless_a_write_waits(
    responses: int, waiting: int, is_small: bool
) -> None:
    long_work, usual_bytes = LongWork(), 10 * STEP_CHUNK_BYTES
    giving_way = asyncio.create_task(long_work.give_way(), eager_start=True)
    for _ in range(responses):
        long_work.count_response(0)
    await giving_way
    long_work.waiting_requests = waiting
    assert long_work.choose_chunk_bytes(usual_bytes) == (STEP_CHUNK_BYTES if is_small else usual_bytes)


async def count_writes_beside(steps: int, writers: int, response_bytes: int, *, gives_way: bool) -> int:
    """Returns the number of writes that a flood finishes during long work, which otherwise yields once after each step."""
    long_work = LongWork()
    writes = 0

    async def write_forever() -> None:
        nonlocal writes
        while True:
            long_work.waiting_requests += 1
            for _ in range(WRITE_TURNS):
                await asyncio.sleep(0)
            long_work.waiting_requests -= 1
            long_work.count_response(response_bytes)
            writes += 1

    async with asyncio.TaskGroup() as group:
        flood = [group.create_task(write_forever()) for _ in range(writers)]
        for _ in range(steps):
            long_work.count_step()
            await (long_work.give_way() if gives_way else asyncio.sleep(0))
        for task in flood:
            task.cancel()
    return writes


@pytest.mark.parametrize("writers", integration_after(1, [1, 4, 16, 64]))
@pytest.mark.parametrize(("response_bytes", "write_in_steps"), [(500, 0.75), (5000, 1.8)], ids=["leases", "pods"])
async def test_a_flood_slows_long_work_down_less_than_threefold(
    writers: int, response_bytes: int, write_in_steps: float
) -> None:
    steps = 300
    plain = await count_writes_beside(steps, writers, response_bytes, gives_way=False)
    paced = await count_writes_beside(steps, writers, response_bytes, gives_way=True)
    assert steps + paced * write_in_steps < 3 * (steps + plain * write_in_steps)


@pytest.mark.parametrize(("waiting", "share", "expected"), [(0, 1, QUIET_TURNS), (1, 1, MAX_TURNS), (1, 0.01, 1)])
async def test_an_idle_server_a_hanging_request_and_a_small_chunk_cost_few_turns(
    waiting: int, share: float, expected: int
) -> None:
    long_work = LongWork()
    long_work.waiting_requests = waiting
    long_work.count_step(share)
    giving_way = asyncio.create_task(long_work.give_way())
    for turns in count():
        await asyncio.sleep(0)
        if giving_way.done():
            assert turns == expected
            return


@pytest.mark.parametrize(("fields", "is_offloaded"), [(1, False), (100, True)])
async def test_only_a_large_crd_is_validated_in_a_thread(
    http: Http, monkeypatch: pytest.MonkeyPatch, fields: int, is_offloaded: bool
) -> None:
    threads = []
    validate_spec = crd_spec.validate_spec

    def record_thread(spec: dict) -> list:
        threads.append(threading.current_thread())
        return validate_spec(spec)

    monkeypatch.setattr(crd_spec, "validate_spec", record_thread)
    properties = {f"field{number}": {"type": "strong", "description": "x" * 1000} for number in range(fields)}
    schema = {"openAPIV3Schema": {"type": "object", "properties": properties}}
    spec = {
        "group": "example.com",
        "scope": "Namespaced",
        "names": {"plural": "things", "kind": "Thing"},
        "versions": [{"name": "v1", "served": True, "storage": True, "schema": schema}],
    }
    crd = {"metadata": {"name": "things.example.com"}, "spec": spec}
    status, _, _ = await http.call("POST", "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", crd)
    assert status == 422
    assert [thread is not threading.current_thread() for thread in threads] == [is_offloaded]
