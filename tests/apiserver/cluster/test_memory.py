"""Memory: deleted objects are released, and stored objects are not larger than their JSON."""

from __future__ import annotations

import gc
import tracemalloc
from typing import Any

import pytest

from apiserver.client import Client, is_ready
from apiserver.server.storage import encode_value
from apiserver.testing.local_backend import LocalBackend
from tests.apiserver.changes import until

MAX_LEFT = 40
"""Every informer may keep the last object that it received."""


async def create_and_delete_pods(client: Client, name: str, count: int) -> None:
    """Creates pods, waits until they run, deletes them, and waits until they are gone."""
    spec = {"containers": [{"name": "c", "image": "i"}], "terminationGracePeriodSeconds": 1}
    for number in range(count):
        metadata = {"name": f"{name}-{number}", "namespace": "default"}
        await client.create("pods", {"metadata": metadata, "spec": spec})
    await until(client, "pods", lambda pods: sum(map(is_ready, pods)) == count)
    for number in range(count):
        await client.delete("pods", f"{name}-{number}", "default")
    await until(client, "pods", lambda pods: not pods)


async def count_events(client: Client, name: str) -> int:
    """This is a separate function, so that no variable of the test keeps the events in memory."""
    events = await client.list("events")
    return sum(event["metadata"]["name"].startswith(name) for event in events["items"])


def find_decoded(name: str) -> list[dict[str, Any]]:
    """All objects in this process's memory whose names begin with `name`: pods, and events about them."""
    gc.collect()
    objects = [each for each in gc.get_objects() if type(each) is dict and type(each.get("metadata")) is dict]
    return [obj for obj in objects if str(obj["metadata"].get("name", "")).startswith(name)]


@pytest.mark.integration
@pytest.mark.usefixtures("small_heap")
async def test_decoded_pods_and_events_are_released():
    async with LocalBackend(nodes=3) as cluster:
        client = cluster.client()
        await create_and_delete_pods(client, "deleted", 100)
        assert await count_events(client, "deleted") >= 100
        remaining = find_decoded("deleted")
        assert len(remaining) <= MAX_LEFT, [(obj.get("kind"), obj["metadata"]["name"]) for obj in remaining[:50]]


@pytest.mark.parametrize("size", [100, 900, 1100, 2900, 40_000])
def test_an_encoded_object_takes_no_more_memory_than_its_json(size: int):
    obj = {"kind": "ConfigMap", "apiVersion": "v1", "metadata": {"name": "a"}, "data": {"a": "x" * size}}
    tracemalloc.start()
    try:
        values = [encode_value(obj) for _ in range(10)]
        traced, _ = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert traced <= sum(len(value) + 200 for value in values)
