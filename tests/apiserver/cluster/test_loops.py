"""A LocalBackend belongs to one event loop and can be started only once."""

from __future__ import annotations

import asyncio

import pytest

from apiserver.testing.local_backend import LocalBackend
from kvcluster.errors import WrongLoopError
from tests.helpers.waiting import WAIT_S

API_SERVER_ONLY = {"nodes": 0, "controllers": None, "scheduler": None}


async def test_using_a_client_in_another_event_loop_raises():
    async with LocalBackend(**API_SERVER_ONLY) as cluster:
        client = cluster.client()
        for call in (
            client.list("pods"),
            client.watch("pods"),
            client.create("namespaces", {"metadata": {"name": "a"}}),
        ):
            with pytest.raises(WrongLoopError, match="belongs to another event loop"):
                await asyncio.to_thread(asyncio.run, asyncio.wait_for(call, WAIT_S))
        assert await client.list("pods")


async def test_a_local_cluster_cannot_be_started_twice():
    async with LocalBackend(**API_SERVER_ONLY) as cluster:
        with pytest.raises(RuntimeError, match="can be started only once; create another one"):
            await cluster.start()
        assert await cluster.client().list("pods")
    with pytest.raises(RuntimeError, match="started only once"):
        await cluster.start()
