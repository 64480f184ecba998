"""Waiting for several objects at once."""

from __future__ import annotations

import asyncio

import pytest

from apiserver.client import wait_for
from apiserver.cluster.readiness import STALL_S, wait_nodes
from apiserver.testing.local_backend import LocalBackend
from tests.helpers.clocks import ManualTimerClock


async def test_objects_with_the_same_name_in_two_namespaces_count_as_two():
    async with LocalBackend(controllers=None) as cluster:
        client = cluster.client()
        for namespace in ("kube-system", "default"):
            await client.create("secrets", {"metadata": {"name": "same", "namespace": namespace}})
        found = await wait_for(client, "secrets", lambda secrets: len(secrets) >= 2)
    assert [each["metadata"]["namespace"] for each in found] == ["default", "kube-system"]


async def test_waiting_goes_on_after_a_watch_that_breaks_or_expires():
    async with LocalBackend(nodes=0, scheduler=None, controllers=None) as cluster:
        faults, requests = cluster.fault_injector.faults, cluster.fault_injector.requests
        client = cluster.client(user_agent="waiter")
        waiting = asyncio.create_task(wait_for(client, "secrets", lambda secrets: len(secrets) == 1))
        await requests.wait(verb="watch", user_agent="waiter")
        faults.drop_watches(user_agent="waiter")
        await requests.wait(2, verb="watch", user_agent="waiter")
        (await faults.expire_watches(user_agent="waiter")).end()
        await requests.wait(3, verb="watch", user_agent="waiter")
        await client.create("secrets", {"metadata": {"name": "login", "namespace": "default"}})
        assert [each["metadata"]["name"] for each in await waiting] == ["login"]


async def test_nodes_are_given_up_only_when_no_further_one_becomes_ready():
    """The wait continues while there is progress, regardless of the total time."""
    clock, ready = ManualTimerClock(), {"conditions": [{"type": "Ready", "status": "True"}]}
    async with LocalBackend(nodes=0, scheduler=None, controllers=None) as cluster:
        client = cluster.client(user_agent="waiter")
        waiting = asyncio.create_task(wait_nodes(client, 4, (), clock=clock))
        await cluster.fault_injector.requests.wait(verb="watch", user_agent="waiter")
        for index in range(3):
            clock.advance(0.9 * STALL_S)
            await client.create("nodes", {"metadata": {"name": f"node-{index}"}, "status": ready})
            while clock.next_due_s() != STALL_S:  # noqa: ASYNC110 - until the change has arrived
                await asyncio.sleep(0)
        assert not waiting.done()
        clock.advance(STALL_S)
        with pytest.raises(TimeoutError):
            await waiting
