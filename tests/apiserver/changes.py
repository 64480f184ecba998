"""Waits until objects are in the state that a test expects. Watches them, so that no state is missed."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any

from apiserver.client import Client, Object
from tests.helpers.waiting import WAIT_S


async def until(
    client: Client, resource: str, holds: Callable[[list[Object]], Any], namespace: str | None = None
) -> Any:
    """Returns the first true result of `holds(objects)` for the objects of a resource."""
    async with asyncio.timeout(WAIT_S):
        items, version = await client.list_all(resource, namespace)
        if found := holds(items):
            return found
        known = {item["metadata"]["uid"]: item for item in items}
        stream = await client.watch(resource, namespace, resource_version=version)
        try:
            async for event in stream:
                if event.type == "BOOKMARK":
                    continue
                known[event.object["metadata"]["uid"]] = event.object
                if event.type == "DELETED":
                    del known[event.object["metadata"]["uid"]]
                if found := holds(list(known.values())):
                    return found
        finally:
            await stream.close()
    raise AssertionError("the watch ended before the condition was true")


async def changed(client: Client, resource: str, name: str, done: Callable[[Object], Any]) -> Object:
    """Returns the object of this name as soon as `done(object)` is true."""

    def find(objects: list[Object]) -> list[Object]:
        return [obj for obj in objects if obj["metadata"]["name"] == name and done(obj)]

    return (await until(client, resource, find))[0]
