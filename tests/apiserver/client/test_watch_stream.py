"""A watch outlasts the cancellation of its reader, on each transport."""

from __future__ import annotations

import asyncio
from contextlib import suppress

import pytest

from apiserver import AsyncLocalCluster
from apiserver.client import Client, HttpTransport
from tests.helpers import builders
from tests.helpers.waiting import WAIT_S


@pytest.mark.parametrize("transport", ["in process", "HTTP"])
async def test_timeouts_lose_no_event(transport):
    async with AsyncLocalCluster(nodes=0, controllers=None) as kube, asyncio.timeout(WAIT_S):
        client = Client(HttpTransport(kube.url)) if transport == "HTTP" else kube.client()
        async with client, await client.watch("configmaps", "default", bookmarks=False) as stream:
            for name in "abc":
                with pytest.raises(TimeoutError):
                    async with asyncio.timeout(0):
                        await anext(aiter(stream))
                await client.create("configmaps", builders.config_map(name), "default")
                event = None
                while event is None:  # also cancels the reader in the turn in which the event arrives
                    with suppress(TimeoutError):
                        async with asyncio.timeout(0):
                            event = await anext(aiter(stream))
                assert event.object["metadata"]["name"] == name


async def test_events_that_have_arrived_need_one_turn_of_the_event_loop(client):
    for name in "abc":
        await client.create("configmaps", builders.config_map(name), "default")
    async with await client.watch("configmaps", "default") as stream:
        await anext(stream)
        order, loop = [], asyncio.get_running_loop()
        loop.call_soon(order.append, "first turn")
        loop.call_soon(loop.call_soon, order.append, "second turn")
        for _ in "bc":
            order.append((await anext(stream)).object["metadata"]["name"])
        assert order == ["first turn", "b", "second turn", "c"]


async def test_a_timeout_interrupts_the_reader_of_a_backlog(client):
    names = [f"map-{number:03}" for number in range(100)]
    for name in names:
        await client.create("configmaps", builders.config_map(name), "default")
    async with await client.watch("configmaps", "default", bookmarks=False) as stream:
        events = [await anext(stream)]
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(0):
                async for event in stream:
                    events.append(event)
        assert len(events) <= 3
        events += [await anext(stream) for _ in names[len(events) :]]
    assert [event.object["metadata"]["name"] for event in events] == names


async def test_close_ends_a_loop_over_a_backlog(client):
    for name in "abc":
        await client.create("configmaps", builders.config_map(name), "default")
    stream = await client.watch("configmaps", "default", bookmarks=False)
    names = []
    async for event in stream:
        names.append(event.object["metadata"]["name"])
        await stream.close()
    assert names == ["a"]


async def test_close_ends_a_waiting_reader(client, settle):
    stream = await client.watch("secrets")
    reader = asyncio.ensure_future(anext(stream, "ended"))
    await settle()
    await stream.close()
    assert await reader == "ended"


async def test_an_abandoned_watch_leaves_no_task(client, settle):
    stream = await client.watch("secrets")
    tasks = asyncio.all_tasks()
    with suppress(TimeoutError):
        async with asyncio.timeout(0):
            await anext(stream)
    del stream
    await settle()
    assert asyncio.all_tasks() <= tasks
