"""The API server during store failover, restart and compaction, and two API servers on one store.

A watcher must receive every change once and in order, or status 410, after which it lists again. Acknowledged writes
must not be lost.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import aiohttp
import pytest

import kvcluster
from apiserver.config import ApiServerConfig
from apiserver.server import ApiServer
from kvcluster import AsyncCluster
from tests.acceptance.conftest import Etcd
from tests.helpers.repetitions import integration_after
from tests.helpers.waiting import WAIT_S

MAPS = "/api/v1/namespaces/default/configmaps"
RETRY_INTERVAL_S = 0.05


@asynccontextmanager
async def run_api_server(store: Any) -> AsyncIterator[str]:
    """Yields the URL of an API server that uses the client `store`."""
    server = ApiServer(ApiServerConfig(compaction_interval_s=0), store)
    await server.start()
    try:
        yield server.url
    finally:
        await server.stop()


class Informer:
    """Lists the config maps, then watches them. It lists again only after status 410.

    `state` has the resourceVersion of each object by its name, `events` counts the events, and `lists` the lists.
    """

    def __init__(self, session: aiohttp.ClientSession, url: str) -> None:
        self.state: dict[str, int] = {}
        self.events = 0
        self.lists = 0
        self._session = session
        self._url = url + MAPS
        self._version = 0
        self._changed = asyncio.Event()

    async def run(self) -> None:
        while True:
            try:
                if not self._version:
                    await self._list()
                await self._watch()
            except aiohttp.ClientError, TimeoutError:
                await asyncio.sleep(RETRY_INTERVAL_S)

    async def _list(self) -> None:
        async with self._session.get(self._url) as response:
            listed = await response.json()
            if response.status != 200:
                raise TimeoutError
        self._version = int(listed["metadata"]["resourceVersion"])
        self.state = {each["metadata"]["name"]: int(each["metadata"]["resourceVersion"]) for each in listed["items"]}
        self.lists += 1
        self._changed.set()

    async def _watch(self) -> None:
        query = {"watch": "1", "resourceVersion": str(self._version), "allowWatchBookmarks": "true"}
        async with self._session.get(self._url, params=query) as response:
            async for line in response.content:
                event = json.loads(line)
                if event["type"] == "ERROR":
                    assert event["object"]["code"] == 410, event
                    self._version = 0
                    return
                metadata = event["object"]["metadata"]
                version = int(metadata["resourceVersion"])
                if event["type"] == "BOOKMARK":
                    assert version >= self._version, "a bookmark is older than the last event"
                    self._version = version
                    continue
                assert version > self._version, "an event arrived twice or out of order"
                self._version = version
                self.events += 1
                if event["type"] == "DELETED":
                    self.state.pop(metadata["name"], None)
                else:
                    self.state[metadata["name"]] = version
                self._changed.set()

    async def wait_listed(self) -> None:
        async with asyncio.timeout(WAIT_S):
            await self._changed.wait()

    async def wait_state(self, wanted: dict[str, int]) -> None:
        async with asyncio.timeout(WAIT_S):
            while self.state != wanted:
                self._changed.clear()
                await self._changed.wait()


@asynccontextmanager
async def run_informer(url: str) -> AsyncIterator[Informer]:
    """Yields an informer that has listed the objects."""
    timeout = aiohttp.ClientTimeout(total=None, sock_connect=5)
    async with aiohttp.ClientSession(timeout=timeout) as session:
        informer = Informer(session, url)
        async with asyncio.TaskGroup() as group:
            task = group.create_task(informer.run())
            await informer.wait_listed()
            yield informer
            task.cancel()


class Writer:
    """Creates config maps. `acknowledged` has the resourceVersion of each one by its name."""

    def __init__(self, session: aiohttp.ClientSession, url: str) -> None:
        self.acknowledged: dict[str, int] = {}
        self._session = session
        self._url = url + MAPS

    async def create(self, name: str) -> None:
        """Retries the request while the server is unavailable."""
        body = {"metadata": {"name": name}}
        async with asyncio.timeout(WAIT_S):
            while True:
                try:
                    async with self._session.post(self._url, json=body) as response:
                        created = await response.json()
                        if response.status == 201:
                            break
                        if response.status == 409:  # an earlier attempt succeeded, but its response was lost
                            async with self._session.get(f"{self._url}/{name}") as found:
                                created = await found.json()
                                if found.status == 200:
                                    break
                        assert response.status in (409, 500, 503, 504), created
                except aiohttp.ClientError, TimeoutError:
                    pass
                await asyncio.sleep(RETRY_INTERVAL_S)
        self.acknowledged[name] = int(created["metadata"]["resourceVersion"])


@asynccontextmanager
async def open_writer(url: str) -> AsyncIterator[Writer]:
    """Yields a writer that counts the existing config maps as acknowledged."""
    async with aiohttp.ClientSession(timeout=aiohttp.ClientTimeout(total=20)) as session:
        writer = Writer(session, url)
        async with session.get(url + MAPS) as response:
            for each in (await response.json())["items"]:
                writer.acknowledged[each["metadata"]["name"]] = int(each["metadata"]["resourceVersion"])
        yield writer


@pytest.mark.parametrize("where", integration_after(1, ["embedded", "remote"]))
async def test_a_watch_misses_nothing_when_the_leader_stops(where: str):
    async with AsyncCluster(members=3, request_timeout_s=0.5) as store:
        urls = [await store.listen(member) for member in range(3)]
        client = store.client() if where == "embedded" else await kvcluster.connect(urls)
        async with run_api_server(client) as url, run_informer(url) as informer, open_writer(url) as writer:
            for round in range(2):
                for number in range(10):
                    await writer.create(f"r{round}-before-{number}")
                leader = await store.wait_leader()
                await store.member(leader).kill()
                for number in range(10):
                    await writer.create(f"r{round}-after-{number}")
                await store.member(leader).restart()
            await informer.wait_state(writer.acknowledged)
            assert informer.lists == 1, "the watch lost its position and had to start again"
            assert informer.events >= 40
        await client.close()


@pytest.mark.integration
async def test_a_watch_misses_nothing_when_etcd_restarts(tmp_path: Path):
    with Etcd(tmp_path) as etcd:
        store = await kvcluster.connect([etcd.url])
        async with run_api_server(store) as url, run_informer(url) as informer, open_writer(url) as writer:
            for number in range(10):
                await writer.create(f"before-{number}")
            # waits for the WAL: a single etcd 3.5.1 acknowledges writes earlier (etcd issue 14370)
            await store.get(b"any")
            etcd.kill()
            late = asyncio.create_task(writer.create("during"))
            await asyncio.sleep(0)
            etcd.start()
            await late
            for number in range(10):
                await writer.create(f"after-{number}")
            await informer.wait_state(writer.acknowledged)
            assert informer.lists == 1, "the watch lost its position and had to start again"
            assert informer.events == 21
        await store.close()


@pytest.fixture(params=["ours", "etcd"])
async def store_url(request: pytest.FixtureRequest, tmp_path: Path) -> AsyncIterator[str]:
    if request.param == "etcd":
        with Etcd(tmp_path) as etcd:
            yield etcd.url
    else:
        async with AsyncCluster(members=1) as store:
            yield await store.listen()


@pytest.mark.integration
async def test_two_api_servers_on_one_store_see_each_others_writes(store_url: str):
    """A read must wait until the server's watch cache contains the write of the other server."""
    async with (
        await kvcluster.connect([store_url]) as one, await kvcluster.connect([store_url]) as other,
        run_api_server(one) as first, run_api_server(other) as second, aiohttp.ClientSession() as session,
        run_informer(first) as informer, open_writer(second) as writer,
    ):  # fmt: skip
        for number in range(30):
            name = f"m{number}"
            await writer.create(name)
            async with session.get(f"{first}{MAPS}/{name}") as response:
                assert response.status == 200
            async with session.get(f"{first}{MAPS}") as response:
                names = {each["metadata"]["name"] for each in (await response.json())["items"]}
                assert name in names
        await informer.wait_state(writer.acknowledged)


async def test_compacting_the_whole_history_does_not_end_watches():
    """Watches read from the API server's cache. A watch that asks for older versions gets status 410 in its stream."""
    async with (
        AsyncCluster(members=1) as store, run_api_server(store.client()) as url, aiohttp.ClientSession() as session,
        run_informer(url) as informer, open_writer(url) as writer,
    ):  # fmt: skip
        for number in range(10):
            await writer.create(f"m{number}")
        client = store.client()
        await client.compact((await client.get(b"x")).revision)
        for number in range(10, 20):
            await writer.create(f"m{number}")
        await informer.wait_state(writer.acknowledged)
        assert informer.lists == 1, "the watch lost its position and had to start again"
        async with session.get(f"{url}{MAPS}?watch=1&resourceVersion=1") as response:
            assert response.status == 200
            assert json.loads(await response.content.readline())["object"]["code"] == 410
