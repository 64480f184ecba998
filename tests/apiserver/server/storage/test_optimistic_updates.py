"""An update starts from the watch cache without reading a remote store, but no result depends on an outdated cache."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import orjson
import pytest

from apiserver.client import Client
from apiserver.errors import internal_error
from apiserver.server.registry import registry
from tests.apiserver.server.stores import Setup, run_servers, virtual_time

CONFIG_MAPS = "/api/v1/namespaces/default/configmaps"
MERGE_PATCH, JSON_PATCH = "application/merge-patch+json", "application/json-patch+json"
KEY = b"/registry/configmaps/default/c"


async def send(client: Client, method: str, path: str, body: object, media: str, query=()) -> tuple[int, dict]:
    headers = [("Content-Type", media)]
    response = await client.transport.request(method, path, query=query, body=orjson.dumps(body), headers=headers)
    return response.status, orjson.loads(response.body)


async def patch(setup: Setup, body: object, media: str = MERGE_PATCH, query=()) -> tuple[int, dict]:
    return await send(setup.client, "PATCH", f"{CONFIG_MAPS}/c", body, media, query)


@asynccontextmanager
async def with_cached_object() -> AsyncIterator[Setup]:
    async with run_servers() as setup:
        config_map = {"metadata": {"name": "c"}, "data": {"a": "old"}}
        await send(setup.client, "POST", CONFIG_MAPS, config_map, "application/json")
        await setup.client.raw(f"{CONFIG_MAPS}/c")
        yield setup


@asynccontextmanager
async def with_outdated_cache(*, is_deleted: bool = False) -> AsyncIterator[Setup]:
    """For a second, the cache has the value "old". In the store, the value is "new", or the object is deleted."""
    async with with_cached_object() as setup:
        await setup.etcd.silence_watches()
        store = setup.etcd.client()
        if is_deleted:
            await store.delete(KEY)
        else:
            await store.put(KEY, (await store.get(KEY)).kv.value.replace(b'"old"', b'"new"'))

        async def end_silence() -> None:
            await asyncio.sleep(1)
            await setup.etcd.end_faults()

        async with asyncio.TaskGroup() as group:
            group.create_task(end_silence())
            yield setup


@virtual_time
async def test_an_update_does_not_read_the_store():
    async with with_cached_object() as setup:
        reads_before = await setup.etcd.requests.count(method="Range")
        for value in ("first", "second"):
            status, config_map = await patch(setup, {"data": {"a": value}})
            assert (status, config_map["data"]) == (200, {"a": value})
        assert await setup.etcd.requests.count(method="Range") == reads_before


@virtual_time
async def test_a_change_that_the_cache_lacks_is_kept():
    async with with_outdated_cache() as setup:
        _, config_map = await patch(setup, {"data": {"b": "added"}})
        assert config_map["data"] == {"a": "new", "b": "added"}


@virtual_time
async def test_an_update_that_equals_the_cached_object_is_written():
    async with with_outdated_cache() as setup:
        await patch(setup, {"data": {"a": "old"}})
        assert b'"a":"old"' in (await setup.etcd.client().get(KEY)).kv.value


@virtual_time
async def test_an_update_is_not_rejected_because_of_the_cached_object():
    async with with_outdated_cache() as setup:
        status, _ = await patch(setup, [{"op": "test", "path": "/data/a", "value": "new"}], JSON_PATCH)
        assert status == 200


@virtual_time
async def test_an_update_does_not_fail_because_of_the_cached_object(monkeypatch: pytest.MonkeyPatch):
    """Some errors that depend on the old object have the status 500, such as a webhook's patch that does not apply."""
    find_update_errors = registry.find_update_errors

    def fail_for_old_value(write, old: dict, *arguments):
        if old.get("data") == {"a": "old"}:
            raise internal_error("the object is outdated")
        return find_update_errors(write, old, *arguments)

    monkeypatch.setattr(registry, "find_update_errors", fail_for_old_value)
    async with with_outdated_cache() as setup:
        status, _ = await patch(setup, {"data": {"b": "added"}})
        assert status == 200


@virtual_time
async def test_a_dry_run_starts_from_the_newest_object():
    async with with_outdated_cache() as setup:
        _, config_map = await patch(setup, {"data": {"b": "added"}}, query=[("dryRun", "All")])
        assert config_map["data"] == {"a": "new", "b": "added"}


@pytest.mark.parametrize("value", ["old", "other"])
@virtual_time
async def test_a_deleted_object_is_not_found(value: str):
    async with with_outdated_cache(is_deleted=True) as setup:
        status, _ = await patch(setup, {"data": {"a": value}})
        assert status == 404
