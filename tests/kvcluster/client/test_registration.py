"""`client.register` on etcd, on our server and with the embedded client. test_mirror_faults.py has the outages."""

from __future__ import annotations

import asyncio
import subprocess
import sys
from contextlib import AsyncExitStack

import pytest

from kvcluster import AsyncCluster, ClientClosedError, LeaseLost, ProcessCluster, connect
from tests.helpers.waiting import WAIT_S


async def test_a_key_exists_during_the_block(client, key):
    async with client.register(key("a"), b"up", ttl_s=600):
        kv = (await client.get(key("a"))).kv
        assert kv.value == b"up"
    assert not await client.get(key("a"))
    assert kv.lease not in await client.leases()


@pytest.mark.parametrize("loss", ["revoked", "deleted"])
async def test_a_missing_key_is_put_back(client, key, loss):
    async with client.register(key("a"), b"up", ttl_s=600), client.mirror(key("")) as mirror:
        for _ in range(2):
            lease = (await client.get(key("a"))).kv.lease
            await (client.revoke(lease) if loss == "revoked" else client.delete(key("a")))
            await mirror.sync()
            await mirror.wait(lambda keys: keys.get(key("a")) == b"up")
    assert not await client.get(key("a"))


async def test_the_key_of_a_successor_outlasts_the_block(client, key):
    successor = client.register(key("a"), b"new")
    async with client.register(key("a"), b"old"):
        await successor.__aenter__()
    assert (await client.get(key("a"))).kv.value == b"new"
    await successor.__aexit__(None, None, None)


@pytest.mark.integration
async def test_the_restored_value_of_a_predecessor_is_replaced(tmp_path):
    options = {"members": 1, "base_port": 0, "state_dir": tmp_path / "state"}
    snapshot = tmp_path / "backup.db"
    async with ProcessCluster(**options) as first, connect(first.client_urls) as client:
        options["base_port"] = int(first.client_urls[0].rpartition(":")[2])
        async with client.register(b"a", b"old", ttl_s=600):
            save = [
                sys.executable,
                "-m",
                "kvcluster",
                "snapshot",
                "save",
                snapshot,
                "--endpoints",
                first.client_urls[0],
            ]
            await asyncio.to_thread(subprocess.run, save, check=True, capture_output=True)
        async with AsyncExitStack() as restored:
            async with client.register(b"a", b"new", ttl_s=600):
                await first.stop()
                await restored.enter_async_context(ProcessCluster(**options, snapshot=snapshot, bump_revision=1000))
                async with client.mirror(b"a") as mirror:
                    await mirror.wait(lambda keys: keys.get(b"a") == b"new", timeout_s=WAIT_S)
            assert not await client.get(b"a")


async def register_forever(client, is_registered):
    async with client.register(b"a", b"up"):
        is_registered.set()
        await asyncio.Event().wait()


async def test_closing_the_client_deletes_the_key_and_ends_the_block():
    async with AsyncCluster(members=1) as cluster:
        is_registered = asyncio.Event()
        async with connect(await cluster.listen()) as client:
            service = asyncio.create_task(register_forever(client, is_registered))
            await is_registered.wait()
        with pytest.raises(LeaseLost) as lost:
            await service
        assert isinstance(lost.value, ClientClosedError)
        assert not await cluster.client().get(b"a")


USES = {
    "register": lambda client: client.register(b"a", b"up"),
    "lock": lambda client: client.lock(b"a"),
    "lead": lambda client: client.lead(b"a", b"me", timeout_s=60),
    "mirror": lambda client: client.mirror(b"a"),
}


@pytest.mark.parametrize("is_remote", [False, True], ids=["embedded", "remote"])
@pytest.mark.parametrize("use", USES)
async def test_a_cancellation_in_any_turn_leaves_no_lease_and_no_key(use, is_remote):
    async with AsyncCluster(members=1) as cluster:
        client = await connect(await cluster.listen()) if is_remote else cluster.client()
        is_entered = asyncio.Event()

        async def enter():
            async with USES[use](client):
                is_entered.set()
                await asyncio.Event().wait()

        turns = 0
        while not is_entered.is_set():
            turns += 1
            task = asyncio.create_task(enter())
            for _ in range(turns):
                await asyncio.sleep(0)
            task.cancel()
            await asyncio.wait([task])
            assert task.cancelled()
            assert (await client.leases(), (await client.range(prefix=b"a")).count) == ([], 0), f"after {turns} turns"
        await client.close()
