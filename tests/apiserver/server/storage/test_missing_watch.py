"""An API server without a watch of the store has stale caches, so it says so and is not ready."""

from __future__ import annotations

import asyncio

import pytest

from apiserver import AsyncLocalCluster
from apiserver.client import Client
from tests.apiserver.server.stores import run_servers, virtual_time

WARNING = "no watch of the store for 30 s"


async def list_failed_checks(client: Client, path: str = "/readyz") -> list[str]:
    response = await client.transport.request("GET", path)
    failed = [line[3:].split()[0] for line in response.body.decode().splitlines() if line.startswith("[-]")]
    assert response.status == (500 if failed else 200)
    return failed


@virtual_time
async def test_only_the_readiness_asks_for_the_status_of_the_store():
    async with run_servers() as setup:
        await setup.etcd.hang(method="Status")
        assert await list_failed_checks(setup.client, "/livez") == []
        assert "etcd-readiness" in await list_failed_checks(setup.client)


@virtual_time
async def test_a_passed_check_of_a_remote_store_is_valid_for_a_second_and_a_failed_one_is_repeated():
    async with run_servers() as setup:
        assert await list_failed_checks(setup.client) == []
        await setup.etcd.hang(method="Status")
        assert await list_failed_checks(setup.client) == []
        await asyncio.sleep(1.1)
        assert "etcd-readiness" in await list_failed_checks(setup.client)
        await setup.etcd.end_faults()
        assert await list_failed_checks(setup.client) == []


@virtual_time
async def test_a_store_that_serves_everything_but_watches_fails_the_readiness(caplog: pytest.LogCaptureFixture):
    async with run_servers() as setup:
        await setup.etcd.hang(method="Watch")
        await setup.etcd.drop_watches()
        await asyncio.sleep(28)
        assert await list_failed_checks(setup.client) == []
        assert WARNING not in caplog.text

        await asyncio.sleep(4)
        assert await list_failed_checks(setup.client) == ["informer-sync"]
        assert await list_failed_checks(setup.client, "/livez") == []
        assert caplog.text.count(WARNING) == 2, "each of the two servers warns once"

        await setup.etcd.end_faults()
        await asyncio.sleep(5)
        assert await list_failed_checks(setup.client) == []


@virtual_time
async def test_idle_time_and_short_gaps_do_not_add_up(caplog: pytest.LogCaptureFixture):
    async with run_servers() as setup:
        for _ in range(2):
            await setup.etcd.hang(method="Watch")
            await setup.etcd.drop_watches()
            await asyncio.sleep(20)
            await setup.etcd.end_faults()
            await asyncio.sleep(35)
        assert WARNING not in caplog.text


@virtual_time
async def test_a_server_is_ready_as_soon_as_its_embedded_store_is_back():
    async with AsyncLocalCluster(nodes=0) as kube:
        await kube.store.member(0).kill()
        await asyncio.sleep(32)
        assert "informer-sync" in await list_failed_checks(kube.client())
        await kube.store.member(0).start()
        await kube.store.wait_leader()
        assert await list_failed_checks(kube.client()) == []
